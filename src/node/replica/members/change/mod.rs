//! The members of the cluster after a change. Pure; runs on the consensus thread.
//!
//! New nodes begin as learners, so that the cluster never waits for a node that has no data yet. `raft::changes` turns the
//! result into log entries.

use std::sync::Arc;

use raftkv_api::ChangeRefusal::{
    IdTaken, OnlyVoter, OtherDirectory, TooManyLearners, UnknownMember, Unstarted, UrlTaken,
};
use raftkv_api::views::MemberChangeView;
use raftkv_api::{MemberChange, RefusedChange};
use raftkv_base::limits::{CLUSTER_MEMBERS_MAX, RETIRED_IDS_MAX};
use raftkv_base::profile::check_peer_urls;
use raftkv_base::url::Url;
use raftkv_base::{InstanceId, Joining, LogIndex, Member, MemberProfile, Members, Moved, NodeId, is_same_address};

/// The members after `change`, or the reason why it is impossible. `None`: the members are like that already. A node
/// may take the address of a member in `vacated`.
pub fn changed(members: &Members, change: &MemberChange, vacated: &[NodeId]) -> Result<Option<Members>, RefusedChange> {
    match change.view() {
        MemberChangeView::Add { id, address } => add(members, *id, address, None, vacated),
        MemberChangeView::Join { id, address, instance } => add(members, *id, address, Some(*instance), vacated),
        MemberChangeView::Remove { id } => remove(members, *id).map(Some),
        MemberChangeView::Replace { old, new, address } => replace(members, *old, *new, address.as_ref(), vacated),
        MemberChangeView::Promote { id } => promote(members, *id),
        MemberChangeView::Demote { id } => demote(members, *id),
        MemberChangeView::Move { id, address } => moved(members, *id, address, vacated),
        MemberChangeView::AddByUrls { id, peer_urls, stays_learner } => {
            let mut next = add_by_urls(members, *id, peer_urls)?;
            if *stays_learner {
                next.joining.retain(|joining| joining.id != *id);
            } else if future_voters(members) >= CLUSTER_MEMBERS_MAX {
                return Err(RefusedChange::other(format!(
                    "the cluster has {CLUSTER_MEMBERS_MAX} voters, which is the limit; remove one first"
                )));
            }
            Ok(Some(next))
        }
        MemberChangeView::SetPeerUrls { id, peer_urls } => {
            let next = with_peer_urls(members, *id, peer_urls)?;
            Ok((next != *members).then_some(next))
        }
    }
}

/// A learner that keeps up becomes a voter, and the voter that it replaces leaves.
pub fn promoted(members: &Members, id: NodeId) -> Members {
    let mut next = members.clone();
    if let Some(learner) = take(&mut next.learners, id) {
        put(&mut next.voters, learner);
    }
    let replaced = next.joining.iter().find(|joining| joining.id == id).and_then(|joining| joining.replaces);
    next.joining.retain(|joining| joining.id != id);
    if let Some(replaced) = replaced {
        forget(&mut next, replaced);
    }
    next
}

/// The member gets the data directory `instance`: a new learner after its first connection, or any member in a rejoin.
pub fn identified(members: &Members, id: NodeId, instance: InstanceId) -> Members {
    let mut next = members.clone();
    let member = next.voters.iter_mut().chain(&mut next.learners).find(|member| member.id == id);
    if let Some(member) = member {
        member.instance = Some(instance);
    }
    next
}

/// A member has announced its profile. Its peer URLs count only if the log has none. `None`: nothing changes.
pub fn published(members: &Members, id: NodeId, mut profile: MemberProfile) -> Option<Members> {
    let mut next = match members.profiles.get(&id) {
        Some(listed) => {
            profile.peer_urls.clone_from(&listed.peer_urls);
            members.clone()
        }
        None => with_peer_urls(members, id, &profile.peer_urls).ok()?,
    };
    next.profiles.insert(id, profile);
    (next != *members).then_some(next)
}

