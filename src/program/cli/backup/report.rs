//! Prints the result of a backup, as text or as JSON.

use bytes::BytesMut;
use raftkv_backup::{Backup, BackupError};
use raftkv_base::counted;
use serde_json::{Value, json};

use super::file::{Refusal, code_of};
use crate::output::readable::Style;
use crate::output::{emit, emit_json, error_json, local_error_json, print_error, sentence};
use crate::{Exit, output};

/// Prints the result: to standard error if standard output has the backup.
pub fn print(result: &Result<Backup, BackupError>, as_json: bool, to_stdout: bool) -> Exit {
    let exit = result.as_ref().map_or_else(exit_status, |_| Exit::Done);
    for warning in result.iter().flat_map(|stored| &stored.warnings) {
        print_error(warning);
    }
    let said = match (result, as_json) {
        (Err(failure), false) => {
            print_error(&explain(failure));
            return exit;
        }
        (Ok(stored), false) if to_stdout => {
            print_error(&summary(stored, Style::for_stderr()));
            return exit;
        }
        (Ok(stored), false) => {
            let line = summary(stored, Style::for_stdout()) + "\n";
            return output::confirm(emit(line.as_bytes()), &stored.to_string());
        }
        (Ok(stored), true) => backup_json(stored),
        (Err(failure), true) => failure_json(failure),
    };
    if to_stdout {
        tell_json(&said);
        return exit;
    }
    let printed = emit_json(&said);
    match result {
        Ok(stored) => output::confirm(printed, &stored.to_string()),
        Err(_) => exit.max(printed),
    }
}

fn summary(backup: &Backup, style: Style) -> String {
    let Backup { file, index, revision, .. } = backup;
    let keys = counted(backup.keys, "key", "keys");
    format!("{file}: backup after entry {index}, revision {revision}, {keys}, {}", style.exact_size(backup.bytes))
}

/// Like [`print()`], for a backup of `--from` that can't be opened.
pub fn print_refusal(Refusal { code, message }: &Refusal, as_json: bool, to_stdout: bool) -> Exit {
    if !as_json {
        print_error(message);
    } else if to_stdout {
        tell_json(&local_error_json(code, message));
    } else {
        emit_json(&local_error_json(code, message));
    }
    Exit::Refused
}

fn tell_json(object: &Value) {
    let mut line = BytesMut::new();
    output::line(&mut line, object);
    output::tell(&line);
}

pub fn backup_json(backup: &Backup) -> Value {
    let mut object = json!({
        "file": backup.file,
        "index": backup.index.0,
        "revision": backup.revision.0,
        "keys": backup.keys,
        "bytes": backup.bytes,
        "address": backup.address,
    });
    if !backup.warnings.is_empty() {
        object["warnings"] = json!(backup.warnings);
    }
    object
}

pub fn exit_status(failure: &BackupError) -> Exit {
    match failure {
        BackupError::NoImage(error) => Exit::from(error),
        BackupError::Input(_) | BackupError::Output(_) => Exit::Refused,
        BackupError::Node { .. } | BackupError::Interrupted => Exit::Unreachable,
    }
}

/// The failure as one sentence, with the way out.
pub fn explain(failure: &BackupError) -> String {
    match failure {
        BackupError::NoImage(error @ raftkv_client::Error::Refused(_)) => {
            format!("{}: {}", error.code(), sentence(error))
        }
        BackupError::NoImage(error) => sentence(error),
        BackupError::Node { .. } | BackupError::Input(_) | BackupError::Output(_) | BackupError::Interrupted => {
            failure.to_string()
        }
    }
}

fn failure_json(failure: &BackupError) -> Value {
    let code = match failure {
        BackupError::NoImage(error) => return error_json(error),
        BackupError::Node { .. } => "node_failed",
        BackupError::Input(error) => code_of(error),
        BackupError::Output(_) => "output",
        BackupError::Interrupted => "interrupted",
    };
    local_error_json(code, &explain(failure))
}
