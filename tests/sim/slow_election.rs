//! A further check of liveness in half of the runs: the converged nodes lose their leader while their disks and links are slow.
//!
//! Most clients of a run give up sooner than such a disk answers. So this check looks at the nodes instead.

use raftkv_raft::Persist;

use crate::availability::unchanged_since;
use crate::bounds::{LEAD_MIN, SLOW_ELECTION_MAX};
use crate::chance::Delay;
use crate::plan::DistantNode;
use crate::prelude::*;

const FSYNC_MIN: Time = 150 * MILLI;
const FSYNC_MAX: Time = SECOND;
/// The delay of a link in one direction.
const LINK_DELAY_MAX: Time = 450 * MILLI;
const CHECK_INTERVAL: Time = 100 * MILLI;

pub struct SlowElection {
    /// The further time of each fsync, for each node.
    pub fsyncs: Vec<Time>,
    deadline: Time,
    /// The term of the working leader, and since when it works.
    leader: Option<(Term, Time)>,
    /// The delays of the links before this phase.
    usual_delay: Delay,
    distant: Option<DistantNode>,
}

/// The wal syncs both slots of the term, and then the entries.
pub fn fsyncs_for(batch: &[Persist]) -> u64 {
    let has_term = batch.iter().any(|persist| persist.hard_state.is_some());
    let has_entries = batch.iter().any(|persist| !persist.entries.is_empty());
    2 * u64::from(has_term) + u64::from(has_entries)
}

impl World {
    pub fn begin_slow_election(&mut self) {
        let fsyncs = self.draw_fsyncs();
        let (usual_delay, distant) = (self.plan.network.delay, self.plan.distant.take());
        if self.random.one_in(2) {
            let high = self.random.within(20 * MILLI, LINK_DELAY_MAX);
            self.plan.network.delay = Delay { low: high * 9 / 10, high, tail_rate: 0, tail_high: 0 };
        }
        self.network.follow_plan(&self.plan);
        let link = self.plan.network.delay.high;
        note!(self, 0, Kind::Phase, 2, "fsyncs take {fsyncs:?} ns, links {link} ns");
        self.tally.count(Fault::SlowElection);
        self.liveness.slow_election =
            Some(SlowElection { fsyncs, deadline: self.now + SLOW_ELECTION_MAX, leader: None, usual_delay, distant });

        let restarts_all = self.random.one_in(2);
        for at in self.liveness.majority.clone() {
            if self.nodes[at].is_up() && (restarts_all || self.term_led_by(at).is_some()) {
                self.kill(at);
                self.start(at);
            }
        }
        self.schedule(CHECK_INTERVAL, Event::SlowElection);
    }

    /// All disks are equally slow, or each is slow or fast by itself.
    fn draw_fsyncs(&mut self) -> Vec<Time> {
        let random = &mut self.random;
        if random.one_in(2) {
            return vec![random.within(FSYNC_MIN, FSYNC_MAX); self.plan.nodes];
        }
        let draw = |_| if random.one_in(3) { 0 } else { random.within(FSYNC_MIN, FSYNC_MAX) };
        (0..self.plan.nodes).map(draw).collect()
    }

    /// The node's term, if it leads and has committed an entry of this term.
    fn term_led_by(&self, at: usize) -> Option<Term> {
        let replica = self.nodes[at].replica()?;
        let view = replica.view();
        (view.role == Role::Leader && replica.term_at(view.commit) == Some(view.term)).then_some(view.term)
    }

    pub fn check_slow_election(&mut self) -> Verdict {
        let term = (0..self.plan.nodes).filter_map(|at| self.term_led_by(at)).max();
        let election = self.liveness.slow_election.as_mut().expect("it has begun");
        if unchanged_since(&mut election.leader, term, self.now).is_some_and(|since| self.now >= since + LEAD_MIN) {
            self.plan.network.delay = election.usual_delay;
            self.plan.distant = election.distant;
            self.liveness.slow_election = None;
            self.network.follow_plan(&self.plan);
            return self.begin_healing();
        }
        let is_in_time = term.is_some() || self.now < election.deadline;
        ensure("a majority with slow disks and links elects a leader", is_in_time, || self.describe_nodes())?;
        self.schedule(CHECK_INTERVAL, Event::SlowElection);
        Ok(())
    }
}
