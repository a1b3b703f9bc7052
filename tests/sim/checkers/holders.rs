//! A live holder keeps its lease under a steady leader, whatever the load, the rate limits and the size of the store.
//!
//! The holder talks to the leader itself, so that no fault of another node can delay its keep-alives. All times here come from
//! `clock::ClockBounds::fastest`.

use super::steadiness::Steadiness;
use crate::bounds::IDLE_DELAY_MAX;
use crate::prelude::*;

#[derive(Default)]
pub struct Holders {
    steadiness: Steadiness<IDLE_DELAY_MAX>,
    /// The slot of the latest leader.
    pub leader: Option<usize>,
}

impl Holders {
    pub fn on_leader_turn(&mut self, now: Time, at: usize, leader: &Replica) {
        if self.steadiness.on_leader_turn(now, leader) {
            self.leader = Some(at);
        }
    }

    pub fn is_steady(&self, since: Time, now: Time) -> bool {
        self.leader.is_some() && self.steadiness.since() <= since && !self.steadiness.is_late(now)
    }

    /// The holder learns that its lease has ended. It has tried all the time since its last acknowledged request, of `kept_at`.
    pub fn on_lost(&self, now: Time, lease: LeaseId, kept_at: Time) -> Verdict {
        ensure("a live holder keeps its lease under a steady leader", !self.is_steady(kept_at, now), || {
            format!("lease {lease} has ended, {} ms after its last acknowledged keep-alive", (now - kept_at) / MILLI)
        })
    }
}
