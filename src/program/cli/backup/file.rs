//! Opens the backup that an argument names, for `backup --from`, `verify`, `restore`, `export`, `diff` and `revert`.

use std::io;
use std::io::IsTerminal;
use std::path::Path;

use raftkv_backup::continuous::SearchPurpose;
use raftkv_backup::{BackupFile, BackupInput, ProgressReporter, ReadError, ReadObserver};
use raftkv_disk::ImageError;

use super::key_args::KeyArgs;
use super::restore_points;
use crate::input::interrupt;
use crate::output::print_error;
use crate::output::progress::Progress;
use crate::when::When;

/// Why a command can't use a backup, or the destination of its data.
pub struct Refusal {
    /// The stable code in the output of `--json`.
    pub code: &'static str,
    /// A sentence that names the file.
    pub message: String,
}

impl Refusal {
    pub fn new(name: &str, error: ImageError) -> Refusal {
        ReadError::in_file(name, error).into()
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Refusal {
        Refusal { code: code_of(&error), message: error.to_string() }
    }
}

/// The stable code in the output of `--json`.
pub fn code_of(error: &ReadError) -> &'static str {
    match error {
        ReadError::Image { source: ImageError::Unsuitable(_), .. } => "no_backup",
        ReadError::Image { source: ImageError::Damaged { .. }, .. }
        | ReadError::ChainWithoutBase { .. }
        | ReadError::DivergedBase { .. }
        | ReadError::Changes(_) => "damaged",
        ReadError::Image { source: ImageError::Io(_), .. }
        | ReadError::Decryption(_)
        | ReadError::IsDirectory { .. }
        | ReadError::Conversion { .. }
        | ReadError::Listing(_)
        | ReadError::NoBase { .. } => "input",
        ReadError::Interrupted => "interrupted",
    }
}

/// Shows the progress of a read on standard error, and interrupts the read after a signal.
pub struct TerminalObserver;

impl ReadObserver for TerminalObserver {
    fn begin_task(&self, task: &'static str) -> ProgressReporter {
        let mut progress = Progress::new(task);
        Box::new(move |done, total| progress.at(done, total))
    }

    fn is_interrupted(&self) -> bool {
        interrupt::has_come()
    }
}

/// `-` is standard input, even if a directory has this name.
pub fn is_directory(path: &Path) -> bool {
    path != Path::new("-") && path.is_dir()
}

/// [`open_for`] a command that reads only keys.
pub fn open_backup(path: &Path, when: Option<When>, keys: &KeyArgs) -> Result<BackupFile, Refusal> {
    open_for(SearchPurpose::Keys, path, when, keys, &std::env::temp_dir())
}

/// Opens a file, or builds the state at `when` from the directory of a continuous backup.
pub fn open_for(
    purpose: SearchPurpose,
    path: &Path,
    when: Option<When>,
    keys: &KeyArgs,
    temporary_folder: &Path,
) -> Result<BackupFile, Refusal> {
    let name = path.display().to_string();
    if is_directory(path) {
        let (store, position) = restore_points::find(path, when, keys, purpose)?;
        return Ok(BackupFile::from_state(name, &store, position)?);
    }
    if when.is_some() && (path == Path::new("-") || path.exists()) {
        let message = format!("{name} has only one moment; --to needs a directory of raftkv backup --follow");
        return Err(Refusal { code: "refused", message });
    }
    let file = BackupFile::open(input(path)?, &mut keys.keyring(), temporary_folder, &TerminalObserver)?;
    for warning in file.etcd.iter().flat_map(|etcd| &etcd.warnings) {
        print_error(&format!("{}: {warning}", file.name));
    }
    Ok(file)
}

/// The file at `path`, or standard input for `-`.
fn input(path: &Path) -> Result<BackupInput, Refusal> {
    if path != Path::new("-") {
        return Ok(BackupInput::from_file(path.display().to_string(), path)?);
    }
    if io::stdin().is_terminal() {
        let message = "standard input is a terminal; name a file, or send one through a pipe".to_string();
        return Err(Refusal { code: "input", message });
    }
    Ok(BackupInput::from_stream("standard input".to_string(), Box::new(io::stdin()))?)
}
