//! Applies the changes of a backup chain to one of its bases, with the code of a node. Changes nothing on disk.
//!
//! The replay compares its state with each checkpoint. It reads a file up to its first fault, and goes on if the next file begins
//! early enough.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use raftkv_api::CommandKind;
use raftkv_api::protobuf::{LoggedCommand, read_envelope};
use raftkv_api::sentences::names_file;
use raftkv_auth::Access;
use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LogIndex, Members, Revision};
use raftkv_disk::{ImageHead, SnapshotAbout};
use raftkv_kv::Store;
use raftkv_kv::apply::{Results, apply};

use super::base::OpenBase;
use super::catalog::BackupPart;
use super::changes::{ChangesError, ChangesReader, StoredPage};
use super::latest_access::LatestAccess;
use crate::encryption::Keyring;
use crate::error::ReadError;
use crate::host::{ProgressReporter, ReadObserver};
use crate::image::ImageSource;

/// A moment that a backup can restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    pub revision: Revision,
    /// Unix time, in milliseconds.
    pub date_ms: u64,
}

impl RestorePoint {
    pub(crate) fn from_base(base: &OpenBase) -> RestorePoint {
        RestorePoint { revision: base.image.about().revision, date_ms: base.image.head().taken_ms }
    }
}

/// The position of a replayed state in the log of its cluster.
#[derive(Clone, Debug)]
pub struct ReplayPosition {
    pub point: RestorePoint,
    pub cluster_name: String,
    /// The highest revision that the search has met at a later moment, also of a newer cluster. Clients may have seen it.
    pub highest_revision: Revision,
    /// The last entry that the state includes, perhaps only in part.
    last: EntryId,
    level: u32,
    cluster_time_ms: u64,
    members: (LogIndex, Arc<Members>),
    /// Replaces the users, roles and quotas of the state in its image.
    latest_access: Option<Arc<Access>>,
}

impl ReplayPosition {
    pub fn cluster(&self) -> ClusterId {
        self.members.1.cluster
    }

    pub(super) fn level(&self) -> u32 {
        self.level
    }

    pub(super) fn replace_access(&mut self, latest: LatestAccess) {
        self.level = self.level.max(latest.level);
        self.latest_access = Some(Arc::new(latest.rules));
    }

    /// The backup that a node would have given at this position, where it had `store`.
    pub(crate) fn image_of(&self, store: &Store) -> ImageSource {
        let state = store.freeze_for_backup_with(self.latest_access.as_deref().unwrap_or(store.view().access()));
        let about = SnapshotAbout::new(&state, self.last, self.level, self.cluster_time_ms, self.members.clone());
        let head = ImageHead { taken_ms: self.point.date_ms, cluster_name: self.cluster_name.clone() };
        ImageSource::new(&head, about, state)
    }
}

/// Where a replay stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryTarget {
    /// Right after the write that has made this revision.
    Revision(Revision),
    /// Before the first entry with a later date.
    Date(u64),
    /// Right after the entry at this index.
    Entry(LogIndex),
    /// Before the file that begins with the base at this index.
    Base(LogIndex),
    End,
}

/// How a replay has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayOutcome {
    Reached,
    /// The intact changes end before the target. The state is right.
    Short,
    /// The state differs from that of the cluster. It was right at this point.
    Diverged(RestorePoint),
}

pub struct ChainReplay<'a> {
    observer: &'a dyn ReadObserver,
    pub store: Store,
    pub position: ReplayPosition,
    /// The files of changes that are still to be read.
    files: VecDeque<BackupPart>,
    /// The last point at which the state was compared.
    checked: RestorePoint,
    /// The dates of the last entry, and of the last base or checkpoint. The position has the later of the two. The latest of all dates
    /// would stay in the future after a clock was ahead.
    entry_date_ms: u64,
    checkpoint_date_ms: u64,
    /// False after an entry was applied command by command. The history may then label its changes in other groups.
    is_digest_exact: bool,
    /// Whether the base is encrypted. Anybody could have written a plain file beside it.
    is_encrypted: bool,
    /// Damage hides later changes of the backup chain.
    has_lost_end: bool,
    /// The faults that were met, each with the name of its file.
    pub damage: Vec<ChangesError>,
    /// The last file of the backup chain ends within a write.
    pub unfinished: Option<ChangesError>,
}

