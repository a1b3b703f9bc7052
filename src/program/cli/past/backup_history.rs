//! `raftkv history --from-backup`: the versions of one key in a backup, and the gaps between them. It asks no cluster.

use std::ops::ControlFlow;
use std::path::Path;

use bytes::BytesMut;
use raftkv_api::RecordParts;
use raftkv_api::past::{Author, KeyVersion};
use raftkv_backup::BackupFile;
use raftkv_backup::continuous::{RestoreWindow, key_history};
use raftkv_wire::{Quotes, key_text};
use serde_json::json;

use super::history::VersionTable;
use crate::backup::file::{Refusal, TerminalObserver, is_directory, open_backup};
use crate::backup::key_args::KeyArgs;
use crate::backup::restore_points::point_text;
use crate::backup::verify::{gap_cause, gap_json};
use crate::output::{Format, emit, emit_part, print_error};
use crate::{Exit, output};

const NO_VERSION: &str = "the backup has no version of this key; name one exact key, with the home of its user";

pub fn print(path: &Path, keys: &KeyArgs, key: &[u8], limit: usize, format: Format) -> Result<Exit, Refusal> {
    // Without a cluster, the command can't learn the home of its user.
    print_error(&format!(
        "showing the stored key {}; if your user has a home, put that prefix before the key",
        key_text(key, Quotes::IfNeeded)
    ));
    if !is_directory(path) {
        return print_file(open_backup(path, None, keys)?, key, format);
    }
    let history = key_history(path, keys.keyring(), key, limit, &TerminalObserver)?;
    let windows = &history.restore_windows;
    if let ControlFlow::Break(exit) = print_windows(windows, limit, format) {
        return Ok(exit);
    }
    if windows.iter().all(|window| window.versions.is_empty()) {
        print_error(NO_VERSION);
    }
    if let Some((first, last)) = windows.first().zip(windows.last()) {
        print_error(&format!("the backup reaches from {} to {}", point_text(first.from), point_text(last.to)));
    }
    history.unfinished.iter().for_each(|why| print_error(&format!("warning: changes may be missing: {why}")));
    history.damage.iter().for_each(|fault| print_error(&format!("damage may hide changes: {fault}")));
    Ok(if history.damage.is_empty() { Exit::Done } else { Exit::Refused })
}

/// Prints the newest version first.
fn print_windows(windows: &[RestoreWindow], mut left: usize, format: Format) -> ControlFlow<Exit> {
    let mut table = VersionTable::new(format);
    table.fit(windows.iter().flat_map(|window| &window.versions));
    for (at, window) in windows.iter().enumerate().rev() {
        for version in window.versions.iter().take(left) {
            emit_part(&table.lines(std::slice::from_ref(version)))?;
            left -= 1;
        }
        if at == 0 || left == 0 {
            break;
        }
        emit_part(&gap_line(&windows[at - 1], window, format))?;
    }
    emit_part(&table.lines(&[]))
}

fn gap_line(earlier: &RestoreWindow, later: &RestoreWindow, format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    if format == Format::Json {
        output::line(&mut out, &json!({ "gap": gap_json(earlier, later) }));
    } else {
        let [from, to] = [earlier.to, later.from].map(point_text);
        out.extend_from_slice(format!("gap from {from} to {to}: {}\n", gap_cause(earlier, later).1).as_bytes());
    }
    out
}

fn print_file(BackupFile { name, mut image, .. }: BackupFile, key: &[u8], format: Format) -> Result<Exit, Refusal> {
    let mut version = None;
    let mut find = |record: RecordParts<'_>| {
        if record.key == key {
            let value = Some(record.value.to_vec().into());
            version = Some(KeyVersion { revision: record.mod_revision, date_ms: None, author: Author::Unknown, value });
        }
    };
    while image.next(&mut find).map_err(|error| Refusal::new(&name, error))? {}
    let exit = emit(&VersionTable::new(format).lines(version.as_slice()));
    if version.is_none() {
        print_error(NO_VERSION);
    }
    print_error(&format!(
        "{name} has only one moment; a directory of raftkv backup --follow has each change and its author"
    ));
    Ok(exit)
}
