//! Implements etcd's service Cluster, which lists and changes the members. The method MoveLeader is here too. Runs on
//! an event loop of the HTTP port.
//!
//! A call that names a member takes two steps. It first looks the member up in the leader's list, with [`find_member`].
//! It then sends its change as a [`ChangeCall`]. The leader decides whether the change is safe, and this file
//! translates its refusals into etcd's messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::{
    ChangeRefusal, Error, ErrorCode, MemberChange, MemberList, MemberRole, MemberStatus, Outcome, RefusedChange,
    Request,
};
use raftkv_base::profile::{check_peer_urls, hashed_id, parse_urls, url_texts};
use raftkv_base::url::Url;
use raftkv_base::{MemberProfile, Moment, NodeId, Revision};

use crate::access::{ReadNeeds, require_root};
use crate::messages::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
    MoveLeaderRequest, MoveLeaderResponse,
};
use crate::methods::take_request;
use crate::retries::retry_time;
use crate::state::confirm_revision;
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, StepResult, Then, WakeOn, ask, wait};

/// Only root may make these changes. The error for all other users names the operation with this text.
const ROOT_OPERATION: &str = "change the members or the leader";

/// Builds etcd's description of a member. The `profile` holds the name and the URLs from etcd's flags. For a member
/// without a profile, this function builds a name from the id, and URLs from the member's addresses.
fn describe_member(
    id: NodeId,
    address: &Arc<str>,
    profile: Option<&MemberProfile>,
    is_learner: bool,
    cx: &Context<'_>,
) -> Member {
    let address = cx.node.foreign_addresses().address_of(id, address);
    let client_urls = match profile {
        Some(profile) if profile.lists_client_urls() => url_texts(&profile.client_urls),
        _ => Vec::from_iter(http_url(id, cx)),
    };
    Member {
        id: id.get().into(),
        name: profile.map_or_else(|| format!("node{id}"), |profile| profile.name.clone()),
        peer_ur_ls: profile
            .map_or_else(|| vec![format!("raftkv://{address}")], |profile| url_texts(&profile.peer_urls)),
        client_ur_ls: client_urls,
        is_learner,
    }
}

fn http_url(id: NodeId, cx: &Context<'_>) -> Option<String> {
    // This node learns a member's URL from a handshake. A member may have been down since this node started, so that no
    // handshake has happened. The store still has that member's URL.
    let stored_url = || {
        cx.read(&ReadNeeds::Login, |view| view.url_of(id).map(|url| String::from_utf8_lossy(url).into_owned()))
            .ok()??
    };
    // A copy of another cluster's store has the URLs of that cluster.
    let foreign = cx.node.foreign_addresses();
    let is_own = |url: &String| match foreign.suffix() {
        Some(suffix) => suffix.covers_url(url),
        None => foreign.inherited().iter().all(|(member, _)| *member != id),
    };
    cx.node.url_of(id).or_else(|| stored_url().filter(is_own)).filter(|url| !url.is_empty())
}

/// The members according to this node's own log, which may lag.
fn members_in_own_log(cx: &Context<'_>) -> Vec<Member> {
    let known = cx.node.members();
    // During a change of the voters, `all` lists some members twice. The map removes the duplicates.
    let addresses: BTreeMap<_, _> = known.all().map(|one| (one.id, &one.address)).collect();
    let describe =
        |(id, address)| describe_member(id, address, known.profiles.get(&id), known.is_listed_as_learner(id), cx);
    addresses.into_iter().map(describe).collect()
}

/// The members in an answer of the leader.
fn members_in_list(list: &MemberList, cx: &Context<'_>) -> Vec<Member> {
    list.members
        .iter()
        .map(|one| describe_member(one.id, &one.address, one.profile.as_ref(), is_learner(one), cx))
        .collect()
}

/// See [`raftkv_base::Members::is_listed_as_learner`].
fn is_learner(member: &MemberStatus) -> bool {
    member.role == MemberRole::Learner || (member.role == MemberRole::Joining && member.profile.is_none())
}

