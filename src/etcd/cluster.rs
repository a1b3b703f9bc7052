//! The service Cluster, and MoveLeader.

use std::collections::BTreeMap;

use raftkv_api::{ErrorCode, MemberChange, MemberRole, Outcome, Request};
use raftkv_base::{NodeId, Revision};

use crate::access::{ReadNeeds, require_root};
use crate::messages::etcdserverpb::{
    Member, MemberListRequest, MemberListResponse, MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest,
    MemberRemoveResponse, MoveLeaderRequest, MoveLeaderResponse,
};
use crate::methods::request;
use crate::state::confirm;
use crate::status::{CallError, Code};
use crate::step::{Answer, Context, Continuation, StepResult, ask};

fn member(id: NodeId, address: &str, is_learner: bool, cx: &Context<'_>) -> Member {
    // The state knows the port of a member that has been down since this node started.
    let noted = || {
        cx.read(&ReadNeeds::Login, |view| view.url_of(id).map(|url| String::from_utf8_lossy(url).into_owned()))
            .ok()??
    };
    Member {
        id: id.get().into(),
        name: format!("node{id}"),
        peer_ur_ls: vec![format!("raftkv://{address}")],
        client_ur_ls: Vec::from_iter(cx.node.url_of(id).or_else(noted).filter(|url| !url.is_empty())),
        is_learner,
    }
}

/// As in etcd, it needs no leader unless the client asks for a linearizable list.
pub(crate) fn list(cx: &mut Context<'_>) -> StepResult {
    let MemberListRequest { linearizable } = request(cx)?;
    let answer = |cx: &mut Context<'_>| {
        let known = cx.node.members();
        // While the voters change, some members are listed twice.
        let members: BTreeMap<_, _> = known.all().map(|one| (one.id, &one.address)).collect();
        let members = members.into_iter().map(|(id, address)| member(id, address, !known.is_voter(id), cx)).collect();
        cx.finish(&MemberListResponse { header: cx.header(Revision::ZERO), members })
    };
    if linearizable { confirm(move |_, cx| answer(cx)) } else { answer(cx) }
}

/// Goes on with the member of this id, as the leader knows it, and with whether it votes.
fn find_member(id: u64, then: impl Continuation<Option<(NodeId, bool)>>) -> StepResult {
    ask(Request::Members, move |answer, cx| {
        let Outcome::Members(list) = answer? else { return Err(CallError::unexpected()) };
        let found = list.members.iter().find(|member| u64::from(member.id.get()) == id);
        then(found.map(|member| (member.id, member.role == MemberRole::Voter)), cx)
    })
}

/// Ends a call whose change consensus never judges. A missing right is reported first.
fn refuse(code: Code, sentence: &str, cx: &Context<'_>) -> StepResult {
    require_root("change the members or the leader", cx)?;
    Err(CallError::of_etcd(code, sentence))
}

/// The leader refuses a change with raftkv's own reason, such as a majority that would be lost.
fn check_change(answer: Answer) -> Result<Outcome, CallError> {
    answer.map_err(|error| match error.code {
        ErrorCode::BadArguments => CallError::new(Code::FailedPrecondition, error.message),
        _ => error.into(),
    })
}

/// Goes on with the members after the change.
fn change(change: MemberChange, then: impl Continuation<Vec<Member>>) -> StepResult {
    ask(Request::ChangeMembers { change, force: false }, |answer, cx| {
        let Outcome::Members(list) = check_change(answer)? else { return Err(CallError::unexpected()) };
        let members = list.members.iter().map(|one| member(one.id, &one.address, one.role != MemberRole::Voter, cx));
        then(members.collect(), cx)
    })
}

pub(crate) fn remove(cx: &mut Context<'_>) -> StepResult {
    let MemberRemoveRequest { id } = request(cx)?;
    find_member(id, |found, cx| {
        let Some((id, _)) = found else { return refuse(Code::NotFound, "member not found", cx) };
        change(MemberChange::Remove { id }, |members, cx| {
            cx.finish(&MemberRemoveResponse { header: cx.header(Revision::ZERO), members })
        })
    })
}

pub(crate) fn promote(cx: &mut Context<'_>) -> StepResult {
    let MemberPromoteRequest { id } = request(cx)?;
    find_member(id, |found, cx| {
        let Some((id, is_voter)) = found else { return refuse(Code::NotFound, "member not found", cx) };
        if is_voter {
            return refuse(Code::FailedPrecondition, "can only promote a learner member", cx);
        }
        change(MemberChange::Promote { id }, |members, cx| {
            cx.finish(&MemberPromoteResponse { header: cx.header(Revision::ZERO), members })
        })
    })
}

/// Any node takes it, while etcd wants it at the leader.
pub(crate) fn move_leader(cx: &mut Context<'_>) -> StepResult {
    let MoveLeaderRequest { target_id } = request(cx)?;
    find_member(target_id, |found, cx| {
        let Some((id, true)) = found else {
            return refuse(Code::FailedPrecondition, "bad leader transferee", cx);
        };
        ask(Request::Transfer { to: Some(id) }, |answer, cx| {
            check_change(answer)?;
            cx.finish(&MoveLeaderResponse { header: None })
        })
    })
}
