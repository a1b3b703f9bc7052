//! `raftkv backup --format etcd`: chooses the folder of the temporary files, and converts an existing backup.

use std::path::{Path, PathBuf};

use raftkv_backup::new_file::{NewFile, folder_of};
use raftkv_backup::{BackupError, EtcdOutput};

use super::file::{TerminalObserver, open_for};
use super::{BackupArgs, finish, report};
use crate::Exit;
use crate::input::interrupt::Interrupt;
use crate::output::destination::{self, Destination};

pub const NO_ENCRYPTION: &str = "etcd's format has no encryption, but an option or a variable names a key; remove it, or make an \
                                 encrypted backup, and convert it later with --from";

/// The folder of the new file may hold these data anyway, and `/tmp` is often small.
fn temporary_folder(args: &BackupArgs, destination: &Destination) -> PathBuf {
    match &args.file {
        Some(file) if !destination.is_stream() => folder_of(file).to_path_buf(),
        _ => std::env::temp_dir(),
    }
}

pub fn output(args: &BackupArgs, destination: &Destination, file: NewFile) -> EtcdOutput<'static> {
    let temporary_folder = temporary_folder(args, destination);
    EtcdOutput { file, name: destination.name(), temporary_folder, observer: &TerminalObserver }
}

pub fn convert(args: &BackupArgs, source: &Path, destination: &Destination) -> Exit {
    // Before the signals are caught, so that they still end a prompt for a passphrase.
    let folder = temporary_folder(args, destination);
    let backup = match open_for(args.users.purpose(), source, args.to, &args.encryption, &folder) {
        Ok(backup) => backup,
        Err(refusal) => {
            destination::give_up();
            return report::print_refusal(&refusal, args.json, destination.shares_stdout());
        }
    };
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let file = destination.open(args.if_exists()).map_err(BackupError::from);
    let result = file.and_then(|file| backup.save_for_etcd(output(args, destination, file)));
    finish(args, destination, &result, &interrupt)
}
