//! Finds the problems that the Raft state shows: damaged logs, full disks, silent peers and a missing vote.

use raftkv_base::{EntryId, LogIndex, Member, OptionNames};
use raftkv_health::{LogDamage, Problem};
use raftkv_raft::Health;

use crate::cluster::availability::why_term_uncommitted;
use crate::cluster::{ClusterState, directory};
use crate::context::TurnContext;
use crate::limits::SILENCE_REPORT_AFTER;

/// Whether this node's log is complete, and no node's state is known to be wrong.
pub fn is_intact(cluster: &ClusterState) -> bool {
    cluster.raft().diverged().is_none() && cluster.raft().differing().is_empty() && !cluster.raft().is_suspect()
}

/// Adds the problems of this node's log, state and directory.
pub fn add_own_problems(turn: &TurnContext, names: OptionNames, problems: &mut Vec<Problem>) {
    let raft = turn.cluster.raft();
    if raft.is_suspect() {
        add_log_problems(raft.health(), problems);
    }
    problems.extend(turn.cluster.withdrawal(names));
    // A leader reports this until its term ends, because the operator may have missed the log line about the election.
    if !raft.suspect_electors().is_empty() {
        problems.push(Problem::WritesMayBeLost { term: raft.view().term, damaged: raft.suspect_electors().to_vec() });
    }
    problems.extend(uncounted_problem(&turn.cluster, names));
    problems.extend(why_term_uncommitted(turn));
    problems.extend(raft.diverged().map(|after| Problem::StateDiffers { after }));
}

fn add_log_problems(health: Health, problems: &mut Vec<Problem>) {
    problems.extend(health.lost.map(Problem::EntryLost));
    problems.push(match health.first_missing {
        Some(EntryId { index: first, .. }) => Problem::LogDamaged(LogDamage::EntriesMissing {
            count: health.missing,
            first,
            can_fetch: health.lost.is_none(),
        }),
        None if health.nobody_is_intact => Problem::AllLogsIncomplete,
        None if health.end_uncertain => Problem::LogDamaged(LogDamage::EndLost),
        None => Problem::LogDamaged(LogDamage::NothingMissing),
    });
}

fn uncounted_problem(cluster: &ClusterState, names: OptionNames) -> Option<Problem> {
    let (id, why) = (cluster.id(), cluster.raft().why_uncounted(names)?);
    Some(if let Some(successor) = directory::successor(cluster) {
        Problem::DirectoryReplaced { id, own: cluster.directory().instance, successor }
    } else if cluster.is_removed() {
        Problem::Removed(why)
    } else {
        let voters = cluster.has_leader().then(|| cluster.raft().members().voters.len());
        Problem::ForeignDirectory { id, why, advice: directory::advice(cluster), voters }
    })
}

/// Adds the problems that this node knows of each member. Of its own, only a full disk and a stall belong here.
pub fn add_member_problems(turn: &TurnContext, problems: &mut Vec<Problem>) {
    let cluster = &turn.cluster;
    let raft = cluster.raft();
    problems.extend(raft.went_back().map(Problem::OldDirectory));
    for (member, space) in raft.short_of_space() {
        problems.push(if member == cluster.id() {
            Problem::OwnDiskShort { space, shortage: cluster.shortage().cloned() }
        } else {
            Problem::MemberDiskShort { member, space, is_down: cluster.peers().is_down(member) }
        });
    }
    for (&member, &after) in raft.differing().iter().filter(|(member, _)| **member != cluster.id()) {
        problems.push(Problem::MemberStateDiffers { member, after });
    }
    problems.extend_from_slice(cluster.stalls());
    for (&member, link) in cluster.peers().iter() {
        if let Some(silence) = cluster.silence_of(member, turn.now).filter(|silence| *silence >= SILENCE_REPORT_AFTER) {
            problems.push(Problem::MemberSilent { member, address: link.address().clone(), silence });
        }
    }
}

/// Whether this node lacks a vote that it is meant to have. A joint entry is not enough, because it still needs a majority of the
/// outgoing voters. A rolling replacement that went on then could lose the quorum.
pub fn vote_problem(cluster: &ClusterState) -> Option<Problem> {
    let (raft, id) = (cluster.raft(), cluster.id());
    let members = raft.members();
    if raft.members_index() == LogIndex::ZERO || !raft.is_member() || members.is_rejoining(id) {
        return Some(Problem::Unlisted);
    }
    let is_in = |set: &[Member]| set.iter().any(|member| member.id == id);
    let is_being_promoted = members.is_joint() && is_in(&members.voters) && !is_in(&members.outgoing);
    (is_being_promoted || members.joining.iter().any(|joining| joining.id == id)).then_some(Problem::Joining)
}
