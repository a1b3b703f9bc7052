//! Draws the requests of clients and agents. They read the keys of plain writes too, but change only the shared keys: see `keys`.
//!
//! This file has transactions, scans, watches and reads of past revisions. `routines`, `redis` and `limited` have the other kinds.

mod limited;
pub mod redis;
mod routines;

use raftkv_api::{Comparison, Condition, Expected, Scan};

use crate::prelude::*;

/// Draws one request.
pub struct Workload<'a> {
    pub random: &'a mut Random,
    /// Conditions and revisions are drawn near the committed state, so that concurrent writes decide the outcome.
    pub checks: &'a Checks,
    pub plan: &'a Plan,
    pub plain_keys: &'a [Bytes],
    pub caller: Caller,
    pub names: KeyNames<'a>,
    /// Unique in the run.
    pub number: u64,
}

/// How a request names the keys in a home.
#[derive(Clone, Copy, Default)]
pub struct KeyNames<'a> {
    /// It may be empty.
    pub home: &'a [u8],
    /// The bytes with which each name begins: the home, or none.
    pub start: &'a [u8],
}

impl KeyNames<'_> {
    /// `None`: the key lies outside the home.
    fn name_of(self, key: &[u8]) -> Option<Bytes> {
        Some([self.start, key.strip_prefix(self.home)?].concat().into())
    }

    fn key_of(self, name: &[u8]) -> Vec<u8> {
        [self.home, &name[self.start.len()..]].concat()
    }
}

pub fn draw_ttl(random: &mut Random) -> Duration {
    Duration::from_millis(random.skewed(300, 4000))
}

fn holds_numbers(key: &[u8]) -> bool {
    matches!(key, [.., b'3' | b'4'])
}

