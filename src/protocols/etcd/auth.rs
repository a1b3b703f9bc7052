//! Implements etcd's service Auth: logins, and the management of users and roles. These are the same users and roles
//! that `raftkv user` and `raftkv role` manage. Runs on an event loop of the HTTP port.
//!
//! Each change and each query becomes one *routine*, which is an atomic program for the store. So consensus checks the
//! caller's rights. This file only translates the requests, the responses and the refusals.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use raftkv_api::access::{
    AccessChange, AccessMode, AccessQuery, AccessRefusal, AccessReport, Caller, Credentials, NewUser, Permission, Rule,
    Secret, check_name,
};
use raftkv_api::{ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, Request};
use raftkv_base::Moment;
use raftkv_interthread::users::login_gate::CLOSED_GATE_BIT;

use crate::access::confirm_users;
use crate::messages::authpb;
use crate::messages::etcdserverpb::*;
use crate::methods::take_request;
use crate::range::key_range;
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, ReplyResult, StepResult, WakeOn, ask, run_routine, wait};

const ROOT: &str = "root";
/// The smallest key in etcd. As a `range_end`, it means that the range has no end.
const ZERO: &[u8] = &[0];

impl From<AccessRefusal> for CallError {
    fn from(refusal: AccessRefusal) -> CallError {
        use AccessRefusal::*;
        let (code, sentence) = match refusal {
            UserExists => (Code::FailedPrecondition, "user name already exists"),
            UnknownUser => (Code::FailedPrecondition, "user name not found"),
            RoleExists => (Code::FailedPrecondition, "role name already exists"),
            UnknownRole | BuiltInRole => (Code::FailedPrecondition, "role name not found"),
            RoleNotHeld => (Code::FailedPrecondition, "role is not granted to the user"),
            UnknownRule => (Code::FailedPrecondition, "permission is not granted to the role"),
            NoRootUser => (Code::FailedPrecondition, "root user does not exist"),
            NoRootRole => (Code::FailedPrecondition, "root user does not have root role"),
            RootNeeded | EmptyRange => (Code::InvalidArgument, "invalid auth management"),
            TokenExists | UnknownToken | UnknownQuota | QuotasNested | RootWithHome | BadHash | TooManyUsers
            | TooManyRoles | TooManyQuotas | UserFull | RoleFull | TooLarge | OnlyForNodes => {
                return CallError::new(Code::FailedPrecondition, refusal.to_string());
            }
        };
        CallError { cause: refusal.to_string(), ..CallError::with_etcd_sentence(code, sentence) }
    }
}

// ---- logins ----------------------------------------------------------------------------------------------------

/// Calls `then` when this node has applied every acknowledged change of users and roles.
fn await_latest_users(then: impl Continuation<()>) -> StepResult {
    confirm_users(|confirmed, cx| {
        confirmed?;
        then((), cx)
    })
}

/// The method AuthStatus. A node without a leader may answer "on" from its own state. The answer "off" always needs a
/// leader, because the rest of the cluster may have turned authentication on meanwhile.
pub(crate) fn status(cx: &mut Context<'_>) -> StepResult {
    let report = |(), cx: &mut Context<'_>| {
        let enabled = cx.node.access_mode() == AccessMode::On;
        let auth_revision = (cx.node.access_changes() & !CLOSED_GATE_BIT) + 1;
        cx.finish(&AuthStatusResponse { header: cx.header(cx.local_revision()), enabled, auth_revision })
    };
    if cx.node.leaderless_since().is_some() && cx.node.access_mode() == AccessMode::On {
        return report((), cx);
    }
    await_latest_users(report)
}

/// After this exact message, etcd's clients continue without a token.
fn not_enabled() -> CallError {
    CallError::with_etcd_sentence(Code::FailedPrecondition, "authentication is not enabled")
}

/// The method Authenticate, which exchanges a password for a token.
///
/// | step | waits for | next step |
/// |---|---|---|
/// | `authenticate` | the latest users, if authentication seems to be off | `log_in` |
/// | `log_in` | the check of the password | `on_login` |
/// | `on_login` | | `respond_with_token` |
/// | `respond_with_token` | the cluster's signing key, if it has none yet | the end |
pub(crate) fn authenticate(cx: &mut Context<'_>) -> StepResult {
    let AuthenticateRequest { name, password } = take_request(cx)?;
    let credentials = Credentials::password(name, password);
    if cx.node.access_mode() != AccessMode::Off {
        return log_in(credentials);
    }
    await_latest_users(|(), cx| if cx.node.ignores_logins() { Err(not_enabled()) } else { log_in(credentials) })
}

fn log_in(credentials: Credentials) -> StepResult {
    ask(Request::Login(Box::new(credentials)), on_login)
}

