//! Draws transactions, scans and reads of past revisions.
//!
//! These requests read the keys of plain writes, too, but change only [`TRANSACTION_KEYS`]. So the search for a
//! linearizable order, which knows no transactions, still sees every write of its keys.

use bytes::Bytes;
use raftkv_api::{
    Action, Comparison, Condition, Expected, KeyRange, LeaseCommand, Lifetime, Operation, Request, Scan, Transaction,
};
use raftkv_base::{LeaseId, Random, Revision};

use super::super::agents::draw_ttl;
use super::super::chance::Chance;
use super::super::checkers::lifetimes::Mortal;
use super::super::checkers::state::TRANSACTION_KEYS;
use super::super::checkers::transactions::{TAG_PREFIX, tag_of};
use super::super::checks::Checks;

/// So many of the [`TRANSACTION_KEYS`] mostly hold text. The others mostly hold numbers.
const TEXT_KEYS: usize = 3;

/// Draws one request.
pub struct Workload<'a> {
    pub random: &'a mut Random,
    /// Conditions and revisions are drawn near the committed state, so that concurrent writes decide the outcome.
    pub checks: &'a Checks,
    pub plain_keys: &'a [Bytes],
    pub value_bytes_max: usize,
    pub has_expiry: bool,
    pub client: usize,
    /// The number of the client's request.
    pub number: u64,
}

