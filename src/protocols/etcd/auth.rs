//! The service Auth. These are the same users and roles as those of `raftkv user` and `raftkv role`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use raftkv_api::access::{
    AccessChange, AccessMode, AccessQuery, AccessRefusal, AccessReport, Caller, Credentials, NewUser, Permission, Rule,
    Secret, check_name,
};
use raftkv_api::{ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, Request};
use raftkv_base::Moment;

use crate::messages::authpb;
use crate::messages::etcdserverpb::*;
use crate::methods::request;
use crate::range::selected;
use crate::state::confirmation;
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, StepResult, WakeOn, ask, run, wait};

const ROOT: &str = "root";
/// etcd's least key. As a `range_end`, it stands for no end.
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
        CallError { cause: refusal.to_string(), ..CallError::of_etcd(code, sentence) }
    }
}

// ---- logins ----------------------------------------------------------------------------------------------------

/// Goes on when this node has each acknowledged change of the users.
fn catch_up(then: impl Continuation<()>) -> StepResult {
    confirmation(|answer, cx| {
        cx.node.check_users_confirmed(answer)?;
        then((), cx)
    })
}

/// A node without a leader may say that a client needs a login, but not that it needs none.
pub(crate) fn status(cx: &mut Context<'_>) -> StepResult {
    let report = |(), cx: &mut Context<'_>| {
        let (enabled, auth_revision) = (cx.node.access_mode() == AccessMode::On, cx.node.access_changes() + 1);
        cx.finish(&AuthStatusResponse { header: cx.header(cx.local_revision()), enabled, auth_revision })
    };
    if cx.node.leaderless_since().is_some() && cx.node.access_mode() == AccessMode::On {
        return report((), cx);
    }
    catch_up(report)
}

/// Clients go on without a token after this sentence.
fn not_enabled() -> CallError {
    CallError::of_etcd(Code::FailedPrecondition, "authentication is not enabled")
}

pub(crate) fn authenticate(cx: &mut Context<'_>) -> StepResult {
    let AuthenticateRequest { name, password } = request(cx)?;
    let credentials = Credentials::password(name, password);
    if cx.node.access_mode() != AccessMode::Off {
        return log_in(credentials);
    }
    catch_up(|(), cx| if cx.node.ignores_logins() { Err(not_enabled()) } else { log_in(credentials) })
}

fn log_in(credentials: Credentials) -> StepResult {
    ask(Request::Login(Box::new(credentials)), |answer, cx| {
        let is_verdict = answer.as_ref().err().is_none_or(|error| error.code == ErrorCode::LoginFailed);
        if is_verdict && cx.node.ignores_logins() {
            return Err(not_enabled());
        }
        let Outcome::LoggedIn(identity) = answer? else { return Err(CallError::unexpected()) };
        if cx.node.access_mode() == AccessMode::Off && identity.home.is_none() {
            return Err(not_enabled());
        }
        if identity.caller.is_anonymous() {
            return Err(CallError::of(ErrorCode::LoginFailed, "the name and the password are empty"));
        }
        // A token would outlast the rescue, and hold at each node.
        if identity.caller == Caller::RESCUE {
            let way = "the rescue password works only with raftkv's own commands; run raftkv user password root";
            return Err(CallError::new(Code::FailedPrecondition, way));
        }
        sign(identity.caller, cx.node.now() + cx.node.answers_within(), cx)
    })
}

/// The leader proposes the signing key shortly after the first user.
fn sign(caller: Caller, deadline: Moment, cx: &mut Context<'_>) -> StepResult {
    match cx.node.sign_login(caller) {
        Some(token) => cx.finish(&AuthenticateResponse { header: cx.header(cx.local_revision()), token }),
        None if cx.node.now() < deadline => wait(WakeOn::Pause, move |cx| sign(caller, deadline, cx)),
        None => Err(CallError::of(ErrorCode::Busy, "the cluster has no key for tokens yet; try again in a moment")),
    }
}

// ---- changes ---------------------------------------------------------------------------------------------------

/// The answers to all changes have the same form: only a header.
fn change(change: AccessChange) -> StepResult {
    run(change.into(), |result, cx| match result.returned {
        InstructionResult::Access(report) => Err(refusal_in(*report)),
        _ => cx.finish(&AuthEnableResponse { header: cx.header(result.revision) }),
    })
}

fn refusal_in(report: AccessReport) -> CallError {
    if let AccessReport::Refused(refusal) = report { refusal.into() } else { CallError::unexpected() }
}

/// No user has an invalid name.
fn user_named(name: String) -> Result<String, AccessRefusal> {
    check_name("user", &name).map(|()| name).map_err(|_| AccessRefusal::UnknownUser)
}

fn role_named(name: String) -> Result<String, AccessRefusal> {
    check_name("role", &name).map(|()| name).map_err(|_| AccessRefusal::UnknownRole)
}

pub(crate) fn enable(cx: &mut Context<'_>) -> StepResult {
    let AuthEnableRequest {} = request(cx)?;
    change(AccessChange::SetMode(AccessMode::On))
}