/// The method MemberList. As in etcd, it needs no leader unless the client asks for a linearizable list.
pub(crate) fn list(cx: &mut Context<'_>) -> StepResult {
    let MemberListRequest { linearizable } = take_request(cx)?;
    let answer = |cx: &mut Context<'_>| {
        let mut members = members_in_own_log(cx);
        if cx.node.awaits_vote() && !cx.node.is_removed() {
            add_own_url(&mut members, cx);
        }
        cx.finish(&MemberListResponse { header: cx.header(Revision::ZERO), members })
    };
    if linearizable { confirm_revision(move |_, cx| answer(cx)) } else { answer(cx) }
}

/// An empty node may not have the entry with its own URL yet. `etcdctl endpoint health --cluster` checks only the listed URLs, so it
/// would pass before this node has its vote.
fn add_own_url(members: &mut Vec<Member>, cx: &Context<'_>) {
    let id = cx.node.header().member_id;
    let Some(url) = u32::try_from(id).ok().and_then(NodeId::new).and_then(|own| http_url(own, cx)) else { return };
    match members.iter_mut().find(|member| member.id == id) {
        Some(own) if own.client_ur_ls.is_empty() => own.client_ur_ls.push(url),
        Some(_) => {}
        None => members.push(Member { id, client_ur_ls: vec![url], is_learner: true, ..Member::default() }),
    }
}

fn ask_members(then: impl Continuation<MemberList>) -> StepResult {
    ask(Request::Members, |answer, cx| match answer? {
        Outcome::Members(list) => then(*list, cx),
        _ => Err(CallError::unexpected()),
    })
}

/// Looks for the member `id` in the leader's list, and calls `then` with the result.
fn find_member(id: u64, then: impl Continuation<Option<MemberStatus>>) -> StepResult {
    ask_members(move |list, cx| then(list.members.into_iter().find(|member| u64::from(member.id.get()) == id), cx))
}

/// Ends a call with an error, without asking consensus. Consensus would report a missing right before any other error,
/// so this function checks the user's rights first.
fn refuse(code: Code, sentence: &str, cx: &Context<'_>) -> StepResult {
    require_root(ROOT_OPERATION, cx)?;
    Err(CallError::with_etcd_sentence(code, sentence))
}

/// Passes on the leader's own message, for a refusal that has no equivalent in etcd.
fn with_own_reason(error: Error) -> CallError {
    match error.code {
        ErrorCode::BadArguments => CallError::new(Code::FailedPrecondition, error.message),
        _ => error.into(),
    }
}

/// Translates the leader's refusal into etcd's message. Installers compare these messages, and repeat the call after
/// some of them.
fn refusal_of_change(RefusedChange { error, reason }: RefusedChange) -> CallError {
    let (code, sentence) = match reason {
        Some(ChangeRefusal::UnknownMember) => (Code::NotFound, "member not found"),
        Some(ChangeRefusal::IdTaken) => (Code::FailedPrecondition, "member ID already exist"),
        Some(ChangeRefusal::UrlTaken) => (Code::FailedPrecondition, "Peer URLs already exists"),
        Some(ChangeRefusal::TooManyLearners) => (Code::FailedPrecondition, "too many learner members in cluster"),
        Some(ChangeRefusal::Unstarted | ChangeRefusal::Lagging) => {
            (Code::FailedPrecondition, "can only promote a learner member which is in sync with leader")
        }
        Some(ChangeRefusal::OnlyVoter) => {
            (Code::FailedPrecondition, "re-configuration failed due to not enough started members")
        }
        Some(ChangeRefusal::VotersMissing) => (Code::Unavailable, "unhealthy cluster"),
        Some(ChangeRefusal::Changing | ChangeRefusal::LeaderNotReady | ChangeRefusal::OtherDirectory) | None => {
            return with_own_reason(error);
        }
    };
    CallError {
        cause: format!("{}: {}", error.code.as_str(), error.message),
        cause_code: Some(error.code),
        ..CallError::with_etcd_sentence(code, sentence)
    }
}

