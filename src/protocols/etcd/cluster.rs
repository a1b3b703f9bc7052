//! The service Cluster, and MoveLeader.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::{
    ChangeRefusal, Error, ErrorCode, MemberChange, MemberList, MemberRole, MemberStatus, Outcome, Request,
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
use crate::methods::request;
use crate::retries::retry_time;
use crate::state::confirm;
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, StepResult, Then, WakeOn, ask, wait};

const ROOT_OPERATION: &str = "change the members or the leader";

fn member(id: NodeId, address: &str, profile: Option<&MemberProfile>, is_learner: bool, cx: &Context<'_>) -> Member {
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
    // The state knows the port of a member that has been down since this node started.
    let noted = || {
        cx.read(&ReadNeeds::Login, |view| view.url_of(id).map(|url| String::from_utf8_lossy(url).into_owned()))
            .ok()??
    };
    cx.node.url_of(id).or_else(noted).filter(|url| !url.is_empty())
}

/// The members in this node's log.
fn known_members(cx: &Context<'_>) -> Vec<Member> {
    let known = cx.node.members();
    // While the voters change, some members are listed twice.
    let addresses: BTreeMap<_, _> = known.all().map(|one| (one.id, &*one.address)).collect();
    let describe = |(id, address)| member(id, address, known.profiles.get(&id), known.is_listed_as_learner(id), cx);
    addresses.into_iter().map(describe).collect()
}

/// The members in the leader's answer.
fn listed_members(list: &MemberList, cx: &Context<'_>) -> Vec<Member> {
    list.members.iter().map(|one| member(one.id, &one.address, one.profile.as_ref(), is_learner(one), cx)).collect()
}

/// See [`raftkv_base::Members::is_listed_as_learner`].
fn is_learner(member: &MemberStatus) -> bool {
    member.role == MemberRole::Learner || (member.role == MemberRole::Joining && member.profile.is_none())
}

/// As in etcd, it needs no leader unless the client asks for a linearizable list.
pub(crate) fn list(cx: &mut Context<'_>) -> StepResult {
    let MemberListRequest { linearizable } = request(cx)?;
    let answer = |cx: &mut Context<'_>| {
        cx.finish(&MemberListResponse { header: cx.header(Revision::ZERO), members: known_members(cx) })
    };
    if linearizable { confirm(move |_, cx| answer(cx)) } else { answer(cx) }
}

fn ask_members(then: impl Continuation<MemberList>) -> StepResult {
    ask(Request::Members, |answer, cx| match answer? {
        Outcome::Members(list) => then(*list, cx),
        _ => Err(CallError::unexpected()),
    })
}

/// Goes on with the member of this id, as the leader knows it.
fn find_member(id: u64, then: impl Continuation<Option<MemberStatus>>) -> StepResult {
    ask_members(move |list, cx| then(list.members.into_iter().find(|member| u64::from(member.id.get()) == id), cx))
}

/// Ends a call whose change consensus never judges. A missing right is reported first.
fn refuse(code: Code, sentence: &str, cx: &Context<'_>) -> StepResult {
    require_root(ROOT_OPERATION, cx)?;
    Err(CallError::of_etcd(code, sentence))
}

/// The leader's refusal, for which etcd has no sentence.
fn with_own_reason(error: Error) -> CallError {
    match error.code {
        ErrorCode::BadArguments => CallError::new(Code::FailedPrecondition, error.message),
        _ => error.into(),
    }
}

/// Installers compare these sentences, and repeat some calls after them.
fn refusal_of_change(error: Error) -> CallError {
    let (code, sentence) = match ChangeRefusal::of(&error) {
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
        Some(ChangeRefusal::Changing | ChangeRefusal::LeaderNotReady) | None => return with_own_reason(error),
    };
    CallError { cause: format!("{}: {}", error.code.as_str(), error.message), ..CallError::of_etcd(code, sentence) }
}

/// Goes on with the members after the change.
fn change(change: MemberChange, cx: &Context<'_>, then: impl Continuation<Vec<Member>>) -> StepResult {
    ChangeCall { change, deadline: cx.node.now() + retry_time(cx.node), then: Box::new(then) }.send()
}

/// A call that changes the members. etcd's clients repeat no such call, so the node waits for them.
struct ChangeCall {
    change: MemberChange,
    /// The end of the wait for earlier changes, and for the proof of its own outcome.
    deadline: Moment,
    then: Then<Vec<Member>>,
}

impl ChangeCall {
    fn send(self) -> StepResult {
        ask(Request::ChangeMembers { change: self.change.clone(), force: false }, |answer, cx| match answer {
            Ok(Outcome::Members(list)) => (self.then)(listed_members(&list, cx), cx),
            Ok(_) => Err(CallError::unexpected()),
            Err(error) => self.on_error(error, cx),
        })
    }

