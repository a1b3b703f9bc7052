//! Moves a stopped node from the flat layout into the folder `member`, once its cluster can't return to version 0.3.1.
//!
//! | step | after a kill, `raftkv etcd` |
//! |---|---|
//! | a trial shows that each file can move | begins again |
//! | `member.new` is made, with its fences and the empty folder `raftkv.unfinished` | begins again |
//! | the file `member` gets the name `proxy` | continues |
//! | `member.new` gets the name `member`, and `proxy` moves into it | continues |
//! | the node's files move into `member/raftkv.unfinished`, the identity last | continues |
//! | that folder gets the name `raftkv` | starts |
//!
//! etcd and raftkv 0.3.1 fail after each step. From the third step on, `raftkv node` and the commands refuse the directory.
//! A copy of `member` has all data only once it has the identity. Each program refuses an earlier copy.

use std::fs;
use std::path::{Path, PathBuf};

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{MEMBER_FOLDER_LEVEL, data_format_of};

use super::fence::{self, TEMPORARY_FENCE};
use super::flat::{self, KEPT_MEMBER, UNUSED_MEMBER};
use super::{FLAT_FENCE, KEPT, MEMBER, NODE_FOLDER, UNUSED, has, is_mount_point, refusal, trial};
use crate::directory::data_dir::{UNFINISHED_RECOVERY, create_directory, is_half_recovered};
use crate::directory::identity::{IDENTITY_FILE, Identity};
use crate::directory::lock::{LOCK_FILE, lock};
use crate::directory::new_directory::remove;
use crate::directory::replaced_directory::{OLD_FILES, PARTS, complete_move, move_parts, rename};
use crate::disk::read_only::ReadOnlyDisk;
use crate::disk::real::sync_directory;
use crate::error::OpenError;

const NEW_MEMBER: &str = "member.new";
const UNFINISHED_NODE_FOLDER: &str = "raftkv.unfinished";

/// Moves the node's files if that is due. The node keeps the flat layout, with a warning, if the move can't begin.
pub fn relocate(path: &Path) -> Result<(), OpenError> {
    if !is_due(path) {
        return Ok(());
    }
    let _lock = lock(path)?;
    // Another process may have moved the files before this one had the lock.
    if !is_due(path) {
        return Ok(());
    }
    if let Err(error) = begin(path) {
        // The node can't use the space of a folder that has no effect.
        drop(remove(&path.join(NEW_MEMBER)));
        log::warn!(
            "the data stay outside of {}/{MEMBER}, so wipe and copy the whole directory: {error}",
            path.display()
        );
        return Ok(());
    }
    sync_directory(path)?;
    move_files(path)
}

pub(super) fn is_unfinished(path: &Path) -> bool {
    let lacks_member = !has(path, MEMBER) && has(path, NEW_MEMBER) && fence::has_temporary_fence(path);
    lacks_member || has(&path.join(MEMBER), UNFINISHED_NODE_FOLDER)
}

/// Refuses an unfinished move whose remaining files are missing. Its end would be a node with a part of its data, or with none.
pub(super) fn check_has_all_files(path: &Path) -> Result<(), OpenError> {
    let member = path.join(MEMBER);
    let folders = [path.to_path_buf(), member.join(UNFINISHED_NODE_FOLDER), member.join(NODE_FOLDER)];
    if folders.iter().any(|folder| has(folder, IDENTITY_FILE)) {
        return Ok(());
    }
    Err(refusal(
        &member,
        "is incomplete: the member's data were being moved into it, and the files that were still beside it are missing. To get \
         the data back, use a copy of the whole data directory. To start without data, empty the data directory",
    ))
}

pub(super) fn finish_interrupted(path: &Path) -> Result<(), OpenError> {
    if is_unfinished(path) {
        let _lock = lock(path)?;
        if is_unfinished(path) {
            check_has_all_files(path)?;
            move_files(path)?;
        }
    }
    Ok(())
}

/// The node's start reports an identity that can't be read.
fn is_due(path: &Path) -> bool {
    let identity = || Identity::find(&ReadOnlyDisk::open(path).ok()?).ok().flatten();
    let is_closed_to_old_program =
        |identity: Identity| identity.format >= data_format_of(MEMBER_FOLDER_LEVEL) || mutant(Guard::FlatLayoutKept);
    flat::is_fenced(path) && !is_half_recovered(path) && identity().is_some_and(is_closed_to_old_program)
}

/// After an error, the directory still has the flat layout.
fn begin(path: &Path) -> Result<(), OpenError> {
    if let Some(part) = PARTS.iter().map(|part| path.join(part)).find(|part| !is_movable(part)) {
        return Err(OpenError::Configuration(format!("{} is a link or a mount point", part.display())));
    }
    let new_member = path.join(NEW_MEMBER);
    remove(&path.join(UNFINISHED_RECOVERY))?;
    remove(&new_member)?;
    trial::try_changes(path, &[&PARTS[..], &[MEMBER, LOCK_FILE]].concat())?;
    fence::fence_member(&new_member)?;
    create_directory(&new_member.join(UNFINISHED_NODE_FOLDER))?;
    Ok(rename(&path.join(MEMBER), &path.join(TEMPORARY_FENCE))?)
}

fn move_files(path: &Path) -> Result<(), OpenError> {
    let member = path.join(MEMBER);
    if !has(path, MEMBER) {
        rename(&path.join(NEW_MEMBER), &member)?;
        sync_directory(path)?;
    }
    if fence::has_temporary_fence(path) {
        rename(&path.join(TEMPORARY_FENCE), &member.join(FLAT_FENCE))?;
    }
    let unfinished = member.join(UNFINISHED_NODE_FOLDER);
    for (from, to) in old_files(path, &unfinished)? {
        // The node does not need these files, so they must not stop the move.
        if is_movable(&from)
            && let Err(error) = rename(&from, &to)
        {
            log::warn!("{} stays outside of {}: {error}", from.display(), member.display());
        }
    }
    sync_directory(&member)?;
    for part in PARTS.iter().filter(|part| path.join(part).is_dir() && has(&unfinished, part)) {
        complete_move(&path.join(part), &unfinished.join(part))?;
    }
    move_parts(path, &unfinished)?;
    complete_move(&unfinished, &member.join(NODE_FOLDER))?;
    sync_directory(&member)?;
    remove(&path.join(LOCK_FILE))?;
    log::info!("the data have moved into {}; a wipe or a copy of that folder now covers them", member.display());
    Ok(())
}

/// The files of etcd and of earlier clusters, each with its new path.
fn old_files(path: &Path, node_folder: &Path) -> Result<Vec<(PathBuf, PathBuf)>, OpenError> {
    let mut moves = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let new_path = match entry.file_name().to_str() {
            Some(KEPT_MEMBER) => path.join(MEMBER).join(KEPT),
            Some(UNUSED_MEMBER) => path.join(MEMBER).join(UNUSED),
            Some(name) if name.starts_with(OLD_FILES) => node_folder.join(name),
            _ => continue,
        };
        moves.push((entry.path(), new_path));
    }
    Ok(moves)
}

/// A relative link would lead elsewhere from its new location.
fn is_movable(path: &Path) -> bool {
    !path.is_symlink() && !is_mount_point(path)
}
