//! If `--safe-to-stop` agrees and nothing else fails, the stop costs no quorum.
//!
//! Up to half of the runs stop one voter as soon as the production code agrees, which is often before the cluster is whole. The others
//! must then commit a new entry without it.

use raftkv_api::MemberRole;
use raftkv_health::stop_safety::{StopSafety, assess};

use crate::bounds::{COMMIT_WITHIN, STOP_WITHIN};
use crate::client::monitor::Findings;
use crate::prelude::*;

#[derive(Clone, Copy, Default)]
pub enum SafeStop {
    #[default]
    Undecided,
    Wanted,
    Stopping {
        at: usize,
        deadline: Time,
    },
    /// The node was down when the longest log ended at `last`.
    Stopped {
        at: usize,
        last: LogIndex,
        deadline: Time,
    },
    Over,
}

impl World {
    /// Returns whether a node is stopped.
    pub(super) fn continue_safe_stop(&mut self, findings: &Findings) -> Result<bool, Violation> {
        self.healing.safe_stop = match self.healing.safe_stop {
            SafeStop::Undecided if self.random.one_in(2) => SafeStop::Over,
            SafeStop::Undecided | SafeStop::Wanted => self.maybe_stop(findings),
            SafeStop::Stopping { at, deadline } if !self.nodes[at].is_up() || self.now >= deadline => {
                ensure("a clean stop ends", !self.nodes[at].is_up(), || {
                    format!("node {} still runs; {}", at + 1, self.describe_nodes())
                })?;
                SafeStop::Stopped { at, last: self.checks.matching.last_index(), deadline: self.now + COMMIT_WITHIN }
            }
            SafeStop::Stopped { at, last, deadline } if self.checks.commit.last() > last || self.now >= deadline => {
                let has_committed = self.checks.commit.last() > last;
                ensure("a stop to which --safe-to-stop agrees costs no quorum", has_committed, || {
                    format!("nothing is committed without node {}; {}", at + 1, self.describe_nodes())
                })?;
                self.tally.count(Fault::SafeStop);
                self.healing.stepped_at = self.now;
                self.nodes[at].is_absent = false;
                self.start(at);
                SafeStop::Over
            }
            unchanged => unchanged,
        };
        Ok(matches!(self.healing.safe_stop, SafeStop::Stopping { .. } | SafeStop::Stopped { .. }))
    }

    /// The operator's own steps restart and remove nodes, so they must not overlap with the stop.
    fn maybe_stop(&mut self, findings: &Findings) -> SafeStop {
        if self.healing.stepped_at > self.healing.began_at {
            return SafeStop::Over;
        }
        let Some(list) = &findings.members else { return SafeStop::Wanted };
        let voters = list.members.iter().filter(|member| member.role == MemberRole::Voter);
        let safe = voters
            .filter(|voter| matches!(assess(list, &findings.statuses, voter.id, list.commit), StopSafety::Safe(_)));
        let slots = Vec::from_iter(safe.map(|voter| slot_of(voter.id)).filter(|at| self.nodes[*at].is_up()));
        let Some(at) = self.random.try_pick(&slots) else { return SafeStop::Wanted };
        note!(self, at + 1, Kind::Kill, 3, "is safe to stop");
        self.nodes[at].is_absent = true;
        self.ask_to_stop(at);
        SafeStop::Stopping { at, deadline: self.now + STOP_WITHIN }
    }
}
