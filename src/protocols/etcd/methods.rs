//! The table of etcd's methods, and the steps that come before each handler. Runs on an event loop of the HTTP port.
//!
//! A *handler* is the function that implements a method. Each row of the table gives a method's paths, its shape (such
//! as unary or streaming), its checks and its handler. A call starts in [`begin`], and takes the following steps. A
//! step may have to wait for the node, but most steps finish at once.
//!
//! | step | function | skipped if |
//! |---|---|---|
//! | 1. find the call's user | [`identify`] | the row says `Open`, or there is neither a token nor any user |
//! | 2. demand a login | [`require_login`] | step 1 is skipped, or the row says neither `Login` nor `WatchLogin` |
//! | 3. check the row's precondition | [`prepare_store`] | |
//! | 4. run the handler | the row's `handler` | |

use bytes::Bytes;
use prost::Message;
use raftkv_api::{ErrorCode, Instruction, Outcome};
use raftkv_base::Revision;
use raftkv_base::limits::VALUE_BYTES_MAX;
use raftkv_interthread::users::starting::ask_for_access_status;

use crate::access::{TokenUse, identify, require_login};
use crate::redirection::accepts_redirection;
use crate::returning_calls::Fingerprint;
use crate::status::{CallError, Code};
use crate::step::{Context, StepResult, ask, decode};
use crate::{auth, cluster, compaction, election, lease, maintenance, queue, range, reflection, snapshot, txn, watch};

/// The longest request, as in etcd.
const REQUEST_BYTES_MAX: usize = 1536 * 1024;
const _: () = assert!(REQUEST_BYTES_MAX <= VALUE_BYTES_MAX);

/// How many messages a call has in each direction, and how long it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallShape {
    /// One request and one response.
    Unary,
    /// Like `Unary`, but the response waits for other clients: Lock and Campaign.
    Blocking,
    /// One request, and a finite stream of responses: RangeStream and Snapshot.
    Download,
    /// One request, and a stream of responses until the client leaves: Observe, for example.
    Subscription,
    /// A stream of requests, each with one response: LeaseKeepAlive and reflection.
    Dialogue,
    /// Requests and responses at any time, until the client leaves.
    Watch,
}

impl CallShape {
    pub fn has_input_stream(self) -> bool {
        matches!(self, CallShape::Dialogue | CallShape::Watch)
    }

    pub fn has_output_stream(self) -> bool {
        !matches!(self, CallShape::Unary | CallShape::Blocking)
    }

    /// Whether the client may have to wait indefinitely for the next response.
    pub fn is_endless(self) -> bool {
        matches!(self, CallShape::Blocking | CallShape::Subscription | CallShape::Watch)
    }
}

/// The condition that must hold before the handler runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precondition {
    /// The store must have reached revision 1. If the client requires a leader, the node must know a leader.
    Store,
    /// The node must know its revision, because the response's header shows it. Without a leader, that revision may
    /// still be 0.
    Header,
    Nothing,
    /// Like `Nothing`. In addition, the port serves the method even to a client without the required certificate.
    NoCertificate,
}

/// How a call checks its login before the handler runs. The node also authorizes each request and each read of the
/// handler.
#[derive(Clone, Copy)]
enum LoginCheck {
    /// The call does not look for its user. So it also works with an expired token.
    Open,
    /// The call finds its user. If a required login is missing, the handler's first request or read fails.
    Handler,
    /// The call finds its user, and demands a login before the handler runs. Some handlers may respond without any
    /// request or read. Without this check, the node would never verify their login.
    Login,
    /// Like `Login`, with [`TokenUse::Watch`].
    WatchLogin,
    /// Like `Handler`, with [`TokenUse::KeepAlive`].
    KeepAlive,
}

/// The first step of a method's own work.
type Handler = fn(&mut Context<'_>) -> StepResult;

struct MethodRow {
    path: &'static str,
    /// The paths of the JSON gateway, after `/v3/`.
    gateway: &'static [&'static str],
    shape: CallShape,
    precondition: Precondition,
    login_check: LoginCheck,
    handler: Handler,
}

const fn row(
    path: &'static str,
    gateway: &'static [&'static str],
    shape: CallShape,
    precondition: Precondition,
    login_check: LoginCheck,
    handler: Handler,
) -> MethodRow {
    MethodRow { path, gateway, shape, precondition, login_check, handler }
}

