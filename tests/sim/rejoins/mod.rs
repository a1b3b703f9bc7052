//! The operator of volumes, in the seeds whose nodes run with `--auto-rejoin`. All other faults go on meanwhile.
//!
//! The operator starts a node with an empty directory, and keeps the old one. Any kept directory may return at any time:
//! before, during or after the rejoin of its successor.
//!
//! | file | content |
//! |---|---|
//! | `directories` | the kept directories, and the standing of each in the cluster |
//! | `window` | the faults that are aimed at the two entries of a rejoin |
//! | `two_processes` | two directories of one id that run at once |
//! | `ending` | the demands after the faults: pending rejoins complete, and a cluster without a majority stays stopped |

mod directories;
mod ending;
mod two_processes;
mod window;

pub use self::directories::{Directory, Standing};
use crate::prelude::*;

/// No directory returns in this last part of the faults. A leader may act on a request of a directory that has just gone. The
/// rejoin would then take the vote from a node on which the check of liveness counts.
const LAST_RETURN_BEFORE_END: Time = 3 * SECOND;

/// A scheduled step of the operator.
pub enum VolumeEvent {
    Act,
    /// `leader` has appended an entry of the rejoin of `rejoiner`.
    Strike {
        leader: usize,
        rejoiner: usize,
    },
    /// The node in this slot gets another directory during its rejoin.
    Exchange(usize),
    /// The node in this slot loses power, and starts again at once.
    Crash(usize),
    EndSecondProcess,
    /// The machine of a hung process is turned off.
    TurnOff(ProcessId),
    /// The last moment at which directories return.
    Settle,
    /// The cluster has been without a majority since its longest log ended at this entry.
    EndOutage(LogIndex),
}

pub struct VolumeOperator {
    random: Random,
    /// The operator changes no further directory while the faults go on.
    rests: bool,
    /// The slot whose rejoin has begun last.
    rejoiner: Option<usize>,
}

impl VolumeOperator {
    pub fn new(seed: u64) -> VolumeOperator {
        VolumeOperator { random: Random::new(seed), rests: false, rejoiner: None }
    }
}

impl World {
    pub fn begin_rejoins(&mut self) {
        if self.wipes_volumes() {
            self.schedule(2 * SECOND, Event::Volumes(VolumeEvent::Act));
            self.schedule(self.plan.faults_end() - LAST_RETURN_BEFORE_END, Event::Volumes(VolumeEvent::Settle));
        }
    }

    fn wipes_volumes(&self) -> bool {
        self.plan.rejoins.is_some_and(|rejoins| rejoins.every < NEVER)
    }

    pub fn on_volume_event(&mut self, event: VolumeEvent) -> Verdict {
        match event {
            VolumeEvent::EndOutage(last) => return self.end_outage(last),
            VolumeEvent::EndSecondProcess => self.end_second_process(),
            VolumeEvent::TurnOff(process) => self.network.kernel.lock().kill(process),
            _ if self.volumes.rests => {}
            VolumeEvent::Act => self.change_a_volume(),
            VolumeEvent::Strike { leader, rejoiner } => self.strike_rejoin(leader, rejoiner),
            VolumeEvent::Exchange(at) => self.exchange_rejoiner(at),
            VolumeEvent::Crash(at) => {
                self.leave_down(at, MILLI);
                self.nodes[at].disk.lose_power();
            }
            VolumeEvent::Settle => self.settle_volumes(),
        }
        Ok(())
    }

