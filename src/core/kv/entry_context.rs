//! The facts under which a command runs: the feature level, the time, the date, and the previous command. All come from log entries. Pure.

use raftkv_api::access::Caller;

use crate::CommandResult;

/// The level and the cluster time never go back.
#[derive(Debug, Default)]
pub(crate) struct EntryContext {
    level: u32,
    time_ms: u64,
    date_ms: u64,
    caller: Caller,
    has_previous_held: bool,
    is_from_redis: bool,
}

impl EntryContext {
    /// The applied feature level. It decides the limits of `apply`.
    #[inline]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The latest cluster time of the applied entries.
    #[inline]
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The date of the entry whose commands run. It is no part of the state.
    #[inline]
    pub fn date_ms(&self) -> u64 {
        self.date_ms
    }

    /// See [`raftkv_api::RoutineCondition::PreviousHeld`]. It is no part of the state, because each entry begins without it.
    pub fn has_previous_held(&self) -> bool {
        self.has_previous_held
    }

    /// See [`raftkv_api::Envelope::is_from_redis`]. It is no part of the state, because each entry begins without it.
    #[inline]
    pub fn is_from_redis(&self) -> bool {
        self.is_from_redis
    }

    pub fn on_entry_from_redis(&mut self) {
        self.is_from_redis = true;
    }

    /// No user may learn the result of another user's routine.
    #[inline]
    pub fn on_caller(&mut self, caller: Caller) {
        self.has_previous_held &= caller == self.caller;
        self.caller = caller;
    }

    /// A put or a delete has run, and has needed no result.
    #[inline]
    pub fn on_simple_write(&mut self) {
        self.has_previous_held = false;
    }

    #[inline]
    pub fn on_result(&mut self, result: &CommandResult) {
        self.has_previous_held = matches!(result, CommandResult::Routine(Ok(routine)) if routine.returned.has_held());
    }

    pub fn on_level(&mut self, level: u32) {
        self.level = self.level.max(level);
    }

    /// A new entry begins.
    #[inline]
    pub fn on_time(&mut self, cluster_time_ms: u64) {
        self.has_previous_held = false;
        self.is_from_redis = false;
        self.time_ms = self.time_ms.max(cluster_time_ms);
    }

    #[inline]
    pub fn on_date(&mut self, date_ms: u64) {
        self.date_ms = date_ms;
    }
}