impl Workload<'_> {
    pub fn read(&mut self) -> Request {
        let (key, revision) = (self.any_key(), self.revision());
        match self.random.below(8) {
            0..2 => Request::Scan { scan: Box::new(self.scan()), revision: None },
            2..4 => Request::Scan { scan: Box::new(self.scan()), revision: Some(revision) },
            4..6 => Request::GetAt { key, revision },
            6 => Request::Get { key, revision: Some(revision) },
            _ => {
                let (prefix, limit) = (key.slice(..1), self.random.index(4));
                let after = (self.random.below(2) == 0).then_some(key);
                Request::List { prefix, after, limit, revision: Some(revision) }
            }
        }
    }

    /// A transaction for use without a session.
    pub fn tagged_transaction(&mut self) -> Request {
        let transaction = self.transaction();
        match tag_of(&transaction) {
            Some(_) => transaction.into(),
            None => transaction.otherwise(Action::get(self.tag())).into(),
        }
    }

    pub fn write_for_session(&mut self) -> Request {
        match self.random.below(8) {
            0..2 => Request::Write(self.operation()),
            2 => Request::Writes(self.several(1, 3, Self::operation)),
            3 if self.has_expiry => Request::Lease(match self.lease() {
                Some(id) => LeaseCommand::Keep(id),
                None => LeaseCommand::Grant { ttl: draw_ttl(self.random) },
            }),
            _ => self.transaction().into(),
        }
    }

    fn transaction(&mut self) -> Transaction {
        let mut transaction = Transaction::new();
        match self.random.below(8) {
            0..3 => {
                let operation = self.operation();
                transaction.when(self.condition_on(Bytes::copy_from_slice(operation.key()))).then(operation.into())
            }
            3 => transaction.then(self.add()),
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

    fn condition_on(&mut self, key: Bytes) -> Condition {
        use Comparison::{Equal, Greater, Less, NotEqual};
        let model = &self.checks.model;
        let how = self.one_of(&[Equal, Equal, Equal, Equal, NotEqual, Less, Greater]);
        let seen = model.get(&key, if how == Equal { model.revision() } else { self.revision() });
        let more = u64::from(how == Less);
        let expected = match self.random.below(8) {
            0 => Expected::Exists,
            1 => Expected::Absent,
            2..4 => Expected::Value(how, seen.map(|seen| seen.value.clone().into()).unwrap_or_default()),
            4 => Expected::Version(how, seen.map_or(0, |seen| seen.version) + more),
            5 => Expected::Created(how, Revision(seen.map_or(0, |seen| seen.create_revision.0) + more)),
            _ => Expected::Revision(how, Revision(seen.map_or(0, |seen| seen.mod_revision.0) + more)),
        };
        Condition { key, expected }
    }

    fn action(&mut self) -> Action {
        match self.random.below(16) {
            0..2 if self.has_expiry => self.expiring_put(),
            0..6 => self.operation().into(),
            6..10 => self.add(),
            10 => Action::DeleteRange(self.range(Self::own_key)),
            11..14 => Action::Get { key: self.any_key() },
            _ => Action::Scan(self.scan()),
        }
    }

    /// The value is a number, so that additions meet expiring keys.
    fn expiring_put(&mut self) -> Action {
        let lifetime = self.lease().map_or_else(|| Lifetime::Ttl(draw_ttl(self.random)), Lifetime::Lease);
        Action::PutExpiring { key: self.own_key(), value: self.number.to_string().into(), lifetime }
    }

    /// Returns a lease of any client in less than half of the calls.
    fn lease(&mut self) -> Option<LeaseId> {
        let countdowns = &self.checks.model.lifetimes.countdowns;
        match countdowns.keys().nth(self.random.index(2 * countdowns.len() + 1))? {
            Mortal::Lease(id) => Some(*id),
            Mortal::Key(..) => None,
        }
    }

    fn operation(&mut self) -> Operation {
        let key: bytes::Bytes = self.one_of(&TRANSACTION_KEYS[..TEXT_KEYS]).into();
        if self.random.below(5) == 0 {
            return Operation::Delete { key };
        }
        let mut value = format!("{}{}", self.tag(), self.random.below(100)).into_bytes();
        let mut length = self.random.skewed(16, self.value_bytes_max as u64) as usize;
        // The history compresses only long values, and a chain of deltas needs several in a row.
        if key == TRANSACTION_KEYS[0] {
            length += 1024;
        }
        value.resize(length.max(value.len()), b'.');
        Operation::Put { key, value: value.into() }
    }

    /// Some additions meet text, and some overflow.
    fn add(&mut self) -> Action {
        let first = if self.random.below(6) == 0 { 0 } else { TEXT_KEYS };
        let key = self.one_of(&TRANSACTION_KEYS[first..]).into();
        Action::Add { key, amount: self.one_of(&[1, 1, 1, 1, 0, -1, 7, -20, 1000, i64::MAX, i64::MIN]) }
    }

    fn scan(&mut self) -> Scan {
        let of_range = self.one_of(&[Scan::pairs, Scan::pairs, Scan::keys, Scan::count]);
        let scan = of_range(self.range(Self::any_key)).limit(self.one_of(&[0, 0, 1, 2, 4]));
        if self.random.below(2) == 0 { scan.descending() } else { scan }
    }

    /// Some ranges end before their start. Each range has an end, so that no client reads the key `UNREAD`.
    fn range(&mut self, key: fn(&mut Self) -> Bytes) -> KeyRange {
        let (one, other) = (key(self), key(self));
        match self.random.below(4) {
            0 => KeyRange::prefix(&one[..1]),
            1 => KeyRange::between(one, other),
            _ => KeyRange::between((&one).min(&other), (&one).max(&other)),
        }
    }

    /// A revision in the history, or just outside it.
    fn revision(&mut self) -> Revision {
        let newest = self.checks.model.revision();
        let oldest = self.checks.past.oldest(newest);
        Revision(
            match self.random.below(4) {
                0 => (oldest.0 + 1).saturating_sub(self.random.below(3)),
                1 => (newest.0 + 1).saturating_sub(self.random.below(4)),
                _ => self.random.within(oldest.0, newest.0),
            }
            .max(1),
        )
    }

    fn own_key(&mut self) -> Bytes {
        self.one_of(&TRANSACTION_KEYS).into()
    }

    fn any_key(&mut self) -> Bytes {
        if self.random.below(3) == 0 { self.one_of(self.plain_keys) } else { self.own_key() }
    }

    fn tag(&self) -> String {
        format!("{TAG_PREFIX}{}-{}.", self.client, self.number)
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.index(choices.len())].clone()
    }

    fn several<T>(&mut self, least: u64, most: u64, draw: fn(&mut Self) -> T) -> Vec<T> {
        (0..self.random.within(least, most)).map(|_| draw(self)).collect()
    }
}
