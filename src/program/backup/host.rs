//! The interfaces to the calling program, which owns the terminal, the signals and the secrets.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use raftkv_client::{Client, Deadline};

use crate::directory::LockedDirectory;
use crate::download::Backup;
use crate::encryption::Encryption;
use crate::error::BackupError;

/// Takes the finished bytes and the total bytes of one task. A total of 0 is unknown. The task drops the reporter at its end.
pub type ProgressReporter = Box<dyn FnMut(u64, u64)>;

/// Follows a long read of a backup, and can interrupt it.
pub trait ReadObserver {
    /// `task` is a label for people, such as `load the base`.
    fn begin_task(&self, task: &'static str) -> ProgressReporter;

    fn is_interrupted(&self) -> bool;
}

/// The program that runs a backup service.
pub trait ServiceHost {
    /// Words an error for the log. Only the program knows the options that would help.
    fn explain(&self, error: &BackupError) -> String;

    /// Announces that a periodic backup waits for a node. The service drops the result when the wait ends.
    fn begin_waiting(&self, client: &Client) -> Box<dyn Any>;

    /// Announces the download of a periodic backup.
    fn begin_download(&self) -> Option<ProgressReporter>;

    /// Announces a backup or a base that is durable.
    fn on_stored(&self, backup: &Backup);
}

/// The arguments that both backup services take.
pub struct ServiceSetup {
    pub client: Client,
    pub encryption: Encryption,
    pub cancellation: Cancellation,
    pub directory: LockedDirectory,
    pub host: Box<dyn ServiceHost>,
}

/// A flag that stops a download or a service. Another thread or a signal handler sets it.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

/// A service shows no progress while it reads its own files.
impl ReadObserver for Cancellation {
    fn begin_task(&self, _: &'static str) -> ProgressReporter {
        Box::new(|_, _| ())
    }

    fn is_interrupted(&self) -> bool {
        self.is_set()
    }
}

impl Cancellation {
    pub fn new(flag: Arc<AtomicBool>) -> Cancellation {
        Cancellation(flag)
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns early if the flag is set.
    pub(crate) fn sleep_until(&self, until: Instant) {
        Deadline { until, interrupt: Some(&self.0) }.pause(until.saturating_duration_since(Instant::now()));
    }
}
