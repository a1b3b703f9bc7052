//! Runs a transaction. Pure.
//!
//! The actions change a *draft*, which lies over the store and shows each action the changes before it. The store takes the
//! draft only after the last action has succeeded. So a failed transaction has nothing to undo.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;

use super::expiries::{Expiries, KeyEnd};
use super::ranges::{PageFiller, in_order, merged};
use super::result::TransactionError;
use super::store::Store;
use super::tree::Tree;
use super::view::View;
use crate::base::limits::{
    NUMBER_BYTES_MAX, TRANSACTION_ANSWER_BYTES_MAX, TRANSACTION_KEYS_MAX, TRANSACTION_REPLACED_BYTES_MAX,
    UNMET_VALUE_BYTES_MAX,
};
use crate::base::{
    Action, ActionResult, Condition, Expected, KeyRange, Operation, Record, RecordMaker, Revision, Scan, ScanPage,
    Transaction, TransactionResult, Unmet, Written,
};
use crate::guard::{Guard, holds};

/// The new record of each changed key. `None`: the key is deleted.
type Changes = BTreeMap<Bytes, Option<Record>>;

impl View<'_> {
    /// The first of `conditions` that does not hold now.
    pub fn first_unmet(self, conditions: &[Condition]) -> Option<Unmet> {
        conditions.iter().enumerate().find_map(|(condition, Condition { key, expected })| {
            let record = self.get(key);
            (!meets(record, expected)).then(|| Unmet {
                condition,
                found: record.map(|record| record.found_cut(UNMET_VALUE_BYTES_MAX)),
                value_bytes: record.map_or(0, |record| record.value().len()),
            })
        })
    }
}

fn meets(record: Option<&Record>, expected: &Expected) -> bool {
    match expected {
        Expected::Exists => record.is_some(),
        Expected::Absent => record.is_none(),
        Expected::Value(how, value) => record.is_some_and(|record| how.accepts(record.value().cmp(value))),
        Expected::Version(how, version) => how.accepts(record.map_or(0, Record::version).cmp(version)),
        Expected::Revision(how, at) => how.accepts(record.map_or(Revision::ZERO, Record::mod_revision).cmp(at)),
        Expected::Created(how, at) => how.accepts(record.map_or(Revision::ZERO, Record::create_revision).cmp(at)),
    }
}

impl Store {
    pub(super) fn transact(&mut self, transaction: &Transaction) -> Result<TransactionResult, TransactionError> {
        let unmet = self.view().first_unmet(&transaction.conditions);
        let actions = if unmet.is_none() { &transaction.then } else { &transaction.otherwise };
        let results = match &actions[..] {
            // A conditional put can't fail, so it needs no draft.
            [Action::Put { key, value }] => {
                self.revision = self.revision.next();
                self.put(key, value);
                vec![ActionResult::Put]
            }
            actions => self.run_actions(actions, transaction.conditions.len())?,
        };
        Ok(TransactionResult { revision: self.revision, unmet, results })
    }

    fn run_actions(&mut self, actions: &[Action], conditions: usize) -> Result<Vec<ActionResult>, TransactionError> {
        let keys = || actions.iter().filter_map(Action::key).map(|key| &key[..]);
        self.records.prefetch(keys());
        let named_keys = conditions + keys().count();
        let mut draft = Draft { touched_keys: named_keys, ..self.draft() };
        let results: Result<Vec<_>, _> = actions.iter().map(|action| draft.run(action)).collect();
        let Draft { changes, ends, touched_keys, .. } = draft;
        self.hidden_work += (touched_keys - named_keys) as u64;
        if results.is_ok() && !changes.is_empty() {
            self.commit(&changes);
            ends.iter().for_each(|(key, end)| self.expiries.attach(key, *end));
        }
        results
    }

    /// Runs `operations` at one new revision, even if they change nothing.
    pub(super) fn write_together(&mut self, operations: &[Operation]) -> SmallVec<[Written; 1]> {
        let mut draft = self.draft();
        let written = operations.iter().map(|operation| match operation {
            Operation::Put { key, value } => {
                draft.put(key, value);
                Written::Put
            }
            Operation::Delete { key } => Written::Deleted { existed: draft.delete(key) },
        });
        let (written, changes) = (written.collect(), draft.changes);
        self.commit(&changes);
        written
    }

    fn draft(&mut self) -> Draft<'_> {
        Draft {
            records: &self.records,
            maker: &mut self.maker,
            revision: self.revision.next(),
            expiries: &self.expiries,
            time_ms: self.time_ms,
            changes: Changes::new(),
            ends: BTreeMap::new(),
            touched_keys: 0,
            replaced_bytes: 0,
            read_bytes: 0,
        }
    }

    fn commit(&mut self, changes: &Changes) {
        self.revision = self.revision.next();
        for (key, record) in changes {
            self.set(key, record.as_ref());
        }
    }
}

