//! The table of methods, and the steps that come before each handler.

use bytes::Bytes;
use prost::Message;
use raftkv_api::{Action, Condition, ErrorCode, Instruction, Outcome, Transaction};
use raftkv_base::Revision;
use raftkv_base::limits::VALUE_BYTES_MAX;

use crate::access::{identify, require_login};
use crate::status::{CallError, Code};
use crate::step::{Context, StepResult, ask, decode};
use crate::{auth, cluster, compaction, election, lease, maintenance, queue, range, reflection, snapshot, txn, watch};

/// The longest request, as in etcd.
const REQUEST_BYTES_MAX: usize = 1536 * 1024;
const _: () = assert!(REQUEST_BYTES_MAX <= VALUE_BYTES_MAX);

/// How many messages a call has in each direction, and how long it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallShape {
    Unary,
    /// One answer, after a wait for other clients.
    Queued,
    /// One request, and answers until they are complete.
    Download,
    /// One request, and answers until the client leaves.
    Subscription,
    /// Each request gets one answer.
    Dialogue,
    /// Requests and answers at any time, until the client leaves.
    Watch,
}

impl CallShape {
    pub fn has_input_stream(self) -> bool {
        matches!(self, CallShape::Dialogue | CallShape::Watch)
    }

    pub fn has_output_stream(self) -> bool {
        !matches!(self, CallShape::Unary | CallShape::Queued)
    }

    /// Whether the node may leave the call without an answer for any time.
    pub fn is_endless(self) -> bool {
        matches!(self, CallShape::Queued | CallShape::Subscription | CallShape::Watch)
    }
}

/// The condition that must hold before the handler runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precondition {
    /// The store has a revision. If the client requires a leader, the node knows one.
    Store,
    /// The node knows its revision for the header. The store has a revision if there is a leader who can give it one.
    Header,
    Nothing,
    /// The caller need not even have a certificate.
    NoCertificate,
}

/// The login that a call needs before its handler runs. The node also authorizes each request and each read of the handler.
#[derive(Clone, Copy)]
enum LoginCheck {
    /// The call has no user yet, so a token that has ended does no harm.
    Open,
    /// The handler's first request or read refuses an unauthenticated client.
    Handler,
    Login,
}

struct MethodRow {
    path: &'static str,
    /// The paths of the JSON gateway, after `/v3/`.
    gateway: &'static [&'static str],
    shape: CallShape,
    needs: Precondition,
    login_check: LoginCheck,
    handler: fn(&mut Context<'_>) -> StepResult,
}

const fn row(
    path: &'static str,
    gateway: &'static [&'static str],
    shape: CallShape,
    needs: Precondition,
    login_check: LoginCheck,
    handler: fn(&mut Context<'_>) -> StepResult,
) -> MethodRow {
    MethodRow { path, gateway, shape, needs, login_check, handler }
}

