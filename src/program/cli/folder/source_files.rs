//! Finds and reads the files that an import stores.
//!
//! An unusable file fails the whole import. If the import skipped the file, `--delete` would delete its key.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_api::{ErrorCode, check_key};
use raftkv_base::limits::{TRANSACTION_KEYS_MAX, VALUE_BYTES_MAX};
use walkdir::WalkDir;

use super::is_reserved;
use crate::failure::Failure;

/// Most files and folders that the search visits. Links can multiply a few folders into very many paths.
const ENTRIES_MAX: usize = 16 * TRANSACTION_KEYS_MAX;

/// Returns the path for each key.
pub fn find(folder: &Path, prefix: &[u8]) -> Result<BTreeMap<Bytes, PathBuf>, Failure> {
    let root = folder.canonicalize().map_err(|error| unusable(folder, error))?;
    let walk = WalkDir::new(folder).follow_links(true).min_depth(1).into_iter();
    let mut files = BTreeMap::new();
    for (visited, entry) in walk.filter_entry(|entry| !is_reserved(entry.file_name().as_bytes())).enumerate() {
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
            let relative = path.strip_prefix(folder).expect("the search begins at the folder");
            let key = Bytes::from([prefix, relative.as_os_str().as_bytes()].concat());
            check_key(&key).map_err(|error| unusable(path, error.message))?;
            files.insert(key, path.to_path_buf());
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

pub fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut content))
        .map_err(|error| unusable(path, error))?;
    if content.len() > VALUE_BYTES_MAX {
        let message = format!("{} has more than {VALUE_BYTES_MAX} bytes, the limit of a value", path.display());
        return Err(Failure::new(ErrorCode::ValueTooLarge.as_str(), message));
    }
    Ok(content)
}

pub fn unusable(path: &Path, why: impl Display) -> Failure {
    Failure::new("input", format!("{}: {why}", path.display()))
}
