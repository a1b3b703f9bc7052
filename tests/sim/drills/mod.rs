//! Drills: known sequences of faults that lead to disaster in a node with a bug. A share of the seeds repeats them on
//! purpose.
//!
//! Some bugs show only after four or five faults in a certain order, within a few milliseconds of each other. Chance
//! produces that once in thousands of seeds. A drill brings the world to the critical moment: it decides which nodes
//! reach each other, and which node dies when. Chance decides the rest. A drill uses only faults that also happen at
//! random, so intact nodes survive every drill. The simulator counts each completed drill.
//!
//! The course of a round, and the bug that it finds:
//!
//! - `DoubleVote`: a node votes while it reaches one half. It dies before the vote is durable, and comes back while it
//!   reaches the other half. Finds a node that promises something before its disk has it.
//! - `FigureEight`: a leader's entries reach one other node. Another leader replaces them on the first leader only.
//!   Then the node that still has them leads. Finds a write that is reported as replaced but comes back, and an entry
//!   that is committed by counting.
//! - `LateForward`: forwarded writes are delayed while the leader is replaced, until it leads again. Finds a node that
//!   accepts a write for an earlier term.
//! - `HastyForwarder`: nothing commits for a while. Meanwhile a node forwards writes, dies, and forwards others. Finds
//!   a node that takes an answer for that of another request.
//! - `Lease`: a leader with a lease is lost, stalls or steps down, and another node leads as soon as it can (see
//!   `leases`). Finds a read by a lease that does not exist, and a broken promise.
//! - `BlindPair`: a follower's log loses its end while the follower is down. It starts twice, and then reaches only a
//!   node that lags. Finds a node that forgets that it may have promised more.
//! - `Laggard`: the others drop the log that a node needs. It gets a snapshot, and is disturbed meanwhile (see `laggard`).
//!   Finds a snapshot that is installed in part, or mixed from two.
//! - `LongEntry`: a delete takes longer than the TTL of a client's lease (see `long_entries`). Finds a live holder that loses its
//!   lease, a keep-alive that succeeds after the end of its lease, and a read that starves.
//! - `NarrowLinks`: a large value holds up the heartbeats (see `narrow_links`). Finds a node that gives up on a working leader.

mod laggard;
mod leases;
pub mod long_entries;
mod narrow_links;

use crate::disk::{Location, reliable_copy};
use crate::nemesis::{Pairs, across};
use crate::prelude::*;

/// How often the forwarder runs in a round.
const LIVES: u32 = 4;

listed_enum! {
    pub enum Drill {
        DoubleVote,
        FigureEight,
        LateForward,
        HastyForwarder,
        BlindPair,
        Lease,
        Laggard,
        LongEntry,
        NarrowLinks,
    }
}

impl Drill {
    /// Number of nodes in this drill.
    pub fn nodes(self) -> usize {
        if self == Drill::FigureEight { 5 } else { 3 }
    }
}

/// How far the drill has come. Each round has its own cast.
#[derive(Default)]
pub struct Course {
    /// This node stays down while a majority alone must serve.
    pub stays_down: Option<usize>,
    stage: u32,
    /// The nodes of this round, chosen by chance or by an election. The drill decides which part each of them has.
    cast: Vec<usize>,
    /// The leader's term at the start of a round with narrow links.
    term: Option<Term>,
    cut: Pairs,
    /// Forwarded requests wait on this path.
    pub held: Option<(usize, usize)>,
    /// The clients send only reads.
    pub nobody_writes: bool,
    /// The kind of round, in a drill about leases.
    lease_round: Option<leases::Round>,
    /// The current round, in the drill about long entries.
    pub long_entry: Option<long_entries::LongEntryRound>,
}

impl World {
    pub fn on_drill(&mut self) -> Verdict {
        let Some(drill) = self.plan.drill.filter(|_| self.faults_are_on) else { return Ok(()) };
        note!(self, 0, Kind::Nemesis, u64::from(self.course.stage), "{drill:?}");
        match (drill, self.course.stage) {
            (_, 0) => self.begin_round(drill),
            (Drill::HastyForwarder, 1..LIVES) => self.restart_forwarder(),
            (Drill::HastyForwarder, LIVES) => self.carry_out(),
            (Drill::LateForward, 1) => self.depose(self.course.cast[0], self.plan.nodes_except(&self.course.cast)[0]),
            (Drill::LateForward, 3) => self.depose(self.course.cast[2], self.course.cast[0]),
            (Drill::LateForward, 5) => self.carry_out(),
            (Drill::FigureEight, 1) => self.cut_off_first_leader(),
            (Drill::FigureEight, 3) => self.let_third_lead(),
            (Drill::FigureEight, 4) => self.carry_out(),
            (Drill::BlindPair, 1) => self.lose_end_of_log(),
            (Drill::BlindPair, 2) => self.leave_alone_with_laggard(),
            (Drill::BlindPair, 3) => self.carry_out(),
            (Drill::Lease, stage) => self.continue_lease_drill(stage),
            (Drill::Laggard, 1) => self.let_laggard_in(),
            (Drill::Laggard, 3) => self.disturb_laggard(),
            (Drill::Laggard, 4) => self.carry_out(),
            (Drill::LongEntry, stage) => self.continue_long_entry_drill(stage),
            (Drill::NarrowLinks, _) => return self.check_leader_stayed(),
            _ => self.end_round(),
        }
        Ok(())
    }