fn on_login(answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
    // Authentication may have been turned off while the node checked the password.
    let has_checked_password = answer.as_ref().err().is_none_or(|error| error.code == ErrorCode::LoginFailed);
    if has_checked_password && cx.node.ignores_logins() {
        return Err(not_enabled());
    }
    let Outcome::LoggedIn(identity) = answer? else { return Err(CallError::unexpected()) };
    // While authentication is off, only a user with a home (a private key prefix) needs a token.
    if cx.node.access_mode() == AccessMode::Off && identity.home.is_none() {
        return Err(not_enabled());
    }
    if identity.caller.is_anonymous() {
        return Err(CallError::from_code(ErrorCode::LoginFailed, "the name and the password are empty"));
    }
    // A rescue login gets no token, because a token would stay valid on all nodes after the rescue has ended.
    if identity.caller == Caller::RESCUE {
        let message = "the rescue password works only with raftkv's own commands; run raftkv user password root";
        return Err(CallError::new(Code::FailedPrecondition, message));
    }
    respond_with_token(identity.caller, cx.node.now() + cx.node.answers_within(), cx)
}

/// Signs a token, and sends it to the client. The leader creates the signing key shortly after the first user is added.
/// If that key does not exist yet, the call waits for it until the `deadline`.
fn respond_with_token(caller: Caller, deadline: Moment, cx: &mut Context<'_>) -> StepResult {
    match cx.node.sign_login(caller) {
        Some(token) => cx.finish(&AuthenticateResponse { header: cx.header(cx.local_revision()), token }),
        None if cx.node.now() < deadline => wait(WakeOn::Pause, move |cx| respond_with_token(caller, deadline, cx)),
        None => {
            Err(CallError::from_code(ErrorCode::Busy, "the cluster has no key for tokens yet; try again in a moment"))
        }
    }
}

// ---- changes ---------------------------------------------------------------------------------------------------

/// Makes a change of users or roles. The responses to all changes have only a header, so one message type serves for
/// all of them.
fn change(change: AccessChange) -> StepResult {
    run_routine(change.into(), |result, cx| match result.returned {
        InstructionResult::Access(report) => Err(refusal_in(*report)),
        _ => cx.finish(&AuthEnableResponse { header: cx.header(result.revision) }),
    })
}

fn refusal_in(report: AccessReport) -> CallError {
    if let AccessReport::Refused(refusal) = report { refusal.into() } else { CallError::unexpected() }
}

/// Checks the name of an existing user. No user can have an invalid name, so such a name is reported as unknown.
fn user_named(name: String) -> Result<String, AccessRefusal> {
    check_name("user", &name).map(|()| name).map_err(|_| AccessRefusal::UnknownUser)
}

fn role_named(name: String) -> Result<String, AccessRefusal> {
    check_name("role", &name).map(|()| name).map_err(|_| AccessRefusal::UnknownRole)
}

pub(crate) fn enable(cx: &mut Context<'_>) -> StepResult {
    let AuthEnableRequest {} = take_request(cx)?;
    change(AccessChange::SetMode(AccessMode::On))
}

pub(crate) fn disable(cx: &mut Context<'_>) -> StepResult {
    let AuthDisableRequest {} = take_request(cx)?;
    change(AccessChange::SetMode(AccessMode::Off))
}

/// Hashes `password` on a worker thread, and calls `then` with the hash. A client may instead send its own hash, in
/// base64.
fn with_hash(
    password: String,
    encoded_hash: &str,
    cx: &mut Context<'_>,
    then: impl Continuation<Secret>,
) -> StepResult {
    if password.is_empty() && !encoded_hash.is_empty() {
        return then(Secret::new(BASE64_STANDARD.decode(encoded_hash).map_err(|_| AccessRefusal::BadHash)?), cx);
    }
    ask(Request::HashPassword(Secret::new(password)), |answer, cx| match answer? {
        Outcome::Hashed(hash) => then(hash, cx),
        _ => Err(CallError::unexpected()),
    })
}

pub(crate) fn add_user(cx: &mut Context<'_>) -> StepResult {
    let AuthUserAddRequest { name, password, options, hashed_password } = take_request(cx)?;
    if name.is_empty() {
        return Err(CallError::with_etcd_sentence(Code::InvalidArgument, "user name is empty"));
    }
    let add = |password| change(AccessChange::AddUser(NewUser { name, password, ..NewUser::default() }));
    // Treat an empty password as no password. Otherwise anyone could log in as this user.
    if options.is_some_and(|options| options.no_password) || (password.is_empty() && hashed_password.is_empty()) {
        return add(None);
    }
    with_hash(password, &hashed_password, cx, |hash, _| add(Some(hash)))
}

/// As in etcd, an empty password removes the user's password.
pub(crate) fn change_password(cx: &mut Context<'_>) -> StepResult {
    let AuthUserChangePasswordRequest { name, password, hashed_password } = take_request(cx)?;
    let user = user_named(name)?;
    if password.is_empty() && hashed_password.is_empty() {
        return change(AccessChange::SetPassword { user, hash: None });
    }
    with_hash(password, &hashed_password, cx, |hash, _| change(AccessChange::SetPassword { user, hash: Some(hash) }))
}

pub(crate) fn delete_user(cx: &mut Context<'_>) -> StepResult {
    let AuthUserDeleteRequest { name } = take_request(cx)?;
    change(AccessChange::RemoveUser { user: user_named(name)? })
}

