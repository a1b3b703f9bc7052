//! Decides when full disks explain a refused write, and demands that `status --check` fails then.
//!
//! A disk with a little space may take some writes, so the simulator can't predict whether the cluster can write. It asks the probe.

use crate::bounds::{OUTAGE_NOTICED_AFTER, REPORT_LIFETIME, SHORTAGE_AFTERMATH};
use crate::prelude::*;

#[derive(Default)]
pub struct FullDisks {
    /// By slot: until when a node may refuse writes for lack of space.
    until: BTreeMap<usize, Time>,
    outage: Option<Outage>,
}

/// A time without commits, which has begun with a refused probe.
struct Outage {
    commit: LogIndex,
    began_at: Time,
    /// The end of the first check in this time, and whether that check has failed.
    check: Option<(Time, bool)>,
}

impl FullDisks {
    pub fn on_fault(&mut self, at: usize, until: Time) {
        let known = self.until.entry(at).or_default();
        *known = (until + REPORT_LIFETIME).max(*known);
    }

    pub(super) fn on_check(&mut self, began_at: Time, now: Time, has_failed: bool) {
        if let Some(outage) = self.outage.as_mut().filter(|outage| outage.began_at + OUTAGE_NOTICED_AFTER < began_at) {
            outage.check.get_or_insert((now, has_failed));
        }
    }

    /// The probe from `sent_at` has got `no_space`. A check counts only if it lies between two such refusals.
    pub(super) fn on_probe_refused(&mut self, sent_at: Time, now: Time, commit: LogIndex) -> Verdict {
        self.outage.take_if(|outage| outage.commit != commit);
        let outage = self.outage.get_or_insert(Outage { commit, began_at: now, check: None });
        let Some((checked_at, has_failed)) = outage.check.take_if(|(at, _)| *at < sent_at) else { return Ok(()) };
        ensure("a cluster whose full disks refuse a delete fails status --check", has_failed, || {
            format!("all was well at {checked_at} ns, and the refusals have begun at {} ns", outage.began_at)
        })
    }
}

impl World {
    /// Full disks excuse nothing while the leader reaches a fit quorum with space.
    pub fn sample_full_disks(&mut self) {
        // A node has space again only when it has prepared a segment, and a hanging disk delays that.
        for (at, until) in self.availability.full_disks.until.iter_mut().filter(|(_, until)| **until >= self.now) {
            *until = (self.nodes[*at].stalled_until + SHORTAGE_AFTERMATH).max(*until);
        }
        let until = &self.availability.full_disks.until;
        let is_full = |at: usize| until.get(&at).is_some_and(|until| *until >= self.now);
        if !until.keys().copied().any(is_full) {
            return;
        }
        let usable = self.slots_with(|at| self.availability.conditions[at].is_fit && !is_full(at));
        let needed = self.checks.needed();
        let can_write = |leader: usize| {
            let has_link = |from, to| from == to || self.has_link(from, to);
            let linked =
                self.connected_with(leader) & self.slots_with(|at| has_link(leader, at) && has_link(at, leader));
            !is_full(leader) && needed.iter().all(|members| self.is_quorum_of(usable & linked, members))
        };
        let mut leaders = (0..self.nodes.len()).filter(|at| self.nodes[*at].leads());
        if self.leader_slot().is_none() || !leaders.all(can_write) {
            self.checks.refusals.on_disk_full(self.now);
        }
    }
}