/// The most frequent methods come first.
#[rustfmt::skip]
const METHODS: &[MethodRow] = {
    use {LoginCheck::*, Precondition::*, CallShape::*};
    &[
        row("/etcdserverpb.KV/Put", &["kv/put"], Unary, Store, Handler, txn::put),
        row("/etcdserverpb.KV/Range", &["kv/range"], Unary, Store, Handler, range::range),
        row("/etcdserverpb.KV/Txn", &["kv/txn"], Unary, Store, Handler, txn::txn),
        row("/etcdserverpb.KV/DeleteRange", &["kv/deleterange"], Unary, Store, Handler, txn::delete_range),
        row("/etcdserverpb.KV/RangeStream", &[], Download, Store, Handler, range::range_stream),
        row("/etcdserverpb.KV/Compact", &["kv/compaction"], Unary, Store, Handler, compaction::compact),
        row("/etcdserverpb.Watch/Watch", &["watch"], Watch, Store, Login, watch::watch),
        row("/etcdserverpb.Lease/LeaseGrant", &["lease/grant"], Unary, Store, Handler, lease::grant),
        row("/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], Dialogue, Store, Handler, lease::keep_alive),
        row("/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"], Unary, Store, Handler, lease::revoke),
        row("/etcdserverpb.Lease/LeaseTimeToLive", &["lease/timetolive", "kv/lease/timetolive"], Unary, Store, Handler, lease::time_to_live),
        row("/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"], Unary, Store, Handler, lease::list),
        row("/v3lockpb.Lock/Lock", &["lock/lock"], Queued, Store, Handler, queue::lock),
        row("/v3lockpb.Lock/Unlock", &["lock/unlock"], Unary, Store, Handler, queue::unlock),
        row("/v3electionpb.Election/Campaign", &["election/campaign"], Queued, Store, Handler, election::campaign),
        row("/v3electionpb.Election/Proclaim", &["election/proclaim"], Unary, Store, Handler, election::proclaim),
        row("/v3electionpb.Election/Leader", &["election/leader"], Unary, Store, Handler, election::leader),
        row("/v3electionpb.Election/Observe", &["election/observe"], Subscription, Store, Handler, election::observe),
        row("/v3electionpb.Election/Resign", &["election/resign"], Unary, Store, Handler, election::resign),
        row("/etcdserverpb.Cluster/MemberList", &["cluster/member/list"], Unary, Nothing, Login, cluster::list),
        // The released gateway changes no members, and operators may have opened it to more clients for that reason.
        row("/etcdserverpb.Cluster/MemberAdd", &[], Unary, Nothing, Handler, cluster::add),
        row("/etcdserverpb.Cluster/MemberUpdate", &[], Unary, Nothing, Handler, cluster::update),
        row("/etcdserverpb.Cluster/MemberRemove", &[], Unary, Nothing, Handler, cluster::remove),
        row("/etcdserverpb.Cluster/MemberPromote", &[], Unary, Nothing, Handler, cluster::promote),
        row("/etcdserverpb.Maintenance/MoveLeader", &[], Unary, Nothing, Handler, cluster::move_leader),
        row("/etcdserverpb.Maintenance/Status", &["maintenance/status"], Unary, Header, Handler, maintenance::status),
        row("/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"], Unary, Header, Login, maintenance::alarm),
        row("/etcdserverpb.Maintenance/Defragment", &["maintenance/defragment"], Unary, Header, Login, maintenance::defragment),
        row("/etcdserverpb.Maintenance/Hash", &["maintenance/hash"], Unary, Header, Login, maintenance::hash),
        row("/etcdserverpb.Maintenance/HashKV", &["maintenance/hashkv"], Unary, Header, Login, maintenance::hash_kv),
        // The handler waits for a leader before it looks for its user and its store.
        row("/etcdserverpb.Maintenance/Snapshot", &[], Download, Nothing, Open, snapshot::snapshot),
        row("/etcdserverpb.Auth/AuthStatus", &["auth/status"], Unary, Header, Handler, auth::status),
        row("/etcdserverpb.Auth/Authenticate", &["auth/authenticate"], Unary, Nothing, Open, auth::authenticate),
        row("/etcdserverpb.Auth/AuthEnable", &["auth/enable"], Unary, Store, Handler, auth::enable),
        row("/etcdserverpb.Auth/AuthDisable", &["auth/disable"], Unary, Store, Handler, auth::disable),
        row("/etcdserverpb.Auth/UserAdd", &["auth/user/add"], Unary, Store, Handler, auth::add_user),
        row("/etcdserverpb.Auth/UserGet", &["auth/user/get"], Unary, Store, Handler, auth::get_user),
        row("/etcdserverpb.Auth/UserList", &["auth/user/list"], Unary, Store, Handler, auth::list_users),
        row("/etcdserverpb.Auth/UserDelete", &["auth/user/delete"], Unary, Store, Handler, auth::delete_user),
        row("/etcdserverpb.Auth/UserChangePassword", &["auth/user/changepw"], Unary, Store, Handler, auth::change_password),
        row("/etcdserverpb.Auth/UserGrantRole", &["auth/user/grant"], Unary, Store, Handler, auth::grant_role),
        row("/etcdserverpb.Auth/UserRevokeRole", &["auth/user/revoke"], Unary, Store, Handler, auth::revoke_role),
        row("/etcdserverpb.Auth/RoleAdd", &["auth/role/add"], Unary, Store, Handler, auth::add_role),
        row("/etcdserverpb.Auth/RoleGet", &["auth/role/get"], Unary, Store, Handler, auth::get_role),
        row("/etcdserverpb.Auth/RoleList", &["auth/role/list"], Unary, Store, Handler, auth::list_roles),
        row("/etcdserverpb.Auth/RoleDelete", &["auth/role/delete"], Unary, Store, Handler, auth::delete_role),
        row("/etcdserverpb.Auth/RoleGrantPermission", &["auth/role/grant"], Unary, Store, Handler, auth::grant_permission),
        row("/etcdserverpb.Auth/RoleRevokePermission", &["auth/role/revoke"], Unary, Store, Handler, auth::revoke_permission),
        row("/grpc.health.v1.Health/Check", &[], Unary, NoCertificate, Open, maintenance::check_health),
        row("/grpc.health.v1.Health/Watch", &[], Subscription, Nothing, Open, maintenance::watch_health),
        row("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", &[], Dialogue, Nothing, Open, reflection::serve),
        row("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", &[], Dialogue, Nothing, Open, reflection::serve),
    ]
};

