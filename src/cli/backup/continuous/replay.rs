//! Applies the changes of a chain to one of its bases, with the code of a node. Changes nothing on disk.
//!
//! The replay compares its state with each checkpoint. It reads a file up to its first fault, and goes on if the next file begins
//! early enough.

use std::collections::VecDeque;
use std::sync::Arc;
use std::{fmt, io};

use raftkv_api::CommandKind;
use raftkv_api::protobuf::LoggedCommand;
use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LogIndex, Members, Revision};
use raftkv_disk::{ImageHead, ImageSource, SnapshotAbout};
use raftkv_kv::Store;
use raftkv_replica::{Results, apply};
use serde_json::{Value, json};

use super::base::OpenBase;
use super::catalog::Part;
use super::changes::{ChangesError, ChangesReader, StoredPage};
use crate::backup::crypt::Keyring;
use crate::backup::file::Refusal;
use crate::input::interrupt;
use crate::output::progress::Progress;
use crate::when::local_date;

/// A moment that a backup can restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    pub revision: Revision,
    /// Unix time, in milliseconds.
    pub date_ms: u64,
}

impl RestorePoint {
    pub fn of_base(base: &OpenBase) -> RestorePoint {
        RestorePoint { revision: base.image.about().revision, date_ms: base.image.head().taken_ms }
    }

    pub fn json(self) -> Value {
        json!({ "revision": self.revision.0, "date_ms": self.date_ms })
    }
}

impl fmt::Display for RestorePoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "revision {} ({})", self.revision, local_date(self.date_ms))
    }
}

/// The place of a state in the life of its cluster.
#[derive(Clone, Debug)]
pub struct Position {
    pub point: RestorePoint,
    pub cluster_name: String,
    /// The highest revision that the search has met at a later moment, also of a newer cluster. Clients may have seen it.
    pub highest_revision: Revision,
    /// The last entry that the state includes, perhaps only in part.
    last: EntryId,
    level: u32,
    cluster_time_ms: u64,
    members: (LogIndex, Arc<Members>),
}

impl Position {
    pub fn cluster(&self) -> ClusterId {
        self.members.1.cluster
    }

    /// The backup that a node would have given at this position, where it had `store`.
    pub fn image_of(&self, store: &Store) -> ImageSource {
        let state = store.freeze_for_backup();
        let about = SnapshotAbout::of(&state, self.last, self.level, self.cluster_time_ms, self.members.clone());
        let head = ImageHead { taken_ms: self.point.date_ms, cluster_name: self.cluster_name.clone() };
        ImageSource::new(&head, about, state)
    }
}

/// Where a replay stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Right after the write that has made this revision.
    Revision(Revision),
    /// Before the first entry with a later date.
    Date(u64),
    /// Before the file that begins with the base at this index.
    Base(LogIndex),
    End,
}

/// How a replay has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Reached,
    /// The sound changes end before the goal. The state is right.
    Short,
    /// The state differs from that of the cluster. It was right at this point.
    Diverged(RestorePoint),
}

pub struct ChainReplay {
    pub store: Store,
    pub position: Position,
    /// The files of changes that are still to be read.
    files: VecDeque<Part>,
    /// The last point at which the state was compared.
    checked: RestorePoint,
    /// False after an entry was applied command by command. The history may then label its changes in other groups.
    is_digest_exact: bool,
    /// Whether the base is encrypted. Anybody could have written a plain file beside it.
    is_encrypted: bool,
    /// Damage hides later changes of the chain.
    has_lost_end: bool,
    /// The faults that were met, each with the name of its file.
    pub damage: Vec<String>,
    /// The last file of the chain ends within a write.
    pub unfinished: Option<String>,
}

