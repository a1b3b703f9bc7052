//! Finds the user of a call to etcd's API, and checks the rights of reads that bypass consensus. Runs on an event loop
//! of the HTTP port.
//!
//! The checks use the users and access rules that this node has applied. This node may lag behind the leader, so it
//! catches up before it refuses a token. If the local rules refuse a read, the call asks consensus, which makes the
//! final decision.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::{Identity, Need, Needs, Permission, Privilege, Right, Secret, TOKEN_STEM};
use raftkv_api::{Error, ErrorCode, Instruction, KeyRange, Request};
use raftkv_base::Revision;
use raftkv_interthread::users::starting::ask_for_access_status;

use crate::host::CallHost;
use crate::status::{CallError, Code};
use crate::step::{CallIo, Context, Continuation, HandlerStep, StepResult, ask, run_routine};
use crate::watch;

/// The rights that one read of the node's own state needs. The handler must read only the data that it names here.
#[derive(Clone, Debug)]
pub enum ReadNeeds {
    /// The read needs only a login, because any user may read revisions and members. The read must not touch a key.
    Login,
    Key(Bytes),
    Range(KeyRange),
    Ranges(Vec<KeyRange>),
    /// A privilege, with the name of the operation for the error message.
    Privilege(&'static str, Privilege),
}

pub(crate) fn need_to_read(range: &KeyRange) -> Need<'_> {
    Need { operation: "read", right: Right::Range(Permission::Read, range) }
}

impl Needs for ReadNeeds {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match self {
            ReadNeeds::Login => meet(Need { operation: "use this service", right: Right::Login }),
            ReadNeeds::Key(key) => meet(Need { operation: "read", right: Right::Key(Permission::Read, key) }),
            ReadNeeds::Range(range) => meet(need_to_read(range)),
            ReadNeeds::Ranges(ranges) => ranges.iter().try_for_each(|range| meet(need_to_read(range))),
            ReadNeeds::Privilege(operation, privilege) => meet(Need { operation, right: Right::Privilege(*privilege) }),
        }
    }
}

/// The user that a token names.
#[derive(Debug)]
pub enum TokenUser {
    Live(Arc<Identity>),
    /// The token has ended only because this node has not seen it for too long.
    Idle(Arc<Identity>),
    /// The token is wrong or has ended otherwise, or the node ignores logins.
    Unknown,
}

/// The kinds of calls that treat an ended token differently.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenUse {
    /// The call fails with "invalid auth token".
    Call,
    /// The stream refuses each watch. jetcd logs in again after such a refusal, but gives the watch up if the stream fails.
    Watch,
    /// An idle token still keeps its user's leases alive, as in etcd 3.5.16. jetcd never logs in again for this stream, so it would
    /// lose its leases when it moves to another node.
    KeepAlive,
}

/// Sets the call's user, and calls `then`. The user comes from the call's token, or else from the connection's
/// certificate.
pub(crate) fn identify(token_use: TokenUse, cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    let Some(token) = cx.call.token.take() else { return identify_by_certificate(cx, then) };
    cx.call.identity = user_of(&token, token_use, cx);
    if cx.call.identity.is_some() {
        return then((), cx);
    }
    let is_from_raftkv = token.expose().starts_with(TOKEN_STEM.as_bytes());
    if !is_from_raftkv {
        return on_unknown_token(token_use, cx, then);
    }
    // Another node may have signed the token for a new user that this node does not know yet. Catch up, and look again.
    confirm_users(move |confirmed, cx| {
        cx.call.identity = user_of(&token, token_use, cx);
        if cx.call.identity.is_some() {
            return then((), cx);
        }
        confirmed?;
        on_unknown_token(token_use, cx, then)
    })
}

/// Lets this node catch up. `then` learns whether the node has applied every acknowledged change of users and roles. So each look at the
/// users within `then` is at least as new.
pub(crate) fn confirm_users(then: impl Continuation<Result<(), Error>>) -> StepResult {
    let check = |answer, cx: &mut Context<'_>| then(cx.node.check_users_confirmed(answer), cx);
    Ok(HandlerStep::AskAsNode(ask_for_access_status(), Box::new(check)))
}

fn user_of(token: &Secret, token_use: TokenUse, cx: &mut Context<'_>) -> Option<Arc<Identity>> {
    match cx.node.user_of_token(token) {
        TokenUser::Live(identity) => Some(identity),
        TokenUser::Idle(identity) if token_use == TokenUse::KeepAlive => Some(identity),
        TokenUser::Idle(_) | TokenUser::Unknown => None,
    }
}

/// Handles a token that names no user. If this cluster ignores logins, the call continues without the token. Otherwise
/// the call is refused.
fn on_unknown_token(token_use: TokenUse, cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    if cx.node.ignores_logins() {
        return identify_by_certificate(cx, then);
    }
    let refusal =
        CallError::from_code(ErrorCode::LoginRequired, "the token is wrong, or has ended; log in again").about_token();
    // A client of the gateway gets HTTP's status 401, and no stream that would stay open in vain.
    if token_use == TokenUse::Watch && !cx.is_gateway() {
        return watch::refuse_each(refusal.as_cancel_reason(), cx);
    }
    Err(refusal)
}

fn identify_by_certificate(cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    if cx.has_users() {
        cx.call.identity = cx.node.certified_user();
    }
    then((), cx)
}

/// Refines the error `login_required`. If the call had a user, that login has become invalid, and the client must log
/// in again. The client's certificate may also name a new user. If this node may still lack that user, the client must
/// try again. Other errors stay unchanged.
pub(crate) fn explain_refusal(status: CallError, call: &CallIo, node: &dyn CallHost) -> CallError {
    if !status.requires_login() || status.code == Code::Unauthenticated {
        return status;
    }
    if call.identity.is_some() {
        return status.about_token();
    }
    node.doubt_about_certificate().map_or(status, CallError::from)
}

/// Whether consensus must authorize a read first. There are two such cases:
///
/// - The user has a rate limit, and consensus counts the requests against that limit.
/// - The user lacks a right. Consensus reports each missing right, even in the access mode `trial`.
pub(crate) fn needs_consensus_check(needs: impl FnOnce() -> ReadNeeds, cx: &Context<'_>) -> bool {
    cx.has_users() && !cx.node.may_bypass_consensus(cx.caller(), &needs())
}

/// Asks consensus whether the call's user may read `range`. If so, calls `then` with a revision that is new enough for
/// a linearizable read.
pub(crate) fn authorize_by_consensus(range: KeyRange, then: impl Continuation<Revision>) -> StepResult {
    run_routine(Instruction::RequireRead(range), |result, cx| then(result.revision, cx))
}

/// Calls `then` if the client has logged in, or needs no login. If the local rules can't confirm this, the call
/// requests the node's status. Consensus refuses that request if the login is missing. A status request works even
/// without a leader.
pub(crate) fn require_login(cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    if !cx.has_users() || cx.node.may_bypass_consensus(cx.caller(), &ReadNeeds::Login) {
        return then((), cx);
    }
    ask(Request::Status, |answer, cx| {
        answer?;
        then((), cx)
    })
}

/// Fails unless the call's user is root, according to the rules that this node has applied.
pub(crate) fn require_root(operation: &'static str, cx: &Context<'_>) -> Result<(), CallError> {
    cx.enforce(&ReadNeeds::Privilege(operation, Privilege::Root))
}
