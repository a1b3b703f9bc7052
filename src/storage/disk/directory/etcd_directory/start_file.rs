//! Notices a copy that was put back over only a part of `member`. The node would otherwise go on with its newer data, or with
//! a mixture of old and new files.
//!
//! `member` and its fence in `wal` each hold an empty file `start-NUMBER`. Each start renames both, the one in the fence first.
//! So each folder has one start file, and the fence's number is never the lower one.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::{ETCD_LOG, LOG_FENCE};
use crate::directory::replaced_directory::rename;
use crate::disk::real::sync_directory;
use crate::disk::{file_error, is_full};
use crate::error::OpenError;

const PREFIX: &str = "start-";

pub(super) fn check(member: &Path) -> Result<(), OpenError> {
    let folders = folders(member);
    let is_consistent = match (&numbers(&folders[0])[..], &numbers(&folders[1])[..]) {
        ([of_fence], [of_member]) => of_fence >= of_member,
        (of_fence, of_member) => of_fence.len() <= 1 && of_member.len() <= 1,
    };
    if is_consistent {
        return Ok(());
    }
    let [fence, member] = folders.each_ref().map(|folder| folder.display());
    Err(OpenError::Configuration(format!(
        "{member} has files from different times, because a copy was put back over a part of it. To use a copy of the whole \
         folder, remove {member} first. A copy of only \"snap\" and \"wal\" has no data; to keep the present data, run: rm -f \
         {member}/{PREFIX}* {fence}/{PREFIX}*"
    )))
}

/// A node must be able to start on a full disk, so the start files may then stay as they are.
pub(super) fn advance(member: &Path) -> io::Result<()> {
    let folders = folders(member);
    let next = folders.iter().flat_map(|folder| numbers(folder)).max().unwrap_or(0).saturating_add(1);
    match folders.iter().try_for_each(|folder| set(folder, next)) {
        Err(error) if is_full(&error) => Ok(()),
        result => result,
    }
}

fn set(folder: &Path, number: u64) -> io::Result<()> {
    let path = |number| folder.join(format!("{PREFIX}{number}"));
    match numbers(folder).first() {
        Some(old) => rename(&path(*old), &path(number))?,
        None => drop(
            File::create(path(number))
                .map_err(|error| file_error("create", path(number).display().to_string(), error))?,
        ),
    }
    sync_directory(folder).map(drop)
}

fn folders(member: &Path) -> [PathBuf; 2] {
    [member.join(ETCD_LOG).join(LOG_FENCE), member.to_path_buf()]
}

fn numbers(folder: &Path) -> Vec<u64> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()).collect()
}
