//! The directory that etcd's `--data-dir` names. Runbooks wipe, copy and replace its folder `member`, so all state lies there.
//!
//! ```text
//! DATA/member/
//!   raftkv/                an ordinary data directory (see `data_dir`)
//!   wal/, snap             the fence against etcd and raftkv 0.3.1, without any data
//!   before-raftkv/         etcd's files, after a takeover
//!   unused/                the files of an etcd that never stored anything
//!   start-NUMBER           counts the starts
//!   flat-fence             the fence of the flat layout, which keeps the time of its takeover
//!   takeover.unfinished/   the node's files, until they get the name raftkv
//! ```
//!
//! Version 0.3.1 uses the flat layout: `DATA` itself is the data directory, and `member` is a file.
//!
//! | file | content |
//! |---|---|
//! | this one | finds the node's files, and refuses a directory in which it is unknown which data count |
//! | `fence` | the names on which etcd fails |
//! | `start_file` | notices a copy that was put back over a part of `member` |
//! | `takeover` | the steps of a takeover and of a first start, safe across a crash |
//! | `flat` | the flat layout: its fence, the signs of a wipe, and a takeover that 0.3.1 has left unfinished |
//! | `relocation` | moves the files of the flat layout into `member` |
//! | `trial` | tries the operations of a takeover's fence and of that move beforehand |

mod fence;
mod flat;
mod relocation;
mod start_file;
mod takeover;
#[cfg(test)]
mod tests;
mod trial;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

pub use fence::{LOG_FENCE, fence_log, is_etcd_log_file};
pub(crate) use flat::is_fenced as has_flat_fence;
use raftkv_base::guard::{Guard, mutant};
pub use relocation::relocate;
pub use takeover::TakeoverDirectory;

use crate::directory::ownership::check_readable;
use crate::error::OpenError;

const MEMBER: &str = "member";
const NODE_FOLDER: &str = "raftkv";
const ETCD_LOG: &str = "wal";
const ETCD_SNAP: &str = "snap";
const KEPT: &str = "before-raftkv";
const UNUSED: &str = "unused";
const FLAT_FENCE: &str = "flat-fence";
const STAGING: &str = "takeover.unfinished";

/// The folder with the node's files, in either layout.
pub fn node_folder(path: &Path) -> PathBuf {
    let nested = path.join(MEMBER).join(NODE_FOLDER);
    if nested.is_dir() { nested } else { path.to_path_buf() }
}

/// Whether `folder`, a result of [`node_folder`], lies inside `member`.
pub(crate) fn is_node_folder_in_member(folder: &Path) -> bool {
    folder.ends_with(Path::new(MEMBER).join(NODE_FOLDER))
}

/// Like [`node_folder`], but refuses a directory in which a node or a command would pass over data.
pub(crate) fn checked_node_folder(path: &Path) -> Result<PathBuf, OpenError> {
    check_folders_are_readable(path)?;
    if relocation::is_unfinished(path) {
        relocation::check_has_all_files(path)?;
        return Err(refusal(path, "is half moved into its folder \"member\"; start the member as etcd to finish that"));
    }
    check_is_unambiguous(path)?;
    let member = path.join(MEMBER);
    let awaits_takeover =
        fence::has_etcd_files(&member) || has(&member, STAGING) || flat::has_unfinished_takeover(path);
    if awaits_takeover && !has_node(path) {
        return Err(refusal(
            path,
            "holds data of etcd; to take them over, run raftkv etcd with etcd's flags (raftkv manual swap#the-takeover)",
        ));
    }
    Ok(node_folder(path))
}

/// A closed folder would look like a wiped one, and the advice for that is to finish the wipe.
fn check_folders_are_readable(path: &Path) -> Result<(), OpenError> {
    let member = path.join(MEMBER);
    let inner = [NODE_FOLDER, STAGING, ETCD_SNAP, ETCD_LOG].map(|name| member.join(name));
    let log_fence = member.join(ETCD_LOG).join(LOG_FENCE);
    let mut folders = [path.to_path_buf(), member].into_iter().chain(inner).chain([log_fence]);
    folders.try_for_each(|folder| check_readable(path, &folder))
}

/// Whether the directory has a node's files, in either layout.
pub(crate) fn has_node(path: &Path) -> bool {
    flat::has_node(path) || has_nested_node(&path.join(MEMBER))
}