pub(crate) fn grant_role(cx: &mut Context<'_>) -> StepResult {
    let AuthUserGrantRoleRequest { user, role } = take_request(cx)?;
    change(AccessChange::GrantRole { user: user_named(user)?, role: role_named(role)? })
}

pub(crate) fn revoke_role(cx: &mut Context<'_>) -> StepResult {
    let AuthUserRevokeRoleRequest { name, role } = take_request(cx)?;
    change(AccessChange::RevokeRole {
        user: user_named(name)?,
        role: role_named(role).or(Err(AccessRefusal::RoleNotHeld))?,
    })
}

pub(crate) fn add_role(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleAddRequest { name } = take_request(cx)?;
    if name.is_empty() {
        return Err(CallError::with_etcd_sentence(Code::InvalidArgument, "role name is empty"));
    }
    change(AccessChange::AddRole { role: name })
}

pub(crate) fn delete_role(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleDeleteRequest { role } = take_request(cx)?;
    change(AccessChange::RemoveRole { role: role_named(role)? })
}

/// Converts the range of a permission. etcd's clients express "from the first key" with a zero byte. raftkv's other
/// protocols use an empty key instead. No stored key is empty, so both forms select the same keys. This function stores
/// raftkv's form, so that all protocols name the same rule.
fn range_of_rule(key: &Bytes, range_end: &Bytes) -> KeyRange {
    let range = key_range(key, range_end);
    if *key == ZERO && !range_end.is_empty() { KeyRange { start: Bytes::new(), ..range } } else { range }
}

/// Converts a rule back into etcd's form.
fn permission_of(Rule { permission, range }: Rule) -> authpb::Permission {
    let range_end = if range.only_key().is_some() { Bytes::new() } else { range.end.unwrap_or(ZERO.into()) };
    authpb::Permission { perm_type: permission as i32, key: range.start.max(ZERO.into()), range_end }
}

pub(crate) fn grant_permission(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleGrantPermissionRequest { name, perm } = take_request(cx)?;
    let requested = perm.ok_or_else(|| CallError::with_etcd_sentence(Code::InvalidArgument, "permission not given"))?;
    let permission = Permission::ALL.into_iter().find(|known| *known as i32 == requested.perm_type);
    let permission = permission.ok_or_else(|| CallError::invalid("the permission has an unknown type"))?;
    let range = range_of_rule(&requested.key, &requested.range_end);
    if requested.key.is_empty() || !range.contains(&requested.key) {
        return Err(AccessRefusal::EmptyRange.into());
    }
    change(AccessChange::AddRule { role: role_named(name)?, rule: Rule { permission, range } })
}

pub(crate) fn revoke_permission(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleRevokePermissionRequest { role, key, range_end } = take_request(cx)?;
    change(AccessChange::RemoveRule { role: role_named(role)?, range: range_of_rule(&key, &range_end) })
}

// ---- queries ---------------------------------------------------------------------------------------------------

/// Runs a query about users or roles, and calls `then` with its report and with the header for the response.
fn describe(query: AccessQuery, then: impl Continuation<(AccessReport, Option<ResponseHeader>)>) -> StepResult {
    run_routine(Instruction::from(query), |result, cx| match result.returned {
        InstructionResult::Access(report) => then((*report, cx.header(result.revision)), cx),
        _ => Err(CallError::unexpected()),
    })
}

pub(crate) fn get_user(cx: &mut Context<'_>) -> StepResult {
    let AuthUserGetRequest { name } = take_request(cx)?;
    describe(AccessQuery::User(user_named(name)?), |(report, header), cx| {
        let AccessReport::Users(users) = report else { return Err(refusal_in(report)) };
        cx.finish(&AuthUserGetResponse { header, roles: users.into_iter().flat_map(|user| user.roles).collect() })
    })
}

pub(crate) fn list_users(_: &mut Context<'_>) -> StepResult {
    describe(AccessQuery::Users, |(report, header), cx| {
        let AccessReport::Users(users) = report else { return Err(refusal_in(report)) };
        cx.finish(&AuthUserListResponse { header, users: users.into_iter().map(|user| user.name).collect() })
    })
}

pub(crate) fn get_role(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleGetRequest { role } = take_request(cx)?;
    let is_root = role == ROOT;
    describe(AccessQuery::Role(role_named(role)?), move |(report, header), cx| {
        let AccessReport::Roles(roles) = report else { return Err(refusal_in(report)) };
        let perm = if is_root {
            vec![authpb::Permission {
                perm_type: Permission::ReadWrite as i32,
                key: Bytes::new(),
                range_end: ZERO.into(),
            }]
        } else {
            roles.into_iter().flat_map(|role| role.rules).map(permission_of).collect()
        };
        cx.finish(&AuthRoleGetResponse { header, perm })
    })
}

pub(crate) fn list_roles(_: &mut Context<'_>) -> StepResult {
    describe(AccessQuery::Roles, |(report, header), cx| {
        let AccessReport::Roles(roles) = report else { return Err(refusal_in(report)) };
        cx.finish(&AuthRoleListResponse { header, roles: roles.into_iter().map(|role| role.name).collect() })
    })
}