pub(crate) fn disable(cx: &mut Context<'_>) -> StepResult {
    let AuthDisableRequest {} = request(cx)?;
    change(AccessChange::SetMode(AccessMode::Off))
}

/// Goes on with the hash of `password`. Without a password, the client may bring the hash in base64.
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
    let AuthUserAddRequest { name, password, options, hashed_password } = request(cx)?;
    if name.is_empty() {
        return Err(CallError::of_etcd(Code::InvalidArgument, "user name is empty"));
    }
    let add = |password| change(AccessChange::AddUser(NewUser { name, password, ..NewUser::default() }));
    // Anyone could log in with an empty password.
    if options.is_some_and(|options| options.no_password) || (password.is_empty() && hashed_password.is_empty()) {
        return add(None);
    }
    with_hash(password, &hashed_password, cx, |hash, _| add(Some(hash)))
}

/// As in etcd, an empty password leaves the user without one.
pub(crate) fn change_password(cx: &mut Context<'_>) -> StepResult {
    let AuthUserChangePasswordRequest { name, password, hashed_password } = request(cx)?;
    let user = user_named(name)?;
    if password.is_empty() && hashed_password.is_empty() {
        return change(AccessChange::SetPassword { user, hash: None });
    }
    with_hash(password, &hashed_password, cx, |hash, _| change(AccessChange::SetPassword { user, hash: Some(hash) }))
}

pub(crate) fn delete_user(cx: &mut Context<'_>) -> StepResult {
    let AuthUserDeleteRequest { name } = request(cx)?;
    change(AccessChange::RemoveUser { user: user_named(name)? })
}

pub(crate) fn grant_role(cx: &mut Context<'_>) -> StepResult {
    let AuthUserGrantRoleRequest { user, role } = request(cx)?;
    change(AccessChange::GrantRole { user: user_named(user)?, role: role_named(role)? })
}

pub(crate) fn revoke_role(cx: &mut Context<'_>) -> StepResult {
    let AuthUserRevokeRoleRequest { name, role } = request(cx)?;
    change(AccessChange::RevokeRole {
        user: user_named(name)?,
        role: role_named(role).or(Err(AccessRefusal::RoleNotHeld))?,
    })
}

pub(crate) fn add_role(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleAddRequest { name } = request(cx)?;
    if name.is_empty() {
        return Err(CallError::of_etcd(Code::InvalidArgument, "role name is empty"));
    }
    change(AccessChange::AddRole { role: name })
}

pub(crate) fn delete_role(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleDeleteRequest { role } = request(cx)?;
    change(AccessChange::RemoveRole { role: role_named(role)? })
}

/// A range from etcd's least key begins at the empty key, as the ranges of the other protocols do. No key is empty.
fn range_of_rule(key: &Bytes, range_end: &Bytes) -> KeyRange {
    let range = selected(key, range_end);
    if *key == ZERO && !range_end.is_empty() { KeyRange { start: Bytes::new(), ..range } } else { range }
}

fn permission_of(Rule { permission, range }: Rule) -> authpb::Permission {
    let range_end = if range.only_key().is_some() { Bytes::new() } else { range.end.unwrap_or(ZERO.into()) };
    authpb::Permission { perm_type: permission as i32, key: range.start.max(ZERO.into()), range_end }
}

pub(crate) fn grant_permission(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleGrantPermissionRequest { name, perm } = request(cx)?;
    let asked = perm.ok_or_else(|| CallError::of_etcd(Code::InvalidArgument, "permission not given"))?;
    let permission = Permission::ALL.into_iter().find(|known| *known as i32 == asked.perm_type);
    let permission = permission.ok_or_else(|| CallError::invalid("the permission has an unknown type"))?;
    let range = range_of_rule(&asked.key, &asked.range_end);
    if asked.key.is_empty() || !range.contains(&asked.key) {
        return Err(AccessRefusal::EmptyRange.into());
    }
    change(AccessChange::AddRule { role: role_named(name)?, rule: Rule { permission, range } })
}

pub(crate) fn revoke_permission(cx: &mut Context<'_>) -> StepResult {
    let AuthRoleRevokePermissionRequest { role, key, range_end } = request(cx)?;
    change(AccessChange::RemoveRule { role: role_named(role)?, range: range_of_rule(&key, &range_end) })
}

// ---- questions -------------------------------------------------------------------------------------------------

fn describe(query: AccessQuery, then: impl Continuation<(AccessReport, Option<ResponseHeader>)>) -> StepResult {
    run(Instruction::from(query), |result, cx| match result.returned {
        InstructionResult::Access(report) => then((*report, cx.header(result.revision)), cx),
        _ => Err(CallError::unexpected()),
    })
}

pub(crate) fn get_user(cx: &mut Context<'_>) -> StepResult {
    let AuthUserGetRequest { name } = request(cx)?;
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
    let AuthRoleGetRequest { role } = request(cx)?;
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
