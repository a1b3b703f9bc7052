//! Runs each method without a user, with too few rights, and with just enough.

use raftkv_etcd::Method;
use raftkv_etcd::messages::authpb;
use raftkv_etcd::messages::grpc_reflection_v1::ServerReflectionRequest;
use raftkv_etcd::messages::grpc_reflection_v1::server_reflection_request::MessageRequest;
use raftkv_etcd::messages::v3electionpb::*;
use raftkv_etcd::messages::v3lockpb::{LockRequest, UnlockRequest};
use serde_json::{Value, json};

use super::*;
use crate::compatibility::rest::Gateway;

/// The user `both` owns it, and leads the election `k` with it.
const LEASE: i64 = 7;
/// No user owns it, and it holds the key `k/leased`.
const OLD_LEASE: i64 = 8;
const USER_IS_EMPTY: u32 = 3;
const DENIED: u32 = 7;

/// The weakest caller that may use a method.
#[derive(Clone, Copy)]
enum Least {
    Anonymous,
    AnyUser,
    /// With a user that has too few rights.
    User(&'static str, &'static str),
}

struct Case {
    least: Least,
    message: Vec<u8>,
    json: Value,
    /// The code for a caller with the rights.
    code: u32,
}

/// A message whose fields are encoded already.
#[derive(Debug)]
struct Encoded<'a>(&'a [u8]);

impl prost::Message for Encoded<'_> {
    fn encode_raw(&self, out: &mut impl ::bytes::BufMut) {
        out.put_slice(self.0);
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: prost::encoding::WireType,
        _: &mut impl ::bytes::Buf,
        _: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        unreachable!("it is only sent")
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0 = &[];
    }
}

fn case(least: Least, message: impl prost::Message, json: Value, code: u32) -> Case {
    Case { least, message: message.encode_to_vec(), json, code }
}

/// No case changes what another case needs. So some cases fail after the check of permissions.
#[rustfmt::skip]
fn case_of(method: &str) -> Case {
    use Least::*;
    let (read, write, both) = (User("reader", "writer"), User("writer", "reader"), User("both", "writer"));
    let root = User("root", "operator");
    // `k/a` and `k` in base64.
    let (key, name) = ("ay9h", "aw==");
    let leader = Some(LeaderKey { key: bytes("k/a"), rev: 1, ..Default::default() });
    let leader_json = json!({ "leader": { "key": key, "rev": 1 } });
    let absent = || "absent".to_string();
    let about_absent = || json!({ "name": "absent", "user": "absent", "role": "absent", "perm": { "key": key } });
    match method {
        "Range" | "RangeStream" => case(read, range_of("k/a"), json!({ "key": key }), 0),
        "Put" => case(write, put_of("k/a", ""), json!({ "key": key }), 0),
        "DeleteRange" => case(write, DeleteRangeRequest { key: bytes("k/a"), ..Default::default() }, json!({ "key": key }), 0),
        "Txn" => {
            let txn = TxnRequest { failure: vec![operation(request_op::Request::RequestRange(range_of("k/a")))], ..Default::default() };
            case(read, txn, json!({ "failure": [{ "request_range": { "key": key } }] }), 0)
        }
        "Compact" => case(User("compact", "both"), CompactionRequest { revision: 1 << 40, physical: false }, json!({ "revision": 1u64 << 40 }), 11),
        "LeaseGrant" => case(AnyUser, LeaseGrantRequest { id: 0, ttl: 3600 }, json!({ "TTL": 3600 }), 0),
        "LeaseKeepAlive" => case(write, LeaseKeepAliveRequest { id: OLD_LEASE }, json!({ "ID": OLD_LEASE }), 0),
        "LeaseRevoke" => case(write, LeaseRevokeRequest { id: OLD_LEASE }, json!({ "ID": OLD_LEASE }), 0),
        "LeaseTimeToLive" => case(read, LeaseTimeToLiveRequest { id: OLD_LEASE, keys: true }, json!({ "ID": OLD_LEASE, "keys": true }), 0),
        "LeaseLeases" | "MemberList" | "Status" => case(AnyUser, (), json!({}), 0),
        // `paths` has the refusal of a watch, which is no status.
        "Watch/Watch" => case(AnyUser, create(watch_of(range_of("k/a"))), json!({ "create_request": { "key": key } }), 0),
        "Lock" => case(both, LockRequest { name: bytes("k"), lease: LEASE }, json!({ "name": name, "lease": LEASE }), 0),
        "Campaign" => case(both, CampaignRequest { name: bytes("k"), lease: LEASE, value: Bytes::new() }, json!({ "name": name, "lease": LEASE }), 0),
        "Unlock" => case(write, UnlockRequest { key: bytes("k/a") }, json!({ "key": key }), 0),
        "Proclaim" => case(both, ProclaimRequest { leader, value: Bytes::new() }, leader_json, 2),
        "Resign" => case(both, ResignRequest { leader }, leader_json, 0),
        "Leader" | "Observe" => case(read, LeaderRequest { name: bytes("k") }, json!({ "name": name }), 0),
        "MemberAdd" => case(root, (), Value::Null, 3),
        "MemberRemove" | "MemberUpdate" => case(root, MemberRemoveRequest { id: 9 }, Value::Null, 5),
        "MemberPromote" => case(root, MemberPromoteRequest { id: 1 }, Value::Null, 9),
        "MoveLeader" => case(root, MoveLeaderRequest { target_id: 9 }, Value::Null, 9),
        "Alarm" => case(root, AlarmRequest { action: 2, ..Default::default() }, json!({ "action": 2 }), 0),
        "Defragment" | "Hash" | "HashKV" | "AuthEnable" | "AuthDisable" | "UserList" | "RoleList" => case(root, (), json!({}), 0),
        "Snapshot" => case(User("backup", "both"), (), Value::Null, 0),
        "AuthStatus" | "Check" | "Health/Watch" => case(Anonymous, (), json!({}), 0),
        "Authenticate" => case(Anonymous, credentials_of("nobody"), json!({ "name": "nobody", "password": PASSWORD }), 0),
        "ServerReflectionInfo" => {
            let list = Some(MessageRequest::ListServices(String::new()));
            case(Anonymous, ServerReflectionRequest { message_request: list, ..Default::default() }, Value::Null, 0)
        }
        "UserAdd" => {
            let options = Some(authpb::UserAddOptions { no_password: true });
            let user = AuthUserAddRequest { name: "root".into(), options, ..Default::default() };
            case(root, user, json!({ "name": "root", "options": { "no_password": true } }), 9)
        }
        "RoleAdd" => case(root, AuthRoleAddRequest { name: "reader".into() }, json!({ "name": "reader" }), 9),
        "UserGet" => case(read, AuthUserGetRequest { name: "reader".into() }, json!({ "name": "reader" }), 0),
        "RoleGet" => case(read, AuthRoleGetRequest { role: "reader".into() }, json!({ "role": "reader" }), 0),
        "UserDelete" | "UserChangePassword" | "RoleDelete" | "RoleRevokePermission" => {
            case(root, AuthUserDeleteRequest { name: absent() }, about_absent(), 9)
        }
        "UserGrantRole" | "UserRevokeRole" => case(root, AuthUserGrantRoleRequest { user: absent(), role: absent() }, about_absent(), 9),
        "RoleGrantPermission" => {
            let perm = Some(authpb::Permission { key: bytes("k/a"), ..Default::default() });
            case(root, AuthRoleGrantPermissionRequest { name: absent(), perm }, about_absent(), 9)
        }
        other => panic!("the method {other} has no case"),
    }
}

