//! The events for which `raftkv watch` runs its command, each with the command's variables and input.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use data_encoding::HEXLOWER_PERMISSIVE;
use raftkv_api::Change;
use raftkv_base::Revision;
use raftkv_client::Watcher;
use raftkv_json::event_of;

use crate::output::{Format, results};

/// A batch ends with the revision that reaches this size, so that a long backlog does not fill the memory.
const BATCH_INPUT_BYTES_MAX: usize = 64 * 1024 * 1024;

pub struct CommandEvent {
    name: &'static str,
    revision: Revision,
    key: Option<Bytes>,
    pub input: Bytes,
    /// The first revision of the event's changes.
    first_revision: Revision,
}

impl CommandEvent {
    /// The watch delivers all changes after `revision`.
    pub fn start(revision: Revision) -> CommandEvent {
        CommandEvent { name: "START", revision, key: None, input: Bytes::new(), first_revision: revision.next() }
    }

    /// `following` is the number of further changes with the same revision.
    pub fn change(change: &Change, following: usize, format: Format) -> CommandEvent {
        let mut input = BytesMut::new();
        if format == Format::Json {
            results::write_change(change, following, format, &mut input);
        } else if let Some(found) = &change.current {
            input.extend_from_slice(&found.value);
        }
        CommandEvent {
            name: event_of(change),
            revision: change.revision,
            key: Some(change.key.clone()),
            input: input.freeze(),
            first_revision: change.revision,
        }
    }

    /// Joins the changes of one revision with those that wait behind them. Each further revision lowers `revisions_left`.
    ///
    /// An error only ends the batch. It loses no change, and a lasting error comes again at the watcher's next call.
    pub fn batch(first: &[Change], watcher: &mut Watcher, revisions_left: &mut u64, format: Format) -> CommandEvent {
        let first_revision = first[0].revision;
        let mut revision = first_revision;
        let mut input = results::changes(first, format);
        // Without this bound, steady writes would delay the command for ever.
        let newest = watcher.newest_revision().unwrap_or(revision);
        while watcher.next_revision() <= newest
            && *revisions_left > 0
            && input.len() < BATCH_INPUT_BYTES_MAX
            && let Ok(Some(changes)) = watcher.next_within(Duration::ZERO)
        {
            revision = changes[0].revision;
            input.extend_from_slice(&results::changes(&changes, format));
            *revisions_left -= 1;
        }
        CommandEvent { name: "BATCH", revision, key: None, input: input.freeze(), first_revision }
    }

    pub fn set_variables(&self, command: &mut Command) {
        command.env("RAFTKV_REVISION", self.revision.to_string()).env("RAFTKV_EVENT", self.name);
        command.env_remove("RAFTKV_KEY").env_remove("RAFTKV_KEY_HEX");
        let Some(key) = &self.key else { return };
        command.env("RAFTKV_KEY_HEX", HEXLOWER_PERMISSIVE.encode(key));
        // The environment can't hold a zero byte.
        if !key.contains(&0) {
            command.env("RAFTKV_KEY", OsStr::from_bytes(key));
        }
    }

    /// Says that the command has failed for this event, and where the watch can resume.
    pub fn describe_failure(&self) -> String {
        let subject = self.key.as_deref().map_or("a batch".into(), String::from_utf8_lossy);
        let first = self.first_revision;
        format!("the command has failed for {subject}; --from {first} resumes with the first change of that revision")
    }
}
