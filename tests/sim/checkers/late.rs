//! A key or lease ends within the bound that the manual states, counted in the time in which a leader works.
//!
//! | part of the bound | when |
//! |---|---|
//! | the time to live | always, from the last keep-alive that any node has taken |
//! | the time to live again | once, if a new leader has found the lease marked |
//! | the grace period | once, after an outage |
//! | the interval of the stamps | for each new leader, whose clock may count from the last stamp in the log |

use super::steadiness::Steadiness;
use crate::bounds::{EXPIRY_DELAY_MAX, STEADY_DELAY_MAX};
use crate::model::lifetimes::{Countdown, CountdownState, GRACE_MAX_MS, Lifetimes};
use crate::prelude::*;

const STAMP_INTERVAL_MIN: Time = 250 * MILLI;

#[derive(Default)]
pub struct Late {
    steadiness: Steadiness<STEADY_DELAY_MAX>,
    /// The last turn of a leader.
    last_turn: (Term, Time),
    ages: BTreeMap<Mortal, Age>,
    /// The expiries of lifetimes without a change of the leader.
    pub ends_checked: u64,
}

/// The time since the last renewal.
#[derive(Debug, Default)]
struct Age {
    /// See [`Countdown::renewed_ms`].
    renewed_ms: u64,
    under_working_leaders: Time,
    new_leaders: u64,
}

fn age_max(countdown: &Countdown, new_leaders: u64) -> Time {
    let ttl = countdown.ttl.as_nanos() as Time;
    let mut bound = ttl + new_leaders * (STAMP_INTERVAL_MIN.max(ttl / 8) + STEADY_DELAY_MAX);
    if countdown.is_inherited {
        bound += ttl;
    }
    if countdown.state == CountdownState::Extended {
        bound += ttl.min(GRACE_MAX_MS * MILLI);
    }
    let by_slowest_clock = bound / (1_000_000 - DRIFT_PPM) as Time * 1_000_000;
    by_slowest_clock + EXPIRY_DELAY_MAX
}

impl Late {
    /// A node takes a keep-alive, which it may answer without an entry.
    pub fn on_keep_alive(&mut self, id: LeaseId) {
        self.ages.remove(&Mortal::Lease(id));
    }

    /// Call this before the model runs an expiry.
    pub fn on_expiry(&mut self, lifetimes: &Lifetimes) {
        let ages = lifetimes.overdue().filter_map(|mortal| self.ages.remove(mortal));
        self.ends_checked += ages.filter(|age| age.new_leaders == 0).count() as u64;
    }

    pub fn on_leader_turn(&mut self, now: Time, leader: &Replica, lifetimes: &Lifetimes) -> Verdict {
        if !self.steadiness.on_leader_turn(now, leader) {
            return Ok(());
        }
        let term = leader.view().term;
        let (last_term, last_at) = std::mem::replace(&mut self.last_turn, (term, now));
        let worked = now - last_at.max(self.steadiness.since());
        for (mortal, countdown) in &lifetimes.countdowns {
            let Some(age) = self.ages.get_mut(mortal).filter(|age| age.renewed_ms == countdown.renewed_ms) else {
                self.ages.insert(mortal.clone(), Age { renewed_ms: countdown.renewed_ms, ..Age::default() });
                continue;
            };
            age.under_working_leaders += worked;
            age.new_leaders += u64::from(term > last_term);
            let is_in_time = age.under_working_leaders <= age_max(countdown, age.new_leaders);
            ensure("a key or a dead holder's lease ends within its bound", is_in_time, || {
                format!("{mortal:?} with {countdown:?} remains after {age:?}, under node {}", leader.id())
            })?;
        }
        Ok(())
    }
}