    fn on_error(self, error: Error, cx: &Context<'_>) -> StepResult {
        if cx.node.now() >= self.deadline {
            return Err(refusal_of_change(error));
        }
        if matches!(ChangeRefusal::of(&error), Some(ChangeRefusal::Changing | ChangeRefusal::LeaderNotReady)) {
            return wait(WakeOn::Pause, |_| self.send_after_other_change(error));
        }
        match self.change {
            MemberChange::Remove { id } if error.code == ErrorCode::OutcomeUnknown => {
                wait(WakeOn::Pause, move |cx| self.check_removal(id, error, cx))
            }
            _ => Err(refusal_of_change(error)),
        }
    }

    /// It polls the list, because each attempt of the change enters the audit log.
    fn send_after_other_change(self, error: Error) -> StepResult {
        ask_members(|list, cx| if list.is_changing { self.on_error(error, cx) } else { self.send() })
    }

    /// The removal of this node or of the leader ends the link on which the answer would arrive.
    fn check_removal(self, id: NodeId, error: Error, cx: &mut Context<'_>) -> StepResult {
        let own = cx.node.header().member_id;
        if own != u64::from(id.get()) {
            return ask(Request::Members, move |answer, cx| match answer {
                Ok(Outcome::Members(list)) if !list.is_changing && list.members.iter().all(|one| one.id != id) => {
                    (self.then)(listed_members(&list, cx), cx)
                }
                _ => self.on_error(error, cx),
            });
        }
        if !cx.node.is_removed() {
            return self.on_error(error, cx);
        }
        (self.then)(known_members(cx).into_iter().filter(|member| member.id != own).collect(), cx)
    }
}

fn peer_urls(texts: &[String], cx: &Context<'_>) -> Result<Arc<[Url]>, CallError> {
    require_root(ROOT_OPERATION, cx)?;
    let invalid =
        |cause| CallError { cause, ..CallError::of_etcd(Code::InvalidArgument, "given member URLs are invalid") };
    let mut urls = parse_urls(texts).map_err(invalid)?;
    urls.sort_unstable();
    urls.dedup();
    check_peer_urls(&urls).map_err(invalid)?;
    Ok(urls.into())
}

pub(crate) fn add(cx: &mut Context<'_>) -> StepResult {
    let MemberAddRequest { peer_ur_ls, is_learner } = request(cx)?;
    let peer_urls = peer_urls(&peer_ur_ls, cx)?;
    // With the time, a member that returns at the same URL gets another id.
    let id = hashed_id(&peer_urls, &format!("{} {}", cx.node.unix_ms(), cx.node.sample_clock().0));
    let added = member(id, "", Some(&MemberProfile::unstarted(peer_urls.to_vec())), is_learner, cx);
    change(MemberChange::AddByUrls { id, peer_urls, stays_learner: is_learner }, cx, |members, cx| {
        cx.finish(&MemberAddResponse { header: cx.header(Revision::ZERO), member: Some(added), members })
    })
}

pub(crate) fn update(cx: &mut Context<'_>) -> StepResult {
    let MemberUpdateRequest { id, peer_ur_ls } = request(cx)?;
    find_member(id, move |found, cx| {
        let Some(member) = found else { return refuse(Code::NotFound, "member not found", cx) };
        let peer_urls = peer_urls(&peer_ur_ls, cx)?;
        change(MemberChange::SetPeerUrls { id: member.id, peer_urls }, cx, |members, cx| {
            cx.finish(&MemberUpdateResponse { header: cx.header(Revision::ZERO), members })
        })
    })
}

pub(crate) fn remove(cx: &mut Context<'_>) -> StepResult {
    let MemberRemoveRequest { id } = request(cx)?;
    find_member(id, |found, cx| {
        let Some(member) = found else { return refuse(Code::NotFound, "member not found", cx) };
        change(MemberChange::Remove { id: member.id }, cx, |members, cx| {
            cx.finish(&MemberRemoveResponse { header: cx.header(Revision::ZERO), members })
        })
    })
}

pub(crate) fn promote(cx: &mut Context<'_>) -> StepResult {
    let MemberPromoteRequest { id } = request(cx)?;
    find_member(id, |found, cx| {
        let Some(member) = found else { return refuse(Code::NotFound, "member not found", cx) };
        if !is_learner(&member) {
            return refuse(Code::FailedPrecondition, "can only promote a learner member", cx);
        }
        change(MemberChange::Promote { id: member.id }, cx, |members, cx| {
            cx.finish(&MemberPromoteResponse { header: cx.header(Revision::ZERO), members })
        })
    })
}

/// Any node takes it, while etcd wants it at the leader.
pub(crate) fn move_leader(cx: &mut Context<'_>) -> StepResult {
    let MoveLeaderRequest { target_id } = request(cx)?;
    find_member(target_id, |found, cx| {
        let Some(member) = found.filter(|member| member.role == MemberRole::Voter) else {
            return refuse(Code::FailedPrecondition, "bad leader transferee", cx);
        };
        ask(Request::Transfer { to: Some(member.id) }, |answer, cx| {
            answer.map_err(with_own_reason)?;
            cx.finish(&MoveLeaderResponse { header: None })
        })
    })
}
