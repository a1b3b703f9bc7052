//! Decodes the entries of etcd's log, with only the fields that tell their effect. An unknown request counts as a write.
//!
//! The log wraps the requests of etcd's API, but the generated messages of that API don't serve here. A takeover keeps the decoded
//! requests in memory, and a generated message would keep the value of each put, too.

use bytes::Bytes;
use prost::{Message, Oneof};
use raftkv_base::guard::{Guard, mutant};
use raftkv_bbolt::schema::CORRUPT_ALARM;

const NORMAL_ENTRY: i32 = 0;
const CONF_CHANGE_ENTRY: i32 = 1;
const ACTIVATE_ALARM: i32 = 1;

/// The part of etcd's state that an entry may change.
pub(super) enum RequestEffect {
    /// `None`: the request is unknown.
    Database(Option<Box<LoggedRequest>>),
    Members(Box<ConfChange>),
    Attributes(Box<AttributesChange>),
    V2Store(Box<V2Request>),
}

impl RequestEffect {
    /// `None`: the entry changes nothing that raftkv takes over.
    pub fn from_entry(kind: i32, data: Bytes) -> Option<RequestEffect> {
        let unknown = RequestEffect::Database(None);
        match kind {
            NORMAL_ENTRY if data.is_empty() => None,
            NORMAL_ENTRY => match RequestEnvelope::decode(data.clone()) {
                Ok(RequestEnvelope { request: Some(request) }) => RequestEffect::from_request(request),
                Ok(_) => (!mutant(Guard::EtcdUnknownRequestWrites)).then_some(unknown),
                // Requests of the v2 API mostly have no envelope.
                Err(_) => V2Request::decode(data).map_or(Some(unknown), RequestEffect::from_v2_request),
            },
            CONF_CHANGE_ENTRY => Some(Box::decode(data).map_or(unknown, RequestEffect::Members)),
            _ => Some(unknown),
        }
    }

    fn from_request(request: LoggedRequest) -> Option<RequestEffect> {
        use LoggedRequest::*;
        match request {
            V2(request) => RequestEffect::from_v2_request(request),
            Attributes(change) => Some(RequestEffect::Attributes(Box::new(change))),
            Alarm(AlarmChange { action: ACTIVATE_ALARM, alarm: CORRUPT_ALARM }) => Some(RequestEffect::Database(None)),
            Put(_) | Delete(_) | Txn(_) | Grant(_) | Revoke(_) | EnableAuth(()) | DisableAuth(()) => {
                Some(RequestEffect::Database(Some(Box::new(request))))
            }
            Range(()) | Login(()) | AuthStatus(()) | GetUser(()) | ListUsers(()) | ListRoles(()) | GetRole(()) => None,
            // The history is not taken over. Without its checkpoint, a lease only lasts longer.
            Compact(()) | Checkpoint(()) | Alarm(_) | ClusterVersion(()) | Downgrade(()) => None,
        }
    }

    fn from_v2_request(request: V2Request) -> Option<RequestEffect> {
        match request.method.as_str() {
            "PUT" | "POST" | "DELETE" => Some(RequestEffect::V2Store(Box::new(request))),
            "QGET" | "SYNC" => None,
            _ => Some(RequestEffect::Database(None)),
        }
    }
}

#[derive(Message)]
struct RequestEnvelope {
    #[prost(
        oneof = "LoggedRequest",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302"
    )]
    request: Option<LoggedRequest>,
}