    /// The next stage begins after `delay`, unless an event starts another stage before that.
    fn stage_in(&mut self, stage: u32, delay: Time) {
        self.course.stage = stage;
        self.set_timer(Timer::Drill, delay);
    }

    fn stage_within(&mut self, stage: u32, low: Time, high: Time) {
        let delay = self.random.within(low, high);
        self.stage_in(stage, delay);
    }

    fn cast(&self) -> [usize; 3] {
        self.course.cast[..].try_into().expect("a drill of three nodes")
    }

    fn stall_disk_in_drill(&mut self, at: usize, lasts: Time) {
        self.nodes[at].stalled_until = self.now + lasts;
        self.stall(at, self.now + lasts);
    }

    /// From now on, the drill blocks these paths and no others.
    fn cut(&mut self, pairs: Pairs) {
        let before = std::mem::replace(&mut self.course.cut, pairs.clone());
        self.network.paths.block(&pairs);
        self.network.paths.unblock(&before);
    }

    fn carry_out(&mut self) {
        self.tally.count(Fault::Drilled);
        self.end_round();
    }

    /// Opens all paths. The next round begins after a while, when there is a leader again.
    fn end_round(&mut self) {
        self.cut(Vec::new());
        self.course.held = None;
        self.send_held_forwards();
        self.course.nobody_writes = false;
        self.course.long_entry = None;
        self.stage_within(0, self.plan.election_time(), 3 * self.plan.election_time());
    }

    fn begin_round(&mut self, drill: Drill) {
        let Some(leader) = self.leader_slot() else { return self.end_round() };
        let mut others = self.plan.nodes_except(&[leader]);
        self.random.shuffle(&mut others);
        let short = self.random.within(20 * MILLI, 300 * MILLI);
        self.course.cast = [&[leader][..], &others].concat();
        match drill {
            Drill::DoubleVote => {
                self.course.cast = others;
                self.course.cast.insert(self.random.index(self.plan.nodes), leader);
                // The node in the middle reaches `seen` first, and `unseen` later.
                let [between, seen, unseen] = self.cast();
                self.cut(across(&[between, seen], &[unseen]));
                self.leave_down(leader, MILLI);
                self.stage_in(1, 4 * self.plan.election_time());
            }
            Drill::FigureEight => {
                let (helper, rest) = (others[0], &others[1..]);
                self.cut([across(&[leader, helper], rest), vec![(helper, leader)]].concat());
                self.stage_in(1, short);
            }
            Drill::LateForward => {
                self.course.cast.truncate(2);
                self.course.held = Some((others[0], leader));
                self.stage_in(1, short);
            }
            Drill::HastyForwarder => {
                let stalled = self.stall_in_drill();
                for at in (0..self.plan.nodes).filter(|at| *at != others[0]) {
                    self.stall_disk_in_drill(at, stalled);
                }
                self.leave_down(others[0], MILLI);
                self.stage_in(1, stalled / u64::from(LIVES));
            }
            Drill::BlindPair => {
                self.cut(across(&[others[1]], &[leader, others[0]]));
                self.stage_in(1, 100 * MILLI + short);
            }
            Drill::Laggard => self.leave_laggard_behind(),
            Drill::Lease => self.begin_with_lease(),
            Drill::NarrowLinks => self.send_large_value(leader),
            Drill::LongEntry => self.begin_long_entry_round(),
        }
    }

    /// A leader was elected. Some stages wait for that.
    pub fn on_drill_leader(&mut self, at: usize) {
        let Some(drill) = self.plan.drill.filter(|_| self.faults_are_on) else { return };
        if drill == Drill::Lease {
            return self.on_lease_drill_leader(at);
        }
        let cast = &self.course.cast;
        match (drill, self.course.stage) {
            // This happens before the new leader has sent anything: it reaches only the first leader.
            (Drill::FigureEight, 2) if !cast[..2].contains(&at) => {
                let (leaders, helper) = ([at, cast[0]], cast[1]);
                let rest = self.plan.nodes_except(&[at, cast[0], helper]);
                self.course.cast.push(at);
                self.cut([across(&leaders, &self.plan.nodes_except(&leaders)), across(&[helper], &rest)].concat());
                self.stage_within(3, 100 * MILLI, SECOND);
            }
            (Drill::LateForward, 2) if !cast.contains(&at) => {
                self.course.cast.push(at);
                self.cut(Vec::new());
                self.stage_within(3, 20 * MILLI, SECOND / 2);
            }
            (Drill::LateForward, 4) if cast[0] == at => {
                // The delayed writes arrive when the first leader leads again. It does not expect them.
                self.course.held = None;
                self.cut(Vec::new());
                self.send_held_forwards();
                self.stage_in(5, SECOND / 4);
            }
            _ => {}
        }
    }