/// A lookup searches the table from the top, so the most frequent methods come first.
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
        row("/etcdserverpb.Watch/Watch", &["watch"], Watch, Store, WatchLogin, watch::watch),
        row("/etcdserverpb.Lease/LeaseGrant", &["lease/grant"], Unary, Store, Handler, lease::grant),
        row("/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], Dialogue, Store, KeepAlive, lease::keep_alive),
        row("/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"], Unary, Store, Handler, lease::revoke),
        row("/etcdserverpb.Lease/LeaseTimeToLive", &["lease/timetolive", "kv/lease/timetolive"], Unary, Store, Handler, lease::time_to_live),
        row("/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"], Unary, Store, Handler, lease::list),
        row("/v3lockpb.Lock/Lock", &["lock/lock"], Blocking, Store, Handler, queue::lock),
        row("/v3lockpb.Lock/Unlock", &["lock/unlock"], Unary, Store, Handler, queue::unlock),
        row("/v3electionpb.Election/Campaign", &["election/campaign"], Blocking, Store, Handler, election::campaign),
        row("/v3electionpb.Election/Proclaim", &["election/proclaim"], Unary, Store, Handler, election::proclaim),
        row("/v3electionpb.Election/Leader", &["election/leader"], Unary, Store, Handler, election::leader),
        row("/v3electionpb.Election/Observe", &["election/observe"], Subscription, Store, Handler, election::observe),
        row("/v3electionpb.Election/Resign", &["election/resign"], Unary, Store, Handler, election::resign),
        row("/etcdserverpb.Cluster/MemberList", &["cluster/member/list"], Unary, Nothing, Login, cluster::list),
        // These methods have no path in the gateway. In raftkv's released versions, the gateway could not change the
        // members. Operators may rely on this, and may have opened the gateway to clients that must not change the
        // members.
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
        // This handler finds the user and checks the precondition itself, after it has waited for a leader.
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

/// The path prefixes of methods that raftkv lacks, each with a hint for the error message.
const ALTERNATIVES: [(&str, &str); 1] =
    [("/etcdserverpb.Maintenance/Downgrade", "raftkv backup and raftkv restore take the data to an older version")];

/// A row in the table of methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method(usize);

impl Method {
    pub const PUT: Method = Method(0);
    pub const RANGE: Method = Method(1);

    /// Finds the method for a path of gRPC.
    pub fn at(path: &[u8]) -> Result<Method, CallError> {
        METHODS.iter().position(|row| row.path.as_bytes() == path).map(Method).ok_or_else(|| {
            let alternative = ALTERNATIVES.iter().find(|(start, _)| path.starts_with(start.as_bytes()));
            Method::unknown(alternative.map_or("see raftkv manual etcd", |(_, hint)| hint))
        })
    }

    /// Finds the method for a path of the gateway. `path` is the part after `/v3/`.
    pub fn in_gateway(path: &str) -> Result<Method, CallError> {
        let found = METHODS.iter().position(|row| row.gateway.contains(&path));
        found.map(Method).ok_or_else(|| Method::unknown("see raftkv manual etcd"))
    }

    fn unknown(hint: &str) -> CallError {
        CallError::new(Code::Unimplemented, format!("raftkv does not have this method; {hint}"))
    }

    pub fn all() -> impl Iterator<Item = Method> {
        (0..METHODS.len()).map(Method)
    }

    /// The method's position in [`Method::all`].
    #[inline]
    pub fn index(self) -> usize {
        self.0
    }

    pub(crate) fn is_snapshot(self) -> bool {
        self.path() == "/etcdserverpb.Maintenance/Snapshot"
    }

    /// Whether a member that is cut off may send a call of this method to another member. The methods that describe
    /// this member need only a header, and stay here.
    pub(crate) fn is_redirectable(self) -> bool {
        !self.shape().has_output_stream() && METHODS[self.0].precondition != Precondition::Header
    }

    /// The name without the service, such as `Range`.
    pub fn name(self) -> &'static str {
        self.path().rsplit_once('/').map_or("", |(_, name)| name)
    }

    pub fn path(self) -> &'static str {
        METHODS[self.0].path
    }

    /// The method's path in the gateway, after `/v3/`.
    pub fn gateway_path(self) -> Option<&'static str> {
        METHODS[self.0].gateway.first().copied()
    }

    #[inline]
    pub fn shape(self) -> CallShape {
        METHODS[self.0].shape
    }

    /// Changes an error's code as etcd does. etcd implements Lock and Election as clients of its other services. So the
    /// errors of Lock and Election reach the client with the code UNKNOWN. raftkv does the same, but keeps the original
    /// code if that code makes a client try again.
    pub(crate) fn adapt_code(self, mut status: CallError) -> CallError {
        // The only writes of a stream are keep-alives, which a client may repeat like a read.
        status.is_in_doubt &= self != Method::RANGE && !self.shape().has_output_stream();
        let loses_code =
            self.path().starts_with("/v3") && matches!(status.code, Code::InvalidArgument | Code::NotFound);
        if loses_code { CallError { code: Code::Unknown, ..status } } else { status }
    }

    #[inline]
    pub fn needs_certificate(self) -> bool {
        METHODS[self.0].precondition != Precondition::NoCertificate
    }

    /// Whether a probe or an operator needs this method on a node that admits no further client.
    pub fn is_for_operators(self) -> bool {
        matches!(self.name(), "Check" | "Status" | "Alarm" | "MemberList" | "Authenticate")
    }
}

/// The first step of each call.
pub(crate) fn begin(method: Method, cx: &mut Context<'_>) -> StepResult {
    if cx.node.may_lack_home() && METHODS[method.0].precondition == Precondition::Store {
        return begin_after_prefixes(method, cx);
    }
    begin_as_user(method, cx)
}

