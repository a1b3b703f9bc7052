//! The part of etcd's gRPC that the load needs: `Range`, `Put` and `Txn` of `etcdserverpb.KV`, `Status` of
//! `etcdserverpb.Maintenance`, and `etcdserverpb.Watch`.
//!
//! The messages are written by hand with the field numbers of etcd's rpc.proto, so that the build needs no protoc. They
//! declare only the fields that are used here. Protobuf skips the others.

use bytes::Bytes;
use prost::Message;

use crate::grpc::{Connection, Failure, Responses, WINDOW_BYTES};

#[derive(Clone, PartialEq, Message)]
pub struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(int64, tag = "3")]
    pub limit: i64,
    #[prost(int64, tag = "4")]
    pub revision: i64,
    /// Reads the member's own state without asking a majority, which is not linearizable.
    #[prost(bool, tag = "7")]
    pub serializable: bool,
    #[prost(bool, tag = "8")]
    pub keys_only: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KeyValue>,
    #[prost(bool, tag = "3")]
    pub more: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

/// `Compare.CompareResult.EQUAL`.
const RESULT_EQUAL: i32 = 0;
/// `Compare.CompareResult.LESS`.
const RESULT_LESS: i32 = 2;
/// `Compare.CompareTarget.MOD`.
const TARGET_MOD_REVISION: i32 = 2;
/// No run reaches this revision. An absent key has revision 0.
const DISTANT_REVISION: i64 = 1 << 40;

#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "1")]
    result: i32,
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, tag = "6")]
    mod_revision: i64,
}

/// Exactly one field is set.
#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<RequestOp>,
}

impl TxnRequest {
    /// Puts `value` at all `keys`, under a condition that reads the record of the first key and always holds.
    pub fn conditional(keys: Vec<Bytes>, value: &Bytes) -> TxnRequest {
        let key = keys[0].clone();
        let compare = Compare { result: RESULT_LESS, target: TARGET_MOD_REVISION, key, mod_revision: DISTANT_REVISION };
        let put = |key| RequestOp { range: None, put: Some(PutRequest { key, value: value.clone() }) };
        TxnRequest { compare: vec![compare], success: keys.into_iter().map(put).collect(), failure: Vec::new() }
    }

    /// Kubernetes' update: puts `value` if the key still has this mod revision, and otherwise reads the key.
    pub fn update(key: Bytes, value: &Bytes, mod_revision: i64) -> TxnRequest {
        let mut request = TxnRequest::conditional(vec![key], value).otherwise_get();
        request.compare[0].result = RESULT_EQUAL;
        request.compare[0].mod_revision = mod_revision;
        request
    }

    /// Reads the key of the condition in the else branch.
    pub fn otherwise_get(mut self) -> TxnRequest {
        let range = RangeRequest { key: self.compare[0].key.clone(), ..RangeRequest::default() };
        self.failure.push(RequestOp { range: Some(range), put: None });
        self
    }
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
    #[prost(int64, tag = "3")]
    pub revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

impl WatchResponse {
    pub fn revisions(self) -> impl Iterator<Item = i64> {
        self.events.into_iter().filter_map(|event| Some(event.kv?.mod_revision))
    }
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

/// One HTTP/2 connection to one member. Clones share the connection.
#[derive(Clone)]
pub struct Etcd(Connection);

impl Etcd {
    /// `endpoint` is `HOST:PORT`.
    pub async fn connect(endpoint: &str) -> Result<Etcd, Failure> {
        Etcd::connect_with_window(endpoint, WINDOW_BYTES).await
    }

    /// The server may send `window_bytes` that the client has not read.
    pub async fn connect_with_window(endpoint: &str, window_bytes: u32) -> Result<Etcd, Failure> {
        Ok(Etcd(Connection::open(endpoint, window_bytes).await.map_err(|error| format!("{endpoint}: {error}"))?))
    }

    /// Returns the revision of the write.
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<i64, Failure> {
        let response: PutResponse = self.0.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Returns one stream of [`WatchResponse`] for all `keys`, after all watches have begun.
    pub async fn watch(&mut self, keys: impl Iterator<Item = Bytes>) -> Result<Responses, Failure> {
        // A lagging member would deliver earlier writes. The linearizable read makes the member catch up first.
        self.range(RangeRequest { key: Bytes::from_static(b"any"), ..RangeRequest::default() }).await?;
        let creations: Vec<_> = keys.map(|key| WatchRequest { create: Some(WatchCreateRequest { key }) }).collect();
        let mut responses = self.0.stream("/etcdserverpb.Watch/Watch", &creations).await?;
        for _ in &creations {
            let Some(WatchResponse { created: true, canceled: false, .. }) = responses.next().await? else {
                return Err("the server did not create a watch".into());
            };
        }
        Ok(responses)
    }

    pub async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        self.0.call("/etcdserverpb.KV/Range", request).await
    }

    /// Returns the revision of the write. An unmet condition is the failure `unmet`.
    pub async fn transact(&mut self, request: TxnRequest) -> Result<i64, Failure> {
        let response: TxnResponse = self.0.call("/etcdserverpb.KV/Txn", request).await?;
        if response.succeeded { Ok(response.header.unwrap_or_default().revision) } else { Err("unmet".into()) }
    }

    /// Whether this member leads.
    pub async fn leads(&mut self) -> Result<bool, Failure> {
        let response: StatusResponse = self.0.call("/etcdserverpb.Maintenance/Status", StatusRequest {}).await?;
        Ok(response.header.is_some_and(|header| header.member_id == response.leader && response.leader != 0))
    }
}
