//! Resolves a path for root, one component after the other. Each step begins at the handle of the step before, so the facts
//! about a component can't come from a link that has replaced it meanwhile.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use rustix::fs::{CWD, Dir, Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, openat, readlinkat};

use super::accounts::describe_user;
use super::denial::shell_word;
use crate::disk::file_error;
use crate::error::OpenError;

/// The kernel follows as many links in one path.
const LINKS_MAX: usize = 40;

/// A file, a directory or a link. The handle opens no content.
pub(super) struct Inode {
    /// For messages.
    pub path: PathBuf,
    pub handle: File,
    pub about: Metadata,
}

impl Inode {
    fn open(directory: impl AsFd, name: &OsStr, path: PathBuf, flags: OFlags) -> io::Result<Inode> {
        let handle = File::from(openat(directory, name, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
        Ok(Inode { path, about: handle.metadata()?, handle })
    }

    /// For a link, this is the link itself.
    pub fn child(&self, name: impl AsRef<OsStr>) -> io::Result<Inode> {
        Inode::open(&self.handle, name.as_ref(), self.path.join(name.as_ref()), OFlags::NOFOLLOW)
    }

    /// The names in this directory, without `lost+found`, which belongs to the file system.
    pub fn names(&self) -> io::Result<Vec<OsString>> {
        let list = || -> io::Result<Vec<OsString>> {
            let mut names = Vec::new();
            for entry in Dir::new(openat(&self.handle, ".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?)? {
                names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_os_string());
            }
            names.retain(|name| name != "." && name != ".." && name != "lost+found");
            Ok(names)
        };
        list().map_err(|error| file_error("list", self.path.display().to_string(), error))
    }

    pub fn link_target(&self) -> io::Result<PathBuf> {
        Ok(OsStr::from_bytes(readlinkat(&self.handle, "", Vec::new())?.as_bytes()).into())
    }

    pub fn belongs_to_root(&self) -> bool {
        self.about.uid() == 0
    }

    /// Whether its group or all users may write it.
    pub fn is_shared(&self) -> bool {
        self.about.mode() & 0o022 != 0
    }

    /// Refuses this link if another user than root could have placed it in `directory`. A user can give one of root's links a
    /// second name.
    pub fn check_link_in(&self, directory: &Inode) -> Result<(), OpenError> {
        let is_made_by_root = self.belongs_to_root() && self.about.nlink() == 1;
        if is_made_by_root || (directory.belongs_to_root() && !directory.is_shared()) {
            return Ok(());
        }
        Err(OpenError::Configuration(format!(
            "{} is a symbolic link of {} to {:?}, and root follows no link that another user could have placed; work as the \
             node's user, or check the link and make it root's own: chown -h root {}",
            self.path.display(),
            describe_user(self.about.uid()),
            self.link_target()?,
            shell_word(&self.path)
        )))
    }
}

/// What a path names.
pub(super) enum Target {
    /// [`Location::nearest`].
    Directory,
    File(Box<Inode>),
    /// Nothing, or nothing that root can reach.
    Missing,
}

pub(super) struct Location {
    /// The directories before `nearest`, in the order of the walk.
    pub passed: Vec<Inode>,
    /// The last directory of the path that exists.
    pub nearest: Inode,
    pub target: Target,
    /// The last link in the path that another user than root could have placed.
    pub refused_link: Option<RefusedLink>,
}

pub(super) struct RefusedLink {
    pub refusal: String,
    /// Whether the link chooses the target itself, and not a directory above it.
    pub ends_path: bool,
}

impl Location {
    /// Refuses a path with a link that another user than root could have placed.
    pub fn find(path: &Path) -> Result<Location, OpenError> {
        let location = Location::through_all_links(path)?;
        location.check_links()?;
        Ok(location)
    }

    pub fn check_links(&self) -> Result<(), OpenError> {
        self.refused_link.as_ref().map_or(Ok(()), |link| Err(OpenError::Configuration(link.refusal.clone())))
    }

    pub fn through_all_links(path: &Path) -> io::Result<Location> {
        let top = Inode::open(CWD, "/".as_ref(), "/".into(), OFlags::empty())?;
        let mut location = Location { passed: Vec::new(), nearest: top, target: Target::Missing, refused_link: None };
        // The command itself reports an empty path.
        let Ok(path) = path::absolute(path) else { return Ok(location) };
        let mut remaining: Vec<OsString> = path.iter().rev().map(OsString::from).collect();
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            let Ok(next) = location.open_next(&name) else { return Ok(location) };
            if next.about.is_dir() {
                location.passed.push(std::mem::replace(&mut location.nearest, next));
            } else if next.about.is_symlink() && links < LINKS_MAX {
                if let Err(refusal) = next.check_link_in(&location.nearest) {
                    let ends_path = remaining.is_empty() || location.refused_link.is_some_and(|link| link.ends_path);
                    location.refused_link = Some(RefusedLink { refusal: refusal.to_string(), ends_path });
                }
                remaining.extend(next.link_target()?.iter().rev().map(OsString::from));
                links += 1;
            } else if remaining.is_empty() {
                return Ok(Location { target: Target::File(Box::new(next)), ..location });
            } else {
                return Ok(location);
            }
        }
        Ok(Location { target: Target::Directory, ..location })
    }

    /// The kernel follows the links in `/proc`, because the text of one such as `/proc/1/root` is no path to its target.
    fn open_next(&self, name: &OsStr) -> io::Result<Inode> {
        let Inode { path, handle, .. } = &self.nearest;
        if fstatfs(handle).is_ok_and(|about| about.f_type == PROC_SUPER_MAGIC) {
            return Inode::open(handle, name, path.join(name), OFlags::empty());
        }
        self.nearest.child(name)
    }
}