#[derive(Oneof)]
pub(super) enum LoggedRequest {
    #[prost(message, tag = "2")]
    V2(V2Request),
    #[prost(message, tag = "3")]
    Range(()),
    #[prost(message, tag = "4")]
    Put(LoggedPut),
    #[prost(message, tag = "5")]
    Delete(LoggedDelete),
    #[prost(message, tag = "6")]
    Txn(LoggedTxn),
    #[prost(message, tag = "7")]
    Compact(()),
    #[prost(message, tag = "8")]
    Grant(LoggedGrant),
    #[prost(message, tag = "9")]
    Revoke(LoggedRevoke),
    #[prost(message, tag = "10")]
    Alarm(AlarmChange),
    #[prost(message, tag = "11")]
    Checkpoint(()),
    #[prost(message, tag = "1000")]
    EnableAuth(()),
    #[prost(message, tag = "1011")]
    DisableAuth(()),
    #[prost(message, tag = "1012")]
    Login(()),
    #[prost(message, tag = "1013")]
    AuthStatus(()),
    #[prost(message, tag = "1102")]
    GetUser(()),
    #[prost(message, tag = "1106")]
    ListUsers(()),
    #[prost(message, tag = "1107")]
    ListRoles(()),
    #[prost(message, tag = "1202")]
    GetRole(()),
    #[prost(message, tag = "1300")]
    ClusterVersion(()),
    #[prost(message, tag = "1301")]
    Attributes(AttributesChange),
    #[prost(message, tag = "1302")]
    Downgrade(()),
}

#[derive(Message)]
pub(super) struct LoggedPut {
    #[prost(uint64, tag = "3")]
    pub lease: u64,
}

#[derive(Message)]
pub(super) struct LoggedDelete {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
}

#[derive(Message)]
pub(super) struct LoggedTxn {
    #[prost(message, repeated, tag = "1")]
    pub compares: Vec<LoggedCompare>,
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<LoggedOperation>,
    #[prost(message, repeated, tag = "3")]
    pub failure: Vec<LoggedOperation>,
}

#[derive(Message)]
pub(super) struct LoggedOperation {
    #[prost(message, optional, tag = "1")]
    pub range: Option<()>,
    #[prost(message, optional, tag = "2")]
    pub put: Option<LoggedPut>,
    #[prost(message, optional, tag = "3")]
    pub delete: Option<LoggedDelete>,
    #[prost(message, optional, tag = "4")]
    pub txn: Option<LoggedTxn>,
}

#[derive(Message)]
pub(super) struct LoggedCompare {
    #[prost(int32, tag = "1")]
    pub relation: i32,
    #[prost(int32, tag = "2")]
    pub target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(int64, tag = "5")]
    pub create_revision: i64,
    #[prost(int64, tag = "6")]
    pub mod_revision: i64,
    #[prost(bytes = "bytes", tag = "7")]
    pub value: Bytes,
    #[prost(bytes = "bytes", tag = "64")]
    pub range_end: Bytes,
}

#[derive(Message)]
pub(super) struct LoggedGrant {
    #[prost(uint64, tag = "2")]
    pub lease: u64,
}

#[derive(Message)]
pub(super) struct LoggedRevoke {
    #[prost(uint64, tag = "1")]
    pub lease: u64,
}

#[derive(Message)]
pub(super) struct AlarmChange {
    #[prost(int32, tag = "1")]
    pub action: i32,
    #[prost(int32, tag = "3")]
    pub alarm: i32,
}

#[derive(Message)]
pub(super) struct AttributesChange {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(message, required, tag = "2")]
    pub attributes: MemberAttributes,
}

#[derive(Message)]
pub(super) struct MemberAttributes {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    pub client_urls: Vec<String>,
}

#[derive(Message)]
pub(super) struct ConfChange {
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub member: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub member_json: Bytes,
}

#[derive(Message)]
pub(super) struct V2Request {
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    #[prost(bool, tag = "5")]
    pub is_folder: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    pub previous_index: u64,
    #[prost(int64, tag = "9")]
    pub expiration: i64,
    #[prost(bool, tag = "12")]
    pub is_recursive: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_request_counts_as_a_write_and_a_read_does_not() {
        let effect = |data: &'static [u8]| RequestEffect::from_entry(NORMAL_ENTRY, Bytes::from_static(data));
        // The fields 3 and 1100 are a range and the addition of a user.
        assert!(effect(b"\x1a\x00").is_none());
        assert!(matches!(effect(b"\xe2\x44\x00"), Some(RequestEffect::Database(None))));
    }
}