impl<'a> ChainReplay<'a> {
    /// Loads `base`, which belongs to `chain`.
    pub fn begin(
        mut base: OpenBase,
        chain: &[BackupPart],
        observer: &'a dyn ReadObserver,
    ) -> Result<ChainReplay<'a>, ReadError> {
        let (mut progress, bytes) = (observer.begin_task("load the base"), base.part.bytes());
        let loaded = base.image.load(|done| {
            progress(done, bytes);
            if observer.is_interrupted() { Err(io::Error::other("interrupted")) } else { Ok(()) }
        });
        let store = loaded.map_err(|error| ReadError::in_file(&base.part.name(), error))?;
        let SnapshotAbout { last, level, cluster_time_ms, members, .. } = base.image.about().clone();
        let (point, cluster_name) = (RestorePoint::from_base(&base), base.image.head().cluster_name.clone());
        let position = ReplayPosition {
            point,
            cluster_name,
            highest_revision: Revision::ZERO,
            last,
            level,
            cluster_time_ms,
            members,
            latest_access: None,
        };
        let files = chain.iter().filter(|part| !part.is_base() && part.index >= last.index).cloned().collect();
        Ok(ChainReplay {
            observer,
            store,
            position,
            files,
            checked: point,
            entry_date_ms: 0,
            checkpoint_date_ms: point.date_ms,
            is_digest_exact: true,
            is_encrypted: base.is_encrypted,
            has_lost_end: false,
            damage: Vec::new(),
            unfinished: None,
        })
    }

    /// Applies the changes up to `target`. Only a replay to [`RecoveryTarget::Base`] can be continued.
    pub fn run(&mut self, target: RecoveryTarget, keyring: &mut Keyring) -> Result<ReplayOutcome, ReadError> {
        self.run_showing_states(target, keyring, &mut |_| {})
    }

    /// Like [`ChainReplay::run`]. `on_state` gets the state after each entry before the target.
    pub fn run_showing_states(
        &mut self,
        target: RecoveryTarget,
        keyring: &mut Keyring,
        on_state: &mut dyn FnMut(&Store),
    ) -> Result<ReplayOutcome, ReadError> {
        let mut progress = self.observer.begin_task("apply the changes");
        while !self.has_reached(target) {
            let Some(part) = self.files.pop_front() else { return Ok(self.stop_at_end(target)) };
            let read = self.read_file(&part, target, keyring, &mut progress, on_state);
            if self.observer.is_interrupted() {
                return Err(ReadError::Interrupted);
            }
            self.has_lost_end = read.as_ref().is_err_and(|error| !matches!(error, ChangesError::Torn { .. }));
            let torn = match read {
                Ok(Some(stop)) => return Ok(stop),
                Ok(None) => None,
                Err(error @ ChangesError::Torn { .. }) => Some(error),
                Err(error) => {
                    self.damage.push(error);
                    None
                }
            };
            self.check_next_file(&part, torn);
        }
        Ok(ReplayOutcome::Reached)
    }

    /// Drops the remaining files if entries are missing before them. `torn` says that the file `done` has ended within a write.
    fn check_next_file(&mut self, done: &BackupPart, torn: Option<ChangesError>) {
        let Some(next) = self.files.front() else {
            self.unfinished = torn;
            return;
        };
        let last = self.position.last.index;
        if next.index > last {
            let missing = format!("the entries {} to {} are missing after it", last.next(), next.index);
            let is_explained = self.damage.last().is_some_and(|error| names_file(&error.to_string(), &done.name()));
            if !is_explained {
                let location = torn.map_or_else(|| done.name(), |torn| torn.to_string());
                self.damage.push(ChangesError::Damaged { location, what: missing });
            }
            self.files.clear();
            self.has_lost_end = true;
        }
    }

    fn has_reached(&self, target: RecoveryTarget) -> bool {
        match target {
            RecoveryTarget::Revision(revision) => self.position.point.revision >= revision,
            RecoveryTarget::Entry(index) => self.position.last.index >= index,
            RecoveryTarget::Base(index) => {
                self.position.last.index >= index && self.files.front().is_none_or(|next| next.index >= index)
            }
            RecoveryTarget::Date(_) | RecoveryTarget::End => false,
        }
    }

    fn stop_at_end(&mut self, target: RecoveryTarget) -> ReplayOutcome {
        match target {
            RecoveryTarget::Date(date_ms) if date_ms <= self.position.point.date_ms => self.stop_at_date(date_ms),
            RecoveryTarget::End if !self.has_lost_end => ReplayOutcome::Reached,
            _ => ReplayOutcome::Short,
        }
    }

    fn stop_at_date(&mut self, date_ms: u64) -> ReplayOutcome {
        self.position.point.date_ms = date_ms;
        ReplayOutcome::Reached
    }

    /// `None`: the file has ended.
    fn read_file(
        &mut self,
        part: &BackupPart,
        target: RecoveryTarget,
        keyring: &mut Keyring,
        progress: &mut ProgressReporter,
        on_state: &mut dyn FnMut(&Store),
    ) -> Result<Option<ReplayOutcome>, ChangesError> {
        let mut reader = ChangesReader::open(&part.path, keyring)?;
        let (start, last, bytes) = (reader.start, self.position.last, part.bytes());
        let fault = |what: &str| Err(ChangesError::Damaged { location: part.name(), what: what.to_string() });
        if start.cluster != self.position.cluster() || start.after.index != part.index {
            return fault("it belongs to another place than its name says");
        }
        if self.is_encrypted && !reader.is_encrypted() {
            return fault("it is not encrypted, unlike its base");
        }
        if start.after.index > last.index {
            return Err(ChangesError::EntriesMissing {
                name: part.name(),
                first: last.index.next(),
                last: start.after.index,
            });
        }
        while let Some(page) = reader.next()?.filter(|_| !self.observer.is_interrupted()) {
            match self.apply_page(&page, reader.last, target, on_state) {
                Ok(None) => progress(reader.bytes_read(), bytes),
                Ok(Some(ReplayOutcome::Diverged(checked))) => {
                    let what = format!("the state differs from that of the cluster after entry {}", reader.last.index);
                    self.damage.push(ChangesError::Damaged { location: part.name(), what });
                    return Ok(Some(ReplayOutcome::Diverged(checked)));
                }
                Ok(stop) => return Ok(stop),
                Err(why) => return fault(&why),
            }
        }
        Ok(None)
    }

    /// `end` is the last entry of the page or before it. `None`: the replay goes on.
    fn apply_page(
        &mut self,
        page: &StoredPage,
        end: EntryId,
        target: RecoveryTarget,
        on_state: &mut dyn FnMut(&Store),
    ) -> Result<Option<ReplayOutcome>, String> {
        // After a failed write, the next file may repeat entries.
        let known = self.position.last.index;
        for entry in page.entries.iter().filter(|entry| entry.index > known) {
            if let Some(stop) = self.apply_entry(entry, page.date_ms, target)? {
                return Ok(Some(stop));
            }
            if target == RecoveryTarget::Entry(entry.index) {
                return Ok(Some(ReplayOutcome::Reached));
            }
            on_state(&self.store);
        }
        let Some(checkpoint) = page.checkpoint.filter(|_| end.index == self.position.last.index) else {
            return Ok(None);
        };
        let view = self.store.view();
        if checkpoint.revision != view.revision() || (self.is_digest_exact && checkpoint.digest != view.digest()) {
            return Ok(Some(ReplayOutcome::Diverged(self.checked)));
        }
        self.checkpoint_date_ms = page.date_ms;
        self.position.point.date_ms = page.date_ms.max(self.entry_date_ms);
        self.checked = self.position.point;
        Ok(None)
    }

    /// An entry without a date counts as written at `fetched_ms`, when the service got it.
    fn apply_entry(
        &mut self,
        entry: &Entry,
        fetched_ms: u64,
        target: RecoveryTarget,
    ) -> Result<Option<ReplayOutcome>, String> {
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
        let envelope = read_envelope(&entry.data);
        let envelope = envelope.map_err(|why| format!("entry {} can't be applied: {why}", entry.index))?;
        let date_ms = if envelope.date_ms == 0 { fetched_ms } else { envelope.date_ms };
        position.cluster_time_ms = match target {
            RecoveryTarget::Date(wanted_ms) if date_ms > wanted_ms => return Ok(Some(self.stop_at_date(wanted_ms))),
            _ => position.cluster_time_ms.max(envelope.cluster_time_ms),
        };
        match target {
            RecoveryTarget::Revision(last)
                if last.0 - position.point.revision.0 < revisions_max(&envelope.commands) =>
            {
                self.is_digest_exact = false;
                self.store.on_envelope(&envelope);
                self.store.apply_until(envelope.commands, last);
            }
            _ => drop(apply(&mut self.store, entry, Results::Unwanted).map_err(|error| error.to_string())?),
        }
        position.last = entry.id();
        self.entry_date_ms = date_ms;
        position.point =
            RestorePoint { revision: self.store.view().revision(), date_ms: date_ms.max(self.checkpoint_date_ms) };
        if target == RecoveryTarget::Revision(position.point.revision) {
            position.point.date_ms = date_ms;
            return Ok(Some(ReplayOutcome::Reached));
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
