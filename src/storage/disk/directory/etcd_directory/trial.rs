//! Tries the operations of a fence or a move before the first of them counts. Modes and mounts don't predict the result: access
//! lists, attributes, security modules and the layers of overlayfs decide, too.
//!
//! A trial moves nothing. It renames a name onto a folder that is not empty. The kernel notices that last, after it has checked the
//! rights and the file system. A kill leaves only the trial's folder, which etcd and raftkv ignore, and the next trial removes.
//!
//! The caller holds a lock, so that no other trial empties that folder meanwhile.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::fence::{NOTE_FILE, write_note};
use crate::directory::data_dir::create_directory;
use crate::directory::ownership::explained_error;
use crate::directory::replaced_directory::rename;
use crate::error::OpenError;

const TRIAL_FOLDER: &str = "raftkv-trial.new";
/// The target of the renames. A folder that gets another parent needs further rights, so the target lies one level down.
const TARGET: &str = "target";

/// Tries to create and remove a folder and a file in `parent`, and to move each of `names` that exists into a new folder there.
pub(super) fn try_changes(parent: &Path, names: &[&str]) -> Result<(), OpenError> {
    let folder = parent.join(TRIAL_FOLDER);
    let present =
        Vec::from_iter(names.iter().map(|name| parent.join(name)).filter(|path| path.symlink_metadata().is_ok()));
    let target = if present.is_empty() { folder.clone() } else { folder.join(TARGET) };
    remove_trial(&folder)?;
    let tried = try_moves(&present, &target);
    let removed = remove_trial(&folder);
    tried?;
    Ok(removed?)
}

fn try_moves(paths: &[PathBuf], target: &Path) -> Result<(), OpenError> {
    create_directory(target)?;
    write_note(&target.join(NOTE_FILE))?;
    paths.iter().try_for_each(|path| try_move(path, target))
}

fn try_move(path: &Path, target: &Path) -> Result<(), OpenError> {
    let Err(error) = fs::rename(path, target) else {
        // This file system replaces a folder that is not empty, against POSIX.
        return Ok(rename(target, path)?);
    };
    match error.kind() {
        ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists | ErrorKind::IsADirectory => Ok(()),
        ErrorKind::CrossesDevices => Err(OpenError::Configuration(format!(
            "{} can't be renamed on this file system, as in a layer of a container's image: {error}; copy the data directory \
             to a volume",
            path.display()
        ))),
        _ => Err(explained_error(path.parent().unwrap_or(path), "rename", path, error).into()),
    }
}

/// Removes only the trial's own names, so that it can never remove data.
fn remove_trial(folder: &Path) -> io::Result<()> {
    for folder in [&folder.join(TARGET), folder].into_iter().filter(|folder| folder.is_dir()) {
        let note = folder.join(NOTE_FILE);
        let removed = if note.exists() { fs::remove_file(note) } else { Ok(()) };
        removed
            .and_then(|()| fs::remove_dir(folder))
            .map_err(|error| explained_error(folder, "remove", folder, error))?;
    }
    Ok(())
}