/// Notes in `next` which members get another address than in `before`, which the entry at `index` names. A member with a
/// profile gets no note: it announces the address in its own log, so a missed change would lock it out.
pub fn note_moves(before: &Members, index: LogIndex, next: &mut Members) {
    let mut moved: Vec<Moved> = Vec::new();
    for member in next.all() {
        let Some(known) = before.get(member.id) else { continue };
        let is_new = !is_same_address(&known.address, &member.address);
        if is_new && moved.iter().all(|other| other.id != member.id) {
            moved.push(Moved { id: member.id, from: Arc::clone(&known.address), after: index });
        }
    }
    next.moved.retain(|known| moved.iter().all(|new| new.id != known.id));
    next.moved.append(&mut moved);
    next.moved.retain(|moved| !next.profiles.contains_key(&moved.id));
}

/// Retires the ids of the members that `next` lacks. A learner that the cluster has never reached keeps its id.
pub fn retire_removed(before: &Members, next: &mut Members) {
    for member in before.all().filter(|member| member.instance.is_some()) {
        if next.get(member.id).is_none() {
            next.retired.push(member.id);
        }
    }
    next.retired.drain(..next.retired.len().saturating_sub(RETIRED_IDS_MAX));
}

/// `Ok(None)`: the member has this address already.
pub fn moved(
    members: &Members,
    id: NodeId,
    address: &Arc<str>,
    vacated: &[NodeId],
) -> Result<Option<Members>, RefusedChange> {
    let known = members.get(id).ok_or_else(|| unknown_member(members, id))?;
    if known.address == *address {
        return Ok(None);
    }
    check_address(members, id, address, vacated)?;
    let mut next = at_address(members, id, address);
    if let (Some(url), Some(profile)) = (members.peer_urls(id).first(), next.profiles.get_mut(&id)) {
        profile.peer_urls = vec![format!("{}://{address}", url.scheme.as_str()).parse().map_err(RefusedChange::other)?];
    }
    Ok(Some(next))
}

fn at_address(members: &Members, id: NodeId, address: &str) -> Members {
    let mut next = members.clone();
    for member in next.voters.iter_mut().chain(&mut next.learners).filter(|member| member.id == id) {
        member.address = address.into();
    }
    next
}

fn with_peer_urls(members: &Members, id: NodeId, peer_urls: &[Url]) -> Result<Members, RefusedChange> {
    members.get(id).ok_or_else(|| unknown_member(members, id))?;
    check_urls(members, id, peer_urls)?;
    let mut next = at_address(members, id, &peer_urls[0].address);
    let first_profile = || MemberProfile { name: format!("node{id}"), ..MemberProfile::default() };
    next.profiles.entry(id).or_insert_with(first_profile).peer_urls = peer_urls.to_vec();
    Ok(next)
}

fn add_by_urls(members: &Members, id: NodeId, peer_urls: &[Url]) -> Result<Members, RefusedChange> {
    check_urls(members, id, peer_urls)?;
    if members.get(id).is_some() || members.retired.contains(&id) {
        let message = format!("{id} {IdTaken}; add the member again");
        return Err(RefusedChange::new(IdTaken, message));
    }
    let profile = MemberProfile::unstarted(peer_urls.to_vec());
    let mut next = with_learner(members, id, &profile.address().into(), None, &[])?;
    next.profiles.insert(id, profile);
    Ok(next)
}

/// A starting member finds its id by its URLs. So even a member that is down keeps its addresses for itself.
fn check_urls(members: &Members, id: NodeId, peer_urls: &[Url]) -> Result<(), RefusedChange> {
    check_peer_urls(peer_urls).map_err(RefusedChange::other)?;
    for url in peer_urls {
        if let Some(other) = members.all().find(|other| other.id != id && members.lists_at(other, &url.address)) {
            let message = format!("node {} {UrlTaken} {url}; remove that member first", other.id);
            return Err(RefusedChange::new(UrlTaken, message));
        }
    }
    Ok(())
}

/// The number of voters after all joining learners have got their vote.
fn future_voters(members: &Members) -> usize {
    members.voters.len() + members.joining.iter().filter(|joining| joining.replaces.is_none()).count()
}

