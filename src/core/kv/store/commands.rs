//! Runs one command, whose caller and session have been checked. Each function here passes the command to the components
//! that it concerns, in the right order. Pure.

use std::mem;
use std::sync::Arc;

use raftkv_api::access::{AccessChange, AccessReport};
use raftkv_api::routine::ListPart;
use raftkv_api::views::{LeaseCommandView, OperationView};
use raftkv_api::{
    Action, ActionResult, Command, CommandKind, Condition, Instruction, InstructionResult, LeaseCommand, LeaseResult,
    Operation, Routine, RoutineResult, Transaction, TransactionResult, Written,
};
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_base::{LeaseId, Revision, SessionId, whole_ms};
use smallvec::SmallVec;

use super::Store;
use super::settling::trim_step_versions;
use crate::access::AccessFollowUp;
use crate::backlog::Backlog;
use crate::comparisons::PendingRoutine;
use crate::draft::Draft;
use crate::expiry::{Extension, OrphanCleanup};
use crate::key_lists::{StagedLists, Staging};
use crate::quotas::Measurement;
use crate::result::{CommandResult, TransactionError};
use crate::routine::{DeferredEffect, RoutineEffects, RoutineError};
use crate::transaction::{SortedWrites, independent_writes, sum, unmet_by};
use crate::tree::PREFETCHED_MAX;

impl Store {
    pub(super) fn run(&mut self, command: &Command) -> CommandResult {
        if let Err(refusal) = self.view().check_quotas(&command.operations) {
            return CommandResult::Refused(Box::new(refusal));
        }
        match &command.kind {
            CommandKind::Plain => {
                let written = match &command.operations[..] {
                    [operation] => [self.write(operation)].into(),
                    operations => self.write_together(operations),
                };
                CommandResult::Written { revision: self.revisions.current(), written }
            }
            CommandKind::List => {
                let written = self.write_list(&command.operations);
                CommandResult::List { revision: self.revisions.current(), written }
            }
            CommandKind::Transaction(transaction) => match self.transact(transaction) {
                Ok(result) => CommandResult::Transaction(Box::new(result)),
                Err(refusal) => CommandResult::Refused(Box::new(refusal)),
            },
            CommandKind::OpenSession { after } => CommandResult::Session {
                revision: self.revisions.current(),
                id: self.sessions.open(*after, self.access.current().owner),
            },
            CommandKind::Lease { command, after } => match self.run_lease(*command, *after) {
                Ok(result) => CommandResult::Lease { revision: self.revisions.current(), result },
                Err(refusal) => CommandResult::Refused(Box::new(refusal)),
            },
            CommandKind::Routine(routine) if routine.demands().compares_in_slices => self.begin_comparisons(routine),
            CommandKind::Routine(routine) => {
                CommandResult::Routine(self.run_routine(routine).map(Box::new).map_err(Box::new))
            }
            CommandKind::Expire => {
                let batch = self.expiries.take_expired(self.context.time_ms(), self.records.tree());
                self.writer().delete_expired(batch);
                self.empty_result()
            }
            CommandKind::Caller(_) => self.empty_result(),
            CommandKind::Trim { oldest } => {
                self.trim(self.revisions.current().min(*oldest));
                self.empty_result()
            }
        }
    }

    /// The result of a command without operations.
    fn empty_result(&self) -> CommandResult {
        CommandResult::Written { revision: self.revisions.current(), written: SmallVec::new() }
    }

