//! Drills about leases: a leader has a lease, or could believe that it has one, while another node is about to lead.
//!
//! The leader's clock is as slow as the drift bound allows, and the others' clocks are as fast. So no lease can be
//! longer, and no promise shorter.
//!
//! Chance chooses the kind of each round. The course of a round, and the bug that it finds:
//!
//! - `Stale`: promises reach the leader late. Then no node hears the leader. Finds a lease that begins only when the
//!   promise arrives, a lease that ignores the drift of clocks, and a broken promise.
//! - `Forgotten`: no node hears the leader, and the nodes that have promised restart. Finds a node that forgets its
//!   promise.
//! - `Asked`: the others have started with another setting, and promise less. Then no node hears the leader. Finds a
//!   leader that relies on the promise that it asked for.
//! - `Still`: the leader stalls until another node leads. Then it answers the requests that have come meanwhile. Finds
//!   a clock that was read before the stall.
//! - `Fresh`: the leader dies. Its successor can't commit anything in the new term, because no other disk works. Finds
//!   a successor that reads before that commit.
//! - `Helped`: the leader's disk hangs, and it hands over. Then it votes for a node that was away and has promised
//!   nothing since. Finds a node that still reads by the old lease, although its own vote was a part of that lease.
//! - `Late`: a follower stalls, and then answers the heartbeats that have come meanwhile. The other follower campaigns.
//!   Finds a promise that begins before the leader has asked for it.
//! - `Suspect`: a bit flips in the leader's last write, and a scrub looks for damage. Finds a suspect leader that still
//!   reads by its lease.

use raftkv_base::limits::{LEASE_DRIFT_PERCENT, PROMISE_MAX};
use raftkv_raft::LeaderLeaseConfig;
use raftkv_workers::event_sink::EventSink;

use crate::nemesis::{DRIFT_PPM, FaultEnd, across};
use crate::prelude::*;

listed_enum! {
    pub enum Round {
        Stale,
        Forgotten,
        Asked,
        Still,
        Fresh,
        Helped,
        Late,
        Suspect,
    }
}

/// Short enough for two nodes to elect a leader before the promise that the third node asked for has ended.
const PROMISES_LITTLE: Duration = Duration::from_millis(100);

/// How long the leader's disk hangs.
const HANGS: Time = 1700 * MILLI;
/// The leader is told to hand over this long before its disk works again. It does not resign by itself while a follower is away.
const HANDS_OVER_BEFORE: Time = 200 * MILLI;
/// How long the next candidate stalls before the disk works again. When it wakes up, it has missed the leader's
/// heartbeats for so long that it campaigns.
const SLEEPS: Time = 1080 * MILLI;

impl World {
    pub(super) fn begin_with_lease(&mut self) {
        let round = self.random.pick(&Round::ALL);
        self.course.lease_round = Some(round);
        note!(self, 0, Kind::Nemesis, round as u64, "{round:?}");
        let [leader, first, second] = self.cast();
        for (at, drift) in [(leader, -DRIFT_PPM), (first, DRIFT_PPM), (second, DRIFT_PPM)] {
            self.nodes[at].clock.drift(self.now, drift);
            self.rearm(at);
        }
        self.tally.count(Fault::ClockDrifted);
        match round {
            Round::Stale => {
                self.network.paths.clog(first, leader, 0);
                self.network.paths.clog(second, leader, 0);
                self.stage_within(1, 20 * MILLI, 120 * MILLI);
            }
            Round::Forgotten => {
                self.cut_off_leader();
                self.leave_down(first, MILLI);
                self.leave_down(second, MILLI);
                self.stage_in(1, SECOND);
            }
            Round::Asked => {
                // After its start, each node first keeps the longest promise.
                self.start_with_promise(PROMISES_LITTLE);
                self.stage_within(1, 700 * MILLI, 900 * MILLI);
            }
            Round::Still => {
                self.cut_off_leader();
                let lasts = self.random.within(SECOND, 2 * SECOND);
                self.stand_still(leader, lasts, Fault::Paused);
                self.stage_in(1, lasts + SECOND / 5);
            }
            Round::Fresh => {
                let delay = self.random.within(MILLI, 50 * MILLI);
                self.leave_down(leader, delay);
                self.stage_in(1, 4 * self.plan.election_time());
            }
            Round::Helped => {
                self.stall_disk_in_drill(leader, HANGS);
                self.stage_in(1, HANGS - SLEEPS - 100 * MILLI);
            }
            Round::Late => {
                self.cut(across(&[leader], &[second]));
                let lasts = self.random.within(550 * MILLI, 800 * MILLI);
                self.stand_still(first, lasts, Fault::Paused);
                let later = self.random.within(8 * MILLI, 20 * MILLI);
                self.stand_still(second, lasts + later, Fault::Paused);
                self.stage_in(1, lasts + 5 * MILLI);
            }
            Round::Suspect => {
                self.damage_and_scrub(leader);
                self.stage_in(1, SECOND / 2);
            }
        }
    }

