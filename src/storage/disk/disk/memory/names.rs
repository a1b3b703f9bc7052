//! The names on a disk in memory: those that a process sees, and those that are durable. Pure.
//!
//! A process sees a changed name at once. The change is durable after the next sync of its folder. A loss of power
//! undoes the changes that were not synced, from the latest back. File systems guarantee no more than this order.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use crate::disk::folder_of;

/// Maps names to the numbers of files. The owner of the table chooses the numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct NameTable {
    live: BTreeMap<String, NameTarget>,
    durable: BTreeMap<String, NameTarget>,
    /// Changes of `live` that are not in `durable` yet, in order.
    unsynced: Vec<NameChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameTarget {
    File(usize),
    Folder,
}

#[derive(Clone, Debug)]
enum NameChange {
    Set(String, NameTarget),
    Rename(String, String),
    Remove(String),
}

impl NameChange {
    fn folder(&self) -> &str {
        let (NameChange::Set(name, _) | NameChange::Rename(_, name) | NameChange::Remove(name)) = self;
        folder_of(name)
    }

    fn apply(&self, names: &mut BTreeMap<String, NameTarget>) {
        match self {
            NameChange::Set(name, target) => {
                names.insert(name.clone(), *target);
            }
            NameChange::Rename(from, to) => {
                if let Some(target) = names.remove(from) {
                    names.insert(to.clone(), target);
                }
            }
            NameChange::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

impl NameTable {
    /// The file with this name.
    pub fn file(&self, name: &str) -> Option<usize> {
        match self.live.get(name) {
            Some(NameTarget::File(file)) => Some(*file),
            _ => None,
        }
    }

    /// Ascending by name.
    pub fn files(&self) -> impl Iterator<Item = (&str, usize)> {
        self.live.iter().filter_map(|(name, target)| match target {
            NameTarget::File(file) => Some((name.as_str(), *file)),
            NameTarget::Folder => None,
        })
    }

    /// Whether `name` is a folder; the root always is.
    fn check_folder(&self, name: &str) -> Result<(), ErrorKind> {
        match self.live.get(name) {
            Some(NameTarget::Folder) => Ok(()),
            None if name.is_empty() => Ok(()),
            _ => Err(ErrorKind::NotFound),
        }
    }

    /// Gives `name` to `file`.
    pub fn create(&mut self, name: &str, file: usize) -> Result<(), ErrorKind> {
        self.check_folder(folder_of(name))?;
        self.change(NameChange::Set(name.to_string(), NameTarget::File(file)));
        Ok(())
    }

    pub fn create_folder(&mut self, name: &str) -> Result<(), ErrorKind> {
        match self.live.get(name) {
            Some(NameTarget::Folder) => {}
            Some(NameTarget::File(_)) => return Err(ErrorKind::AlreadyExists),
            None => self.change(NameChange::Set(name.to_string(), NameTarget::Folder)),
        }
        Ok(())
    }

    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), ErrorKind> {
        self.file(from).ok_or(ErrorKind::NotFound)?;
        self.change(NameChange::Rename(from.to_string(), to.to_string()));
        Ok(())
    }

    pub fn remove(&mut self, name: &str) -> Result<(), ErrorKind> {
        self.file(name).ok_or(ErrorKind::NotFound)?;
        self.change(NameChange::Remove(name.to_string()));
        Ok(())
    }

    /// The names in a folder, ascending, without the path of the folder.
    pub fn list(&self, folder: &str) -> Result<Vec<String>, ErrorKind> {
        self.check_folder(folder)?;
        let inside = self.live.keys().filter(|name| folder_of(name) == folder);
        Ok(inside.map(|name| name.rsplit('/').next().unwrap_or(name).to_string()).collect())
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.live);
        self.unsynced.push(change);
    }

    /// Makes all changes in a folder durable.
    pub fn sync(&mut self, folder: &str) {
        for change in self.unsynced.extract_if(.., |change| change.folder() == folder) {
            change.apply(&mut self.durable);
        }
    }

    /// The number of changes that are not durable.
    pub fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Cuts the power. Of the changes that are not durable, the first `kept` survive.
    pub fn lose_power(&mut self, kept: usize) {
        for change in self.unsynced.drain(..).take(kept) {
            change.apply(&mut self.durable);
        }
        self.live = self.durable.clone();
    }

    /// Removes a name as if it had never existed.
    pub fn forget(&mut self, name: &str) {
        self.live.remove(name);
        self.durable.remove(name);
    }
}