impl ChainReplay {
    /// Loads `base`, which belongs to `chain`.
    pub fn begin(mut base: OpenBase, chain: &[Part]) -> Result<ChainReplay, Refusal> {
        let (mut progress, bytes) = (Progress::new("load the base"), base.part.bytes());
        let loaded = base.image.load(|done| {
            progress.at(done, bytes);
            if interrupt::has_come() { Err(io::Error::other("interrupted")) } else { Ok(()) }
        });
        let store = loaded.map_err(|error| Refusal::new(&base.part.name(), &error))?;
        let SnapshotAbout { last, level, cluster_time_ms, members, .. } = base.image.about().clone();
        let (point, cluster_name) = (RestorePoint::of_base(&base), base.image.head().cluster_name.clone());
        let position =
            Position { point, cluster_name, highest_revision: Revision::ZERO, last, level, cluster_time_ms, members };
        let files = chain.iter().filter(|part| !part.is_base() && part.index >= last.index).cloned().collect();
        Ok(ChainReplay {
            store,
            position,
            files,
            checked: point,
            is_digest_exact: true,
            is_encrypted: base.is_encrypted,
            has_lost_end: false,
            damage: Vec::new(),
            unfinished: None,
        })
    }

    /// Only [`Goal::Base`] allows a further call.
    pub fn run(&mut self, goal: Goal, keyring: &mut Keyring) -> Result<Stop, Refusal> {
        let mut progress = Progress::new("apply the changes");
        while !self.has_reached(goal) {
            let Some(part) = self.files.pop_front() else { return Ok(self.stop_at_end(goal)) };
            let read = self.read_file(&part, goal, keyring, &mut progress);
            if interrupt::has_come() {
                return Err(Refusal { code: "interrupted", message: "interrupted".to_string() });
            }
            self.has_lost_end = read.as_ref().is_err_and(|error| !matches!(error, ChangesError::Cut(_)));
            let cut = match read {
                Ok(Some(stop)) => return Ok(stop),
                Ok(None) => None,
                Err(ChangesError::Cut(why)) => Some(why),
                Err(error) => {
                    self.damage.push(error.into_sentence());
                    None
                }
            };
            self.look_ahead(&part, cut);
        }
        Ok(Stop::Reached)
    }

    /// Gives up the further files if entries are missing before them. `cut` says that the file `done` has ended within a write.
    fn look_ahead(&mut self, done: &Part, cut: Option<String>) {
        let Some(next) = self.files.front() else {
            self.unfinished = cut;
            return;
        };
        let last = self.position.last.index;
        if next.index > last {
            let missing = format!("the entries {} to {} are missing after it", last.next(), next.index);
            let is_explained = self.damage.last().is_some_and(|why| why.starts_with(&done.name()));
            if !is_explained {
                self.damage.push(format!("{}: {missing}", cut.unwrap_or_else(|| done.name())));
            }
            self.files.clear();
            self.has_lost_end = true;
        }
    }

    fn has_reached(&self, goal: Goal) -> bool {
        match goal {
            Goal::Revision(revision) => self.position.point.revision >= revision,
            Goal::Base(index) => {
                self.position.last.index >= index && self.files.front().is_none_or(|next| next.index >= index)
            }
            Goal::Date(_) | Goal::End => false,
        }
    }

    fn stop_at_end(&mut self, goal: Goal) -> Stop {
        match goal {
            Goal::Date(date_ms) if date_ms <= self.position.point.date_ms => self.stop_at_date(date_ms),
            Goal::End if !self.has_lost_end => Stop::Reached,
            _ => Stop::Short,
        }
    }

    fn stop_at_date(&mut self, date_ms: u64) -> Stop {
        self.position.point.date_ms = date_ms;
        Stop::Reached
    }

