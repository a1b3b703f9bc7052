//! Runs one atomic step of the model: a plain write or a transaction. `routines` adds the instructions of routines.
//!
//! A step changes only its draft. The model takes the draft if the whole step has succeeded.

use raftkv_api::access::Quota;
use raftkv_api::{ActionResult, Comparison, Condition, Expected, Order, Scan, ScanContent, ScanPage, Unmet, Written};
use raftkv_base::limits::UNMET_VALUE_BYTES_MAX;

use super::is_in;
use crate::prelude::*;

pub struct Draft<'a> {
    pub model: &'a Model,
    pub caller: Caller,
    /// Its revision stays the one before the step.
    pub state: State,
    /// `None`: the key is deleted.
    pub changes: BTreeMap<Bytes, Option<Found>>,
    /// The stored keys that a large delete has taken. Unlike other deletes, it frees no quota for its own step.
    pub cleared: BTreeSet<Bytes>,
}

/// The share of a quota that these keys take.
pub fn use_of<'a>(pairs: impl IntoIterator<Item = (&'a Bytes, &'a Found)>) -> Quota {
    let mut used = Quota { bytes: 0, keys: 0 };
    for (key, found) in pairs {
        used.bytes += (key.len() + found.value.len()) as u64;
        used.keys += 1;
    }
    used
}

