//! Decides which problems get a line in the log, according to the [`Logging`] of their kinds.

use std::collections::BTreeMap;

use log::Level;
use raftkv_api::health::Severity;
use raftkv_base::limits::DATA_REPORT_INTERVAL;
use raftkv_base::{Moment, NodeId, Worded};
use raftkv_health::{Logging, Problem, ProblemKind};
use raftkv_replica::Replica;

use crate::limits::PROBLEMS_REPORT_INTERVAL;

const ALL_ENDED: &str = "nothing is wrong with this node's disk and state any more";
/// A repair leaves the damaged bytes that the node no longer needs, such as an entry that a snapshot covers.
const DAMAGE_ENDED: &str = "this node has intact copies of all data that it needs again; raftkv inspect may report damage in older \
                            files, until later snapshots remove these";
const LATER_ONES_ENDED: &str = "the problems of this node have ended";

type Line = (Level, String);

#[derive(Default)]
pub struct ProblemLines {
    /// The last logged problems of [`Logging::OnChange`].
    changing: Vec<Problem>,
    changing_logged_at: Moment,
    /// The time of the last line about each other problem.
    logged_at: BTreeMap<(ProblemKind, Option<NodeId>), Moment>,
    /// Some of the problems since the last line about their end were damage.
    is_repairing: bool,
    has_repaired: bool,
}

impl ProblemLines {
    #[inline]
    pub fn new_lines(&mut self, now: Moment, replica: &Replica) -> Vec<Line> {
        let mut lines = Vec::new();
        if !replica.known_problems().is_empty() || !self.changing.is_empty() || !self.logged_at.is_empty() {
            self.add_changes(now, replica, &mut lines);
            self.add_ends(now, replica, &mut lines);
            self.add_beginnings(now, replica, &mut lines);
        }
        lines
    }

    /// Logs further problems at once, changed problems after an interval, and the end of all problems.
    fn add_changes(&mut self, now: Moment, replica: &Replica, lines: &mut Vec<Line>) {
        let problems =
            || replica.known_problems().iter().filter(|problem| problem.kind().row().logging == Logging::OnChange);
        let count = problems().count();
        // The problem that replaces this early warning says that the node now refuses writes.
        let has_warning_ended = self.changing.contains(&Problem::LittleDiskFree)
            && problems().all(|problem| *problem != Problem::LittleDiskFree);
        let is_due = count == 0
            || count > self.changing.len()
            || has_warning_ended
            || now.since(self.changing_logged_at) >= PROBLEMS_REPORT_INTERVAL;
        if !is_due || problems().eq(&self.changing) {
            return;
        }
        self.changing = problems().cloned().collect();
        self.changing_logged_at = now;
        self.is_repairing |=
            problems().any(|problem| matches!(problem, Problem::LogDamaged(_) | Problem::SnapshotDamaged));
        lines.extend(problems().map(|problem| line(problem, replica)));
        if count == 0 {
            let end = if std::mem::take(&mut self.is_repairing) {
                self.has_repaired = true;
                DAMAGE_ENDED
            } else if self.has_repaired || replica.has_found_damage() {
                LATER_ONES_ENDED
            } else {
                ALL_ENDED
            };
            lines.push((Level::Info, end.to_string()));
        }
    }

    /// Forgets the problems that may get a new line. The end of a silence needs no line if the link has broken or another node leads,
    /// because those events have their own lines.
    fn add_ends(&mut self, now: Moment, replica: &Replica, lines: &mut Vec<Line>) {
        let ended = self.logged_at.extract_if(.., |&(kind, member), logged_at| match kind.row().logging {
            Logging::Rarely => now.since(*logged_at) >= DATA_REPORT_INTERVAL,
            _ => !replica.known_problems().iter().any(|problem| (problem.kind(), problem.member()) == (kind, member)),
        });
        for (key, _) in ended {
            if let (ProblemKind::MemberSilent, Some(member)) = key
                && replica.hears(member)
            {
                lines.push((Level::Info, format!("node {member} answers again")));
            }
        }
    }

    fn add_beginnings(&mut self, now: Moment, replica: &Replica, lines: &mut Vec<Line>) {
        for problem in replica.known_problems() {
            let key = (problem.kind(), problem.member());
            if matches!(problem.kind().row().logging, Logging::Once | Logging::Rarely)
                && !self.logged_at.contains_key(&key)
            {
                self.logged_at.insert(key, now);
                lines.push(line(problem, replica));
            }
        }
    }
}

fn line(problem: &Problem, replica: &Replica) -> Line {
    let level = match problem.kind().row().severity {
        Severity::Notice => Level::Info,
        Severity::Warning => Level::Warn,
        Severity::Critical => Level::Error,
    };
    (level, problem.worded(replica.option_names()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_base::Space;
    use raftkv_raft::Body;
    use raftkv_replica::testing::{Rig, link_up};

    use super::*;

    #[test]
    fn a_peer_that_falls_silent_and_one_that_answers_again_are_reported_once() {
        let (mut problem_lines, mut rig) = (ProblemLines::default(), Rig::start(0));
        rig.lead();
        (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
        let mut lines_after_replies_from = |rig: &mut Rig, peers: &[u32]| {
            rig.now = rig.now + Duration::from_secs(1);
            for peer in peers {
                rig.receive(
                    *peer,
                    2,
                    Body::HeartbeatReply {
                        round: 0,
                        digest: None,
                        space: Space::Plenty,
                        promise_ms: 0,
                        memory: Space::Plenty,
                    },
                );
            }
            rig.tick();
            problem_lines.new_lines(rig.now, &rig.replica)
        };
        assert_eq!(lines_after_replies_from(&mut rig, &[2, 3, 4]), []);
        let lines = lines_after_replies_from(&mut rig, &[2, 3, 4]);
        assert!(matches!(&lines[..], [(Level::Warn, line)] if line.starts_with("node 5 at h:5 answers nothing")));
        assert_eq!(lines_after_replies_from(&mut rig, &[2, 3, 4]), []);
        assert_eq!(
            lines_after_replies_from(&mut rig, &[2, 3, 4, 5]),
            [(Level::Info, "node 5 answers again".to_string())]
        );
        assert_eq!(lines_after_replies_from(&mut rig, &[2, 3, 4, 5]), []);
    }

    #[test]
    fn the_end_of_all_problems_calls_the_disk_sound_only_if_it_had_no_damage() {
        let (mut problem_lines, mut rig) = (ProblemLines::default(), Rig::start(0));
        let mut after = |event: &dyn Fn(&mut Replica)| {
            event(&mut rig.replica);
            rig.tick();
            problem_lines.new_lines(rig.now, &rig.replica)
        };
        assert_eq!(after(&|replica| replica.on_snapshot_refused(Some("no room".into()))).len(), 1);
        assert_eq!(after(&|_| {}), []);
        assert_eq!(after(&|replica| replica.on_snapshot_refused(None)), [(Level::Info, ALL_ENDED.to_string())]);
        assert_eq!(after(&|replica| replica.on_snapshot_damaged(true)).len(), 1);
        assert_eq!(after(&|replica| replica.on_snapshot_damaged(false)), [(Level::Info, DAMAGE_ENDED.to_string())]);
        after(&|replica| replica.on_snapshot_refused(Some("no room".into())));
        assert_eq!(after(&|replica| replica.on_snapshot_refused(None)), [(Level::Info, LATER_ONES_ENDED.to_string())]);
    }
}
