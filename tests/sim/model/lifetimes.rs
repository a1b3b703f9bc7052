//! The model's leases and expiring keys. Its only clock is the highest stamp in the committed log.
//!
//! The model refuses every use of a lease after its deadline. So an ended lease that comes back causes a wrong answer.
//! A marked lease is the exception: it outlives its deadline until an entry removes the mark.

use raftkv_api::access::UserId;
use raftkv_api::routine::Renewal;

use crate::prelude::*;

/// The longest grace period after an outage.
pub const GRACE_MAX_MS: u64 = 5000;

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
    /// The stamp of the last grant or keep-alive in the log.
    pub renewed_ms: u64,
    /// Since then, a new leader has started the time to live again.
    pub is_inherited: bool,
    /// The user who has asked for the lease.
    pub user: UserId,
}

impl Countdown {
    /// The last stamp at which it has not ended.
    pub fn last_ms(&self) -> u64 {
        self.from_ms + self.ttl.as_millis() as u64
    }
}

#[derive(Clone, Default)]
pub struct Lifetimes {
    pub time_ms: u64,
    pub countdowns: BTreeMap<Mortal, Countdown>,
    /// Each expiring key ends with its owner.
    owners: BTreeMap<Bytes, Mortal>,
}

impl Lifetimes {
    fn is_over(&self, countdown: &Countdown) -> bool {
        countdown.state != CountdownState::Marked && self.is_past_deadline(countdown)
    }

    fn is_past_deadline(&self, countdown: &Countdown) -> bool {
        self.time_ms > countdown.last_ms()
    }

    /// The keys and leases that the next expiry removes.
    pub fn overdue(&self) -> impl Iterator<Item = &Mortal> {
        self.countdowns.iter().filter(|(_, countdown)| self.is_over(countdown)).map(|(mortal, _)| mortal)
    }

    fn starting_now(&self, ttl: Duration, state: CountdownState, user: UserId) -> Countdown {
        Countdown { ttl, from_ms: self.time_ms, state, renewed_ms: self.time_ms, is_inherited: false, user }
    }

    pub fn begin(&mut self, mortal: Mortal, ttl: Duration, user: UserId) {
        self.countdowns.insert(mortal, self.starting_now(ttl, CountdownState::Plain, user));
    }

    /// Returns the time to live.
    pub fn keep_alive(&mut self, id: LeaseId) -> Result<Duration, ErrorCode> {
        let Countdown { ttl, user, .. } = self.live(id)?;
        self.countdowns.insert(Mortal::Lease(id), self.starting_now(ttl, CountdownState::Marked, user));
        Ok(ttl)
    }

    /// A keep-alive that is earlier in the log saves its lease.
    pub fn remove_marks(&mut self, leases: &[LeaseId]) {
        for mortal in leases.iter().copied().map(Mortal::Lease) {
            if let Some(&countdown) = self.countdowns.get(&mortal)
                && countdown.state == CountdownState::Marked
                && self.is_past_deadline(&countdown)
            {
                self.countdowns.insert(mortal, Countdown { state: CountdownState::Plain, ..countdown });
            }
        }
    }

