//! `raftkv export --dir`: writes the keys below a prefix as files, as of one revision.
//!
//! The export holds all values in memory, and checks all keys and files before its first change.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use raftkv_api::Applied;
use raftkv_backup::BackupFile;
use raftkv_base::limits::VALUE_BYTES_MAX;
use raftkv_base::{Revision, counted};
use raftkv_client::Client;
use serde_json::json;
use walkdir::WalkDir;

use super::manifest::{self, Manifest};
use super::permissions::NewFileMode;
use super::target_folder::{PathContent, TEMPORARY_NAME, TargetFolder, check_path, parents};
use super::{check_prefix, shown};
use crate::access::own;
use crate::failure::Failure;
use crate::input::interrupt::stop_if_interrupted;
use crate::keys::export::source::{ExportedKey, KeySink, export_backup, export_cluster};
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

/// The values below a prefix at one revision, by their relative paths.
pub struct ExportedFiles {
    revision: Revision,
    /// The prefix with the user's home. Another login must not take the folder's files for those of deleted keys.
    stored_prefix: Vec<u8>,
    /// The length of the prefix without the home.
    prefix_bytes: usize,
    contents: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The time that each expiring key has left.
    ttls: BTreeMap<Vec<u8>, Duration>,
}

impl ExportedFiles {
    pub fn from_cluster(client: &mut Client, prefix: &[u8]) -> Result<ExportedFiles, Failure> {
        let home = own::user(client)?.map(|user| user.home).unwrap_or_default();
        let mut files = ExportedFiles::new(&home, prefix);
        files.revision = export_cluster(client, prefix, None, &mut files)?;
        Ok(files)
    }

    pub fn from_backup(backup: BackupFile, prefix: &[u8]) -> Result<ExportedFiles, Failure> {
        let mut files = ExportedFiles::new(b"", prefix);
        files.revision = export_backup(backup, prefix, None, &mut files)?;
        Ok(files)
    }

    fn new(home: &[u8], prefix: &[u8]) -> ExportedFiles {
        ExportedFiles {
            revision: Revision::ZERO,
            stored_prefix: [home, prefix].concat(),
            prefix_bytes: prefix.len(),
            contents: BTreeMap::new(),
            ttls: BTreeMap::new(),
        }
    }

    /// Refuses all keys if one of them can't be a file.
    fn check(&self, prefix: &[u8]) -> Result<(), Failure> {
        let key_of = |path: &[u8]| shown(&[prefix, path].concat());
        let mut faults = self.contents.keys().filter_map(|path| {
            let why = check_path(path).err().map(String::from).or_else(|| {
                let file = parents(path).find(|parent| self.contents.contains_key(*parent))?;
                Some(format!("its folder would be the file of the key {}", key_of(file)))
            })?;
            Some(format!("the key {} can't be a file, because {why}", key_of(path)))
        });
        let Some(first) = faults.next() else { return Ok(()) };
        let keys = counted(1 + faults.count() as u64, "such key", "such keys");
        Err(Failure::new("output", format!("{first}; rename or delete it; the prefix has {keys}; no file has changed")))
    }
}

impl KeySink for ExportedFiles {
    fn add(&mut self, ExportedKey { key, value, ttl }: ExportedKey<'_>) {
        let path = &key[self.prefix_bytes..];
        self.contents.insert(path.to_vec(), value.to_vec());
        self.ttls.extend(ttl.map(|ttl| (path.to_vec(), ttl)));
    }
}

/// The changes that give a folder the exported files.
struct FileChanges<'a> {
    writes: Vec<(&'a [u8], &'a [u8])>,
    removals: BTreeSet<Vec<u8>>,
    /// The manifest after the changes.
    manifest: Manifest,
}

pub struct FolderExport<'a> {
    pub path: &'a Path,
    pub prefix: &'a [u8],
    /// Remove the files of deleted keys.
    pub delete: bool,
    /// Replace files that no export has written, and accept a prefix without keys.
    pub force: bool,
    pub new_mode: NewFileMode,
    pub json: bool,
}

