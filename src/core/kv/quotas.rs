//! Keeps the use of quotas, and refuses the writes that would pass one. Pure.

use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::views::OperationView;
use raftkv_api::{Operation, Record};
use raftkv_auth::{QuotaDelta, Quotas};
use raftkv_base::lowered;

use super::draft::Draft;
use super::hidden_work::HiddenWork;
use super::result::TransactionError;
use super::store::view::View;
use super::tree::Tree;

/// The keys that one step of a [`Measurement`] counts.
const STEP_KEYS: usize = 256;

/// Counts the keys that a new quota finds.
#[derive(Debug)]
pub(super) struct Measurement {
    prefix: Bytes,
    next: Bytes,
}

impl Measurement {
    pub fn new(prefix: Bytes) -> Measurement {
        Measurement { next: prefix.clone(), prefix }
    }

    /// Counts the next keys. Returns whether keys are left.
    pub fn step(&mut self, records: &Tree<Record>, quotas: &mut Quotas, work: &mut HiddenWork) -> bool {
        let records = records.iter_from(Bound::Included(&self.next));
        let mut records = records.take_while(|record| record.key().starts_with(&self.prefix));
        for record in records.by_ref().take(lowered!(STEP_KEYS)) {
            quotas.count(record.key(), QuotaDelta::new(record.key(), None, Some(record.value().len())));
            work.add_keys(1);
        }
        let Some(record) = records.next() else { return false };
        self.next = Bytes::copy_from_slice(record.key());
        true
    }
}

impl View<'_> {
    /// Refuses `operations` as a whole if they would pass a quota at their end.
    #[inline]
    pub(super) fn check_quotas(self, operations: &[Operation]) -> Result<(), TransactionError> {
        if self.access().quotas().is_empty() {
            return Ok(());
        }
        let last_values = operations.iter().map(|operation| match operation.view() {
            OperationView::Put { key, value } => (&key[..], Some(value.len())),
            OperationView::Delete { key } => (&key[..], None),
        });
        self.check_growth(last_values.collect::<std::collections::BTreeMap<_, _>>().into_iter())
    }

    /// `changes`: different keys, each with the length of its new value.
    fn check_growth<'k>(
        self,
        changes: impl Iterator<Item = (&'k [u8], Option<usize>)>,
    ) -> Result<(), TransactionError> {
        let growths = changes.map(|(key, new)| (key, QuotaDelta::new(key, self.get(key).map(value_bytes), new)));
        let exceeded = self.access().quotas().first_exceeded(growths);
        exceeded.map_or(Ok(()), |exceeded| Err(TransactionError::QuotaExceeded(exceeded)))
    }
}

pub(super) fn value_bytes(record: &Record) -> usize {
    record.value().len()
}

impl Draft<'_> {
    /// The keys of cleared ranges still count, because their size is unknown until they are deleted.
    #[inline]
    pub fn check_quotas(&self) -> Result<(), TransactionError> {
        if self.stored.access().quotas().is_empty() {
            return Ok(());
        }
        self.stored.check_growth(self.changes.iter().map(|(key, record)| (&key[..], record.as_ref().map(value_bytes))))
    }
}