    /// A new leader gives each marked lease its time to live, once between two keep-alives.
    pub fn remove_all_marks(&mut self) {
        for countdown in self.countdowns.values_mut().filter(|countdown| countdown.state == CountdownState::Marked) {
            countdown.from_ms = self.time_ms;
            countdown.is_inherited = true;
            countdown.state = CountdownState::Plain;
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

    /// Also the leases that are over, until the next expiry.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, Countdown)> {
        let all = self.countdowns.iter();
        all.filter_map(|(mortal, lease)| if let Mortal::Lease(id) = mortal { Some((*id, *lease)) } else { None })
    }

    pub fn live_leases(&self) -> impl Iterator<Item = (LeaseId, Countdown)> {
        self.leases().filter(|(_, lease)| !self.is_over(lease))
    }

    /// After an outage, each live lease has its time to live or 5 s, once between two keep-alives.
    pub fn extend_leases(&mut self, now_ms: u64) {
        for (id, lease) in Vec::from_iter(self.live_leases()) {
            let from_ms = now_ms.saturating_sub((lease.ttl.as_millis() as u64).saturating_sub(GRACE_MAX_MS));
            if lease.state == CountdownState::Plain && from_ms > lease.from_ms {
                let extended = Countdown { from_ms, state: CountdownState::Extended, ..lease };
                self.countdowns.insert(Mortal::Lease(id), extended);
            }
        }
    }

    /// A lease that has not ended.
    pub fn live(&self, id: LeaseId) -> Result<Countdown, ErrorCode> {
        self.lease(id).filter(|countdown| !self.is_over(countdown)).ok_or(ErrorCode::LeaseExpired)
    }

    pub fn attach(&mut self, key: &Bytes, lifetime: Lifetime, revision: Revision) -> Result<(), ErrorCode> {
        self.detach(key);
        let owner = match lifetime {
            Lifetime::Lease(id) => self.live(id).map(|_| Mortal::Lease(id))?,
            Lifetime::Ttl(ttl) => {
                let owner = Mortal::Key(key.clone(), revision);
                self.begin(owner.clone(), ttl, UserId::NOBODY);
                owner
            }
            other => unreachable!("no client sends {other:?}"),
        };
        self.owners.insert(key.clone(), owner);
        Ok(())
    }

    /// Gives `to` the lifetime of `from`. A `confined` user gets only the latest possible end of another user's lease.
    pub fn copy(&mut self, from: &Bytes, to: &Bytes, revision: Revision, confined: Option<UserId>) {
        let lifetime = self.of_key(from).map(|(owner, countdown)| (owner.clone(), countdown));
        self.detach(to);
        let Some((mut owner, mut countdown)) = lifetime else { return };
        if matches!(owner, Mortal::Key(..)) || confined.is_some_and(|user| user != countdown.user) {
            if countdown.state == CountdownState::Marked {
                countdown.from_ms = self.time_ms;
            }
            owner = Mortal::Key(to.clone(), revision);
            self.countdowns.insert(owner.clone(), Countdown { state: CountdownState::Plain, ..countdown });
        }
        self.owners.insert(to.clone(), owner);
    }

    /// `None`: the key is absent or permanent.
    pub fn of_key(&self, key: &[u8]) -> Option<(&Mortal, Countdown)> {
        self.owners.get(key).map(|owner| (owner, self.countdowns[owner]))
    }

    pub fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        if let Some(Mortal::Lease(id)) = self.owners.get(key) { Some(*id) } else { None }
    }

    pub fn expiring_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.owners.keys()
    }

    pub fn keys_of(&self, id: LeaseId) -> Vec<Bytes> {
        self.owners.iter().filter(|(_, owner)| **owner == Mortal::Lease(id)).map(|(key, _)| key.clone()).collect()
    }

    /// A lease that is over stays here until the next expiry.
    pub fn lease(&self, id: LeaseId) -> Option<Countdown> {
        self.countdowns.get(&Mortal::Lease(id)).copied()
    }

    /// The removal of a user ends its leases without keys.
    pub fn on_user_removed(&mut self, user: UserId) {
        self.countdowns
            .retain(|mortal, countdown| countdown.user != user || self.owners.values().any(|owner| owner == mortal));
    }

    pub fn detach(&mut self, key: &Bytes) {
        if let Some(owner @ Mortal::Key(..)) = self.owners.remove(key) {
            self.countdowns.remove(&owner);
        }
    }

    /// Forgets `ended`, and returns the keys to delete.
    pub fn end(&mut self, ended: &[Mortal]) -> Vec<Bytes> {
        self.countdowns.retain(|mortal, _| !ended.contains(mortal));
        self.owners.extract_if(.., |_, owner| ended.contains(owner)).map(|(key, _)| key).collect()
    }
}