/// A first start makes the empty folder before the fences, and so tells them from fences whose data are missing.
fn has_nested_node(member: &Path) -> bool {
    member
        .join(NODE_FOLDER)
        .read_dir()
        .map_or_else(|error| error.kind() == ErrorKind::PermissionDenied, |mut names| names.next().is_some())
}

/// Refuses a directory with the data of two stores, or with only a part of one.
fn check_is_unambiguous(path: &Path) -> Result<(), OpenError> {
    let member = path.join(MEMBER);
    if has(path, NODE_FOLDER) && fence::is_log_fenced(&path.join(ETCD_LOG)) {
        return Err(refusal(path, "is the folder \"member\" of a data directory; name the directory above it"));
    }
    if has_nested_node(&member) && !flat::has_node(path) {
        return check_member_is_whole(&member);
    }
    flat::check_is_unambiguous(path)?;
    if has(&member, KEPT) && !has(&member, STAGING) {
        return Err(lost_after_takeover(&member, KEPT));
    }
    let has_only_fences = fence::is_log_fenced(&member.join(ETCD_LOG)) && !fence::has_etcd_files(&member);
    if has_only_fences && !has(&member, NODE_FOLDER) && !has(&member, STAGING) {
        return Err(refusal(
            &member,
            "has raftkv's fences \"snap\" and \"wal\", but not its data in \"raftkv\". To get the data back, use a copy of the \
             whole folder. To start without data, remove the folder",
        ));
    }
    Ok(())
}

fn check_member_is_whole(member: &Path) -> Result<(), OpenError> {
    let shown = member.display();
    if fence::has_etcd_files(member) {
        return Err(OpenError::Configuration(format!(
            "{shown} holds both etcd's files and raftkv's folder \"{NODE_FOLDER}\", so it is unknown which data count; to go on \
             with raftkv's data, move etcd's files out of \"{ETCD_SNAP}\" and \"{ETCD_LOG}\"; to take etcd's data over, replace \
             the whole folder"
        )));
    }
    if !fence::is_log_fenced(&member.join(ETCD_LOG)) && !mutant(Guard::WipeNoticed) {
        return Err(half_wiped(member, ETCD_LOG, &format!("mkdir -p {shown}/{ETCD_LOG}/{LOG_FENCE}")));
    }
    start_file::check(member)
}

/// With `--wal-dir`, etcd's folder `member` holds only `snap`, so its removal is a whole wipe. Otherwise a missing link more
/// likely comes from a copy that skips links.
fn check_has_database_fence(member: &Path) -> Result<(), OpenError> {
    if has_nested_node(member) && !has(member, ETCD_SNAP) {
        return Err(half_wiped(member, ETCD_SNAP, &format!("ln -s {ETCD_SNAP} {}/{ETCD_SNAP}", member.display())));
    }
    Ok(())
}

fn half_wiped(member: &Path, missing: &str, repair: &str) -> OpenError {
    let shown = member.display();
    OpenError::Configuration(format!(
        "{shown} is half wiped: the fence in {missing:?} is gone, but \"{NODE_FOLDER}\" still has this member's data. To finish the \
         wipe, remove all of {shown}. To keep the data, run: {repair}"
    ))
}

/// Whether a node has used this directory under etcd's name.
pub fn is_fenced_against_etcd(path: &Path) -> bool {
    flat::is_fenced(path) || has_nested_node(&path.join(MEMBER))
}

fn lost_after_takeover(folder: &Path, kept_name: &str) -> OpenError {
    OpenError::Configuration(format!(
        "{} was taken over from etcd, but raftkv's identity is gone, and {kept_name:?} is outdated; add this member again with \
         an empty directory, or restore a snapshot",
        folder.display()
    ))
}

fn refusal(path: &Path, why: &str) -> OpenError {
    OpenError::Configuration(format!("{} {why}", path.display()))
}

/// Follows no link.
fn has(path: &Path, name: &str) -> bool {
    path.join(name).symlink_metadata().is_ok()
}

fn is_mount_point(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    // A bind mount can have the device of its parent.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
        let about = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
        if about.is_ok_and(|about| about.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
            return true;
        }
    }
    match (path.symlink_metadata(), path.join("..").metadata()) {
        (Ok(own), Ok(parent)) => own.is_dir() && own.dev() != parent.dev(),
        _ => false,
    }
}
