//! Explains why this process may not use a file of a data directory: it names the owner, and the command that repairs it. All of
//! this only words an error, so it may follow links.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use raftkv_base::words;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getuid};

use super::accounts::describe_user;
use crate::disk::file_error;
use crate::error::OpenError;

/// Like [`file_error`] for a `path` in `data_dir`. A denial also gets its explanation.
pub(crate) fn explained_error(data_dir: &Path, doing: &'static str, path: &Path, error: io::Error) -> io::Error {
    let is_denial = error.kind() == ErrorKind::PermissionDenied;
    let source = match is_denial.then(|| explain_denial(data_dir, path)).flatten() {
        Some(explanation) => io::Error::new(error.kind(), format!("{error}; {explanation}")),
        None => error,
    };
    file_error(doing, path.display().to_string(), source)
}

/// Refuses a folder that this process can't look into. Tests for single names would take such a folder for an empty one.
pub(crate) fn check_readable(data_dir: &Path, folder: &Path) -> Result<(), OpenError> {
    refuse_denial(data_dir, "read", folder, folder.join(".").read_dir().map(drop))
}

/// Refuses a folder whose names this process can't change.
pub(crate) fn check_writable(data_dir: &Path, folder: &Path) -> Result<(), OpenError> {
    if !folder.is_dir() {
        return Ok(());
    }
    refuse_denial(data_dir, "write to", folder, try_write(folder))
}

/// Asks the kernel whether this thread may create names in `folder`. Leaves no name behind.
pub(crate) fn try_write(folder: &Path) -> io::Result<()> {
    // `access` asks for the real user, who stays root while a thread has the rights of another one.
    #[cfg(target_os = "linux")]
    if geteuid() != getuid() {
        use rustix::fs::{Mode, OFlags, open};
        // The kernel checks the rights before it notices a full disk, or a file system without such files.
        return match open(folder, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()) {
            Err(error @ (Errno::ACCESS | Errno::PERM | Errno::ROFS)) => Err(error.into()),
            _ => Ok(()),
        };
    }
    Ok(access(folder, Access::WRITE_OK)?)
}

/// The later use of the folder reports each other error.
fn refuse_denial(data_dir: &Path, doing: &'static str, folder: &Path, result: io::Result<()>) -> Result<(), OpenError> {
    match result {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(OpenError::Configuration(explained_error(data_dir, doing, folder, error).to_string()))
        }
        _ => Ok(()),
    }
}

/// Why this process may not use `path` in `data_dir`, and the repair. `None`: neither an owner nor a mode is the cause.
pub fn explain_denial(data_dir: &Path, path: &Path) -> Option<String> {
    let (obstacle, about) = find_obstacle(&path::absolute(path).ok()?)?;
    let data_dir = real_path(data_dir)?;
    let own = geteuid().as_raw();
    let facts = format!(
        "{} belongs to {} and has mode {:03o}, and this process runs as {}",
        obstacle.display(),
        describe_user(about.uid()),
        about.mode() & 0o7777,
        describe_user(own)
    );
    Some(format!("{facts}; {}", repair(&data_dir, &real_path(&obstacle)?, &about)))
}

/// The file or directory whose owner or mode denies the access to `path`.
fn find_obstacle(path: &Path) -> Option<(PathBuf, Metadata)> {
    let mut visible = path.ancestors().filter_map(|path| Some((path.to_path_buf(), path.metadata().ok()?)));
    let (deepest, about) = visible.next()?;
    if is_denied(&deepest, &about) {
        return Some((deepest, about));
    }
    // A rename and a removal need the right to write the directory.
    visible.next().filter(|(directory, about)| deepest == path && is_denied(directory, about))
}

fn is_denied(path: &Path, about: &Metadata) -> bool {
    let search = if about.is_dir() { Access::EXEC_OK } else { Access::EXISTS };
    let own = geteuid();
    // `access` asks for the real user, who stays root while a thread has the rights of another one.
    if own != getuid() {
        let needed = if about.is_dir() { 0o700 } else { 0o600 };
        return about.uid() != own.as_raw() || about.mode() & needed != needed;
    }
    access(path, Access::READ_OK | Access::WRITE_OK | search) == Err(Errno::ACCESS)
}

/// Both paths have no links, because `chown -R` does not follow one.
fn repair(data_dir: &Path, obstacle: &Path, about: &Metadata) -> String {
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    if obstacle != data_dir && data_dir.starts_with(obstacle) {
        // Other programs may need this directory as it is.
        if obstacle.join(".").metadata().is_err() {
            return format!("let this user pass that directory, for example with: chmod o+x {}", shell_word(obstacle));
        }
        return format!("as root, run: install -d -o {user} -g {group} -m 700 {}", shell_word(data_dir));
    }
    // A link can lead out of the data directory.
    let repaired = shell_word(if obstacle.starts_with(data_dir) { data_dir } else { obstacle });
    if about.uid() == user {
        return format!("run: chmod -R u+rwX {repaired}");
    }
    if about.is_file() && about.nlink() > 1 {
        return "the file has other names too, so replace it by a copy of this user".to_string();
    }
    let chown = format!("chown -R {user}:{group} {repaired}");
    match data_dir.metadata().map(|about| about.uid()) {
        Ok(owner) if owner != user => {
            format!("work as {}, or if the node is to run as this user, run as root: {chown}", describe_user(owner))
        }
        _ => format!("as root, run: {chown}"),
    }
}

/// The absolute path without links, also if its end is missing or hidden.
fn real_path(path: &Path) -> Option<PathBuf> {
    let path = path::absolute(path).ok()?;
    path.ancestors().find_map(|start| {
        let mut real = start.canonicalize().ok()?;
        real.extend(path.strip_prefix(start).ok()?);
        Some(real)
    })
}

/// Quotes `path` if a shell would not read it as one word.
pub(super) fn shell_word(path: &Path) -> String {
    words::shell_word(&path.to_string_lossy())
}
