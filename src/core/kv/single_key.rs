//! Writes of a single key. They can't fail halfway, so they need no draft, and descend the tree once. Pure.
//!
//! Each function here has the same effect as the same write on a draft. `tests/single_key.rs` compares the two.

use std::time::Duration;

use raftkv_api::decimal::parse_integer;
use raftkv_api::{
    ActionResult, Expected, InstructionFault, InstructionResult, Lifetime, Record, RoutineResult, SimpleWrite,
    TransactionResult, Unmet, Written,
};
use raftkv_auth::QuotaDelta;
use raftkv_base::Revision;
use raftkv_base::limits::KEY_WORK_BYTES;

use super::expiry::tables::KeyExpiry;
use super::history::{Lineage, Replaced};
use super::quotas::value_bytes;
use super::result::{CommandResult, TransactionError};
use super::size::record_bytes;
use super::store::{Store, noted_expiry};
use super::transaction::unmet_by;

/// The result of a [`SimpleWrite`]. Unlike a [`CommandResult`], it needs no allocation if the write succeeds.
pub(super) enum SimpleResult {
    Written(Written),
    PutIf(Option<Box<Unmet>>),
    PutExpiring,
    Sum(Result<i64, InstructionFault>),
}

/// When a written key expires.
#[derive(Clone, Copy)]
enum SimpleExpiry {
    Permanent,
    Until(KeyExpiry),
    Kept,
}

impl Store {
    #[inline]
    pub(super) fn write_simple(&mut self, write: &SimpleWrite<'_>) -> SimpleResult {
        match *write {
            SimpleWrite::Put { key, value } => {
                self.put(key, value);
                SimpleResult::Written(Written::Put)
            }
            SimpleWrite::Delete { key } => SimpleResult::Written(self.delete(key)),
            SimpleWrite::PutIf { key, value, expected } => {
                SimpleResult::PutIf(self.put_if(key, value, &expected.to_expected()))
            }
            SimpleWrite::PutExpiring { key, value, ttl_ms } => {
                let put = self.put_expiring(key, value, Lifetime::Ttl(Duration::from_millis(ttl_ms)));
                put.expect("only a lease can have expired");
                SimpleResult::PutExpiring
            }
            SimpleWrite::Add { key, amount } => SimpleResult::Sum(self.add(key, |value| redis_sum(value, amount))),
        }
    }

    /// The general form of the result of the last write, which began at the revision `began`.
    #[inline]
    pub(super) fn result_of(&self, result: SimpleResult, began: Revision) -> CommandResult {
        let revision = self.revision;
        let returned = match result {
            SimpleResult::Written(written) => return CommandResult::Written { revision, written: [written].into() },
            SimpleResult::PutIf(unmet) => {
                let results = if unmet.is_none() { vec![ActionResult::Put] } else { Vec::new() };
                return CommandResult::Transaction(Box::new(TransactionResult {
                    revision,
                    unmet: unmet.map(|unmet| *unmet),
                    results,
                }));
            }
            SimpleResult::PutExpiring => InstructionResult::Done,
            SimpleResult::Sum(sum) => sum.map_or_else(InstructionResult::Fault, InstructionResult::Number),
        };
        let oldest = self.view().trimmed_revision();
        CommandResult::Routine(Ok(Box::new(RoutineResult { began, revision, oldest, returned })))
    }

    /// Puts a permanent value at a new revision.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.change_value(key, SimpleExpiry::Permanent, |_| Some(value));
    }

    fn put_if(&mut self, key: &[u8], value: &[u8], expected: &Expected) -> Option<Box<Unmet>> {
        let mut unmet = None;
        self.change_value(key, SimpleExpiry::Permanent, |record| {
            unmet = unmet_by(record, 0, expected).map(Box::new);
            unmet.is_none().then_some(value)
        });
        unmet
    }

    pub(super) fn put_expiring(
        &mut self,
        key: &[u8],
        value: &[u8],
        lifetime: Lifetime,
    ) -> Result<(), TransactionError> {
        let expiry = self.expiries.expiry_for(lifetime, self.time_ms)?;
        self.change_value(key, SimpleExpiry::Until(expiry), |_| Some(value));
        Ok(())
    }

    /// Makes a new revision, even if the key is absent.
    pub(super) fn delete(&mut self, key: &[u8]) -> Written {
        self.revision = self.revision.next();
        Written::Deleted { existed: self.set(key, None) }
    }

    /// Stores the number that `sum` makes of the present value. The key keeps its expiry.
    pub(super) fn add<E>(&mut self, key: &[u8], sum: impl FnOnce(&[u8]) -> Result<i64, E>) -> Result<i64, E> {
        let (mut digits, mut result) = (itoa::Buffer::new(), None);
        let digits = &mut digits;
        self.change_value(key, SimpleExpiry::Kept, |record| {
            let sum = result.insert(sum(record.map_or(b"0", Record::value))).as_ref().ok()?;
            // The closure runs once, so it can give the buffer away.
            Some({ digits }.format(*sum).as_bytes())
        });
        result.expect("the tree calls the closure")
    }

    /// Gives `key` the value that `new_value` makes of its present record, at a new revision. With `None`, nothing changes.
    #[inline(always)]
    fn change_value<'v>(
        &mut self,
        key: &[u8],
        new_expiry: SimpleExpiry,
        new_value: impl FnOnce(Option<&Record>) -> Option<&'v [u8]>,
    ) {
        let Store {
            records,
            revision,
            digest,
            maker,
            bytes,
            history,
            time_ms,
            hidden_work,
            change_counts,
            next_path,
            expiries,
            level,
            access,
            ..
        } = self;
        records.upsert_at(std::mem::take(next_path), key, |record| {
            let value = new_value(record.as_deref())?;
            let old_expiry = match new_expiry {
                SimpleExpiry::Permanent => expiries.detach(key),
                SimpleExpiry::Until(expiry) => expiries.replace_expiry(key, expiry),
                SimpleExpiry::Kept => expiries.expiry_of(key),
            };
            if !access.quotas().is_empty() {
                access
                    .quotas_mut()
                    .count(key, QuotaDelta::of(key, record.as_deref().map(value_bytes), Some(value.len())));
            }
            *revision = revision.next();
            change_counts.puts += 1;
            *bytes += record_bytes(key.len(), value.len());
            let Some(record) = record else {
                let record = maker.create(key, value, *revision);
                digest.add(record.parts());
                if let Some(history) = history {
                    history.add_creation(&record, *time_ms);
                }
                return Some(record);
            };
            let old_parts = record.parts();
            let hash = digest.remove(old_parts);
            *bytes -= record_bytes(key.len(), old_parts.value.len());
            *hidden_work += (old_parts.value.len() / KEY_WORK_BYTES) as u64;
            if let Some(history) = history {
                let old = Replaced { record, hash, expiry: noted_expiry(old_expiry, *level) };
                history.add(old, Some(Lineage::of(record).next()), *revision, *time_ms);
            }
            maker.change(record, value, *revision);
            digest.add(record.parts());
            None
        });
    }
}

/// Adds to a value by the rules of routines.
pub(super) fn redis_sum(value: &[u8], amount: i64) -> Result<i64, InstructionFault> {
    parse_integer(value).ok_or(InstructionFault::NoInteger)?.checked_add(amount).ok_or(InstructionFault::Overflow)
}
