//! No key or lease ends early. Its time to live counts from the moment when the client sent the acknowledged request.
//!
//! Few lifetimes end just after a change of the leader. So this checker also compares all pairs of committed stamps, as if
//! a lifetime lay between them. All times here come from `clock::ClockBounds::fastest`.

use crate::bounds::STAMP_ROUNDING;
use crate::model::lifetimes::Lifetimes;
use crate::prelude::*;

const PROPERTY: &str = "no key or lease ends early";

/// An answer says that a lease has the time `left`. The promise is older than the question.
pub fn check_time_left(now: Time, left: Duration, promised_until: Time) -> Verdict {
    if promised_until == 0 {
        return Ok(());
    }
    let is_kept = now + left.as_nanos() as Time + 2 * STAMP_ROUNDING >= promised_until;
    ensure("a lease reports at least its promised time", is_kept, || {
        format!("at {now} ns, it reports {left:?}, and was promised until {promised_until} ns")
    })
}

#[derive(Default)]
pub struct Early {
    promised: BTreeMap<Mortal, Time>,
    ended: BTreeMap<Mortal, Time>,
    proposed: BTreeMap<(LogIndex, Term), Time>,
    /// The committed stamp that lags most, and the time of its proposal.
    slowest: Option<(Time, Time)>,
    /// A client of etcd has asked for these ids again. A promise and an end may then belong to different leases.
    pub reused_ids: BTreeSet<i64>,
    pub stamps_checked: u64,
}

impl Early {
    /// An answer has told a client that `mortal` lasts until `until`.
    pub fn on_promise(&mut self, mortal: &Mortal, until: Time) -> Verdict {
        let promised = self.promised.entry(mortal.clone()).or_default();
        *promised = until.max(*promised);
        self.check(mortal)
    }

    /// The time until which the answers so far have promised the lease. It is 0 if that is unknown.
    pub fn promised_until(&self, id: LeaseId) -> Time {
        let is_reused = self.reused_ids.contains(&id.0.cast_signed());
        if is_reused { 0 } else { self.promised.get(&Mortal::Lease(id)).copied().unwrap_or(0) }
    }

    /// Call this after each commit of a stamp.
    pub fn on_time(&mut self, now: Time, lifetimes: &Lifetimes) -> Verdict {
        lifetimes.overdue().try_for_each(|mortal| {
            self.ended.entry(mortal.clone()).or_insert(now);
            self.check(mortal)
        })
    }

    fn check(&self, mortal: &Mortal) -> Verdict {
        let (Some(until), Some(ended)) = (self.promised.get(mortal), self.ended.get(mortal)) else { return Ok(()) };
        if ended < until && matches!(mortal, Mortal::Lease(id) if self.reused_ids.contains(&id.0.cast_signed())) {
            return excuse(PROPERTY);
        }
        ensure(PROPERTY, ended >= until, || format!("{mortal:?} ended {} us early", (until - ended) / MICRO))
    }

    pub fn ends_checked(&self) -> u64 {
        self.ended.keys().filter(|mortal| self.promised.contains_key(mortal)).count() as u64
    }

    /// The leader is the first node that hands an entry to its wal.
    pub fn on_queued(&mut self, now: Time, entry: &Entry) {
        self.proposed.entry((entry.index, entry.term)).or_insert(now);
    }

    pub fn on_stamp(&mut self, index: LogIndex, term: Term, stamp_ms: u64) -> Verdict {
        let Some(&proposed) = self.proposed.get(&(index, term)).filter(|_| stamp_ms > 0) else { return Ok(()) };
        let stamp = stamp_ms * MILLI;
        let allowed = self.slowest.map_or(stamp, |(earlier, at)| earlier + (proposed - at));
        if stamp <= allowed {
            self.slowest = Some((stamp, proposed));
        }
        self.stamps_checked += 1;
        ensure("cluster time runs no faster than the fastest clock", stamp <= allowed + STAMP_ROUNDING, || {
            format!("the stamp {stamp_ms} of entry {index} is {} us ahead", (stamp - allowed) / MICRO)
        })
    }
}