/// `instance` is known if the node itself asks. It is not taken from the request: a late request may name a directory that was
/// removed since. The leader notes the directory when it has a link to the node.
fn add(
    members: &Members,
    id: NodeId,
    address: &Arc<str>,
    instance: Option<InstanceId>,
    vacated: &[NodeId],
) -> Result<Option<Members>, RefusedChange> {
    match (members.get(id), instance) {
        (None, _) => {}
        (Some(known), Some(instance)) if known.instance.is_none_or(|known| known == instance) => {
            return moved(members, id, address, vacated);
        }
        (Some(_), Some(instance)) => {
            let message = format!(
                "the cluster knows node {id} {OtherDirectory} {instance}; if that one is lost for good, restart this node \
                 with --auto-rejoin. Or run raftkv member remove {id}, and this node joins by itself; with TLS, it needs a new id"
            );
            return Err(RefusedChange::new(OtherDirectory, message));
        }
        (Some(known), None) if is_same_address(&known.address, address) => {
            // The operator may have meant a new voter where an earlier command said "replace".
            let mut next = members.clone();
            next.joining.iter_mut().filter(|joining| joining.id == id).for_each(|joining| joining.replaces = None);
            return Ok((next != *members).then_some(next));
        }
        (Some(known), None) => {
            return Err(RefusedChange::other(format!(
                "node {id} is a member at {} already; if it has moved, run raftkv member move {id} {address}",
                known.address
            )));
        }
    }
    if future_voters(members) >= CLUSTER_MEMBERS_MAX {
        return Err(RefusedChange::other(format!(
            "the cluster has {CLUSTER_MEMBERS_MAX} voters, which is the limit; replace one, as in raftkv member replace OLD \
             {id}={address}"
        )));
    }
    with_learner(members, id, address, None, vacated).map(Some)
}

fn with_learner(
    members: &Members,
    id: NodeId,
    address: &Arc<str>,
    replaces: Option<NodeId>,
    vacated: &[NodeId],
) -> Result<Members, RefusedChange> {
    check_address(members, id, address, vacated)?;
    if members.retired.contains(&id) {
        return Err(RefusedChange::other(format!(
            "node {id} was removed, and a cluster with TLS never uses an id again; give the node a new id, and a certificate \
             from raftkv certs add"
        )));
    }
    if members.learners.len() >= CLUSTER_MEMBERS_MAX {
        let message = format!("the cluster has {CLUSTER_MEMBERS_MAX} {TooManyLearners}; remove one first");
        return Err(RefusedChange::new(TooManyLearners, message));
    }
    let mut next = members.clone();
    put(&mut next.learners, Member { id, instance: None, address: Arc::clone(address) });
    next.joining.push(Joining { id, replaces });
    Ok(next)
}

fn remove(members: &Members, id: NodeId) -> Result<Members, RefusedChange> {
    members.get(id).ok_or_else(|| unknown_member(members, id))?;
    check_last_voter(members, id)?;
    let mut next = members.clone();
    forget(&mut next, id);
    Ok(next)
}

fn replace(
    members: &Members,
    old: NodeId,
    new: NodeId,
    address: Option<&Arc<str>>,
    vacated: &[NodeId],
) -> Result<Option<Members>, RefusedChange> {
    if old == new {
        return Err(RefusedChange::other(format!(
            "node {old} can't replace itself; to give it another data directory, start it with an empty directory and \
             --auto-rejoin"
        )));
    }
    if members.get(old).is_none() {
        let is_done = members.voters.iter().any(|voter| voter.id == new);
        return if is_done { Ok(None) } else { Err(unknown_member(members, old)) };
    }
    if !members.voters.iter().any(|voter| voter.id == old) {
        return Err(RefusedChange::other(format!(
            "node {old} is a learner, which nobody has to replace; run raftkv member remove {old}"
        )));
    }
    if members.voters.iter().any(|voter| voter.id == new) {
        // A new node can get its vote before the operator names the old one. Then there is one voter too many.
        if members.voters.len() % 2 == 1 {
            return Err(RefusedChange::other(format!(
                "node {new} is a voter already, so the cluster would only lose node {old}; if you want that, run raftkv \
                 member remove {old}"
            )));
        }
        return remove(members, old).map(Some);
    }
    if members.learners.iter().any(|learner| learner.id == new) {
        let mut next = members.clone();
        next.joining.retain(|joining| joining.id != new);
        next.joining.push(Joining { id: new, replaces: Some(old) });
        return Ok((next != *members).then_some(next));
    }
    let address = address.ok_or_else(|| {
        RefusedChange::other(format!(
            "node {new} is no member yet; start it with an empty directory and --join, or name its address, as in raftkv \
             member replace {old} {new}=HOST:PORT"
        ))
    })?;
    with_learner(members, new, address, Some(old), vacated).map(Some)
}

