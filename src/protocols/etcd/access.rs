//! Finds the user of a call, and names the rights that its reads need.

use bytes::Bytes;
use raftkv_api::access::{Need, Needs, Permission, Privilege, Right, TOKEN_STEM};
use raftkv_api::{ErrorCode, Instruction, KeyRange, Request};
use raftkv_base::Revision;

use crate::host::CallHost;
use crate::state::confirmation;
use crate::status::{CallError, Code};
use crate::step::{CallIo, Context, Continuation, StepResult, ask, run};

/// The rights for one read of the node's own state. The handler must read nothing else.
#[derive(Clone, Debug)]
pub enum ReadNeeds {
    /// Revisions and members, but no key.
    Login,
    Key(Bytes),
    Range(KeyRange),
    Ranges(Vec<KeyRange>),
    /// The text names the operation in the error message.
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
            ReadNeeds::Privilege(operation, power) => meet(Need { operation, right: Right::Privilege(*power) }),
        }
    }
}

/// Sets the user of the call: that of its token, or else that of its certificate.
pub(crate) fn identify(cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    let Some(token) = cx.call.token.take() else { return identify_by_certificate(cx, then) };
    cx.call.identity = cx.node.user_of_token(&token);
    if cx.call.identity.is_some() {
        return then((), cx);
    }
    if !token.expose().starts_with(TOKEN_STEM.as_bytes()) {
        return on_unknown_token(cx, then);
    }
    // Another node may have signed the token for a user that this node has not applied yet.
    confirmation(move |answer, cx| {
        cx.call.identity = cx.node.user_of_token(&token);
        if cx.call.identity.is_some() {
            return then((), cx);
        }
        cx.node.check_users_confirmed(answer)?;
        on_unknown_token(cx, then)
    })
}

fn on_unknown_token(cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    if cx.node.ignores_logins() {
        return identify_by_certificate(cx, then);
    }
    Err(CallError::of(ErrorCode::LoginRequired, "the token is wrong, or has ended; log in again").about_token())
}

fn identify_by_certificate(cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    if cx.has_users() {
        cx.call.identity = cx.node.certified_user();
    }
    then((), cx)
}

/// Tells a client that lacks a login whether to log in again, or to try again.
pub(crate) fn explain_refusal(status: CallError, call: &CallIo, node: &dyn CallHost) -> CallError {
    if !status.requires_login() || status.code == Code::Unauthenticated {
        return status;
    }
    if call.identity.is_some() {
        return status.about_token();
    }
    node.doubt_about_certificate().map_or(status, CallError::from)
}

/// Whether consensus must see a read with these `needs` first. It counts the user's rate, and reports refusals, also those of a trial.
pub(crate) fn needs_verdict(needs: impl FnOnce() -> ReadNeeds, cx: &Context<'_>) -> bool {
    cx.has_users() && !cx.node.may_bypass_consensus(cx.caller(), &needs())
}

/// Asks consensus whether the caller may read `range`. Goes on with a confirmed revision.
pub(crate) fn ask_verdict(range: KeyRange, then: impl Continuation<Revision>) -> StepResult {
    run(Instruction::RequireRead(range), |result, cx| then(result.revision, cx))
}

/// Goes on if the caller has a user, or needs none. The node answers a request for its status without a leader.
pub(crate) fn require_login(cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    if !cx.has_users() || cx.node.may_bypass_consensus(cx.caller(), &ReadNeeds::Login) {
        return then((), cx);
    }
    ask(Request::Status, |answer, cx| {
        answer?;
        then((), cx)
    })
}

/// By the rules that this node has applied.
pub(crate) fn require_root(operation: &'static str, cx: &Context<'_>) -> Result<(), CallError> {
    cx.enforce(&ReadNeeds::Privilege(operation, Privilege::Root))
}