impl FolderExport<'_> {
    /// Call this before reading the keys. Otherwise a waiting export could replace newer files with older values.
    pub fn lock(&self) -> Result<TargetFolder, Failure> {
        check_prefix(self.prefix)?;
        TargetFolder::lock(self.path, self.new_mode).map_err(|error| self.fault(b"", error))
    }

    pub fn write(&self, folder: &TargetFolder, files: &ExportedFiles) -> Result<Exit, Failure> {
        files.check(self.prefix)?;
        let mut manifest = self.read_manifest(folder, &files.stored_prefix)?;
        let mut changes = FileChanges { writes: Vec::new(), removals: BTreeSet::new(), manifest: manifest.clone() };
        for path in manifest.paths().filter(|path| !files.contents.contains_key(*path)) {
            self.plan_removal(folder, path, &mut changes)?;
        }
        // A cluster may be empty by accident, for example after the loss of its volumes.
        if files.contents.is_empty() && self.delete && !self.force {
            return Err(
                self.fault(b"", "the prefix has no key, so no file has changed; --force removes all exported files")
            );
        }
        for (path, content) in &files.contents {
            self.plan_write(folder, path, content, &mut changes)?;
        }
        for (path, ttl) in &files.ttls {
            // The manifest states a TTL before its file appears.
            manifest.set_ttl(path, *ttl);
            changes.manifest.set_ttl(path, *ttl);
        }
        let applied = self.apply(folder, manifest, &changes).and_then(|()| self.verify(folder, files));
        applied.map_err(|failure| Failure {
            message: failure.message + "; the folder may have old and new files until an export succeeds",
            applied: Applied::Maybe,
            ..failure
        })?;
        Ok(self.report(files, &changes))
    }

    fn read_manifest(&self, folder: &TargetFolder, stored_prefix: &[u8]) -> Result<Manifest, Failure> {
        let name = manifest::NAME.as_bytes();
        let manifest = match folder.read(name, u64::MAX).map_err(|error| self.fault(name, error))? {
            PathContent::Absent => Some(Manifest::new(stored_prefix)),
            PathContent::File(bytes) => Manifest::decode(&bytes),
            _ => None,
        };
        let manifest = manifest.ok_or_else(|| {
            self.fault(name, "this list of exported files is damaged; remove it, and export once with --force")
        })?;
        if manifest.prefix != stored_prefix {
            let [other, asked] = [&manifest.prefix, stored_prefix].map(shown);
            return Err(self
                .fault(name, format!("the folder belongs to the prefix {other}, not to {asked}; use another folder")));
        }
        Ok(manifest)
    }

    /// `path` is in the manifest, and its key is gone.
    fn plan_removal(&self, folder: &TargetFolder, path: &[u8], changes: &mut FileChanges<'_>) -> Result<(), Failure> {
        match self.read(folder, path)? {
            PathContent::File(_) if !self.delete => return Ok(()),
            PathContent::File(content) if changes.manifest.has_content(path, &content) => {
                changes.removals.insert(path.to_vec());
            }
            PathContent::File(_) | PathContent::Special => {
                let why = "its key is gone, but the file stays, because another program has changed it";
                print_error(&format!("warning: {}", self.fault(path, why).message));
                // The file stays listed, so that an export may replace it if its key returns.
                return Ok(());
            }
            PathContent::Absent | PathContent::Folder | PathContent::Blocked => {}
        }
        changes.manifest.remove(path);
        Ok(())
    }

    fn plan_write<'f>(
        &self,
        folder: &TargetFolder,
        path: &'f [u8],
        content: &'f [u8],
        changes: &mut FileChanges<'f>,
    ) -> Result<(), Failure> {
        let is_own = changes.manifest.has_path(path);
        changes.manifest.remove(path);
        changes.manifest.add(path, content);
        let obstacle = match self.read(folder, path)? {
            // The export adopts another program's file if that has the right content.
            PathContent::File(old) if old == content => return Ok(()),
            PathContent::File(_) if is_own => None,
            PathContent::File(_) | PathContent::Special if !self.force => {
                // The advice omits --force. In a lasting command, that option would also let an empty cluster empty the folder.
                Some("no export has written this file, and it differs from its key; move it away")
            }
            PathContent::Folder if !self.becomes_empty(path, &changes.removals) => {
                Some("a key needs this name, but a folder has it")
            }
            PathContent::Blocked if !parents(path).any(|parent| changes.removals.contains(parent)) => {
                Some("a file or a link stands in the place of its folder")
            }
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            return Err(self.fault(path, format!("{obstacle}; no file has changed")));
        }
        changes.writes.push((path, content));
        Ok(())
    }

    /// Whether the subfolder at `path` disappears with the `removals`.
    fn becomes_empty(&self, path: &[u8], removals: &BTreeSet<Vec<u8>>) -> bool {
        WalkDir::new(self.path.join(OsStr::from_bytes(path))).into_iter().all(|entry| {
            let Ok(entry) = entry else { return false };
            let inner = entry.path().strip_prefix(self.path).expect("it is in the folder").as_os_str().as_bytes();
            let below = [inner, b"/"].concat();
            let has_removal_below = removals.range(below.clone()..).next().is_some_and(|next| next.starts_with(&below));
            has_removal_below || removals.contains(inner) || entry.file_name() == TEMPORARY_NAME
        })
    }

    /// Saves the manifest ahead of the writes, so that the next export knows the files of a killed one. Afterwards, it saves the
    /// manifest of the finished changes.
    fn apply(&self, folder: &TargetFolder, mut written: Manifest, changes: &FileChanges<'_>) -> Result<(), Failure> {
        let name = manifest::NAME.as_bytes();
        let save = |manifest: &Manifest| folder.save_manifest(manifest).map_err(|error| self.fault(name, error));
        let mut write_ahead = written.clone();
        if !changes.writes.is_empty() {
            changes.writes.iter().for_each(|(path, content)| write_ahead.add(path, content));
            save(&write_ahead)?;
        }
        match self.change_files(folder, changes, &mut written) {
            Ok(()) if write_ahead == changes.manifest && !changes.manifest.has_ttls() => {
                folder.update_manifest_mode(&changes.manifest).map_err(|error| self.fault(name, error))
            }
            Ok(()) => save(&changes.manifest),
            Err(failure) => {
                // The manifest should not claim the unwritten files. The first error is the one to report.
                let _ = save(&written);
                Err(failure)
            }
        }
    }

    /// Notes each finished change in `written`.
    fn change_files(
        &self,
        folder: &TargetFolder,
        changes: &FileChanges<'_>,
        written: &mut Manifest,
    ) -> Result<(), Failure> {
        // A removal may free the name of a new file or folder.
        for path in &changes.removals {
            stop_if_interrupted()?;
            folder.remove(path).map_err(|error| self.fault(path, error))?;
            written.remove(path);
        }
        for (path, content) in &changes.writes {
            stop_if_interrupted()?;
            folder.replace(path, content).map_err(|error| self.fault(path, error))?;
            written.add(path, content);
        }
        Ok(())
    }

    /// On a file system that ignores the letter case, two keys may have got the same file.
    fn verify(&self, folder: &TargetFolder, files: &ExportedFiles) -> Result<(), Failure> {
        for (path, content) in &files.contents {
            if !matches!(self.read(folder, path)?, PathContent::File(found) if found == *content) {
                return Err(
                    self.fault(path, "another program, or a key in another letter case, has replaced this file")
                );
            }
        }
        Ok(())
    }

    fn read(&self, folder: &TargetFolder, path: &[u8]) -> Result<PathContent, Failure> {
        folder.read(path, VALUE_BYTES_MAX as u64 + 1).map_err(|error| self.fault(path, error))
    }

    fn fault(&self, path: &[u8], why: impl Display) -> Failure {
        Failure::new("output", format!("{}: {why}", self.path.join(OsStr::from_bytes(path)).display()))
    }

    fn report(&self, ExportedFiles { revision, contents, .. }: &ExportedFiles, changes: &FileChanges<'_>) -> Exit {
        let dir = self.path.display().to_string();
        let keys = contents.len() as u64;
        let [written, removed] = [changes.writes.len(), changes.removals.len()];
        let sentence = raftkv_wire::sentence(&format!(
            "{dir}: {} as of revision {revision}; {written} written, {removed} removed",
            counted(keys, "key", "keys")
        ));
        let printed = if self.json {
            emit_json(
                &json!({ "dir": dir, "keys": keys, "revision": revision.0, "written": written, "removed": removed }),
            )
        } else {
            emit(format!("{sentence}\n").as_bytes())
        };
        output::confirm(printed, &sentence)
    }
}