fn promote(members: &Members, id: NodeId) -> Result<Option<Members>, RefusedChange> {
    if members.voters.iter().any(|voter| voter.id == id) {
        return Ok(None);
    }
    let learner = members.get(id).ok_or_else(|| unknown_member(members, id))?;
    if learner.instance.is_none() {
        let message = format!(
            "the cluster has not reached node {id} at {} yet, so {Unstarted}; start the node first",
            learner.address
        );
        return Err(RefusedChange::new(Unstarted, message));
    }
    let next = promoted(members, id);
    if next.voters.len() > CLUSTER_MEMBERS_MAX {
        return Err(RefusedChange::other(format!(
            "the cluster has {CLUSTER_MEMBERS_MAX} voters, which is the limit; remove one first"
        )));
    }
    Ok(Some(next))
}

fn demote(members: &Members, id: NodeId) -> Result<Option<Members>, RefusedChange> {
    members.get(id).ok_or_else(|| unknown_member(members, id))?;
    check_last_voter(members, id)?;
    let mut next = members.clone();
    next.joining.retain(|joining| joining.id != id);
    if let Some(voter) = take(&mut next.voters, id) {
        put(&mut next.learners, voter);
    }
    Ok((next != *members).then_some(next))
}

/// Removes a member from all sets.
fn forget(members: &mut Members, id: NodeId) {
    take(&mut members.voters, id);
    take(&mut members.learners, id);
    members.joining.retain(|joining| joining.id != id);
    members.moved.retain(|moved| moved.id != id);
    members.profiles.remove(&id);
    for joining in &mut members.joining {
        joining.replaces.take_if(|replaced| *replaced == id);
    }
}

fn check_last_voter(members: &Members, id: NodeId) -> Result<(), RefusedChange> {
    match &members.voters[..] {
        [last] if last.id == id => {
            Err(RefusedChange::new(OnlyVoter, format!("node {id} {OnlyVoter}, and a cluster needs one")))
        }
        _ => Ok(()),
    }
}

fn check_address(members: &Members, id: NodeId, address: &str, vacated: &[NodeId]) -> Result<(), RefusedChange> {
    let mut others = members.all().filter(|member| member.id != id && !vacated.contains(&member.id));
    match others.find(|member| is_same_address(&member.address, address)) {
        Some(other) => Err(RefusedChange::other(format!(
            "node {0} is a member at {address} and answers, so node {id} can't be there; stop node {0} first, or run raftkv \
             member remove {0}",
            other.id
        ))),
        None => Ok(()),
    }
}

fn unknown_member(members: &Members, id: NodeId) -> RefusedChange {
    let mut ids: Vec<NodeId> = members.all().map(|member| member.id).collect();
    ids.sort_unstable();
    ids.dedup();
    let ids: Vec<String> = ids.iter().map(NodeId::to_string).collect();
    RefusedChange::new(UnknownMember, format!("node {id} {UnknownMember} nodes {}", ids.join(", ")))
}

fn take(set: &mut Vec<Member>, id: NodeId) -> Option<Member> {
    let at = set.iter().position(|member| member.id == id)?;
    Some(set.remove(at))
}

/// Members are ordered by id.
fn put(set: &mut Vec<Member>, member: Member) {
    set.insert(set.partition_point(|other| other.id < member.id), member);
}

#[cfg(test)]
mod tests;