/// The beginnings of the paths of etcd's other methods, each with raftkv's own way.
const OTHER_WAYS: [(&str, &str); 1] =
    [("/etcdserverpb.Maintenance/Downgrade", "raftkv backup and raftkv restore take the data to an older version")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method(usize);

impl Method {
    pub const PUT: Method = Method(0);
    pub const RANGE: Method = Method(1);

    /// The method with this path of gRPC.
    pub fn at(path: &[u8]) -> Result<Method, CallError> {
        METHODS.iter().position(|row| row.path.as_bytes() == path).map(Method).ok_or_else(|| {
            let other_way = OTHER_WAYS.iter().find(|(start, _)| path.starts_with(start.as_bytes()));
            Method::unknown(other_way.map_or("see raftkv manual etcd", |(_, way)| way))
        })
    }

    /// The method with this path of the gateway, after `/v3/`.
    pub fn in_gateway(path: &str) -> Result<Method, CallError> {
        let found = METHODS.iter().position(|row| row.gateway.contains(&path));
        found.map(Method).ok_or_else(|| Method::unknown("see raftkv manual etcd"))
    }

    fn unknown(way_out: &str) -> CallError {
        CallError::new(Code::Unimplemented, format!("raftkv does not have this method; {way_out}"))
    }

    pub fn all() -> impl Iterator<Item = Method> {
        (0..METHODS.len()).map(Method)
    }

    /// Its place in [`Method::all`].
    #[inline]
    pub fn index(self) -> usize {
        self.0
    }

    pub(crate) fn is_snapshot(self) -> bool {
        self.path() == "/etcdserverpb.Maintenance/Snapshot"
    }

    pub fn path(self) -> &'static str {
        METHODS[self.0].path
    }

    /// Its path in the gateway, after `/v3/`.
    pub fn gateway_path(self) -> Option<&'static str> {
        METHODS[self.0].gateway.first().copied()
    }

    #[inline]
    pub fn shape(self) -> CallShape {
        METHODS[self.0].shape
    }

    /// In etcd, the services Lock and Election are clients of the others, and lose the codes of their errors. The codes after
    /// which a client tries again stay.
    pub(crate) fn report(self, status: CallError) -> CallError {
        let loses_code =
            self.path().starts_with("/v3") && matches!(status.code, Code::InvalidArgument | Code::NotFound);
        if loses_code { CallError { code: Code::Unknown, ..status } } else { status }
    }

    #[inline]
    pub fn needs_certificate(self) -> bool {
        METHODS[self.0].needs != Precondition::NoCertificate
    }
}

