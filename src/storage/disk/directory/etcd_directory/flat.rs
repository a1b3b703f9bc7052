//! The flat layout of version 0.3.1. A node keeps it until its data have a format that 0.3.1 refuses.
//!
//! ```text
//! DATA/                      an ordinary data directory
//!   member                   the fence: a file, on which etcd fails
//!   member.before-raftkv/    etcd's files, after a takeover
//!   member.unused/           the files of an etcd that never stored anything
//!   takeover.unfinished/     the node's files, until they move into DATA
//! ```

use std::path::Path;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};

use super::fence::{self, TEMPORARY_FENCE};
use super::{MEMBER, STAGING, has, lost_after_takeover};
use crate::directory::data_dir::{has_segments, is_half_recovered};
use crate::directory::identity::IDENTITY_FILE;
use crate::directory::inspect::{Scope, inspect};
use crate::directory::new_directory::remove;
use crate::directory::replaced_directory::{move_parts, rename};
use crate::disk::Disk;
use crate::disk::read_only::ReadOnlyDisk;
use crate::disk::real::sync_directory;
use crate::error::OpenError;
use crate::snapshot::SNAPSHOT_DIR;
use crate::wal::slots::TERM_FILE;

pub(super) const KEPT_MEMBER: &str = "member.before-raftkv";
pub(super) const UNUSED_MEMBER: &str = "member.unused";

/// A folder `wal` alone is no sign of a node, because etcd's `--wal-dir` may name it.
pub(super) fn has_node(path: &Path) -> bool {
    has(path, IDENTITY_FILE) || has(path, TERM_FILE) || has_segments(path) || is_half_recovered(path)
}

pub(crate) fn is_fenced(path: &Path) -> bool {
    path.join(MEMBER).is_file()
}

pub(super) fn fence(path: &Path) -> Result<(), OpenError> {
    if !is_fenced(path) {
        fence::raise_temporary_fence(path)?;
        rename(&path.join(TEMPORARY_FENCE), &path.join(MEMBER))?;
    }
    // A takeover can be killed between its last two steps.
    remove(&path.join(STAGING))?;
    sync_directory(path)?;
    Ok(())
}

pub(super) fn check_is_unambiguous(path: &Path) -> Result<(), OpenError> {
    if path.join(MEMBER).is_dir() && (has_node(path) || has(path, KEPT_MEMBER)) {
        return Err(OpenError::Configuration(format!(
            "{} holds both the folder \"{MEMBER}\" and raftkv's files beside it, so it is unknown which data count; to go on with \
             the files beside it, replace \"{MEMBER}\" by an empty file; to use the folder, move everything else away",
            path.display()
        )));
    }
    if has_only_kept_member(path) && !has(path, STAGING) {
        return Err(lost_after_takeover(path, KEPT_MEMBER));
    }
    Ok(())
}

/// Refuses a directory of which a runbook has removed or copied only `member`. After a wipe, the old members would form their
/// old cluster again. On a copy, the member would serve an empty store.
pub(super) fn check_fence_belongs_to_node(path: &Path) -> Result<(), OpenError> {
    let shown = path.display();
    if is_fenced(path) && !has_node(path) && !has_unfinished_takeover(path) {
        return Err(OpenError::Configuration(format!(
            "{shown}/{MEMBER} is a file, the fence of a member whose data were beside it, and these data are missing. To get them \
             back, restore the whole directory. To start without data, remove that file"
        )));
    }
    if has_node(path) && !is_fenced(path) && !mutant(Guard::WipeNoticed) && has_run_as_etcd(path)? {
        return Err(OpenError::Configuration(format!(
            "{shown}/{MEMBER} is gone, as after a wipe, but this member keeps its data beside that name. To finish the wipe, empty \
             all of {shown}. To keep the data, run: touch {shown}/{MEMBER}"
        )));
    }
    Ok(())
}

/// Only a member that runs as etcd publishes client URLs, and a restore drops them.
fn has_run_as_etcd(path: &Path) -> Result<bool, OpenError> {
    if has(path, KEPT_MEMBER) || has(path, UNUSED_MEMBER) {
        return Ok(true);
    }
    let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::open(path)?);
    let content = inspect(&disk, Scope::All, &mut |_, _| {}).map_err(|error| error.in_directory(path))?;
    let Some((identity, members)) = content.identity.zip(content.members) else { return Ok(false) };
    Ok(members.profiles.get(&identity.node).is_some_and(|profile| !profile.client_urls.is_empty()))
}

fn has_only_kept_member(path: &Path) -> bool {
    has(path, KEPT_MEMBER) && !has(path, IDENTITY_FILE) && !is_half_recovered(path)
}

pub(super) fn has_unfinished_takeover(path: &Path) -> bool {
    has_only_kept_member(path) && has(path, STAGING)
}

/// Brings a takeover that 0.3.1 has begun to the same step in the folder `member`. The staged files stay, because the other
/// members may have finished with them. A publication that has begun ends in the flat layout.
pub(super) fn adopt_unfinished_takeover(path: &Path) -> Result<(), OpenError> {
    let (member, staging) = (path.join(MEMBER), path.join(STAGING));
    if has_unfinished_takeover(path) {
        // The snapshot is the first part that moves.
        if has(path, SNAPSHOT_DIR) {
            move_parts(&staging, path)?;
            return Ok(remove(&staging)?);
        }
        if is_fenced(path) {
            rename(&member, &path.join(TEMPORARY_FENCE))?;
        }
        fence::raise_temporary_fence(path)?;
        rename(&path.join(KEPT_MEMBER), &member)?;
        sync_directory(path)?;
    }
    if has(path, STAGING) && member.is_dir() {
        remove(&member.join(STAGING))?;
        rename(&staging, &member.join(STAGING))?;
        sync_directory(&member)?;
        sync_directory(path)?;
    }
    Ok(())
}