impl<'a> Workload<'a> {
    /// For a client with all rights.
    pub fn new(world: &'a World, random: &'a mut Random) -> Workload<'a> {
        Workload {
            random,
            checks: &world.checks,
            plan: &world.plan,
            plain_keys: &world.keys,
            caller: UNLIMITED,
            names: KeyNames::default(),
            number: world.asked,
        }
    }

    /// Makes one draw with a number of its own, for a client with all rights.
    pub fn draw<T>(world: &mut World, draw: impl FnOnce(&mut Workload<'_>) -> T) -> T {
        let mut random = world.random.split();
        let drawn = draw(&mut Workload::new(world, &mut random));
        world.asked += 1;
        drawn
    }

    /// No other write of the run equals this write.
    pub fn unique_write(&mut self) -> Request {
        let key = self.shared_key_that(|key| !holds_numbers(key));
        let put = Operation::Put { key, value: format!("#unique-{}", self.number).into() };
        if self.random.one_in(2) { Request::Write(put) } else { self.transaction().then(put.into()).into() }
    }

    pub fn read(&mut self) -> Request {
        let (key, revision) = (self.any_key(), self.revision());
        match self.random.below(8) {
            0..2 => Request::Scan { scan: Box::new(self.scan()), revision: None },
            2..4 => Request::Scan { scan: Box::new(self.scan()), revision: Some(revision) },
            4..6 => Request::GetAt { key, revision },
            6 => Request::Get { key, revision: Some(revision) },
            _ => {
                let (prefix, limit) = (self.prefix_of(&key).start, self.random.index(4));
                let after = self.random.one_in(2).then_some(key);
                Request::List { prefix, after, limit, revision: Some(revision) }
            }
        }
    }

    pub fn watch(&mut self) -> Watch {
        let range = self.range(Self::any_key);
        let from = self.random.one_in(2).then(|| self.revision());
        Watch::new(range, from, self.random.one_in(2))
    }

    pub fn write_for_session(&mut self) -> Request {
        match self.random.below(8) {
            0..2 => Request::Write(self.operation()),
            2 => Request::Writes(self.several(1, 3, Self::operation)),
            3 if self.plan.has_expiry() => Request::Lease(match self.lease() {
                Some(id) => LeaseCommand::Keep(id),
                None => LeaseCommand::Grant { ttl: draw_ttl(self.random) },
            }),
            _ => self.transaction().into(),
        }
    }

    pub fn transaction(&mut self) -> Transaction {
        let mut transaction = Transaction::new();
        match self.random.below(8) {
            0..3 => {
                let operation = self.operation();
                transaction.when(self.condition_on(Bytes::copy_from_slice(operation.key()))).then(operation.into())
            }
            3 => transaction.then(self.action()),
            _ => {
                transaction.conditions = self.several(0, 3, Self::condition);
                transaction.then = self.several(0, 5, Self::action);
                transaction.otherwise = self.several(0, 2, Self::action);
                transaction
            }
        }
    }

    fn condition(&mut self) -> Condition {
        let key = self.any_key();
        self.condition_on(key)
    }

    fn comparison(&mut self) -> Comparison {
        use Comparison::{Equal, Greater, Less, NotEqual};
        self.random.pick(&[Equal, Equal, Equal, Equal, NotEqual, Less, Greater])
    }

    fn condition_on(&mut self, key: Bytes) -> Condition {
        use Comparison::{Equal, Less};
        let model = &self.checks.model;
        let how = self.comparison();
        let seen = model.get(&self.names.key_of(&key), if how == Equal { model.revision() } else { self.revision() });
        let more = u64::from(how == Less);
        let expected = match self.random.below(8) {
            0 => Expected::Exists,
            1 => Expected::Absent,
            2..4 => Expected::Value(how, seen.map(|seen| seen.value.clone().into()).unwrap_or_default()),
            4 => Expected::Version(how, seen.map_or(0, |seen| seen.version) + more),
            5 => Expected::Created(how, Revision(seen.map_or(0, |seen| seen.create_revision.0) + more)),
            6 => {
                let number = seen.and_then(|seen| String::from_utf8_lossy(&seen.value).parse::<i64>().ok());
                Expected::Number(how, number.unwrap_or(0).saturating_add_unsigned(more))
            }
            _ => Expected::Revision(how, Revision(seen.map_or(0, |seen| seen.mod_revision.0) + more)),
        };
        Condition { key, expected }
    }

    fn action(&mut self) -> Action {
        match self.random.below(16) {
            0..2 if self.plan.has_expiry() => self.expiring_put(),
            0..6 => self.operation().into(),
            6..10 => self.add(),
            10 => Action::DeleteRange(self.range(Self::shared_key)),
            11..14 => Action::Get { key: self.any_key() },
            _ => Action::Scan(self.scan()),
        }
    }

    /// The value is a number, so that additions meet expiring keys.
    fn expiring_put(&mut self) -> Action {
        let lifetime = self.lease().map_or_else(|| Lifetime::Ttl(draw_ttl(self.random)), Lifetime::Lease);
        Action::PutExpiring { key: self.shared_key(), value: self.number.to_string().into(), lifetime }
    }

    /// Returns a lease in about half of the calls. It may have ended. A limited user mostly gets a lease of its own.
    fn lease(&mut self) -> Option<LeaseId> {
        let state = &self.checks.model.latest;
        let owner = state.users.confined(self.caller).filter(|_| self.random.below(4) > 0);
        let leases = state.lifetimes.leases().filter(|(_, lease)| owner.is_none_or(|owner| owner == lease.user));
        let leases = Vec::from_iter(leases.map(|(id, _)| id));
        leases.get(self.random.index(leases.len() * 3 / 2 + 1)).copied()
    }

    fn operation(&mut self) -> Operation {
        let key = self.shared_key_that(|key| !holds_numbers(key));
        if self.random.one_in(5) {
            return Operation::Delete { key };
        }
        let mut value = format!("#{}.{}", self.number, self.random.below(100)).into_bytes();
        let mut length = self.random.skewed(16, self.plan.value_bytes_max as u64) as usize;
        // The history compresses only long values, and a chain of deltas needs several in a row.
        if self.names.key_of(&key) == b"t0" {
            length += 1024;
        }
        value.resize(length.max(value.len()), b'.');
        Operation::Put { key, value: value.into() }
    }

    /// Some additions meet text, and some overflow.
    fn add(&mut self) -> Action {
        let key = if self.random.one_in(6) { self.shared_key() } else { self.shared_key_that(holds_numbers) };
        Action::Add { key, amount: self.amount() }
    }

    fn amount(&mut self) -> i64 {
        self.random.pick(&[1, 1, 1, 1, 0, -1, 7, -20, 1000, i64::MAX, i64::MIN])
    }

    fn scan(&mut self) -> Scan {
        let scan = if self.random.one_in(16) {
            Scan::keys(self.prefix(BULK_PREFIX.as_bytes())).limit(2)
        } else {
            let of_range = self.random.pick(&[Scan::pairs, Scan::pairs, Scan::keys, Scan::count]);
            of_range(self.range(Self::any_key)).limit(self.random.pick(&[0, 0, 1, 2, 4]))
        };
        if self.random.one_in(2) { scan.descending() } else { scan }
    }

    /// Some ranges end before their start, and some have no end. The rules of roles have the same bounds, so a range often ends at the
    /// edge of a right, or just beyond it.
    pub fn range(&mut self, key: fn(&mut Self) -> Bytes) -> KeyRange {
        let (one, other) = (key(self), key(self));
        match self.random.below(8) {
            0..2 => self.prefix_of(&one),
            2 => KeyRange::between(one, other),
            3 => KeyRange::key(one),
            4 => KeyRange { start: one, end: self.prefix(&[]).end },
            _ => KeyRange::between((&one).min(&other), (&one).max(&other)),
        }
    }

    /// The keys that have `prefix` after the home.
    fn prefix(&self, prefix: &[u8]) -> KeyRange {
        range_of_prefix(&[self.names.start, prefix].concat())
    }

    /// A prefix of `name`. Only in a home may it be empty.
    fn prefix_of(&mut self, name: &[u8]) -> KeyRange {
        let in_home = &name[self.names.start.len()..];
        let length = self.random.within(self.names.home.is_empty().into(), in_home.len() as u64);
        self.prefix(&in_home[..length as usize])
    }

    /// A revision in the history, or just outside it.
    fn revision(&mut self) -> Revision {
        let newest = self.checks.model.revision();
        let oldest = self.checks.model.oldest();
        Revision(
            match self.random.below(4) {
                0 => (oldest.0 + 1).saturating_sub(self.random.below(3)),
                1 => (newest.0 + 1).saturating_sub(self.random.below(4)),
                _ => self.random.within(oldest.0, newest.0),
            }
            .max(1),
        )
    }

    pub fn shared_key(&mut self) -> Bytes {
        self.shared_key_that(|_| true)
    }

    fn shared_key_that(&mut self, is_wanted: fn(&[u8]) -> bool) -> Bytes {
        loop {
            let key = self.random.pick(&SHARED_KEYS);
            if let Some(name) = self.names.name_of(key).filter(|_| is_wanted(key)) {
                return name;
            }
        }
    }

    pub fn any_key(&mut self) -> Bytes {
        let is_plain = self.names.home.is_empty() && self.random.one_in(4);
        if is_plain { self.random.pick(self.plain_keys) } else { self.shared_key() }
    }

    fn several<T>(&mut self, least: u64, most: u64, draw: fn(&mut Self) -> T) -> Vec<T> {
        (0..self.random.within(least, most)).map(|_| draw(self)).collect()
    }
}
