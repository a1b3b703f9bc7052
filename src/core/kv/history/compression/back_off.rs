//! Skips values that are unlikely to shrink, such as encrypted ones. Pure.
//!
//! Each group of keys backs off by itself, so that Kubernetes' encrypted secrets don't keep its pods plain.

use xxhash_rust::xxh3::xxh3_64;

const GROUPS: usize = 32;
/// The group of a key is its prefix up to the last slash within this length.
const PREFIX_BYTES_MAX: usize = 24;
/// After this many failures in a row, each further one doubles the number of skipped values.
const FREE_FAILURES: u8 = 8;
const DOUBLINGS_MAX: u8 = 6;

#[derive(Debug, Default)]
pub(super) struct BackOffTable([BackOff; GROUPS]);

#[derive(Debug, Default)]
pub(super) struct BackOff {
    failures: u8,
    skips_left: u8,
}

impl BackOffTable {
    pub fn of_key(&mut self, key: &[u8]) -> &mut BackOff {
        let prefix_bytes = key.iter().take(PREFIX_BYTES_MAX).rposition(|byte| *byte == b'/').unwrap_or(0);
        &mut self.0[xxh3_64(&key[..prefix_bytes]) as usize % GROUPS]
    }
}

impl BackOff {
    /// Returns whether to skip the next value.
    pub fn take_skip(&mut self) -> bool {
        let skips = self.skips_left > 0;
        self.skips_left = self.skips_left.saturating_sub(1);
        skips
    }

    pub fn on_success(&mut self) {
        self.failures = 0;
    }

    pub fn on_failure(&mut self) {
        self.failures = (self.failures + 1).min(FREE_FAILURES + DOUBLINGS_MAX);
        self.skips_left = self.failures.checked_sub(FREE_FAILURES).map_or(0, |doublings| 1 << doublings);
    }
}
