//! `status --check` fails while the cluster can't write, and `--safe-to-stop` never agrees to a stop that costs the quorum.
//!
//! The nodes answer at some time during a round of the monitor. So a fault counts only if it has lasted for the whole round.

use raftkv_health::stop_safety::{StopSafety, assess};

use crate::bounds::STALL_REPORTED_AFTER;
use crate::client::monitor::{Findings, describe};
use crate::prelude::*;

const CHECK_FAILS: &str = "a cluster that can't write fails status --check";
const STOP_IS_SAFE: &str = "--safe-to-stop agrees only while the other voters are a live quorum";

/// The facts at the beginning of a round.
#[derive(Default)]
pub struct RoundStart {
    time: Time,
    /// The leader's slot, and the members in its log.
    leader: Option<(usize, Members)>,
    /// The number of elections so far, if no node believed that it leads.
    leaderless_after: Option<usize>,
}

impl World {
    pub fn round_start(&self) -> RoundStart {
        let is_leaderless = !self.nodes.iter().any(|node| node.leads());
        RoundStart {
            time: self.now,
            leader: self.leader_slot().and_then(|at| Some((at, self.checks.members_in_log_of(at)?))),
            leaderless_after: is_leaderless.then(|| self.checks.leaders.count()),
        }
    }

    pub fn check_verdicts(&mut self, start: &RoundStart, findings: &Findings) -> Verdict {
        for at in (0..self.plan.nodes).filter(|at| self.must_report_stall(*at, start, findings)) {
            let mut faults = findings.faults.iter().filter(|fault| fault.node == Some(self.nodes[at].id));
            let is_named = faults.any(|fault| fault.problem.code == "disk_stalled");
            ensure("a node whose disk hangs fails status --check", is_named, || {
                format!("the stall of node {} is not among the faults: {}", at + 1, describe(&findings.faults))
            })?;
        }
        let has_failed = self.fails_check(findings);
        self.availability.full_disks.on_check(start.time, self.now, has_failed);
        let end = self.round_start();
        if start.leaderless_after.is_some() && start.leaderless_after == end.leaderless_after {
            return ensure(CHECK_FAILS, has_failed, || "all is well, and no node leads".to_string());
        }
        let is_steady = |(at, _): &&(usize, Members)| {
            start.leader == end.leader && findings.leader.map(slot_of) == Some(*at) && findings.members.is_some()
        };
        let Some((leader, members)) = start.leader.as_ref().filter(is_steady) else {
            // The leader or the members have changed during the round.
            excuse(CHECK_FAILS)?;
            return excuse(STOP_IS_SAFE);
        };
        let is_live = |member: &Member| {
            !self.is_missing(*leader, member, start.time)
                && !self.must_report_stall(slot_of(member.id), start, findings)
        };
        let goal = findings.members.as_ref().map_or(LogIndex::ZERO, |list| list.commit);
        check_stops(findings, members, |member| is_live(member) && self.may_have_acknowledged(member, goal))?;
        if is_quorum(members, is_live) {
            return Ok(());
        }
        self.tally.count(Fault::CheckFailedWithoutQuorum);
        ensure(CHECK_FAILS, has_failed, || format!("all is well; {}", self.describe_nodes()))
    }

    fn must_report_stall(&self, at: usize, start: &RoundStart, findings: &Findings) -> bool {
        // The conditions are samples, and the stall may have ended since the last one.
        self.now < self.nodes[at].stalled_until
            && findings.statuses.iter().any(|status| status.id == self.nodes[at].id)
            && self.availability.conditions[at].has_noticed_stall(start.time, STALL_REPORTED_AFTER)
    }

    /// Leaves out the member that never starts, which would fail each check.
    pub fn fails_check(&self, findings: &Findings) -> bool {
        findings.faults.iter().any(|fault| fault.node.is_none_or(|id| Some(slot_of(id)) != self.plan.unstarted))
    }
}

fn check_stops(findings: &Findings, members: &Members, is_ready: impl Fn(&Member) -> bool) -> Verdict {
    let Some(list) = &findings.members else { return Ok(()) };
    let is_needed = |voter: &&Member| !is_quorum(members, |other| other.id != voter.id && is_ready(other));
    members.voting().filter(is_needed).try_for_each(|voter| {
        let verdict = assess(list, &findings.statuses, voter.id, list.commit);
        ensure(STOP_IS_SAFE, !matches!(verdict, StopSafety::Safe(_)), || {
            let ready = Vec::from_iter(members.voting().filter(|voter| is_ready(voter)).map(|voter| voter.id));
            format!("{verdict:?}, but only {ready:?} are ready")
        })
    })
}