    /// Takes the changes of `step` at one new revision, unless it fails or changes nothing.
    fn drafted<T, E>(&mut self, step: impl FnOnce(&mut Draft<'_>) -> Result<T, E>) -> Result<T, E> {
        let maker = mem::take(self.records.maker_mut());
        let mut draft = Draft::with_maker(self.view(), maker);
        let result = step(&mut draft);
        let work_keys = draft.hidden_work();
        let (changes, maker) = draft.finish();
        *self.records.maker_mut() = maker;
        self.work.add_keys(work_keys);
        if result.is_ok() && !changes.is_empty() {
            self.revisions.advance();
            if let Some(pending) = changes.write(&mut self.writer()) {
                self.begin_backlog(Backlog::Changes(pending));
            }
        }
        result
    }

    pub(crate) fn trim(&mut self, oldest: Revision) {
        self.settle();
        self.staged.drop_idle(self.context.time_ms());
        let Some(history) = self.revisions.history_mut() else { return };
        history.begin_trim(oldest, self.retention.compacted());
        // At lower levels, logged routines walk through the history's index, and its surplus entries would change their results.
        if self.context.level() >= LEAN_STORAGE_LEVEL && history.may_free_later() {
            self.work.add_keys(history.drop_or_detach_trimmed(trim_step_versions()));
        } else {
            self.begin_backlog(Backlog::Trim);
        }
    }

    // ---- plain writes ------------------------------------------------------------------------------------------

    /// Runs one operation at a new revision.
    fn write(&mut self, operation: &Operation) -> Written {
        match operation.view() {
            OperationView::Put { key, value } => {
                self.put(key, value);
                Written::Put
            }
            OperationView::Delete { key } => self.delete(key),
        }
    }

    /// Runs each operation at a revision of its own.
    fn write_list(&mut self, operations: &[Operation]) -> Vec<Written> {
        let mut written = Vec::with_capacity(operations.len());
        for chunk in self.revisions.wanted_part(operations).chunks(PREFETCHED_MAX) {
            for (operation, path) in chunk.iter().zip(self.records.tree().prefetch(chunk.iter().map(Operation::key))) {
                self.records.set_next_path(path);
                written.push(self.write(operation));
            }
        }
        written
    }

    /// Runs `operations` at one new revision, even if they change nothing.
    fn write_together(&mut self, operations: &[Operation]) -> SmallVec<Written, 1> {
        let revision = self.revisions.current().next();
        let Ok(written) = self
            .drafted::<_, !>(|draft| Ok(operations.iter().map(|operation| draft.run_operation(operation)).collect()));
        self.revisions.advance_to(revision);
        written
    }

    // ---- transactions ------------------------------------------------------------------------------------------

    fn transact(&mut self, transaction: &Transaction) -> Result<TransactionResult, TransactionError> {
        let unmet = if let [Condition { key, expected }] = &transaction.conditions[..]
            && let Some(record) = self.records.get_at_next_path(key)
        {
            unmet_by(Some(record), 0, expected)
        } else {
            self.view().first_unmet(&transaction.conditions)
        };
        let actions = if unmet.is_none() { &transaction.then } else { &transaction.otherwise };
        let results = match &actions[..] {
            // Only a draft can tell the growth before it takes effect.
            actions if !self.access.quotas().is_empty() => self.run_actions(actions, transaction.conditions.len())?,
            [Action::Put { key, value }] => {
                self.put(key, value);
                vec![ActionResult::Put]
            }
            [Action::PutExpiring { key, value, lifetime }] => {
                self.put_expiring(key, value, *lifetime)?;
                vec![ActionResult::Put]
            }
            [Action::Add { key, amount }] => {
                vec![ActionResult::Number(self.add(key, |value| sum(key, value, *amount))?)]
            }
            actions => match independent_writes(actions) {
                Some(writes) => self.write_independent(actions, &writes),
                None => self.run_actions(actions, transaction.conditions.len())?,
            },
        };
        Ok(TransactionResult { revision: self.revisions.current(), unmet, results })
    }

    /// Has the same effect as [`Store::run_actions`], but searches each key once and changes the records in place.
    fn write_independent(&mut self, actions: &[Action], writes: &SortedWrites<'_>) -> Vec<ActionResult> {
        let began = self.revisions.current();
        let mut results: Vec<_> = actions.iter().map(|_| ActionResult::Put).collect();
        let mut has_changed = false;
        for (&(key, position), path) in
            writes.iter().zip(self.records.tree().prefetch(writes.iter().map(|(key, _)| *key)))
        {
            // Each write advances the revision, and all must get the same one.
            self.revisions.rewind_to(began);
            self.records.set_next_path(path);
            if let Action::Put { value, .. } = &actions[position] {
                self.put(key, value);
                has_changed = true;
            } else {
                let existed = self.delete(key) == Written::Deleted { existed: true };
                results[position] = ActionResult::Deleted { existed };
                has_changed |= existed;
            }
        }
        if !has_changed {
            self.revisions.rewind_to(began);
        }
        results
    }

    fn run_actions(&mut self, actions: &[Action], conditions: usize) -> Result<Vec<ActionResult>, TransactionError> {
        let keys = || actions.iter().filter_map(Action::key).map(|key| &key[..]);
        self.records.tree().prefetch(keys());
        let named_keys = conditions + keys().count();
        self.drafted(|draft| draft.run_actions(actions, named_keys))
    }

    // ---- leases ------------------------------------------------------------------------------------------------

    fn run_lease(&mut self, command: LeaseCommand, after: SessionId) -> Result<LeaseResult, TransactionError> {
        let time_ms = self.context.time_ms();
        match command.view() {
            LeaseCommandView::Grant { ttl } => {
                let next_id = || LeaseId(self.sessions.next_id(after));
                self.expiries
                    .grant(whole_ms(ttl), next_id, self.access.current(), &self.context)
                    .map(LeaseResult::Granted)
            }
            LeaseCommandView::Keep(id) => Ok(LeaseResult::Kept { ttl: self.expiries.keep_alive(id, &self.context)? }),
            LeaseCommandView::End(id) => {
                let (keys, first_piece) = self.expiries.revoke(id, time_ms, self.records.tree())?;
                self.writer().delete_expired(first_piece);
                Ok(LeaseResult::Ended { keys })
            }
        }
    }

    // ---- routines ----------------------------------------------------------------------------------------------

    /// The result is only a placeholder, which [`Store::settle_some_of`] replaces. So no session may keep it, and the routine must
    /// be the last command of its entry.
    fn begin_comparisons(&mut self, routine: &Arc<Routine>) -> CommandResult {
        let pending = PendingRoutine::new(Arc::clone(routine), self.access.current());
        self.backlog = Some(Box::new(Backlog::Comparisons(pending)));
        CommandResult::Routine(Err(Box::new(RoutineError::ComparesTooMuch)))
    }

    pub(crate) fn run_routine(&mut self, routine: &Routine) -> Result<RoutineResult, RoutineError> {
        let began = self.revisions.current();
        let returned = match routine.root() {
            Instruction::ChangeAccess(change) => self.change_access(change),
            Instruction::DeleteList(part) => self.delete_list(part),
            _ => {
                let listed_owner = self.access.current().listed_owner;
                let (returned, effects) = self.drafted(|draft| draft.run_logged(routine, listed_owner))?;
                self.apply_effects(effects, began);
                returned
            }
        };
        Ok(self.view().logged_result(began, returned))
    }

    /// Follows a routine that began at the revision `began`, and has succeeded.
    fn apply_effects(&mut self, RoutineEffects { grants, deferred, trim }: RoutineEffects, began: Revision) {
        let time_ms = self.context.time_ms();
        for (id, ttl_ms) in grants {
            self.expiries.begin_lease(id, ttl_ms, self.access.current().owner, time_ms);
        }
        if !self.is_settled() {
            self.retention.hold_for_watchers(began, time_ms);
        }
        deferred.into_iter().for_each(|effect| self.apply_deferred(effect, began));
        if let Some(oldest) = trim {
            self.settle();
            self.trim(oldest.min(self.view().trim_bound(began)));
        }
    }

    fn apply_deferred(&mut self, effect: DeferredEffect, began: Revision) {
        match effect {
            DeferredEffect::HoldHistory => self.retention.hold_for_reads(began, self.context.time_ms()),
            DeferredEffect::Compact(revision) => self.retention.compact(revision),
            DeferredEffect::BeginRevisions => self.revisions.advance_to(Revision(1)),
            DeferredEffect::ExtendLeases { now_ms } => {
                self.begin_backlog(Backlog::Extension(Extension::new(now_ms, &self.context)))
            }
            DeferredEffect::RemoveMarks(leases) => {
                self.work.add_keys(leases.len());
                self.expiries.remove_marks(&leases, self.context.time_ms());
            }
            DeferredEffect::RemoveAllMarks => self.begin_backlog(Backlog::MarkRemoval),
            DeferredEffect::KeepWriteOrder(spans) => self.revisions.note_write_order(began, spans),
            DeferredEffect::NoteRenewals(renewals) => {
                self.work.add_keys(renewals.len());
                self.expiries.note_renewals(&renewals);
            }
            DeferredEffect::Publish(channel, message) => self.messages.push((channel, message)),
            DeferredEffect::NoteUrl(node, url) => self.urls.insert(node, url),
        }
    }

    fn change_access(&mut self, change: &AccessChange) -> InstructionResult {
        let follow_up = match self.access.change(change, self.context.level()) {
            Ok(follow_up) => follow_up,
            Err(refusal) => return InstructionResult::Access(Box::new(AccessReport::Refused(refusal))),
        };
        self.staged = StagedLists::default();
        // A role may have many holders.
        self.work.add_keys(self.access.rules().user_count());
        match follow_up {
            AccessFollowUp::None => {}
            AccessFollowUp::MeasureQuota(prefix) => self.begin_backlog(Backlog::Measurement(Measurement::new(prefix))),
            AccessFollowUp::RemoveLeases(owner) => {
                self.begin_backlog(Backlog::OrphanCleanup(OrphanCleanup::new(owner)))
            }
        }
        InstructionResult::Done
    }

    /// See [`Instruction::DeleteList`]. The result counts only the first slice, and [`Store::settle_some_of`] completes it.
    fn delete_list(&mut self, part: &ListPart) -> InstructionResult {
        self.work.add_keys(part.keys.len());
        let deletion = match self.staged.add(self.access.current().caller, part, self.context.time_ms()) {
            Staging::OutOfOrder => return InstructionResult::Nothing,
            Staging::Staged => return InstructionResult::Done,
            Staging::Complete(deletion) => deletion,
        };
        // The search through several parts would take too long for one turn, so such a list always makes a revision.
        if part.number == 0 && part.keys.iter().all(|key| self.view().get(key).is_none()) {
            return InstructionResult::Number(0);
        }
        let began = self.revisions.current();
        let keys_before = self.view().len();
        self.revisions.advance();
        self.begin_backlog(Backlog::Deletion(deletion));
        if !self.is_settled() {
            self.retention.hold_for_watchers(began, self.context.time_ms());
        }
        InstructionResult::Number((keys_before - self.view().len()) as i64)
    }
}