/// Makes the change, and calls `then` with the members after it.
fn change_members(change: MemberChange, cx: &Context<'_>, then: impl Continuation<Vec<Member>>) -> StepResult {
    ChangeCall { change, deadline: cx.node.now() + retry_time(cx.node), then: Box::new(then) }.send()
}

/// A change of the members in progress. etcd's clients never repeat such a call, so the node itself retries after a
/// temporary refusal.
///
/// | step | waits for | next step |
/// |---|---|---|
/// | `send` | the leader's answer | the end; `on_error` |
/// | `on_error` | a pause | `send_after_other_change`; `check_removal`; fails after the deadline, or for any other error |
/// | `send_after_other_change` | the leader's list | `send`; `on_error` while another change is in progress |
/// | `check_removal` | the leader's list, unless this node is removed | the end if the member is gone; else `on_error` |
struct ChangeCall {
    change: MemberChange,
    /// After this time, the call stops waiting for other changes, and stops checking whether its removal has succeeded.
    deadline: Moment,
    then: Then<Vec<Member>>,
}

impl ChangeCall {
    fn send(self) -> StepResult {
        let request = Request::ChangeMembersWithReason { change: self.change.clone(), force: false };
        ask(request, |answer, cx| match answer {
            Ok(Outcome::Members(list)) => (self.then)(members_in_list(&list, cx), cx),
            Ok(Outcome::ChangeRefused(refused)) => self.on_error(*refused, cx),
            Ok(_) => Err(CallError::unexpected()),
            Err(error) => self.on_error(RefusedChange::from_plain_error(error), cx),
        })
    }

    fn on_error(self, refused: RefusedChange, cx: &Context<'_>) -> StepResult {
        if cx.node.now() >= self.deadline {
            return Err(refusal_of_change(refused));
        }
        if matches!(refused.reason, Some(ChangeRefusal::Changing | ChangeRefusal::LeaderNotReady)) {
            return wait(WakeOn::Pause, |_| self.send_after_other_change(refused));
        }
        match self.change {
            MemberChange::Remove { id } if refused.error.code == ErrorCode::OutcomeUnknown => {
                wait(WakeOn::Pause, move |cx| self.check_removal(id, refused, cx))
            }
            _ => Err(refusal_of_change(refused)),
        }
    }

    /// Another change of the members is in progress. Reads the member list repeatedly until the other change is
    /// complete, and then sends this call's change again. Sending the change repeatedly would fill the audit log with
    /// refused attempts.
    fn send_after_other_change(self, refused: RefusedChange) -> StepResult {
        ask_members(|list, cx| if list.is_changing { self.on_error(refused, cx) } else { self.send() })
    }

    /// Finds out whether a removal with an unknown outcome has succeeded. If the call removes this node or the leader,
    /// the connection between these two nodes closes. So the leader's answer often gets lost.
    fn check_removal(self, id: NodeId, refused: RefusedChange, cx: &mut Context<'_>) -> StepResult {
        let own = cx.node.header().member_id;
        if own != u64::from(id.get()) {
            return ask(Request::Members, move |answer, cx| match answer {
                Ok(Outcome::Members(list)) if !list.is_changing && list.members.iter().all(|one| one.id != id) => {
                    (self.then)(members_in_list(&list, cx), cx)
                }
                _ => self.on_error(refused, cx),
            });
        }
        if !cx.node.is_removed() {
            return self.on_error(refused, cx);
        }
        (self.then)(members_in_own_log(cx).into_iter().filter(|member| member.id != own).collect(), cx)
    }
}

