//! Judges the cluster's availability, and the nodes' claims about it, in the middle of the faults.
//!
//! | file | content |
//! |---|---|
//! | `conditions` | which nodes and paths no fault touches |
//! | `contacts` | which members a leader must know to be missing |
//! | `writes` | the longest time without a write, and the longest hand-over |
//! | `probe` | a write that tests a cluster whose clients write nothing |
//! | `changes` | an accepted change of the members keeps a live quorum |
//! | `alarms` | the followers show the leader's alarm about space |
//! | `full_disks` | when full disks explain a refusal, and must fail `--check` |
//! | `verdicts` | `--check` and `--safe-to-stop` agree with the simulated world |

mod alarms;
mod changes;
mod conditions;
mod contacts;
mod full_disks;
mod probe;
mod verdicts;
mod writes;

use self::conditions::NodeFitness;
use self::contacts::Contacts;
use self::full_disks::FullDisks;
use self::probe::Probe;
pub use self::verdicts::RoundStart;
use self::writes::WriteGap;
use crate::prelude::*;

const SAMPLE_INTERVAL: Time = 50 * MILLI;

#[derive(Default)]
pub struct Availability {
    /// By slot.
    lacks_alarm_since: BTreeMap<usize, Time>,
    /// For each slot.
    pub conditions: Vec<NodeFitness>,
    pub contacts: Vec<Contacts>,
    pub full_disks: FullDisks,
    gap: WriteGap,
    probe: Probe,
    /// The last committed entry at each sample.
    commits: Vec<LogIndex>,
    /// At some time, the undamaged voters were no quorum.
    pub was_quorum_damaged: bool,
    /// A violation from the middle of a node's turn, which the next sample reports.
    violation: Option<Violation>,
}

impl Availability {
    pub fn new(slots: usize) -> Availability {
        Availability {
            conditions: vec![NodeFitness::default(); slots],
            contacts: vec![Contacts::default(); slots],
            ..Availability::default()
        }
    }
}

/// Keeps `value` in `known`, with the time of its last change. Returns that time.
pub fn unchanged_since<T: Copy + Eq>(known: &mut Option<(T, Time)>, value: Option<T>, now: Time) -> Option<Time> {
    known.take_if(|(old, _)| Some(*old) != value);
    Some(known.get_or_insert((value?, now)).1)
}

impl World {
    pub fn on_sample(&mut self) -> Verdict {
        if self.checks.has_two_histories {
            return Ok(());
        }
        self.schedule(SAMPLE_INTERVAL, Event::Sample);
        self.availability.violation.take().map_or(Ok(()), Err)?;
        self.availability.commits.push(self.checks.commit.last());
        self.sample_conditions();
        self.sample_damage();
        self.sample_full_disks();
        self.sample_contacts();
        self.check_hand_overs()?;
        self.check_alarms()?;
        self.check_jobs()?;
        // A drill holds messages back, and a further write would disturb its course.
        if self.faults_are_on && self.plan.drill.is_none() {
            self.check_writes()?;
            self.maybe_probe();
        }
        Ok(())
    }

    /// The last entry that has been committed for at least `age`.
    fn commit_before(&self, age: Time) -> LogIndex {
        let sample = self.now.saturating_sub(age) / SAMPLE_INTERVAL;
        self.availability.commits.get(sample as usize).copied().unwrap_or(LogIndex::ZERO)
    }

    /// The slot of the leader of the latest term, while it leads.
    pub fn leader_slot(&self) -> Option<usize> {
        let (term, _) = self.checks.leaders.latest()?;
        (0..self.nodes.len()).find(|at| self.led_term(*at) == Some(term))
    }
}
