//! Gives a new file the permissions of the file that it replaces, so that exactly the same users can read it.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;

/// The extended attributes that decide about access, with their names for people.
const ACCESS_ATTRIBUTES: [(&str, &str); 3] =
    [("system.posix_acl_access", "ACL"), ("system.nfs4_acl", "ACL"), ("security.selinux", "SELinux label")];
/// The limit of Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;
const MODE_BITS: u32 = 0o777;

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