    pub(super) fn continue_lease_drill(&mut self, stage: u32) {
        match (self.course.lease_round.expect("the round has begun"), stage) {
            (Round::Stale, 1) => self.let_nothing_from_leader(),
            (Round::Stale, 2) => self.let_late_promises_through(),
            (Round::Stale, 3) => self.leave_leader_alone(),
            (Round::Helped, 1) => {
                self.course.nobody_writes = true;
                self.stage_in(2, 100 * MILLI);
            }
            (Round::Helped, 2) => self.let_helped_sleep(),
            (Round::Helped, 3) => {
                self.transfer_to(None);
                self.stage_in(4, HANDS_OVER_BEFORE - 5 * MILLI);
            }
            (Round::Helped, 4) => {
                self.cut(Vec::new());
                self.stage_in(5, SECOND / 2);
            }
            (Round::Late | Round::Asked, 1) => {
                self.cut_off_leader();
                self.stage_in(2, 600 * MILLI);
            }
            (Round::Asked, 2) => {
                self.start_with_promise(PROMISE_MAX);
                self.carry_out();
            }
            (Round::Forgotten | Round::Still | Round::Suspect, 1) => self.carry_out(),
            (Round::Fresh | Round::Late, 2) | (Round::Stale, 4) | (Round::Helped, 6) => self.carry_out(),
            _ => self.end_round(),
        }
    }

    pub(super) fn on_lease_drill_leader(&mut self, at: usize) {
        match (self.course.lease_round, self.course.stage) {
            (Some(Round::Fresh), 1) => {
                for other in self.plan.nodes_except(&[at]) {
                    self.stall_disk_in_drill(other, 600 * MILLI);
                }
                self.stage_in(2, 700 * MILLI);
            }
            (Some(Round::Helped), 5) => {
                // The node that has helped does not learn what is written from now on.
                self.course.nobody_writes = false;
                self.cut_off_leader();
                self.stage_in(6, 600 * MILLI);
            }
            _ => {}
        }
    }

    fn cut_off_leader(&mut self) {
        let [leader, first, second] = self.cast();
        self.cut(across(&[leader], &[first, second]));
    }

    /// Restarts the two other nodes. From now on, they promise at most `promise`.
    fn start_with_promise(&mut self, promise: Duration) {
        let [_, first, second] = self.cast();
        for at in [first, second] {
            self.plan.leases[at] = Some(LeaderLeaseConfig { promise, drift_percent: LEASE_DRIFT_PERCENT });
            self.leave_down(at, MILLI);
        }
    }

    /// Damages the last write, and starts a scrub as an operator would.
    fn damage_and_scrub(&mut self, at: usize) {
        self.damage_last_write(at);
        if let Some((_, mut outbox)) = self.turn(at, Actor::Consensus) {
            outbox.to_background(BackgroundEvent::Scrub);
        }
        self.arm(at);
    }

    // ---- stale ---------------------------------------------------------------------------------------------

    /// The other nodes no longer hear the leader, so they give it no new promises.
    fn let_nothing_from_leader(&mut self) {
        let [leader, first, second] = self.cast();
        self.cut(vec![(leader, first), (leader, second)]);
        let delay = self.random.skewed(MILLI, 300 * MILLI);
        self.stage_in(2, delay);
    }

    fn let_late_promises_through(&mut self) {
        let [leader, first, second] = self.cast();
        for from in [first, second] {
            self.schedule(0, Event::Heal(Box::new(FaultEnd::Unclog { from, to: leader })));
        }
        self.stage_in(3, 5 * MILLI);
    }

    /// Cuts off the leader. Its clients stay and continue to ask it.
    fn leave_leader_alone(&mut self) {
        self.cut_off_leader();
        self.stage_within(4, SECOND, 5 * SECOND / 2);
    }

    // ---- helped --------------------------------------------------------------------------------------------

    /// By now, all nodes have everything that the leader has logged. One of them no longer hears the leader.
    fn let_helped_sleep(&mut self) {
        let [leader, first, _] = self.cast();
        self.cut(vec![(leader, first)]);
        self.stand_still(first, SLEEPS, Fault::Paused);
        self.stage_in(3, SLEEPS - HANDS_OVER_BEFORE);
    }
}
