//! The snapshots that a start finds. The oldest one that counts says where the log begins, unless the log still goes back
//! to the first entry. If the log can't be read from there, a later snapshot replaces the damaged part.

use std::io;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{ClusterId, EntryId, LogIndex, Members};

use super::format::{HEAD_OFFSETS, Head, SnapshotAbout};
use super::history::{HistoryFile, HistoryFiles, LoadedHistory};
use super::load::Loading;
use super::names::{NamedSnapshot, snapshot_name};
use super::read::{ChunkReader, read_about, read_head};
use super::remake::{remake_head, segments_on_disk};
use super::{LoadedState, SNAPSHOT_DIR};
use crate::disk::Disk;
use crate::error::{Damage, FOREIGN_SNAPSHOT, OpenError, WITHOUT_SNAPSHOT};
use crate::snapshot::load_budget::LoadBudget;
use crate::wal::map::LogOrigin;
use crate::wal::segment::{FIRST_SEQUENCE, WAL_DIR};

#[derive(Default)]
pub(in super::super) struct FoundSnapshots {
    /// The folder of the snapshots is there.
    has_folder: bool,
    /// Ascending.
    counted: Vec<FoundSnapshot>,
    pub history: HistoryFiles,
    /// Files that a start removes: unfinished and damaged snapshots, and those that end before the log.
    unneeded: Vec<String>,
    /// The snapshots after those that count. Their heads are damaged, and can't be made again.
    headless: Vec<Damage>,
    /// Heads whose two copies differ, with the names of their files. The first copy may exist only in the cache.
    unsettled: Vec<(String, Head)>,
    /// The last members that a snapshot names, and the index of their entry. The newest intact description counts.
    pub members: Option<(LogIndex, Arc<Members>)>,
    /// The log still goes back to the first entry.
    log_is_whole: bool,
    /// The newest snapshot has replaced the log, which had this first segment.
    replaced_from: Option<u64>,
    /// The location and the kind of damage of each snapshot whose state can't be loaded.
    pub damaged: Vec<String>,
    /// Sentences about damaged snapshots, and about a damaged part of the log that a snapshot replaces.
    pub warnings: Vec<String>,
}

struct FoundSnapshot {
    name: String,
    bytes: u64,
    head: Head,
    /// Both copies of the head are damaged, and `head` was made again.
    damage: Option<Damage>,
    /// The first chunk is damaged, too. So only the name of the file is of use.
    is_ruined: bool,
}

impl FoundSnapshots {
    /// `cluster` is that of the data directory, if it is known.
    pub fn list(disk: &dyn Disk, cluster: Option<ClusterId>) -> Result<FoundSnapshots, OpenError> {
        let has_folder = disk.list("")?.iter().any(|name| name == SNAPSHOT_DIR);
        let mut found = FoundSnapshots { has_folder, ..FoundSnapshots::default() };
        if !has_folder {
            return Ok(found);
        }
        for file_name in disk.list(SNAPSHOT_DIR)? {
            let name = format!("{SNAPSHOT_DIR}/{file_name}");
            if file_name.ends_with(".new") {
                found.unneeded.push(name);
                continue;
            }
            if let Some(file) = HistoryFile::find(disk, &file_name) {
                found.history.add(file);
                continue;
            }
            let Some(named) = NamedSnapshot::parse(&file_name) else {
                return Err(OpenError::Configuration(format!(
                    "{name} is no snapshot: remove it if you put it there; otherwise leave the directory as it is"
                )));
            };
            match read_head(disk, &name, named) {
                Ok((head, are_same)) => {
                    if !are_same {
                        found
                            .warnings
                            .push(format!("{name}: one of two copies of its head is damaged; both are written again"));
                        found.unsettled.push((name.clone(), head));
                    }
                    found.count(disk, (name, head, None), cluster)?;
                }
                Err(OpenError::Damaged(damage)) => {
                    let before = found.counted.last().map(|before| &before.head);
                    let remade = remake_head(disk, named, before)?;
                    match remade {
                        // Without the snapshot before this one, it is not known whether the log was replaced.
                        Some(head) if found.headless.is_empty() => {
                            found.count(disk, (name, head, Some(damage)), cluster)?;
                        }
                        _ => found.headless.push(damage),
                    }
                }
                Err(error) => return Err(error),
            }
        }
        if !found.headless.is_empty() {
            let what = "only the head of a snapshot says where it begins";
            return Err(found.explain(Damage::new(WAL_DIR, what).into()));
        }
        if let Some(FoundSnapshot { head, .. }) = found.counted.first()
            && !head.replaces_log
            && !head.follows_another
        {
            let segments = segments_on_disk(disk)?;
            found.log_is_whole = (FIRST_SEQUENCE..head.origin.segment).all(|sequence| segments.contains(&sequence));
        }
        Ok(found)
    }