    fn change_a_volume(&mut self) {
        let every = self.plan.rejoins.expect("only this plan has the event").every;
        let pause = self.volumes.random.within(every / 4, 2 * every);
        self.schedule(pause, Event::Volumes(VolumeEvent::Act));
        if self.has_write_gap() {
            return;
        }
        let replaced = self.slots_where(|world, at| world.standing(at) == Standing::Replaced);
        let absent = self.slots_where(World::is_seat_kept);
        if !self.has_majority_without(None) && !self.volumes.random.one_in(4) {
            return self.volumes.random.try_pick(&absent).into_iter().for_each(|at| self.return_seat(at));
        }
        if let Some(at) = self.volumes.random.try_pick(&replaced).filter(|_| !self.volumes.random.one_in(3)) {
            return if self.volumes.random.one_in(3) { self.lose_volume(at) } else { self.return_seat(at) };
        }
        match self.volumes.random.below(12) {
            0..3 => self.return_any_directory(),
            3..6 => self.return_to_unaware_member(),
            _ => self.lose_any_volume(),
        }
    }

    fn slots_where(&self, holds: impl Fn(&World, usize) -> bool) -> Vec<usize> {
        (0..self.plan.nodes).filter(|at| !self.nodes[*at].is_absent && holds(self, *at)).collect()
    }

    /// Whether a majority of the voters has its directories, even without the one in slot `lost`.
    fn has_majority_without(&self, lost: Option<usize>) -> bool {
        let Some(members) = self.checks.roster.members() else { return false };
        is_quorum(members, |member| Some(slot_of(member.id)) != lost && self.is_mounted(member))
    }

    /// Whether the node has its seat, and a majority of the voters would keep its directories without it.
    fn is_expendable(&self, at: usize) -> bool {
        self.standing(at) == Standing::Seated && self.has_majority_without(Some(at))
    }

    /// Mostly, a majority keeps its directories. In a large cluster, another member often misses the rejoin.
    fn lose_any_volume(&mut self) {
        let is_careless = self.volumes.random.one_in(8);
        let slots = self.slots_where(|world, at| world.is_expendable(at) || is_careless);
        let Some(at) = self.volumes.random.try_pick(&slots) else { return };
        self.lose_volume(at);
        let others = self.slots_where(|world, other| other != at && world.standing(other) == Standing::Seated);
        if others.len() >= 4
            && self.volumes.random.one_in(3)
            && let Some(unaware) = self.volumes.random.try_pick(&others)
        {
            let lasts = self.volumes.random.within(2 * SECOND, 8 * SECOND);
            self.leave_down(unaware, lasts);
        }
    }

    fn return_any_directory(&mut self) {
        let slots = self.slots_where(|world, at| !world.nodes[at].kept.is_empty());
        let Some(at) = self.volumes.random.try_pick(&slots) else { return };
        let kept = self.nodes[at].kept.len();
        let position = kept - 1 - self.volumes.random.index(kept.min(3));
        self.return_directory(at, position);
    }

    pub fn leave_down(&mut self, at: usize, lasts: Time) {
        self.tally.count(Fault::Killed);
        self.kill(at);
        self.restart_after(at, lasts, lasts);
    }

    /// A member has missed a rejoin. The directories that its log names return, and they reach only that member.
    fn return_to_unaware_member(&mut self) {
        let slots = self.slots_where(|world, at| !world.replaced_voters_known_to(at).is_empty());
        let Some(unaware) = self.volumes.random.try_pick(&slots) else { return self.lose_any_volume() };
        let mut side = vec![unaware];
        for voter in self.replaced_voters_known_to(unaware) {
            side.push(slot_of(voter.id));
            self.return_member(&voter);
        }
        self.tally.count(Fault::ReturnedToUnaware);
        self.start(unaware);
        let lasts = self.volumes.random.within(SECOND, 4 * SECOND);
        self.cut_off(&side, lasts);
    }

    /// The voters in the log of the member in slot `at` whose directories the cluster has replaced since.
    fn replaced_voters_known_to(&self, at: usize) -> Vec<Member> {
        let Some(members) = self.checks.members_in_log_of(at).filter(|_| self.standing(at) == Standing::Seated) else {
            return Vec::new();
        };
        let is_replaced = |voter: &Member| slot_of(voter.id) != at && self.checks.roster.was_removed(voter);
        members.voters.into_iter().filter(is_replaced).collect()
    }
}
