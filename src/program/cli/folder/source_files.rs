//! Finds and reads the files that an import stores.
//!
//! An unusable file fails the whole import. If the import skipped the file, `--delete` would delete its key.
//!
//! Kubernetes shows each file of a mounted ConfigMap or Secret three times. The search takes only the files below `..data`:
//!
//! ```text
//! ..2027_01_01_08_00_00.123/app.conf      one version
//! ..data -> ..2027_01_01_08_00_00.123     switches atomically to the next version
//! app.conf -> ..data/app.conf             may appear only after that switch
//! ```

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_api::{ErrorCode, check_key};
use raftkv_base::limits::{TRANSACTION_KEYS_MAX, VALUE_BYTES_MAX};
use walkdir::{DirEntry, WalkDir};

use super::is_reserved;
use crate::failure::Failure;

/// Most files and folders that the search visits. Links can multiply a few folders into very many paths.
const ENTRIES_MAX: usize = 16 * TRANSACTION_KEYS_MAX;

/// Without this limit, the search needs two descriptors for each level of folders.
const DESCRIPTORS_MAX: usize = 32;

/// The link to the present version of a volume of Kubernetes.
const VOLUME_LINK: &str = "..data";

/// One file of one version of the folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The path below the folder that the user has named, for messages.
    path: PathBuf,
    /// The path without links. A link that switches to another version does not change the file at this path.
    pub resolved: PathBuf,
    inode: u64,
}

/// Returns the file for each key.
pub fn find(folder: &Path, prefix: &[u8]) -> Result<BTreeMap<Bytes, SourceFile>, Failure> {
    let root = folder.canonicalize().map_err(|error| unusable(folder, error))?;
    let walk = WalkDir::new(folder).follow_links(true).max_open(DESCRIPTORS_MAX).min_depth(1).into_iter();
    let mut files = BTreeMap::new();
    let is_wanted = |entry: &DirEntry| !is_reserved(entry.file_name().as_bytes()) && !is_copy_in_volume(entry.path());
    for (visited, entry) in walk.filter_entry(is_wanted).enumerate() {
        // The filter never sees a link that leads nowhere. A volume has such a link just after a file has left it.
        if entry.as_ref().is_err_and(|error| error.path().is_some_and(is_copy_in_volume)) {
            continue;
        }
        let entry = entry.map_err(|error| {
            let path = error.path().unwrap_or(folder);
            match error.io_error() {
                None => unusable(path, "this link forms a loop"),
                Some(cause) if path.is_symlink() => unusable(path, format!("this link leads nowhere: {cause}")),
                Some(cause) => unusable(path, cause),
            }
        })?;
        let path = entry.path();
        if entry.path_is_symlink() {
            check_link(path, &root)?;
        }
        if entry.file_type().is_file() {
            let key = Bytes::from([prefix, relative_path(path, folder).as_os_str().as_bytes()].concat());
            check_key(&key).map_err(|error| unusable(path, error.message))?;
            files.insert(key, SourceFile::at(path).map_err(|error| unusable(path, error))?);
        } else if !entry.file_type().is_dir() {
            return Err(unusable(path, "this is a socket, a pipe or a device; move it out of the folder"));
        }
        if files.len() > TRANSACTION_KEYS_MAX || visited >= ENTRIES_MAX {
            let message = format!(
                "{} has more than {TRANSACTION_KEYS_MAX} files or {ENTRIES_MAX} entries, which exceeds one transaction; \
                 import its subfolders one by one",
                folder.display()
            );
            return Err(Failure::new(ErrorCode::TooManyKeys.as_str(), message));
        }
    }
    Ok(files)
}

/// A link in a checkout could otherwise publish any file of this machine, or the credentials in `.git/config`.
fn check_link(link: &Path, root: &Path) -> Result<(), Failure> {
    let target = link.canonicalize().map_err(|error| unusable(link, error))?;
    match target.strip_prefix(root) {
        Ok(relative) if !relative.iter().any(|name| is_reserved(name.as_bytes())) => Ok(()),
        _ => Err(unusable(link, "this link leads out of the imported files; remove it, or replace it with a copy")),
    }
}

fn is_volume_link(path: &Path) -> bool {
    path.ends_with(VOLUME_LINK) && path.is_symlink()
}

/// Whether the search also finds this file or folder below the link of a volume.
fn is_copy_in_volume(path: &Path) -> bool {
    let Some(name) = path.file_name() else { return false };
    let is_version = name.as_bytes().starts_with(b"..") && name != VOLUME_LINK;
    let is_copy = is_version || path.read_link().is_ok_and(|target| target == Path::new(VOLUME_LINK).join(name));
    is_copy && is_volume_link(&path.with_file_name(VOLUME_LINK))
}

/// The path within `folder`, without the links of volumes.
fn relative_path(path: &Path, folder: &Path) -> PathBuf {
    let mut walked = folder.to_path_buf();
    let names = path.strip_prefix(folder).expect("the search begins at the folder").iter();
    names
        .filter(|name| {
            walked.push(name);
            !is_volume_link(&walked)
        })
        .collect()
}

impl SourceFile {
    fn at(path: &Path) -> std::io::Result<SourceFile> {
        let resolved = path.canonicalize()?;
        Ok(SourceFile { path: path.to_path_buf(), inode: resolved.metadata()?.ino(), resolved })
    }

    pub fn read(&self) -> Result<Vec<u8>, Failure> {
        let mut content = Vec::new();
        File::open(&self.resolved)
            .and_then(|file| file.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut content))
            .map_err(|error| unusable(&self.path, error))?;
        if content.len() > VALUE_BYTES_MAX {
            let message =
                format!("{} has more than {VALUE_BYTES_MAX} bytes, the limit of a value", self.path.display());
            return Err(Failure::new(ErrorCode::ValueTooLarge.as_str(), message));
        }
        Ok(content)
    }
}

pub fn unusable(path: &Path, why: impl Display) -> Failure {
    Failure::new("input", format!("{}: {why}", path.display()))
}
