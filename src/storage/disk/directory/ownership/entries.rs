//! Root's walk through the node's files, before it takes the rights of their user. The walk uses handles and follows no link. It
//! leaves other names alone, because etcd's installers keep files of their own in the data directory.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{AtFlags, chownat};

use super::credentials::ThreadCredentials;
use super::location::{Inode, Location, Target};
use super::trial::{check_target_usable, check_usable};
use crate::disk::file_error;
use crate::error::OpenError;

/// The names that raftkv and etcd use in a data directory.
const OWN_NAMES: [&str; 19] = [
    "lock",
    "identity",
    "term",
    "wal",
    "snapshot",
    "backup",
    "suspect",
    "addresses",
    "commit",
    "conflict",
    "restored.new",
    "recovered",
    "before-recovery-",
    "member",
    "member.before-raftkv",
    "member.unused",
    "takeover.unfinished",
    "fixtures",
    "proxy",
];
/// The folders with replaced files. A takeover and a recovery move links there, and don't read them again.
const KEPT_NAMES: [&str; 4] = ["before-", "unused", "member.before-raftkv", "member.unused"];
/// The deepest file is `member/raftkv/before-recovery-ID/snapshot/FILE`. The rest is headroom.
const DEPTH_MAX: usize = 8;

/// Whether `name` is one of `known`, perhaps with the ending `.new`. A known name that ends with `-` takes any ending.
fn is_among(name: &OsStr, known: &[&str]) -> bool {
    let name = name.to_string_lossy();
    let is_ending = |known: &str, ending: &str| known.ends_with('-') || ["", ".new"].contains(&ending);
    known.iter().any(|known| name.strip_prefix(known).is_some_and(|ending| is_ending(known, ending)))
}

/// Some names in one directory, and everything below them.
pub(super) struct Entries<'a> {
    directory: &'a Inode,
    names: Vec<OsString>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Used,
    Kept,
}

/// Gets an entry, its directory and its usage.
type Visitor<'a> = dyn FnMut(&Inode, &Inode, Usage) -> Result<(), OpenError> + 'a;

impl<'a> Entries<'a> {
    /// Empty if the directory does not exist yet.
    pub fn for_node(location: &'a Location) -> io::Result<Entries<'a>> {
        let directory = &location.nearest;
        if !matches!(location.target, Target::Directory) {
            return Ok(Entries { directory, names: Vec::new() });
        }
        let names = directory.names()?.into_iter().filter(|name| is_among(name, &OWN_NAMES)).collect();
        Ok(Entries { directory, names })
    }

    /// The files of etcd's log in its `--wal-dir`.
    pub fn for_etcd_log(directory: &'a Inode) -> io::Result<Entries<'a>> {
        let names = directory.names()?.into_iter().filter(|name| name.as_encoded_bytes().ends_with(b".wal")).collect();
        Ok(Entries { directory, names })
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Refuses each symbolic link that another user than root could have placed.
    pub fn check_links(&self) -> Result<(), OpenError> {
        self.check_chosen_links(|_| true)
    }

    /// Like [`Entries::check_links`], but accepts a link to a folder. `chown -R` gives root's link to another disk to the user.
    pub fn check_links_to_files(&self) -> Result<(), OpenError> {
        self.check_chosen_links(|link| !link.path.is_dir())
    }

    fn check_chosen_links(&self, is_chosen: fn(&Inode) -> bool) -> Result<(), OpenError> {
        self.visit(0, Usage::Used, &mut |entry, directory, usage| {
            if usage == Usage::Kept || !entry.about.is_symlink() || !is_chosen(entry) {
                return Ok(());
            }
            // The fence against etcd is a link to itself.
            if Some(entry.link_target()?.as_os_str()) == entry.path.file_name() {
                return Ok(());
            }
            entry.check_link_in(directory)
        })
    }

    /// Checks that `owner` could use each file after [`Entries::give_to`].
    pub fn check_usable_by(&self, owner: &ThreadCredentials) -> Result<(), OpenError> {
        self.visit(0, Usage::Used, &mut |entry, _, usage| {
            if is_to_give(entry, usage) {
                check_has_one_name(entry)?;
            } else if usage == Usage::Used && entry.about.is_symlink() {
                check_target_usable(&entry.path, owner)?;
            } else if usage == Usage::Used {
                check_usable(&entry.path, &entry.about, owner)?;
            }
            Ok(())
        })
    }

    pub fn has_files_to_give(&self) -> Result<bool, OpenError> {
        let mut is_found = false;
        self.visit(0, Usage::Used, &mut |entry, _, usage| {
            is_found |= is_to_give(entry, usage);
            Ok(())
        })?;
        Ok(is_found)
    }

    /// Gives root's files and folders to `owner`, and counts them. An older version has left such files when root ran it.
    pub fn give_to(&self, owner: &ThreadCredentials) -> Result<u64, OpenError> {
        let mut count = 0;
        self.visit(0, Usage::Used, &mut |entry, _, usage| {
            if is_to_give(entry, usage) {
                give(entry, owner)?;
                count += 1;
            }
            Ok(())
        })?;
        Ok(count)
    }

    fn visit(&self, depth: usize, usage: Usage, visitor: &mut Visitor<'_>) -> Result<(), OpenError> {
        for name in &self.names {
            let entry = match self.directory.child(name) {
                // A running node removes files.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entry => entry
                    .map_err(|error| file_error("open", self.directory.path.join(name).display().to_string(), error))?,
            };
            visitor(&entry, self.directory, usage)?;
            // A root without capabilities can't list a closed folder, and can't use it either.
            if entry.about.is_dir()
                && depth < DEPTH_MAX
                && let Ok(names) = entry.names()
            {
                let usage = if is_among(name, &KEPT_NAMES) { Usage::Kept } else { usage };
                Entries { directory: &entry, names }.visit(depth + 1, usage, visitor)?;
            }
        }
        Ok(())
    }
}

fn is_to_give(entry: &Inode, usage: Usage) -> bool {
    let is_skipped = usage == Usage::Kept && has_other_names(entry);
    entry.belongs_to_root() && (entry.about.is_dir() || entry.about.is_file()) && !is_skipped
}

pub(super) fn has_other_names(entry: &Inode) -> bool {
    !entry.about.is_dir() && entry.about.nlink() > 1
}

/// Refuses a hard link, with which a user could get any file of root.
fn check_has_one_name(entry: &Inode) -> Result<(), OpenError> {
    let path = entry.path.display();
    if has_other_names(entry) {
        return Err(OpenError::Configuration(format!(
            "{path} is a hard link to a file of root, and root follows no link that another user could have placed; if it is a \
             file of this node, replace it by a copy"
        )));
    }
    Ok(())
}

pub(super) fn give(entry: &Inode, owner: &ThreadCredentials) -> Result<(), OpenError> {
    check_has_one_name(entry)?;
    let path = entry.path.display();
    chownat(&entry.handle, "", Some(owner.user), Some(owner.group), AtFlags::EMPTY_PATH)
        .map_err(|error| file_error("change the owner of", path.to_string(), error.into()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_looks_after_each_part_of_a_data_directory() {
        for part in crate::directory::replaced_directory::PARTS {
            assert!(OWN_NAMES.contains(&part), "{part}");
        }
    }
}