struct Draft<'a> {
    records: &'a Tree<Record>,
    maker: &'a mut RecordMaker,
    /// The revision that the changes will get.
    revision: Revision,
    expiries: &'a Expiries,
    time_ms: u64,
    changes: Changes,
    /// The changed keys that will expire.
    ends: BTreeMap<Bytes, KeyEnd>,
    touched_keys: usize,
    replaced_bytes: usize,
    read_bytes: usize,
}

impl Draft<'_> {
    fn run(&mut self, action: &Action) -> Result<ActionResult, TransactionError> {
        let result = match action {
            Action::Put { key, value } => {
                self.put(key, value);
                ActionResult::Put
            }
            Action::PutExpiring { key, value, lifetime } => {
                self.put(key, value);
                self.ends.insert(key.clone(), self.expiries.end_for(*lifetime, self.time_ms)?);
                ActionResult::Put
            }
            Action::Delete { key } => ActionResult::Deleted { existed: self.delete(key) },
            Action::Add { key, amount } => ActionResult::Number(self.add(key, *amount)?),
            Action::DeleteRange(range) => ActionResult::DeletedRange { count: self.delete_range(range)? },
            Action::Get { key } => ActionResult::Value(self.get(key).map(Record::found)),
            Action::Scan(scan) => ActionResult::Scanned(self.scan(scan)?),
        };
        self.read_bytes += result.read_bytes();
        if self.read_bytes > TRANSACTION_ANSWER_BYTES_MAX {
            return Err(TransactionError::ReadsTooMuch);
        }
        if self.replaced_bytes > TRANSACTION_REPLACED_BYTES_MAX {
            return Err(TransactionError::ReplacesTooMuch);
        }
        Ok(result)
    }

    fn get(&self, key: &[u8]) -> Option<&Record> {
        self.changes.get(key).map_or_else(|| self.records.get(key), Option::as_ref)
    }

    fn put(&mut self, key: &Bytes, value: &[u8]) {
        let record = match self.get(key).cloned() {
            Some(mut record) => {
                self.replaced_bytes += record.value().len();
                // The record is shared, so this makes a new one.
                self.maker.change(&mut record, value, self.revision);
                record
            }
            None => self.maker.create(key, value, self.revision),
        };
        self.changes.insert(key.clone(), Some(record));
        self.ends.remove(key);
    }

    /// Returns whether the key existed.
    fn delete(&mut self, key: &Bytes) -> bool {
        let Some(record) = self.get(key) else { return false };
        self.replaced_bytes += record.value().len();
        self.changes.insert(key.clone(), None);
        self.ends.remove(key);
        true
    }

    fn add(&mut self, key: &Bytes, amount: i64) -> Result<i64, TransactionError> {
        let value = self.get(key).map_or(&b"0"[..], Record::value);
        // One byte more than a number can have shows that the value is too long.
        let value = &value[..value.len().min(NUMBER_BYTES_MAX + 1)];
        let text = str::from_utf8(value).ok().filter(|text| text.len() <= NUMBER_BYTES_MAX);
        let own_key = || Bytes::copy_from_slice(key);
        let Some(number) = text.and_then(|text| text.parse::<i64>().ok()) else {
            return Err(TransactionError::NotANumber { key: own_key(), value_start: Bytes::copy_from_slice(value) });
        };
        let sum =
            number.checked_add(amount).ok_or_else(|| TransactionError::Overflow { key: own_key(), number, amount })?;
        let end = if self.changes.contains_key(key) { self.ends.get(key).copied() } else { self.expiries.end_of(key) };
        self.put(key, sum.to_string().as_bytes());
        self.ends.extend(end.map(|end| (key.clone(), end)));
        Ok(sum)
    }

    fn delete_range(&mut self, range: &KeyRange) -> Result<u64, TransactionError> {
        let page = self.scan(&Scan::keys(range.clone()))?;
        for (key, _) in &page.pairs {
            self.delete(key);
        }
        Ok(page.count)
    }

    /// Keys that the draft has deleted count as touched, because the walk visits them, too.
    fn scan(&mut self, scan: &Scan) -> Result<ScanPage, TransactionError> {
        let changed = in_order(self.changes.range::<[u8], _>(scan.range.bounds()), scan.order);
        let changed = changed.map(|(key, record)| (&key[..], record.as_ref()));
        let mut page = PageFiller::new(scan, usize::MAX);
        for (key, stored, changed) in merged(self.records, scan, changed) {
            if changed.unwrap_or(stored).is_some_and(|record| !page.add(record)) {
                return Ok(page.end_before(key));
            }
            self.touched_keys += 1;
            if self.touched_keys > TRANSACTION_KEYS_MAX && holds(Guard::TransactionKeysBounded) {
                return Err(TransactionError::TooManyKeys);
            }
        }
        Ok(page.end())
    }
}
