//! The feature level, the time and the date under which commands run. All three come from log entries. Pure.

/// The level and the cluster time never go back.
#[derive(Debug, Default)]
pub(crate) struct EntryContext {
    level: u32,
    time_ms: u64,
    date_ms: u64,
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

    pub fn on_level(&mut self, level: u32) {
        self.level = self.level.max(level);
    }

    #[inline]
    pub fn on_time(&mut self, cluster_time_ms: u64) {
        self.time_ms = self.time_ms.max(cluster_time_ms);
    }

    #[inline]
    pub fn on_date(&mut self, date_ms: u64) {
        self.date_ms = date_ms;
    }
}
