//! Prints the result of a backup, as text or as JSON.

use bytes::BytesMut;
use raftkv_backup::{Backup, BackupError};
use serde_json::{Value, json};

use crate::output::{complain, emit, emit_json, error_json, local_error_json, sentence};
use crate::{Exit, output};

/// Prints the result: to standard error if standard output has the backup.
pub fn print(result: &Result<Backup, BackupError>, as_json: bool, to_stdout: bool) -> Exit {
    let exit = result.as_ref().map_or_else(exit_status, |_| Exit::Done);
    let said = match (result, as_json) {
        (Err(failure), false) => {
            complain(&explain(failure));
            return exit;
        }
        (Ok(stored), false) if to_stdout => {
            complain(&stored.to_string());
            return exit;
        }
        (Ok(stored), false) => {
            return output::confirm(emit(format!("{stored}\n").as_bytes()), &stored.to_string());
        }
        (Ok(stored), true) => backup_json(stored),
        (Err(failure), true) => failure_json(failure),
    };
    if to_stdout {
        let mut line = BytesMut::new();
        output::line(&mut line, &said);
        output::tell(&line);
        return exit;
    }
    let printed = emit_json(&said);
    match result {
        Ok(stored) => output::confirm(printed, &stored.to_string()),
        Err(_) => exit.max(printed),
    }
}

pub fn backup_json(backup: &Backup) -> Value {
    json!({
        "file": backup.file,
        "index": backup.index.0,
        "revision": backup.revision.0,
        "keys": backup.keys,
        "bytes": backup.bytes,
        "address": backup.address,
    })
}

pub fn exit_status(failure: &BackupError) -> Exit {
    match failure {
        BackupError::NoImage(error) => Exit::from(error),
        BackupError::Output(_) => Exit::Refused,
        BackupError::Node { .. } | BackupError::Interrupted => Exit::Unreachable,
    }
}

/// The failure as one sentence, with the way out.
pub fn explain(failure: &BackupError) -> String {
    match failure {
        _ if failure.is_unsupported() => {
            "the nodes run an older version of raftkv, which gives no backups; update them".to_string()
        }
        BackupError::NoImage(error @ raftkv_client::Error::Refused(_)) => {
            format!("{}: {}", error.code(), sentence(error))
        }
        BackupError::NoImage(error) => sentence(error),
        BackupError::Node { .. } | BackupError::Output(_) | BackupError::Interrupted => failure.to_string(),
    }
}

fn failure_json(failure: &BackupError) -> Value {
    let code = match failure {
        BackupError::NoImage(error) => return error_json(error),
        BackupError::Node { .. } => "node_failed",
        BackupError::Output(_) => "output",
        BackupError::Interrupted => "interrupted",
    };
    local_error_json(code, &explain(failure))
}