/// The first step of each call.
pub(crate) fn begin(method: Method, cx: &mut Context<'_>) -> StepResult {
    let row = &METHODS[method.0];
    let prepare = move |(), cx: &mut Context<'_>| prepare_store(row.needs, row.handler, cx);
    match row.login_check {
        LoginCheck::Open => prepare((), cx),
        _ if cx.call.token.is_none() && !cx.has_users() => prepare((), cx),
        LoginCheck::Handler => identify(cx, prepare),
        LoginCheck::Login => identify(cx, move |(), cx| require_login(cx, prepare)),
    }
}

/// A store begins at revision 0, and etcd at 1. A node that has just started does not know its revision, and must ask a leader.
pub(crate) fn prepare_store(
    needs: Precondition,
    handler: fn(&mut Context<'_>) -> StepResult,
    cx: &mut Context<'_>,
) -> StepResult {
    let has_leader = cx.node.leaderless_since().is_none();
    if !has_leader && needs == Precondition::Store && cx.node.is_removed() {
        return Err(CallError::of(ErrorCode::NoLeader, "this node is no member of the cluster; ask another node"));
    }
    if needs == Precondition::Store && cx.call.options.requires_leader && !has_leader {
        return Err(CallError::of(ErrorCode::NoLeader, "this node knows no leader"));
    }
    let needs_store = needs == Precondition::Store || needs == Precondition::Header;
    if !needs_store || cx.node.known_revision() > Revision::ZERO {
        return handler(cx);
    }
    let own = cx.node.intact_revision();
    if let Some(revision) = own.filter(|revision| *revision > Revision::ZERO) {
        cx.node.note_revision(revision);
        return handler(cx);
    }
    if needs == Precondition::Header && !has_leader {
        let unknown = "this node does not know its revision before it has caught up with a leader";
        return if own.is_some() { handler(cx) } else { Err(CallError::of(ErrorCode::NoLeader, unknown)) };
    }
    ask(Instruction::BeginRevisions.into(), move |answer, cx| match answer {
        Err(error) if error.code == ErrorCode::UpgradeNeeded => ask(empty_revision().into(), move |_, cx| handler(cx)),
        // The call goes on even if a full cluster refuses the write.
        Err(error) if error.code == ErrorCode::NoSpace => handler(cx),
        Err(error) if needs == Precondition::Store || (own.is_none() && error.code == ErrorCode::NoLeader) => {
            Err(error.into())
        }
        Ok(Outcome::Routine(result)) => {
            cx.node.note_revision(result.revision);
            handler(cx)
        }
        _ => handler(cx),
    })
}

/// Makes a revision that changes no key, in a cluster with older members.
fn empty_revision() -> Transaction {
    const KEY: &str = "\0revision";
    Transaction::new().when(Condition::absent(KEY)).then(Action::put(KEY, "")).then(Action::delete(KEY))
}

/// The bytes of the only request of a call.
#[inline]
pub(crate) fn only_message(cx: &mut Context<'_>) -> Result<Bytes, CallError> {
    let message = cx.call.inbox.pop_front().ok_or_else(|| CallError::new(Code::Internal, "the call has no request"))?;
    if message.len() > REQUEST_BYTES_MAX {
        let cause = format!("the request has {} bytes, the limit is {REQUEST_BYTES_MAX}", message.len());
        return Err(CallError::of(ErrorCode::TransactionTooLarge, cause));
    }
    Ok(message)
}

/// The only request of a call.
pub(crate) fn request<M: Message + Default>(cx: &mut Context<'_>) -> Result<M, CallError> {
    decode(only_message(cx)?)
}