fn name_of(method: Method) -> &'static str {
    let name = method.path().rsplit('/').next().unwrap();
    if name == "Watch" { method.path().rsplit('.').next().unwrap() } else { name }
}

impl Guarded {
    /// Undoes the two methods that change what other cases need.
    fn reset(&mut self, node: usize) {
        self.change(AccessChange::SetMode(AccessMode::Off));
        let mut anonymous = self.anonymous(node);
        // A follower refuses anonymous clients until it has applied the change.
        anonymous.call::<()>("/etcdserverpb.Auth/AuthStatus", &());
        let _ =
            anonymous.try_call::<()>("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id: OLD_LEASE, ttl: 3600 });
        anonymous.call::<()>(PUT, &PutRequest { lease: OLD_LEASE, ..put_of("k/leased", "") });
        self.change(AccessChange::SetMode(AccessMode::On));
        // The node learns the mode before it signs.
        self.log_in("nobody", node);
    }

    /// Returns the code by gRPC, and the code by the gateway if that has the method.
    fn codes(&mut self, method: Method, case: &Case, user: Option<&str>, node: usize) -> Vec<u32> {
        let mut client = user.map_or_else(|| self.anonymous(node), |user| self.log_in(user, node));
        let stream = client.begin(method.path(), &Encoded(&case.message));
        let mut codes = vec![client.try_receive::<()>(stream).err().map_or(0, |end| end.0)];
        let is_destructive = ["LeaseRevoke", "AuthDisable"].contains(&name_of(method));
        if is_destructive {
            self.reset(node);
        }
        if let Some(path) = method.gateway_path() {
            let header = client.token.map_or(String::new(), |token| format!("Authorization: {token}\r\n"));
            codes.push(Gateway::to(&self.site.http(node)).code_of(&format!("{path} {}", case.json), &header));
        }
        if is_destructive {
            self.reset(node);
        }
        codes
    }
}

#[test]
fn each_method_needs_exactly_its_rights_at_the_leader_and_at_a_follower() {
    let mut guarded = Guarded::start(3, AccessMode::On);
    guarded.add_with_rules("nobody", &[]);
    guarded.add_with_rules("reader", &[(Permission::Read, "k/")]);
    guarded.add_with_rules("writer", &[(Permission::Write, "k/")]);
    guarded.add_with_rules("both", &[(Permission::ReadWrite, "k/")]);
    guarded.add_with_rules("operator", &[(Permission::ReadWrite, "")]);
    for role in ["monitor", "backup", "compact"] {
        guarded.add_user(NewUser { name: role.into(), roles: vec![role.into()], ..NewUser::default() });
        guarded.change(AccessChange::GrantRole { user: "operator".into(), role: role.into() });
    }
    let mut owner = guarded.log_in("both", 1);
    owner.grant(LEASE);
    owner.call::<()>("/v3lockpb.Lock/Lock", &LockRequest { name: bytes("k"), lease: LEASE });

    let mut wrong = Vec::new();
    for node in guarded.leader_and_follower() {
        guarded.reset(node);
        for method in Method::all() {
            let case = case_of(name_of(method));
            // As in etcd, locks and elections lose this code.
            let anonymous = (None, if method.path().starts_with("/v3") { 2 } else { USER_IS_EMPTY });
            let callers = match case.least {
                Least::Anonymous => vec![(None, case.code)],
                Least::AnyUser => vec![anonymous, (Some("nobody"), case.code)],
                Least::User(enough, too_few) => {
                    vec![anonymous, (Some("nobody"), DENIED), (Some(too_few), DENIED), (Some(enough), case.code)]
                }
            };
            for (user, expected) in callers {
                let codes = guarded.codes(method, &case, user, node);
                if codes.iter().any(|code| *code != expected) {
                    wrong.push(format!("{} as {user:?} at node {node}: {codes:?}, not {expected}", method.path()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
