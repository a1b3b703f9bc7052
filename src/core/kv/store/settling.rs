//! Works the backlog off in slices. `backlog` explains which commands leave one. Also frees the memory of large trims. Pure.

use raftkv_base::lowered;

use super::Store;
use crate::backlog::Backlog;
use crate::comparisons::PendingRoutine;
use crate::history::History;
use crate::result::CommandResult;

/// The work of one slice, in the unit of [`Store::hidden_work`].
const SLICE_KEYS: u64 = 4096;

/// The versions that one step of a trim drops. Most versions need no work of their own, so the usual trim fits into one step.
pub(super) fn trim_step_versions() -> usize {
    4 * lowered!("applied_keys_max", SLICE_KEYS) as usize
}

impl Store {
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.backlog.is_none()
    }

    /// Processes a bounded part of the backlog.
    pub fn settle_some(&mut self) {
        self.settle_some_of(None);
    }

    /// Like [`Store::settle_some`]. The last slice completes the `result` of the command that has left the backlog.
    pub fn settle_some_of(&mut self, result: Option<&mut CommandResult>) {
        let Some(mut backlog) = self.backlog.take() else { return };
        let work_max = self.work.keys() + lowered!("applied_keys_max", SLICE_KEYS);
        while self.step(&mut backlog) {
            if self.work.keys() >= work_max {
                self.backlog = Some(backlog);
                return;
            }
        }
        if let Some(result) = result {
            backlog.complete(result);
        }
    }

    /// Processes the whole backlog.
    #[inline]
    pub fn settle(&mut self) {
        self.settle_of(None);
    }

    /// Like [`Store::settle`], and completes `result`.
    #[inline]
    pub fn settle_of(&mut self, mut result: Option<&mut CommandResult>) {
        while !self.is_settled() {
            self.settle_some_of(result.as_deref_mut());
        }
    }

    /// Whether a trim has left memory for [`Store::free_trimmed`].
    #[inline]
    pub fn has_unfreed_history(&self) -> bool {
        self.revisions.history().is_some_and(History::has_unfreed)
    }

    /// Frees a bounded part of the memory that large trims have left. The state does not change.
    pub fn free_trimmed(&mut self) {
        if let Some(history) = self.revisions.history_mut() {
            history.free_some(lowered!("applied_keys_max", SLICE_KEYS) as usize);
        }
    }

    /// Does all work that a command has left, for a caller that serves nobody meanwhile.
    #[inline]
    pub(crate) fn finish_command(&mut self, result: Option<&mut CommandResult>) {
        self.settle_of(result);
        while self.has_unfreed_history() {
            self.free_trimmed();
        }
    }

    /// Most commands are complete after the first slice, which runs at once.
    pub(super) fn begin_backlog(&mut self, backlog: Backlog) {
        self.settle();
        self.backlog = Some(Box::new(backlog));
        self.settle_some();
    }

    /// Returns whether work may be left.
    fn step(&mut self, backlog: &mut Backlog) -> bool {
        match backlog {
            Backlog::Changes(pending) => pending.step(&mut self.writer()),
            Backlog::Comparisons(pending) => self.step_routine(pending),
            Backlog::Deletion(deletion) => deletion.step(&mut self.writer()),
            Backlog::Extension(extension) => extension.step(&mut self.expiries, &mut self.work),
            Backlog::MarkRemoval => self.expiries.remove_next_mark(&self.context, &mut self.work),
            Backlog::Measurement(measurement) => {
                measurement.step(self.records.tree(), self.access.quotas_mut(), &mut self.work)
            }
            Backlog::OrphanCleanup(cleanup) => cleanup.step(&mut self.expiries, &mut self.work),
            Backlog::Trim => self.revisions.drop_trimmed(trim_step_versions(), &mut self.work),
        }
    }

    /// Returns whether keys are left to compare. The last step runs the routine, which may leave another backlog.
    fn step_routine(&mut self, pending: &mut PendingRoutine) -> bool {
        let mut visits = 0;
        let decided = pending.compare_next_keys(self.view(), &mut visits);
        self.work.add_keys(visits);
        let Some(decided) = decided.transpose() else { return true };
        let began = self.revisions.current();
        self.access.resume(pending.caller());
        let result = decided.and_then(|routine| self.run_routine(&routine));
        self.access.release();
        self.revisions.note_metadata(began, self.access.author_of(pending.caller().caller), &self.context);
        pending.set_result(CommandResult::Routine(result.map(Box::new).map_err(Box::new)));
        false
    }
}
