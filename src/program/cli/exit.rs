//! The exit statuses of the process.

use std::process::ExitCode;

/// A command with several results exits with the highest of their statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Refused = 1,
    Usage = 2,
    Unreachable = 3,
    OutcomeUnknown = 4,
    /// With `--exit-status`: the key is absent, or a listing found no key.
    Absent = 5,
    /// A condition of a write or transaction did not hold, or a lock was not free in time. Also a right that
    /// `raftkv auth check` has not found, and keys that `raftkv revert` has left alone.
    Unmet = 6,
    /// `raftkv lock` or `elect` lost its lock before the command had finished.
    LockLost = 7,
    /// An option is out of its range, or contradicts another option or the data directory. Also a locked directory, or
    /// an address in use.
    NodeConfiguration = 10,
    /// The node's data directory is damaged.
    NodeDamaged = 11,
    /// The node's files or sockets failed.
    NodeIo = 12,
    /// The user's command exists, but can't start.
    CommandUnusable = 126,
    CommandMissing = 127,
}

/// Gives a panic Rust's usual exit status. The release build does not unwind, so the process would otherwise end by SIGABRT. Its core
/// dump could hold a password or the key of a backup.
pub fn exit_on_panic() {
    const PANIC_STATUS: i32 = 101;
    if cfg!(panic = "abort") {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            report(info);
            std::process::exit(PANIC_STATUS);
        }));
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

impl From<&raftkv_client::Error> for Exit {
    fn from(error: &raftkv_client::Error) -> Exit {
        match error {
            raftkv_client::Error::Refused(_) => Exit::Refused,
            raftkv_client::Error::OutcomeUnknown { .. } => Exit::OutcomeUnknown,
            raftkv_client::Error::Unreachable { .. }
            | raftkv_client::Error::Timeout { .. }
            | raftkv_client::Error::BadAnswer { .. }
            | raftkv_client::Error::Interrupted => Exit::Unreachable,
            // A new kind of error must not claim that a write had no effect.
            _ => Exit::OutcomeUnknown,
        }
    }
}