    fn count(
        &mut self,
        disk: &dyn Disk,
        (name, head, damage): (String, Head, Option<Damage>),
        cluster: Option<ClusterId>,
    ) -> Result<(), OpenError> {
        let about = read_about(&mut ChunkReader::open(disk, name.clone())?, head.last);
        let is_ruined = damage.is_some() && about.is_err();
        match about {
            Ok(about) => {
                let other = about.members.1.cluster;
                if let Some(cluster) = cluster.filter(|cluster| *cluster != other) {
                    let what = format!("the snapshot is of cluster {other}, but the directory is of cluster {cluster}");
                    return Err(Damage { way_out: FOREIGN_SNAPSHOT, ..Damage::new(name, what) }.into());
                }
                self.members = Some(about.members);
                for ruined in self.counted.extract_if(.., |older| older.is_ruined).collect::<Vec<FoundSnapshot>>() {
                    ruined.damage.iter().for_each(|damage| self.note(damage));
                    self.unneeded.push(ruined.name);
                }
            }
            // This matters only if the node needs the state in this file.
            Err(OpenError::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
        if head.replaces_log {
            self.unneeded.extend(self.counted.drain(..).map(|older| older.name));
        }
        // This one says how it belongs to the log, so a damaged head before it does not matter.
        self.unneeded.extend(self.headless.drain(..).map(|older| older.file));
        let bytes = disk.open(&name)?.len()?;
        self.counted.push(FoundSnapshot { name, bytes, head, damage, is_ruined });
        Ok(())
    }

    /// The last entry before the log, and where the log begins.
    pub fn origin(&self) -> (EntryId, LogOrigin) {
        let oldest = self.counted.first().filter(|_| !self.log_is_whole);
        oldest.map_or_else(Default::default, |oldest| (oldest.head.last, oldest.head.origin))
    }

    /// The first segment on the disk.
    pub fn first_segment(&self) -> u64 {
        self.replaced_from.unwrap_or(self.origin().1.segment)
    }

    /// The last entry of the newest snapshot.
    pub fn newest(&self) -> Option<EntryId> {
        self.counted.last().map(|newest| newest.head.last)
    }

    /// Reads what the newest snapshot contains. `None`: there is none.
    pub fn describe_newest(&self, disk: &dyn Disk) -> Result<Option<SnapshotAbout>, OpenError> {
        let Some(newest) = self.counted.last() else { return Ok(None) };
        read_about(&mut ChunkReader::open(disk, newest.name.clone())?, newest.head.last).map(Some)
    }

    /// The head and the size of each snapshot, ascending.
    pub fn counted(&self) -> impl Iterator<Item = (Head, u64)> {
        self.counted.iter().map(|found| (found.head, found.bytes))
    }

    /// The size of the newest snapshot and of the history files.
    pub fn bytes_to_load(&self) -> u64 {
        self.counted.last().map_or(0, |newest| newest.bytes + self.history.bytes())
    }

    /// Takes note of the history with which the node starts, and returns the state.
    pub fn on_loaded(&mut self, (state, history): (LoadedState, LoadedHistory)) -> LoadedState {
        self.unneeded.extend(self.history.on_loaded(state.about.revision, &history));
        self.warnings.extend(history.warnings(&state.store));
        state
    }

    /// Begins to load the newest snapshot if it is large, so that other cores work while the caller reads the log. After
    /// an error, [`FoundSnapshots::load`] meets that error again.
    pub fn load_ahead(&self, disk: &dyn Disk, budget: Option<Arc<dyn LoadBudget>>) -> Option<Loading> {
        let newest = self.counted.last().filter(|newest| Loading::is_large(newest.bytes))?;
        Loading::begin(disk, newest.name.clone(), newest.head.last)
            .ok()
            .map(|loading| loading.within(budget).on_all_cores())
    }

    /// The log can't be used. If that may be because of missing or damaged snapshots, the returned error names them.
    pub fn explain(&self, error: OpenError) -> OpenError {
        let in_log = match error {
            OpenError::Damaged(damage) if damage.file.starts_with(WAL_DIR) => damage,
            other => return other,
        };
        let headless = self.counted.iter().filter_map(|found| found.damage.as_ref()).chain(&self.headless);
        let headless: Vec<String> = headless.map(Damage::location_and_cause).collect();
        let cause = match &headless[..] {
            [] if !self.has_folder || !self.counted.is_empty() => return in_log.into(),
            [] => "there is no snapshot, but the log needs one".to_string(),
            headless => format!("{}; the log needs a sound snapshot", headless.join("; ")),
        };
        let what = format!("{cause}: {}", in_log.location_and_cause());
        Damage { way_out: WITHOUT_SNAPSHOT, ..Damage::new(SNAPSHOT_DIR, what) }.into()
    }

    /// Calls `read`, which reads the log from the oldest snapshot on. If that is impossible, because a part of the log is
    /// missing or beyond repair, the log may begin after a later snapshot. Otherwise returns the first error.
    pub fn find_log<T>(
        &mut self,
        mut read: impl FnMut(&FoundSnapshots) -> Result<T, OpenError>,
    ) -> Result<T, OpenError> {
        let mut errors = Vec::new();
        loop {
            let damage = match read(self) {
                Err(OpenError::Damaged(damage)) => damage,
                other => return other,
            };
            let lost = damage.location_and_cause();
            errors.push(self.explain(damage.into()));
            if !self.begin_later(&lost) {
                return Err(errors.swap_remove(0));
            }
        }
    }

    /// Gives up the snapshots that need the `lost` part of the log. Returns false if none would be left.
    fn begin_later(&mut self, lost: &str) -> bool {
        let (_, origin) = self.origin();
        let Some(later) = self.counted.iter().position(|found| found.head.origin != origin) else { return false };
        self.unneeded.extend(self.counted.drain(..later).map(|older| older.name));
        self.log_is_whole = false;
        let name = &self.counted[0].name;
        self.warnings.push(format!("{lost}; the log begins after {name}, which replaces that part"));
        true
    }

    /// Loads the state from the newest snapshot that is intact, and gives up damaged ones after it. `None`: there is no
    /// intact snapshot. `load` gets the name of a snapshot and its last entry.
    pub fn load<T>(
        &mut self,
        mut load: impl FnMut(&str, EntryId) -> Result<T, OpenError>,
    ) -> Result<Option<T>, OpenError> {
        for position in (0..self.counted.len()).rev() {
            let FoundSnapshot { name, head, .. } = &self.counted[position];
            match load(name, head.last) {
                Ok(state) => {
                    self.unneeded.extend(self.counted.drain(position + 1..).map(|damaged| damaged.name));
                    let headless = self.counted.iter().filter_map(|found| found.damage.as_ref());
                    let remade = headless.map(|damage| {
                        format!(
                            "the head of a snapshot is damaged, and is written again: {}",
                            damage.location_and_cause()
                        )
                    });
                    self.warnings.extend(remade);
                    return Ok(Some(state));
                }
                Err(OpenError::Damaged(damage)) => self.note(&damage),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Takes note of a snapshot whose state can't be loaded.
    fn note(&mut self, damage: &Damage) {
        self.damaged.push(damage.location_and_cause());
        self.warnings.push(format!("a snapshot is damaged: {}", damage.location_and_cause()));
    }

    /// Gives up the snapshots that end after `last`.
    pub fn give_up_after(&mut self, last: LogIndex) {
        let kept = self.counted.partition_point(|found| found.head.last.index <= last);
        self.unneeded.extend(self.counted.drain(kept..).map(|later| later.name));
    }

    /// The newest snapshot replaces the log, which goes on at `origin`.
    pub fn begin_anew(&mut self, origin: LogOrigin) {
        self.replaced_from = Some(self.first_segment());
        self.log_is_whole = false;
        let newest = self.counted.last_mut().expect("the caller has seen one");
        newest.head = Head { origin, replaces_log: true, ..newest.head };
    }

    /// Makes the heads durable from which the start has learnt where the log begins. Nothing may be removed before that.
    pub fn settle_heads(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut unsettled = self.unsettled.iter().filter(|_| !mutant(Guard::HeadsRewritten));
        unsettled.try_for_each(|(name, head)| write_head_again(disk, name, head))
    }

    /// Writes the new heads, the newest first: if the power fails in between, that one counts. After
    /// [`FoundSnapshots::begin_anew`], also removes the older snapshots. Then each file gets the name that belongs to its
    /// head.
    pub fn settle(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let begins_anew = self.replaced_from.is_some();
        let older = if begins_anew { self.counted.len() - 1 } else { 0 };
        let older: Vec<FoundSnapshot> = self.counted.drain(..older).collect();
        for found in self.counted.iter().rev().filter(|found| begins_anew || found.damage.is_some()) {
            write_head_again(disk, &found.name, &found.head)?;
        }
        older.iter().try_for_each(|older| disk.remove(&older.name))?;
        let mut has_changed = begins_anew;
        for found in &mut self.counted {
            let name = snapshot_name(&found.head);
            if found.name != name {
                disk.rename(&found.name, &name)?;
                (found.name, has_changed) = (name, true);
            }
        }
        if has_changed { disk.sync_dir(SNAPSHOT_DIR) } else { Ok(()) }
    }

    pub fn remove_unneeded(&self, disk: &dyn Disk) -> io::Result<()> {
        self.unneeded.iter().try_for_each(|name| disk.remove(name))?;
        // The names of the others may exist only in the cache.
        if self.counted.is_empty() && self.unneeded.is_empty() { Ok(()) } else { disk.sync_dir(SNAPSHOT_DIR) }
    }
}

/// Writes the two copies one after the other. So if one of them is intact before, one is intact at any moment.
fn write_head_again(disk: &dyn Disk, name: &str, head: &Head) -> io::Result<()> {
    let file = disk.open(name)?;
    HEAD_OFFSETS.iter().try_for_each(|offset| {
        file.write_at(*offset, &head.encode())?;
        file.sync_data()
    })
}
