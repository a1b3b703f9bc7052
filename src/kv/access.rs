//! Applies commands in the name of their callers, and keeps the use of quotas. `raftkv_auth` has the rules. Pure.
//!
//! A store whose users have never changed takes none of these steps.

use std::ops::Bound;

use bytes::Bytes;
use raftkv_auth::{Access, Growth, Judge, LeaseFacts};
use raftkv_base::access::{AccessChange, AccessReport, Caller, UserId};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::protobuf::LoggedCommand;
use raftkv_base::views::OperationView;
use raftkv_base::{Command, CommandKind, InstructionResult, LeaseId, Operation, Record};

use super::backlog::Backlog;
use super::draft::Draft;
use super::expiry::tables::{Expiries, KeyEnd};
use super::result::{CommandResult, TransactionError};
use super::store::Store;
use super::view::View;

/// The keys that one step of a [`Measurement`] counts.
const STEP_KEYS: usize = 256;

/// The caller of the command that the store applies. It is no part of the state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Acting {
    pub caller: Caller,
    /// See [`Judge::owner`] and [`Judge::listed_owner`].
    pub owner: UserId,
    pub listed_owner: Option<UserId>,
}

/// Counts the keys that a new quota finds.
#[derive(Debug)]
pub(super) struct Measurement {
    prefix: Bytes,
    next: Bytes,
}

impl LeaseFacts for Expiries {
    fn owner(&self, lease: LeaseId) -> Option<UserId> {
        self.lease(lease).map(|lease| lease.head.owner)
    }

    fn first_key_from(&self, lease: LeaseId, start: &[u8]) -> Option<&[u8]> {
        self.keys_from(KeyEnd::Lease(lease), start).next().map(|expiring| &*expiring.key)
    }
}

impl<'a> View<'a> {
    #[inline]
    pub fn access(self) -> &'a Access {
        &self.store.access
    }

    /// Decides for `caller`, by the rules of this state.
    #[inline]
    pub fn judge(self, caller: Caller) -> Judge<'a> {
        self.store.access.judge(caller, &self.store.expiries)
    }
}

pub(super) fn caller_in(command: &LoggedCommand<'_>) -> Option<Caller> {
    let LoggedCommand::Other(command) = command else { return None };
    if let CommandKind::Caller(caller) = command.kind { Some(caller) } else { None }
}

impl Store {
    /// See [`Store::apply_all`].
    pub(super) fn apply_judged(
        &mut self,
        mut commands: &[LoggedCommand<'_>],
        mut results: Option<&mut Vec<CommandResult>>,
    ) {
        let mut caller = Caller::ANONYMOUS;
        while let Some(first) = commands.first() {
            let free = self.free_writes(caller, commands);
            if free > 0 {
                self.apply_unjudged(&commands[..free], results.as_deref_mut());
            } else if let Some(named) = caller_in(first) {
                caller = named;
            } else {
                let result = match first {
                    LoggedCommand::Simple(write) => self.begin_as(caller, &write.to_command()),
                    LoggedCommand::Other(command) => self.begin_as(caller, command),
                };
                if let Some(results) = &mut results {
                    results.push(result);
                }
            }
            commands = &commands[free.max(1)..];
        }
    }

    /// The number of simple writes at the front that are allowed, and under no quota. Such writes change no rule.
    fn free_writes(&self, caller: Caller, commands: &[LoggedCommand<'_>]) -> usize {
        if !matches!(commands.first(), Some(LoggedCommand::Simple(_))) {
            return 0;
        }
        let (judge, quotas) = (self.view().judge(caller), self.access.quotas());
        let is_free = |command: &&LoggedCommand<'_>| {
            let LoggedCommand::Simple(write) = command else { return false };
            (judge.enforce(write).is_ok() || !holds(Guard::JudgedAtApply))
                && (quotas.is_empty() || quotas.prefix_of(write.key()).is_none())
        };
        commands.iter().take_while(is_free).count()
    }

    /// The check comes before the session, so that a kept result never outlives its right.
    pub(super) fn begin_as(&mut self, caller: Caller, command: &Command) -> CommandResult {
        self.settle();
        let judge = self.view().judge(caller);
        if let Err(denial) = judge.enforce(command)
            && holds(Guard::JudgedAtApply)
        {
            return CommandResult::Denied(Box::new(denial));
        }
        self.acting = Acting { caller, owner: judge.owner(), listed_owner: judge.listed_owner() };
        let result = self.begin(command);
        self.acting = Acting::default();
        result
    }

    pub(super) fn change_access(&mut self, change: &AccessChange) -> InstructionResult {
        let unmeasured = match change {
            AccessChange::SetQuota { prefix, .. } if self.access.quotas().prefix_of(prefix).is_none() => Some(prefix),
            _ => None,
        };
        if let Err(refusal) = self.access.apply(self.acting.caller, change) {
            return InstructionResult::Access(Box::new(AccessReport::Refused(refusal)));
        }
        // A role may have many holders.
        self.hidden_work += self.access.user_count() as u64;
        if let Some(prefix) = unmeasured {
            self.measure(prefix.clone());
        }
        InstructionResult::Done
    }

    // ---- quotas ------------------------------------------------------------------------------------------------

    pub(super) fn measure(&mut self, prefix: Bytes) {
        self.begin_backlog(Backlog::Measurement(Measurement { next: prefix.clone(), prefix }));
    }

    /// Returns whether keys are left.
    pub(super) fn measure_next_keys(&mut self, Measurement { prefix, next }: &mut Measurement) -> bool {
        let records = self.records.iter_from(Bound::Included(next));
        let mut records = records.take_while(|record| record.key().starts_with(prefix));
        for record in records.by_ref().take(STEP_KEYS) {
            self.access.quotas_mut().count(record.key(), Growth::of(record.key(), None, Some(record.value().len())));
            self.hidden_work += 1;
        }
        records.next().map(|record| *next = Bytes::copy_from_slice(record.key())).is_some()
    }

    /// Refuses `operations` as a whole if they would pass a quota at their end.
    #[inline]
    pub(super) fn check_quotas(&self, operations: &[Operation]) -> Result<(), TransactionError> {
        if self.access.quotas().is_empty() {
            return Ok(());
        }
        let last_values = operations.iter().map(|operation| match operation.view() {
            OperationView::Put { key, value } => (&key[..], Some(value.len())),
            OperationView::Delete { key } => (&key[..], None),
        });
        self.view().check_growth(last_values.collect::<std::collections::BTreeMap<_, _>>().into_iter())
    }
}

impl View<'_> {
    /// `changes`: different keys, each with the length of its new value.
    fn check_growth<'k>(
        self,
        changes: impl Iterator<Item = (&'k [u8], Option<usize>)>,
    ) -> Result<(), TransactionError> {
        let growths = changes.map(|(key, new)| (key, Growth::of(key, self.get(key).map(value_bytes), new)));
        let exceeded = self.access().quotas().first_exceeded(growths);
        exceeded.map_or(Ok(()), |(prefix, quota)| Err(TransactionError::QuotaExceeded { prefix, quota }))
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
