//! Reads, replaces and removes the files in the folder of an export. All paths are relative to that folder.
//!
//! Each step opens one name within an open directory, and follows no link. So no path leaves the folder, even if another
//! process replaces a subfolder with a link meanwhile.

use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, RawMode, fsync, mkdirat, openat, renameat, statat, unlinkat};
use rustix::io::Errno;

use super::is_reserved;
use super::manifest::{self, Manifest};
use super::permissions::{self, NewFileMode, without_umask};

/// A file has this name until it is complete. The folder's lock makes one name enough.
pub const TEMPORARY_NAME: &str = ".raftkv-export.partial";
/// The limit of the usual file systems.
const NAME_BYTES_MAX: usize = 255;
const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);

/// Says why an export can't write this path.
pub fn check_path(path: &[u8]) -> Result<(), &'static str> {
    path.split(|byte| *byte == b'/').try_for_each(|name| match name {
        b"" => Err("its path has an empty name"),
        b"." | b".." => Err("its path has the name . or .."),
        _ if name.contains(&0) => Err("it has a zero byte"),
        _ if name.len() > NAME_BYTES_MAX => Err("its path has a name of more than 255 bytes"),
        _ if is_reserved(name) => Err("its path has a name that git or the export itself uses"),
        _ => Ok(()),
    })
}

/// The paths of the subfolders that contain `path`, the outermost first.
pub fn parents(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    (0..path.len()).filter(|at| path[*at] == b'/').map(|end| &path[..end])
}

fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().expect("a split has a part")
}

#[derive(Debug, PartialEq, Eq)]
pub enum PathContent {
    Absent,
    File(Vec<u8>),
    Folder,
    /// A link, a socket, a pipe or a device.
    Special,
    /// A parent of the path is no folder.
    Blocked,
}

/// An open folder. It holds a lock, so that exports into one folder take turns.
pub struct TargetFolder {
    folder: File,
    new_mode: NewFileMode,
}

impl TargetFolder {
    /// Creates the folder if necessary, and waits for its lock.
    pub fn lock(path: &Path, new_mode: NewFileMode) -> io::Result<TargetFolder> {
        without_umask(|| DirBuilder::new().recursive(true).mode(new_mode.of_folders()).create(path))?;
        let folder = File::open(path)?;
        folder.lock()?;
        Ok(TargetFolder { folder, new_mode })
    }

