//! Finds the TTL that an export has noted for a file, so that the import of this file makes no permanent key.
//!
//! The manifest may be in any folder above the file, because an import may name a part of an export, or a folder of exports.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::Mode;

use super::manifest::{self, Manifest};
use super::source_files::unusable;
use crate::failure::Failure;

/// The manifest of each folder that was searched.
#[derive(Default)]
pub struct ExportedTtls(HashMap<PathBuf, Option<Manifest>>);

impl ExportedTtls {
    /// `file` is a path without links.
    pub fn of_file(&mut self, file: &Path) -> Result<Option<Duration>, Failure> {
        for folder in file.ancestors().skip(1) {
            if !self.0.contains_key(folder) {
                self.0.insert(folder.to_path_buf(), read_manifest(folder)?);
            }
            if let Some(manifest) = &self.0[folder] {
                let path = file.strip_prefix(folder).expect("the folder is an ancestor");
                return Ok(manifest.ttl(path.as_os_str().as_bytes()));
            }
        }
        Ok(None)
    }
}

fn read_manifest(folder: &Path) -> Result<Option<Manifest>, Failure> {
    // In a shared folder such as /tmp, any user could place a manifest, and so let the imported keys expire.
    if folder.metadata().is_ok_and(|found| Mode::from_raw_mode(found.mode()).contains(Mode::SVTX)) {
        return Ok(None);
    }
    let path = folder.join(manifest::NAME);
    match std::fs::read(&path) {
        Ok(bytes) => Manifest::decode(&bytes).map(Some).ok_or_else(|| {
            unusable(&path, "this list of exported files and their TTLs is damaged; export again, or remove it")
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(unusable(
            &path,
            "you may not read this list of exported files, and the import needs its TTLs; import as its owner, or let the owner \
             export again once you may read all exported files. If no key expires, you can also import a copy without the list",
        )),
        Err(error) => Err(unusable(&path, error)),
    }
}
