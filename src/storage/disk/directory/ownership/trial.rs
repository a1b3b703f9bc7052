//! Checks that a user could do root's work, before root changes any owner.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, open};
use rustix::thread::{CapabilitySet, capabilities};

use super::accounts::describe_user;
use super::credentials::ThreadCredentials;
use super::denial::try_write;
use crate::disk::file_error;

/// `member` can be a link, and `member/raftkv/wal/FILE` is the deepest file that a node uses.
const LINKED_DEPTH_MAX: usize = 3;

const OVERFLOW_USER_DEFAULT: u32 = 65534;

/// Checks that root can become `owner`, whom it has found as the owner of `owned`. A container may run root without the
/// capabilities for a switch. Docker's defaults lack `DAC_READ_SEARCH`.
pub(super) fn check_switch(owner: &ThreadCredentials, owned: &Path) -> io::Result<()> {
    let _switch = owner.switch_to()?;
    let search = CapabilitySet::DAC_READ_SEARCH;
    if owner.capabilities.contains(search) && !capabilities(None)?.effective.contains(search) {
        return Err(io::Error::other(
            "a directory above is closed to this user, and root lacks the capability DAC_READ_SEARCH",
        ));
    }
    // Only the true owner may open a file with `NOATIME`.
    let flags = OFlags::RDONLY | OFlags::NOATIME | OFlags::NONBLOCK | OFlags::CLOEXEC;
    if owner.user.as_raw() == overflow_user() && open(owned, flags, Mode::empty()).is_err() {
        return Err(io::Error::other(format!("the owner of {} has no id in this user namespace", owned.display())));
    }
    Ok(())
}

/// The id that the kernel shows for each user without an id in this namespace. A real user can have the same id.
fn overflow_user() -> u32 {
    let text = std::fs::read_to_string("/proc/sys/kernel/overflowuid").unwrap_or_default();
    text.trim().parse().unwrap_or(OVERFLOW_USER_DEFAULT)
}

/// Tries to write `folder` as `owner`. Its mode can promise too much, for example with a group that has no id in this namespace.
pub(super) fn check_may_write(folder: &Path, owner: &ThreadCredentials) -> io::Result<()> {
    let _switch = owner.switch_to()?;
    try_write(folder).map_err(|error| file_error("write to", folder.display().to_string(), error))
}

pub(super) fn check_may_give() -> io::Result<()> {
    if !capabilities(None)?.effective.contains(CapabilitySet::CHOWN) {
        return Err(io::Error::other("some files are root's, and root lacks the capability CHOWN"));
    }
    Ok(())
}

/// Checks that the mode lets `owner` read and write a file or a folder. An ACL does not count.
pub(super) fn check_usable(path: &Path, about: &Metadata, owner: &ThreadCredentials) -> io::Result<()> {
    let mut groups = owner.further_groups.iter().chain([&owner.group]);
    let granted = if about.uid() == owner.user.as_raw() {
        about.mode() >> 6
    } else if groups.any(|group| group.as_raw() == about.gid()) {
        about.mode() >> 3
    } else {
        about.mode()
    };
    let needed = if about.is_dir() { 0o7 } else { 0o6 };
    if granted & needed == needed {
        return Ok(());
    }
    let (user, mode) = (describe_user(about.uid()), about.mode() & 0o7777);
    Err(io::Error::other(format!("{} belongs to {user} and has mode {mode:03o}", path.display())))
}

/// Checks that `owner` can reach and use the target of a link, and the files in it.
pub(super) fn check_target_usable(link: &Path, owner: &ThreadCredentials) -> io::Result<()> {
    let _switch = owner.switch_to()?;
    check_tree_usable(link, owner, 0)
}

fn check_tree_usable(path: &Path, owner: &ThreadCredentials, depth: usize) -> io::Result<()> {
    let about = match path.metadata() {
        Ok(about) => about,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Err(file_error("reach", path.display().to_string(), error));
        }
        // Root would find no file here either. The fence against etcd is a link to itself.
        Err(_) => return Ok(()),
    };
    check_usable(path, &about, owner)?;
    if about.is_dir() && depth < LINKED_DEPTH_MAX {
        for entry in path.read_dir()?.flatten().filter(|entry| entry.file_name() != "lost+found") {
            check_tree_usable(&entry.path(), owner, depth + 1)?;
        }
    }
    Ok(())
}