    // ---- rivals --------------------------------------------------------------------------------------------

    /// If node `at` must die while it makes its current vote durable, this returns how much longer that write takes.
    pub fn dies_voting_in_drill(&self, at: usize) -> Option<Time> {
        let is_due = self.plan.drill == Some(Drill::DoubleVote) && self.course.stage == 1 && self.faults_are_on;
        (is_due && self.course.cast[0] == at).then_some(60 * MILLI)
    }

    /// The node in the middle is about to die. When it is back, it reaches only the node that it did not reach before,
    /// and it has forgotten what its disk does not have.
    pub fn on_drill_shot(&mut self, at: usize) -> bool {
        if self.dies_voting_in_drill(at).is_none() {
            return false;
        }
        let [between, seen, unseen] = self.cast();
        self.cut(across(&[seen], &[between, unseen]));
        self.tally.count(Fault::Drilled);
        self.stage_in(2, 4 * self.plan.election_time());
        true
    }

    // ---- figure 8 ------------------------------------------------------------------------------------------

    fn cut_off_first_leader(&mut self) {
        let (leader, helper) = (self.course.cast[0], self.course.cast[1]);
        self.cut([across(&[leader, helper], &self.course.cast[2..]), across(&[leader], &[helper])].concat());
        self.stage_in(2, 4 * self.plan.election_time());
    }

    fn let_third_lead(&mut self) {
        let (first, second) = (self.course.cast[0], *self.course.cast.last().expect("it has just led"));
        let rest = self.plan.nodes_except(&[first, second]);
        self.cut([across(&[first, second], &rest), across(&[first], &[second])].concat());
        self.stage_in(4, 5 * self.plan.election_time());
    }

    // ---- a forward that is late ----------------------------------------------------------------------------

    /// Cuts off `leader`, and makes `successor` the first to miss it. The successor's clock jumps as soon as the others would
    /// vote for it.
    fn depose(&mut self, leader: usize, successor: usize) {
        self.cut(across(&[leader], &self.plan.nodes_except(&[leader])));
        let wait_max = self.plan.election_timeout_min.as_nanos() as Time;
        self.schedule(wait_max, Event::Hurry { at: successor, by: wait_max });
        self.stage_in(self.course.stage + 1, 4 * self.plan.election_time());
    }

    // ---- a forwarder in haste ------------------------------------------------------------------------------

    /// The forwarder runs several times. All runs but the last are short, so that the numbers of its requests stay
    /// small. The last run is longer than the stall.
    fn restart_forwarder(&mut self) {
        self.leave_down(self.course.cast[1], MILLI);
        let (stage, stalled) = (self.course.stage + 1, self.stall_in_drill());
        self.stage_in(stage, if stage < LIVES { stalled / u64::from(LIVES) } else { stalled });
    }

    fn stall_in_drill(&self) -> Time {
        self.plan.persist_stall.as_nanos() as Time * 3 / 4
    }

    // ---- a pair that knows too little ----------------------------------------------------------------------

    fn lose_end_of_log(&mut self) {
        let [leader, at, laggard] = self.cast();
        self.kill(at);
        self.damage_last_write(at);
        // No other node helps it while it starts twice.
        self.cut([across(&[at], &self.plan.nodes_except(&[at])), across(&[leader], &[laggard])].concat());
        self.schedule_for(at, MILLI, ProcessEvent::Restart);
        self.stage_within(2, SECOND / 4, SECOND / 2);
    }

    fn leave_alone_with_laggard(&mut self) {
        let [leader, at, laggard] = self.cast();
        self.leave_down(at, MILLI);
        self.cut(across(&[leader], &[at, laggard]));
        self.stage_in(3, 6 * self.plan.election_time());
    }

    fn damage_last_write(&mut self, at: usize) {
        if let Some(location) = self.last_written(at) {
            self.damage_if_held(at, Nemesis::BitFlip, &location);
        }
    }

    /// A location at the end of a node's log, if that is durable.
    fn last_written(&self, at: usize) -> Option<Location> {
        let disk = reliable_copy(&self.nodes[at].disk).attach();
        let mut last = None;
        for name in disk.list("wal").ok()?.into_iter().filter(|name| name.ends_with(".seg")) {
            let name = format!("wal/{name}");
            let file = disk.open(&name).ok()?;
            let mut bytes = vec![0; usize::try_from(file.len().ok()?).ok()?];
            file.read_at(0, &mut bytes).ok()?;
            // A sector ends with its batch number and a mark. Earlier lives of a reused segment have lower numbers.
            let ends = (4096 + 511..bytes.len()).step_by(512).filter(|end| matches!(bytes[*end], 0xA5 | 0xC3));
            let newest = ends.map(|end| (&bytes[end - 7..end], end)).max();
            last = last.max(newest.map(|(batch, end)| (batch.to_vec(), name, end)));
        }
        last.map(|(_, name, end)| Location { name, byte: end - 20, bit: 3 })
    }
}
