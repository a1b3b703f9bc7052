//! While a leader runs undisturbed, no key or lease lasts longer than twice its time to live.
//!
//! A marked lease counts from the last keep-alive that any node has taken, and may last one more time to live. A failover may
//! add that time, and so may the wait for the confirmation of that keep-alive.

use std::collections::BTreeMap;

use raftkv_base::LeaseId;
use raftkv_replica::Replica;

use super::super::plan::MILLI;
use super::super::world::Time;
use super::lifetimes::{CountdownState, Lifetimes, Mortal};
use super::steadiness::Steadiness;
use super::{Verdict, ensure};

/// A longer wait for a turn or a commit is a disturbance.
const DELAY_MAX: Time = 60 * MILLI;
/// A shorter time to live leaves no space for a tick and two commits.
pub const TTL_MIN_MS: u64 = 5 * DELAY_MAX / MILLI;

#[derive(Default)]
pub struct Late {
    steadiness: Steadiness<DELAY_MAX>,
    /// The start of each countdown, as a stamp and in simulated time.
    began: BTreeMap<Mortal, (u64, Time)>,
    /// The expiries of lifetimes without any disturbance.
    pub ends_checked: u64,
}

impl Late {
    /// A node takes a keep-alive, which it may answer without an entry.
    pub fn on_keep_alive(&mut self, now: Time, id: LeaseId, lifetimes: &Lifetimes) {
        let mortal = Mortal::Lease(id);
        if let Some(countdown) = lifetimes.countdowns.get(&mortal).filter(|lease| lease.state == CountdownState::Marked)
        {
            self.began.insert(mortal, (countdown.from_ms, now));
        }
    }

    /// Call this before the model runs an expiry.
    pub fn on_expiry(&mut self, lifetimes: &Lifetimes) {
        let began = lifetimes.overdue().filter_map(|mortal| self.began.remove(mortal));
        self.ends_checked += began.filter(|(_, at)| *at >= self.steadiness.since()).count() as u64;
    }

    pub fn on_leader_turn(&mut self, now: Time, leader: &Replica, lifetimes: &Lifetimes) -> Verdict {
        if !self.steadiness.on_leader_turn(now, leader) {
            return Ok(());
        }
        lifetimes.countdowns.iter().try_for_each(|(mortal, countdown)| {
            let began = self.began.entry(mortal.clone()).or_insert((countdown.from_ms, now));
            if began.0 != countdown.from_ms {
                *began = (countdown.from_ms, now);
            }
            let age = now.saturating_sub(began.1.max(self.steadiness.since()));
            let ttls_max = if countdown.state == CountdownState::Marked { 3 } else { 2 };
            ensure(
                "an undisturbed leader ends lifetimes in time",
                age <= ttls_max * countdown.ttl.as_nanos() as Time,
                || format!("{mortal:?} with {countdown:?} remains after {} ms under node {}", age / MILLI, leader.id()),
            )
        })
    }
}