    /// `None`: the file has ended.
    fn read_file(
        &mut self,
        part: &Part,
        goal: Goal,
        keyring: &mut Keyring,
        progress: &mut Progress,
    ) -> Result<Option<Stop>, ChangesError> {
        let mut reader = ChangesReader::open(&part.path, keyring)?;
        let (start, last, bytes) = (reader.start, self.position.last, part.bytes());
        let fault = |what: &str| Err(ChangesError::Damaged(format!("{}: {what}", part.name())));
        if start.cluster != self.position.cluster() || start.after.index != part.index {
            return fault("it belongs to another place than its name says");
        }
        if self.is_encrypted && !reader.is_encrypted() {
            return fault("it is not encrypted, unlike its base");
        }
        if start.after.index > last.index {
            return fault(&format!("the entries {} to {} before it are missing", last.index.next(), start.after.index));
        }
        while let Some(page) = reader.next()?.filter(|_| !interrupt::has_come()) {
            match self.apply_page(&page, reader.last, goal) {
                Ok(None) => progress.at(reader.bytes_read(), bytes),
                Ok(Some(Stop::Diverged(checked))) => {
                    let what = "the state differs from that of the cluster after entry";
                    self.damage.push(format!("{}: {what} {}", part.name(), reader.last.index));
                    return Ok(Some(Stop::Diverged(checked)));
                }
                Ok(stop) => return Ok(stop),
                Err(why) => return fault(&why),
            }
        }
        Ok(None)
    }

    /// `end` is the last entry of the page or before it. `None`: the replay goes on.
    fn apply_page(&mut self, page: &StoredPage, end: EntryId, goal: Goal) -> Result<Option<Stop>, String> {
        // After a failed write, the next file may repeat entries.
        let known = self.position.last.index;
        for entry in page.entries.iter().filter(|entry| entry.index > known) {
            if let Some(stop) = self.apply_entry(entry, page.date_ms, goal)? {
                return Ok(Some(stop));
            }
        }
        let Some(checkpoint) = page.checkpoint.filter(|_| end.index == self.position.last.index) else {
            return Ok(None);
        };
        let view = self.store.view();
        if checkpoint.revision != view.revision() || (self.is_digest_exact && checkpoint.digest != view.digest()) {
            return Ok(Some(Stop::Diverged(self.checked)));
        }
        self.position.point.date_ms = self.position.point.date_ms.max(page.date_ms);
        self.checked = self.position.point;
        Ok(None)
    }

    /// An entry without a date counts as written at `fetched_ms`, when the service got it.
    fn apply_entry(&mut self, entry: &Entry, fetched_ms: u64, goal: Goal) -> Result<Option<Stop>, String> {
        let position = &mut self.position;
        if entry.kind != EntryKind::Commands {
            let applied = apply(&mut self.store, entry, Results::Unwanted).map_err(|error| error.to_string())?;
            position.level = applied.level.unwrap_or(0).max(position.level);
            if let Some(members) = applied.members {
                position.members = (entry.index, members);
            }
            position.last = entry.id();
            return Ok(None);
        }
        let envelope = raftkv_wire::read_envelope(&entry.data);
        let envelope = envelope.map_err(|why| format!("entry {} can't be applied: {why}", entry.index))?;
        let date_ms = if envelope.date_ms == 0 { fetched_ms } else { envelope.date_ms };
        position.cluster_time_ms = match goal {
            Goal::Date(wanted_ms) if date_ms > wanted_ms => return Ok(Some(self.stop_at_date(wanted_ms))),
            _ => position.cluster_time_ms.max(envelope.cluster_time_ms),
        };
        match goal {
            Goal::Revision(last) if last.0 - position.point.revision.0 < revisions_max(&envelope.commands) => {
                self.is_digest_exact = false;
                self.store.on_time(envelope.cluster_time_ms);
                self.store.on_date(envelope.date_ms);
                self.store.apply_until(envelope.commands, last);
            }
            _ => drop(apply(&mut self.store, entry, Results::Unwanted).map_err(|error| error.to_string())?),
        }
        position.last = entry.id();
        position.point =
            RestorePoint { revision: self.store.view().revision(), date_ms: position.point.date_ms.max(date_ms) };
        if goal == Goal::Revision(position.point.revision) {
            position.point.date_ms = date_ms;
            return Ok(Some(Stop::Reached));
        }
        Ok(None)
    }
}

/// Each operation of a list makes a revision, and any other command makes at most one.
fn revisions_max(commands: &[LoggedCommand<'_>]) -> u64 {
    let revisions = |command: &LoggedCommand<'_>| match command {
        LoggedCommand::Other(command) if command.kind == CommandKind::List => command.operations.len() as u64,
        _ => 1,
    };
    commands.iter().map(revisions).sum()
}