impl<'a> Draft<'a> {
    pub fn new(model: &'a Model, state: &State, caller: Caller) -> Draft<'a> {
        Draft { model, caller, state: state.clone(), changes: BTreeMap::new(), cleared: BTreeSet::new() }
    }

    pub fn get(&self, key: &Bytes) -> Option<&Found> {
        match self.changes.get(key) {
            Some(changed) => changed.as_ref(),
            None => self.model.get(key, self.state.revision).filter(|_| !self.cleared.contains(key)),
        }
    }

    pub fn pairs(&self, range: &KeyRange) -> BTreeMap<&Bytes, &Found> {
        let mut pairs = self.pairs_with_cleared(range);
        pairs.retain(|key, _| self.changes.contains_key(*key) || !self.cleared.contains(*key));
        pairs
    }

    fn pairs_with_cleared(&self, range: &KeyRange) -> BTreeMap<&Bytes, &Found> {
        let mut pairs = BTreeMap::from_iter(self.model.pairs(range, self.state.revision));
        for (key, changed) in self.changes.iter().filter(|(key, _)| is_in(range, key)) {
            match changed {
                Some(found) => pairs.insert(key, found),
                None => pairs.remove(key),
            };
        }
        pairs
    }

    /// The key keeps its lifetime.
    pub fn update(&mut self, key: &Bytes, value: impl Into<Bytes>) {
        let (old, revision) = (self.get(key), self.state.revision.next());
        let new = Found {
            value: value.into().into(),
            create_revision: old.map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: old.map_or(1, |old| old.version + 1),
        };
        self.changes.insert(key.clone(), Some(new));
    }

    pub fn put(&mut self, key: &Bytes, value: &Bytes) {
        self.update(key, value.clone());
        self.state.lifetimes.detach(key);
    }

    /// Returns whether the key existed.
    pub fn delete(&mut self, key: &Bytes) -> bool {
        let existed = self.get(key).is_some();
        if existed {
            self.changes.insert(key.clone(), None);
            self.state.lifetimes.detach(key);
        }
        existed
    }

    /// Returns the number of deleted keys.
    pub fn delete_all(&mut self, keys: &[Bytes]) -> u64 {
        keys.iter().map(|key| u64::from(self.delete(key))).sum()
    }

    pub fn delete_range(&mut self, range: &KeyRange) -> u64 {
        self.delete_all(&Vec::from_iter(self.pairs(range).into_keys().cloned()))
    }

    pub fn add(&mut self, key: &Bytes, amount: i64) -> Result<i64, ErrorCode> {
        let number = self.get(key).map_or(Ok(0), |found| String::from_utf8_lossy(&found.value).parse::<i64>());
        let sum = number.map_err(|_| ErrorCode::NotANumber)?.checked_add(amount).ok_or(ErrorCode::Overflow)?;
        self.update(key, sum.to_string());
        Ok(sum)
    }

    pub fn write(&mut self, operation: &Operation) -> Written {
        match operation {
            Operation::Put { key, value } => {
                self.put(key, value);
                Written::Put
            }
            Operation::Delete { key } => Written::Deleted { existed: self.delete(key) },
            other => unreachable!("no client sends {other:?}"),
        }
    }

    pub fn first_unmet(&self, conditions: &[Condition]) -> Option<Unmet> {
        let condition = conditions.iter().position(|Condition { key, expected }| !meets(self.get(key), expected))?;
        let found = self.get(&conditions[condition].key);
        let value_bytes = found.map_or(0, |found| found.value.len());
        Some(Unmet { condition, found: found.map(|found| cut(found, UNMET_VALUE_BYTES_MAX)), value_bytes })
    }

    pub fn act(&mut self, action: &Action) -> Result<ActionResult, ErrorCode> {
        Ok(match action {
            Action::Put { key, value } => {
                self.put(key, value);
                ActionResult::Put
            }
            Action::PutExpiring { key, value, lifetime } => {
                self.put(key, value);
                self.state.lifetimes.attach(key, *lifetime, self.state.revision.next())?;
                ActionResult::Put
            }
            Action::Delete { key } => ActionResult::Deleted { existed: self.delete(key) },
            Action::DeleteRange(range) => ActionResult::DeletedRange { count: self.delete_range(range) },
            Action::Add { key, amount } => ActionResult::Number(self.add(key, *amount)?),
            Action::Get { key } => ActionResult::Value(self.get(key).cloned()),
            Action::Scan(scan) => ActionResult::Scanned(page(self.pairs(&scan.range), scan)),
            other => unreachable!("no client sends {other:?}"),
        })
    }

    /// A step may leave a prefix above its quota, but must not enlarge it there.
    pub fn check_quotas(&self) -> Result<(), ErrorCode> {
        let passes = |most: u64, before: u64, after: u64| most > 0 && after > most && after > before;
        for (prefix, quota) in &self.state.users.quotas {
            if !self.changes.keys().any(|key| key.starts_with(prefix)) {
                continue;
            }
            let range = super::range_of_prefix(prefix);
            let before = use_of(self.model.pairs(&range, self.state.revision));
            let after = use_of(self.pairs_with_cleared(&range));
            if passes(quota.keys, before.keys, after.keys) || passes(quota.bytes, before.bytes, after.bytes) {
                return Err(ErrorCode::QuotaExceeded);
            }
        }
        Ok(())
    }
}

fn meets(found: Option<&Found>, expected: &Expected) -> bool {
    match expected {
        Expected::Exists => found.is_some(),
        Expected::Absent => found.is_none(),
        Expected::Value(how, value) => found.is_some_and(|found| compare(&found.value[..], *how, &value[..])),
        Expected::Version(how, version) => compare(found.map_or(0, |found| found.version), *how, *version),
        Expected::Revision(how, at) => compare(found.map_or(0, |found| found.mod_revision.0), *how, at.0),
        Expected::Created(how, at) => compare(found.map_or(0, |found| found.create_revision.0), *how, at.0),
        Expected::Number(how, number) => {
            let stored = found.map_or(Ok(0), |found| String::from_utf8_lossy(&found.value).parse());
            stored.is_ok_and(|stored| compare(stored, *how, *number))
        }
        other => unreachable!("no client sends {other:?}"),
    }
}

pub fn compare<T: Ord>(stored: T, how: Comparison, named: T) -> bool {
    match how {
        Comparison::Equal => stored == named,
        Comparison::NotEqual => stored != named,
        Comparison::Less => stored < named,
        Comparison::Greater => stored > named,
        other => unreachable!("no client sends {other:?}"),
    }
}

/// `pairs` are the keys of the scan's range, in ascending order.
pub fn page<'a>(pairs: impl IntoIterator<Item = (&'a Bytes, &'a Found)>, scan: &Scan) -> ScanPage {
    let mut found = Vec::from_iter(pairs);
    if scan.order == Order::Descending {
        found.reverse();
    }
    let limit = keys_max(scan.limit as usize);
    let next = found.get(limit).map(|(key, _)| Bytes::clone(key));
    found.truncate(limit);
    let pairs = found.iter().filter_map(|&(key, found)| match scan.content {
        ScanContent::Pairs => Some((key.clone(), found.clone())),
        ScanContent::Keys => Some((key.clone(), cut(found, 0))),
        _ => None,
    });
    ScanPage { content: scan.content, pairs: pairs.collect(), count: found.len() as u64, next }
}

pub fn keys_max(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

fn cut(found: &Found, bytes_max: usize) -> Found {
    Found { value: found.value[..found.value.len().min(bytes_max)].into(), ..*found }
}
