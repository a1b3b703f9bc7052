//! The permissions of exported files. A new file is private by default, because a value may be a secret. A file that replaces
//! another file gets its permissions, so that exactly the same users can read it.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::str::FromStr;

use rustix::fs::{Mode, Stat, XattrFlags, fgetxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;
use rustix::process::umask;

/// The extended attributes that decide about access, with their names for people.
const ACCESS_ATTRIBUTES: [(&str, &str); 3] =
    [("system.posix_acl_access", "ACL"), ("system.nfs4_acl", "ACL"), ("security.selinux", "SELinux label")];
/// The limit of Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;
pub const MODE_BITS: u32 = 0o777;
const READ_BITS: u32 = 0o444;
const OWNER_READ_BIT: u32 = 0o400;
const OWNER_BITS: u32 = 0o700;
const GROUP_BITS: u32 = 0o070;
const EXECUTE_BITS: u32 = 0o111;

/// The mode of the files that an export creates.
#[derive(Clone, Copy, Debug)]
pub struct NewFileMode(u32);

impl NewFileMode {
    pub const PRIVATE: NewFileMode = NewFileMode(0o600);

    pub fn of_files(self) -> u32 {
        self.0
    }

    /// Whoever may read the files may also enter their folders.
    pub fn of_folders(self) -> u32 {
        let search_bits = (self.0 & READ_BITS) >> 2;
        self.0 | search_bits | OWNER_BITS
    }
}

impl FromStr for NewFileMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NewFileMode, &'static str> {
        match u32::from_str_radix(text, 8) {
            Ok(mode @ ..=MODE_BITS) if mode & OWNER_READ_BIT != 0 => Ok(NewFileMode(mode)),
            Ok(..=MODE_BITS) => {
                Err("the export reads its files again, so their owner needs that right; use a mode such as 640")
            }
            _ => Err("use three octal digits as for chmod, such as 640"),
        }
    }
}

/// Lets `create` give a file or a folder exactly its mode. A later `chmod` would clear the setgid bit that a subfolder inherits.
pub fn without_umask<T>(create: impl FnOnce() -> T) -> T {
    let mask = umask(Mode::empty());
    let created = create();
    umask(mask);
    created
}

/// The mode with which a file of `group` admits nobody whom the file with this `status` refuses.
pub fn mode_for_group(status: &Stat, group: u32) -> u32 {
    #[allow(clippy::useless_conversion, reason = "a mode has 16 bits on macOS")]
    let mode = u32::from(status.st_mode) & MODE_BITS;
    if status.st_gid == group {
        return mode;
    }
    // The members of `group` are other users for that file.
    let others_as_group = (mode << 3) & GROUP_BITS;
    mode & (!GROUP_BITS | others_as_group)
}

/// The mode that a file in this folder has at most for its users. Without the right to search the folder, they have no rights.
pub fn mode_within(folder: &Stat, group: u32) -> u32 {
    (mode_for_group(folder, group) & EXECUTE_BITS) * 0o7
}

/// The bits that all `modes` share, for a file that is no program and that its owner reads again. `None`: there is no mode.
pub fn shared_mode(modes: impl Iterator<Item = u32>) -> Option<u32> {
    modes.reduce(|one, other| one & other).map(|shared| (shared & !EXECUTE_BITS) | OWNER_READ_BIT)
}

/// The mode comes last. With an ACL, the mode's bits for the group are the ACL's mask, which the group itself must never get.
pub fn copy(old: &File, new: &File) -> io::Result<()> {
    let lost = |what: &str, error: io::Error| io::Error::other(format!("the file would lose its {what}: {error}"));
    let status = old.metadata()?;
    fchown(new, Some(status.uid()), Some(status.gid())).map_err(|error| lost("owner or group", error))?;
    for (name, what) in ACCESS_ATTRIBUTES {
        copy_attribute(old, new, name).map_err(|error| lost(what, error.into()))?;
    }
    // On NFS, each change of the mode also rewrites the ACL.
    if new.metadata()?.mode() & MODE_BITS != status.mode() & MODE_BITS {
        new.set_permissions(PermissionsExt::from_mode(status.mode() & MODE_BITS))?;
    }
    Ok(())
}

fn copy_attribute(old: &File, new: &File, name: &str) -> Result<(), Errno> {
    match (read_attribute(old, name)?, read_attribute(new, name)?) {
        (wanted, present) if wanted == present => Ok(()),
        (Some(wanted), _) => fsetxattr(new, name, &wanted, XattrFlags::empty()),
        // The new file has inherited an ACL from its folder, which the old file did not have.
        (None, _) => fremovexattr(new, name),
    }
}

fn read_attribute(file: &File, name: &str) -> Result<Option<Vec<u8>>, Errno> {
    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    match fgetxattr(file, name, &mut value[..]) {
        Ok(bytes) => Ok(Some(value[..bytes].to_vec())),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
        #[cfg(target_vendor = "apple")]
        Err(Errno::NOATTR) => Ok(None),
        Err(error) => Err(error),
    }
}