/// Parses and checks the peer URLs of a request. A missing right is reported before an invalid URL.
fn peer_urls(texts: &[String], cx: &Context<'_>) -> Result<Arc<[Url]>, CallError> {
    require_root(ROOT_OPERATION, cx)?;
    let invalid = |cause| CallError {
        cause,
        ..CallError::with_etcd_sentence(Code::InvalidArgument, "given member URLs are invalid")
    };
    let mut urls = parse_urls(texts).map_err(invalid)?;
    urls.sort_unstable();
    urls.dedup();
    check_peer_urls(&urls).map_err(invalid)?;
    Ok(urls.into())
}

pub(crate) fn add(cx: &mut Context<'_>) -> StepResult {
    let MemberAddRequest { peer_ur_ls, is_learner } = take_request(cx)?;
    let peer_urls = peer_urls(&peer_ur_ls, cx)?;
    // The id is a hash of the URLs and the time. So a member that is added again with the same URLs gets a new id.
    let id = hashed_id(&peer_urls, &format!("{} {}", cx.node.unix_ms(), cx.node.sample_clock().0));
    let added = describe_member(id, &"".into(), Some(&MemberProfile::unstarted(peer_urls.to_vec())), is_learner, cx);
    change_members(MemberChange::AddByUrls { id, peer_urls, stays_learner: is_learner }, cx, |members, cx| {
        cx.finish(&MemberAddResponse { header: cx.header(Revision::ZERO), member: Some(added), members })
    })
}

pub(crate) fn update(cx: &mut Context<'_>) -> StepResult {
    let MemberUpdateRequest { id, peer_ur_ls } = take_request(cx)?;
    find_member(id, move |found, cx| update_found(found, &peer_ur_ls, cx))
}

fn update_found(found: Option<MemberStatus>, urls: &[String], cx: &mut Context<'_>) -> StepResult {
    let Some(member) = found else { return refuse(Code::NotFound, "member not found", cx) };
    let peer_urls = peer_urls(urls, cx)?;
    change_members(MemberChange::SetPeerUrls { id: member.id, peer_urls }, cx, |members, cx| {
        cx.finish(&MemberUpdateResponse { header: cx.header(Revision::ZERO), members })
    })
}

pub(crate) fn remove(cx: &mut Context<'_>) -> StepResult {
    let MemberRemoveRequest { id } = take_request(cx)?;
    find_member(id, remove_found)
}

fn remove_found(found: Option<MemberStatus>, cx: &mut Context<'_>) -> StepResult {
    let Some(member) = found else { return refuse(Code::NotFound, "member not found", cx) };
    change_members(MemberChange::Remove { id: member.id }, cx, |members, cx| {
        cx.finish(&MemberRemoveResponse { header: cx.header(Revision::ZERO), members })
    })
}

pub(crate) fn promote(cx: &mut Context<'_>) -> StepResult {
    let MemberPromoteRequest { id } = take_request(cx)?;
    find_member(id, promote_found)
}

fn promote_found(found: Option<MemberStatus>, cx: &mut Context<'_>) -> StepResult {
    let Some(member) = found else { return refuse(Code::NotFound, "member not found", cx) };
    if !is_learner(&member) {
        return refuse(Code::FailedPrecondition, "can only promote a learner member", cx);
    }
    change_members(MemberChange::Promote { id: member.id }, cx, |members, cx| {
        cx.finish(&MemberPromoteResponse { header: cx.header(Revision::ZERO), members })
    })
}

/// The method MoveLeader. etcd accepts this call only at the leader. raftkv accepts it at any node.
pub(crate) fn move_leader(cx: &mut Context<'_>) -> StepResult {
    let MoveLeaderRequest { target_id } = take_request(cx)?;
    find_member(target_id, move_leader_to_found)
}

fn move_leader_to_found(found: Option<MemberStatus>, cx: &mut Context<'_>) -> StepResult {
    let Some(member) = found.filter(|member| member.role == MemberRole::Voter) else {
        return refuse(Code::FailedPrecondition, "bad leader transferee", cx);
    };
    ask(Request::Transfer { to: Some(member.id) }, |answer, cx| {
        answer.map_err(with_own_reason)?;
        cx.finish(&MoveLeaderResponse { header: None })
    })
}