    /// Reads only the first `bytes_max` bytes of a file.
    pub fn read(&self, path: &[u8], bytes_max: u64) -> io::Result<PathContent> {
        let name = file_name(path);
        let found =
            self.open_parent(path).and_then(|parent| Ok((statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)?, parent)));
        let (status, parent) = match found {
            Err(Errno::NOENT) => return Ok(PathContent::Absent),
            Err(Errno::NOTDIR | Errno::LOOP) => return Ok(PathContent::Blocked),
            found => found?,
        };
        Ok(match FileType::from_raw_mode(status.st_mode) {
            FileType::RegularFile => {
                let file = open_file(&parent, name)?;
                let mut content = Vec::new();
                file.take(bytes_max).read_to_end(&mut content)?;
                PathContent::File(content)
            }
            FileType::Directory => PathContent::Folder,
            _ => PathContent::Special,
        })
    }

    /// Replaces or creates a file, atomically and durably.
    pub fn replace(&self, path: &[u8], content: &[u8]) -> io::Result<()> {
        self.replace_with(path, self.new_mode, |mut file| file.write_all(content))
    }

    /// Like [`TargetFolder::replace`], for the manifest.
    pub fn save_manifest(&self, manifest: &Manifest) -> io::Result<()> {
        self.replace_with(manifest::NAME.as_bytes(), NewFileMode::PRIVATE, |mut file| {
            self.set_shared_mode(file, manifest)?;
            file.write_all(&manifest.encode())
        })
    }

    /// Updates only the mode of the saved `manifest`, because somebody may have changed the modes of its files.
    pub fn update_manifest_mode(&self, manifest: &Manifest) -> io::Result<()> {
        match open_file(&self.folder, manifest::NAME.as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            file => self.set_shared_mode(&file?, manifest),
        }
    }

    /// Gives the manifest's `file` the permissions that all listed files share. An import of the files needs its TTLs. But its
    /// hashes let a reader guess the content of each file.
    fn set_shared_mode(&self, file: &File, manifest: &Manifest) -> io::Result<()> {
        let own = file.metadata()?;
        let mode_of = |path: &Vec<u8>| {
            let status =
                self.open_parent(path).and_then(|parent| statat(parent, file_name(path), AtFlags::SYMLINK_NOFOLLOW));
            let mode = match status {
                Ok(status) if FileType::from_raw_mode(status.st_mode).is_file() => {
                    permissions::mode_for_group(&status, own.gid())
                }
                // The export has yet to create this file.
                _ => self.new_mode.of_files(),
            };
            let folders =
                parents(path).filter_map(|folder| statat(&self.folder, folder, AtFlags::SYMLINK_NOFOLLOW).ok());
            folders.fold(mode, |mode, folder| mode & permissions::mode_within(&folder, own.gid()))
        };
        let mode = permissions::shared_mode(manifest.paths().map(mode_of)).unwrap_or(self.new_mode.of_files());
        if own.mode() & permissions::MODE_BITS != mode {
            file.set_permissions(PermissionsExt::from_mode(mode))?;
        }
        Ok(())
    }

    fn replace_with(
        &self,
        path: &[u8],
        new_mode: NewFileMode,
        write: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        let parent = self.create_parent(path)?;
        let name = file_name(path);
        let status = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW);
        let is_file = status.is_ok_and(|status| FileType::from_raw_mode(status.st_mode).is_file());
        let old = is_file.then(|| open_file(&parent, name)).transpose()?;
        remove_temporary(&parent);
        create_temporary(&parent, new_mode, old)
            .and_then(|file| write(&file).and_then(|()| file.sync_all()))
            .and_then(|()| Ok(renameat(&parent, TEMPORARY_NAME, &parent, name)?))
            .inspect_err(|_| remove_temporary(&parent))?;
        sync_folder(&parent)
    }

    /// Removes a file, and the subfolders that are empty without it.
    pub fn remove(&self, path: &[u8]) -> io::Result<()> {
        let parent = self.open_parent(path)?;
        unlinkat(&parent, file_name(path), AtFlags::empty())?;
        remove_temporary(&parent);
        sync_folder(&parent)?;
        // The first folder with other content ends the loop.
        let _ = parents(path)
            .rev()
            .try_for_each(|folder| unlinkat(self.open_parent(folder)?, file_name(folder), AtFlags::REMOVEDIR));
        Ok(())
    }

    fn open_parent(&self, path: &[u8]) -> Result<OwnedFd, Errno> {
        parents(path).try_fold(open_folder(&self.folder, b".")?, |outer, folder| open_folder(outer, file_name(folder)))
    }

    fn create_parent(&self, path: &[u8]) -> io::Result<OwnedFd> {
        let mut outer = open_folder(&self.folder, b".")?;
        for name in parents(path).map(file_name) {
            match without_umask(|| mkdirat(&outer, name, raw_mode(self.new_mode.of_folders()))) {
                Ok(()) => sync_folder(&outer)?,
                Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
            outer = open_folder(outer, name)?;
        }
        Ok(outer)
    }
}

/// Creates an empty file. It has the permissions of the `old` file that it will replace, or else `new_mode`.
fn create_temporary(parent: &OwnedFd, new_mode: NewFileMode, old: Option<File>) -> io::Result<File> {
    let mode = if old.is_some() { NewFileMode::PRIVATE } else { new_mode };
    let flags = NO_LINK | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let file = File::from(without_umask(|| openat(parent, TEMPORARY_NAME, flags, raw_mode(mode.of_files())))?);
    if let Some(old) = old {
        permissions::copy(&old, &file)?;
    }
    Ok(file)
}

fn open_folder(outer: impl AsFd, name: &[u8]) -> Result<OwnedFd, Errno> {
    openat(outer, name, NO_LINK | OFlags::DIRECTORY, Mode::empty())
}

fn open_file(folder: impl AsFd, name: &[u8]) -> io::Result<File> {
    Ok(File::from(openat(folder, name, NO_LINK | OFlags::NONBLOCK, Mode::empty())?))
}

fn raw_mode(mode: u32) -> Mode {
    Mode::from_raw_mode(mode as RawMode)
}

/// A failed or killed export may have left the file. Usually it is absent.
fn remove_temporary(folder: &OwnedFd) {
    let _ = unlinkat(folder, TEMPORARY_NAME, AtFlags::empty());
}

fn sync_folder(folder: &OwnedFd) -> io::Result<()> {
    match fsync(folder) {
        // Some file systems can't sync a directory.
        Ok(()) | Err(Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
