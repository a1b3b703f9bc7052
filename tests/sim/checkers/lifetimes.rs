//! The model's leases and expiring keys. Its only clock is the highest stamp in the committed log.
//!
//! The model refuses every use of a lease after its deadline. So an ended lease that comes back causes a wrong answer.
//! A marked lease is the exception: it outlives its deadline until an entry removes the mark.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::routine::Renewal;
use raftkv_api::{ErrorCode, Lifetime};
use raftkv_base::{LeaseId, Revision};

/// A thing with a time to live.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mortal {
    Lease(LeaseId),
    /// A key, and the revision that gave the key its time to live.
    Key(Bytes, Revision),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountdownState {
    Plain,
    Extended,
    /// The leader may renew the lease without an entry, so no stamp ends it.
    Marked,
}

#[derive(Clone, Copy, Debug)]
pub struct Countdown {
    pub ttl: Duration,
    pub from_ms: u64,
    pub state: CountdownState,
}

#[derive(Clone, Default)]
pub struct Lifetimes {
    pub time_ms: u64,
    /// Whether the committed feature level lets a keep-alive mark its lease.
    pub marks_leases: bool,
    /// Whether the committed feature level lets a lease keep its grace period when a new leader removes its mark.
    pub keeps_grace: bool,
    pub countdowns: BTreeMap<Mortal, Countdown>,
    /// Each expiring key ends with its owner.
    owners: BTreeMap<Bytes, Mortal>,
}

impl Lifetimes {
    fn is_over(&self, countdown: &Countdown) -> bool {
        countdown.state != CountdownState::Marked && self.is_past_deadline(countdown)
    }

    fn is_past_deadline(&self, countdown: &Countdown) -> bool {
        self.time_ms > countdown.from_ms + countdown.ttl.as_millis() as u64
    }

    /// The keys and leases that the next expiry removes.
    pub fn overdue(&self) -> impl Iterator<Item = &Mortal> {
        self.countdowns.iter().filter(|(_, countdown)| self.is_over(countdown)).map(|(mortal, _)| mortal)
    }

    pub fn begin(&mut self, mortal: Mortal, ttl: Duration) {
        self.countdowns.insert(mortal, Countdown { ttl, from_ms: self.time_ms, state: CountdownState::Plain });
    }

    pub fn keep_alive(&mut self, id: LeaseId, ttl: Duration) {
        let state = if self.marks_leases { CountdownState::Marked } else { CountdownState::Plain };
        self.countdowns.insert(Mortal::Lease(id), Countdown { ttl, from_ms: self.time_ms, state });
    }

    /// A keep-alive that is earlier in the log saves its lease.
    pub fn remove_marks(&mut self, leases: &[LeaseId]) {
        for mortal in leases.iter().copied().map(Mortal::Lease) {
            if let Some(&countdown) = self.countdowns.get(&mortal).filter(|countdown| self.is_past_deadline(countdown))
            {
                self.countdowns.insert(mortal, Countdown { state: CountdownState::Plain, ..countdown });
            }
        }
    }

    /// A new leader gives each marked lease its time to live, once between two keep-alives.
    pub fn remove_all_marks(&mut self) {
        for countdown in self.countdowns.values_mut().filter(|countdown| countdown.state == CountdownState::Marked) {
            countdown.from_ms = self.time_ms;
            countdown.state = if self.keeps_grace { CountdownState::Plain } else { CountdownState::Extended };
        }
    }

    /// The leader has renewed these leases without an entry.
    pub fn note_renewals(&mut self, renewals: &[Renewal]) {
        for renewal in renewals {
            if let Some(countdown) = self.countdowns.get_mut(&Mortal::Lease(renewal.lease))
                && countdown.state == CountdownState::Marked
                && countdown.ttl == Duration::from_millis(renewal.ttl_ms)
            {
                countdown.from_ms = countdown.from_ms.max(renewal.at_ms);
            }
        }
    }

    pub fn live_leases(&self) -> impl Iterator<Item = (LeaseId, Countdown)> {
        self.countdowns.iter().filter_map(|(mortal, countdown)| match mortal {
            Mortal::Lease(id) if !self.is_over(countdown) => Some((*id, *countdown)),
            _ => None,
        })
    }

    /// After an outage, each live lease has its time to live or 5 s, once between two keep-alives.
    pub fn extend_leases(&mut self, now_ms: u64) {
        for (mortal, countdown) in self.countdowns.clone() {
            let from_ms = now_ms.saturating_sub((countdown.ttl.as_millis() as u64).saturating_sub(5000));
            let is_due =
                !self.is_over(&countdown) && countdown.state == CountdownState::Plain && from_ms > countdown.from_ms;
            if is_due && matches!(mortal, Mortal::Lease(_)) {
                self.countdowns.insert(mortal, Countdown { from_ms, state: CountdownState::Extended, ..countdown });
            }
        }
    }

    /// The time to live of a lease that has not ended.
    pub fn live_ttl(&self, id: LeaseId) -> Result<Duration, ErrorCode> {
        let live = self.countdowns.get(&Mortal::Lease(id)).filter(|countdown| !self.is_over(countdown));
        live.map(|countdown| countdown.ttl).ok_or(ErrorCode::LeaseExpired)
    }

    pub fn attach(&mut self, key: &Bytes, lifetime: Lifetime, revision: Revision) -> Result<(), ErrorCode> {
        self.detach(key);
        let owner = match lifetime {
            Lifetime::Lease(id) => self.live_ttl(id).map(|_| Mortal::Lease(id))?,
            Lifetime::Ttl(ttl) => {
                let owner = Mortal::Key(key.clone(), revision);
                self.begin(owner.clone(), ttl);
                owner
            }
            other => unreachable!("no client sends {other:?}"),
        };
        self.owners.insert(key.clone(), owner);
        Ok(())
    }

    pub fn detach(&mut self, key: &Bytes) {
        if let Some(owner @ Mortal::Key(..)) = self.owners.remove(key) {
            self.countdowns.remove(&owner);
        }
    }

    /// Forgets `ended`, and returns the keys to delete.
    pub fn end(&mut self, ended: &[Mortal]) -> Vec<Bytes> {
        let keys = self.owners.iter().filter(|(_, owner)| ended.contains(owner)).map(|(key, _)| key.clone()).collect();
        self.owners.retain(|_, owner| !ended.contains(owner));
        self.countdowns.retain(|mortal, _| !ended.contains(mortal));
        keys
    }
}