/// Follows the rule in [`raftkv_interthread::users::starting`].
#[cold]
fn begin_after_prefixes(method: Method, cx: &mut Context<'_>) -> StepResult {
    if cx.node.leaderless_since().is_some() {
        admit_without_leader(Precondition::Store, cx)?;
    }
    ask(ask_for_access_status(), move |answer, cx| {
        cx.node.check_prefixes_known(&answer)?;
        begin_as_user(method, cx)
    })
}

#[inline]
fn begin_as_user(method: Method, cx: &mut Context<'_>) -> StepResult {
    let row = &METHODS[method.0];
    let prepare = move |(), cx: &mut Context<'_>| prepare_store(row.precondition, row.handler, cx);
    match row.login_check {
        LoginCheck::Open => prepare((), cx),
        _ if cx.call.token.is_none() && !cx.has_users() => prepare((), cx),
        LoginCheck::Handler => identify(TokenUse::Call, cx, prepare),
        LoginCheck::KeepAlive => identify(TokenUse::KeepAlive, cx, prepare),
        LoginCheck::Login => identify(TokenUse::Call, cx, move |(), cx| require_login(cx, prepare)),
        LoginCheck::WatchLogin => identify(TokenUse::Watch, cx, move |(), cx| require_login(cx, prepare)),
    }
}

/// Checks the `precondition`, and calls the `handler`.
///
/// A new store of raftkv is at revision 0, but etcd's clients expect at least 1. So the first call in a new cluster
/// sends a request that moves the store to revision 1. A node that has just started sends that request too, and learns
/// the real revision from the result.
pub(crate) fn prepare_store(precondition: Precondition, handler: Handler, cx: &mut Context<'_>) -> StepResult {
    let has_leader = cx.node.leaderless_since().is_none();
    if !has_leader {
        admit_without_leader(precondition, cx)?;
    }
    let needs_revision = matches!(precondition, Precondition::Store | Precondition::Header);
    if !needs_revision || cx.node.known_revision() > Revision::ZERO {
        return handler(cx);
    }
    begin_revisions(precondition, has_leader, handler, cx)
}

/// Refuses a call that must not wait for a leader. Prepares the other calls for a redirection.
#[cold]
fn admit_without_leader(precondition: Precondition, cx: &mut Context<'_>) -> Result<(), CallError> {
    if precondition == Precondition::Store && cx.node.is_removed() {
        return Err(CallError::from_code(
            ErrorCode::NoLeader,
            "this node is no member of the cluster; ask another node",
        ));
    }
    if precondition == Precondition::Store && cx.call.options.requires_leader {
        return Err(CallError::from_code(ErrorCode::NoLeader, "this node knows no leader"));
    }
    if accepts_redirection(cx.call.options)
        && let Some(message) = cx.call.inbox.iter().next()
    {
        cx.call.fingerprint = Fingerprint::from_message(message);
    }
    Ok(())
}

/// Finds the store's revision when no call of this port has seen a revision yet. Takes the revision from the node's own
/// state, or else asks the leader.
#[cold]
fn begin_revisions(precondition: Precondition, has_leader: bool, handler: Handler, cx: &mut Context<'_>) -> StepResult {
    let own_revision = cx.node.intact_revision();
    if let Some(revision) = own_revision.filter(|revision| *revision > Revision::ZERO) {
        cx.node.note_revision(revision);
        return handler(cx);
    }
    let is_readable = own_revision.is_some();
    if precondition == Precondition::Header && !has_leader {
        let unknown = "this node does not know its revision before it has caught up with a leader";
        return if is_readable { handler(cx) } else { Err(CallError::from_code(ErrorCode::NoLeader, unknown)) };
    }
    ask(Instruction::BeginRevisions.into(), move |answer, cx| match answer {
        Ok(Outcome::Routine(result)) => {
            cx.node.note_revision(result.revision);
            handler(cx)
        }
        // A full cluster refuses this write, but must still serve reads and deletes.
        Err(error) if error.code == ErrorCode::NoSpace => handler(cx),
        Err(error) if precondition == Precondition::Store => Err(error.into()),
        Err(error) if error.code == ErrorCode::NoLeader && !is_readable => Err(error.into()),
        // A method that needs only a header also works with revision 0.
        _ => handler(cx),
    })
}

/// Takes the only request of a call from its inbox, and checks its size.
#[inline]
pub(crate) fn take_only_message(cx: &mut Context<'_>) -> Result<Bytes, CallError> {
    let message = cx.call.inbox.pop_front().ok_or_else(|| CallError::new(Code::Internal, "the call has no request"))?;
    if message.len() > REQUEST_BYTES_MAX {
        let cause = format!("the request has {} bytes, the limit is {REQUEST_BYTES_MAX}", message.len());
        return Err(CallError::from_code(ErrorCode::TransactionTooLarge, cause));
    }
    Ok(message)
}

/// Takes the only request of a call from its inbox, and decodes it.
pub(crate) fn take_request<M: Message + Default>(cx: &mut Context<'_>) -> Result<M, CallError> {
    decode(take_only_message(cx)?)
}
