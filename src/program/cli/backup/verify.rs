//! `raftkv verify`: checks every byte of backups, without a cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use raftkv_backup::continuous::{Continuity, GapCause, RestoreWindow, Verification};
use raftkv_backup::{BackupFile, FromEtcd, ReadError, backups_in, continuous};
use raftkv_base::counted;
use raftkv_disk::SnapshotAbout;
use serde_json::{Value, json};

use super::file::{Refusal, TerminalObserver, is_directory, open_backup};
use super::key_args::KeyArgs;
use super::restore_points::{point_json, point_text};
use crate::Exit;
use crate::output::progress::Progress;
use crate::output::readable::Style;
use crate::output::{emit, emit_json, local_error_json, print_error};

/// Checks every byte of backups, without a cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv verify monday.backup
  raftkv verify --key-file backup.key /backups/*
  raftkv verify /var/backups/changes         the moments that a directory of backup --follow can restore
  ssh otherhost cat monday.backup | raftkv verify -

Exit status: 0 all files are intact, 1 a file is damaged, can't be read, or is no backup.")]
pub struct VerifyArgs {
    /// Files that raftkv backup has written, directories of backup --every or --follow, or snapshots of etcd; - reads
    /// standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    #[command(flatten)]
    keys: KeyArgs,

    /// Print one line of JSON for each file
    #[arg(long)]
    json: bool,
}

pub fn run(args: VerifyArgs) -> Exit {
    let report = |path: &PathBuf| {
        let said = if is_directory(path) { verify_directory(path, &args) } else { verify_file(path, &args) };
        said.unwrap_or_else(|unreadable| fail(path, &unreadable, args.json))
    };
    args.files.iter().map(report).max().unwrap_or(Exit::Usage)
}

fn verify_file(path: &Path, args: &VerifyArgs) -> Result<Exit, Refusal> {
    let mut file = open_backup(path, None, &args.keys)?;
    let mut progress = Progress::new("verify");
    file.verify(|done, total| {
        progress.at(done, total);
        Ok(())
    })?;
    drop(progress);
    Ok(say(&file, args.json))
}

fn say(BackupFile { name, image, etcd, .. }: &BackupFile, json: bool) -> Exit {
    let (head, about, bytes) = (image.head(), image.about(), image.bytes_read());
    if let Some(etcd) = etcd {
        return say_of_etcd(name, about, etcd, json);
    }
    let SnapshotAbout { last, revision, records, members, .. } = about;
    if json {
        return emit_json(&json!({
            "file": name,
            "ok": true,
            "cluster": head.cluster_name,
            "cluster_id": members.1.cluster.to_string(),
            "taken_ms": head.taken_ms,
            "index": last.index.0,
            "revision": revision.0,
            "keys": records,
            "bytes": bytes,
        }));
    }
    let style = Style::for_stdout();
    let taken = style.date(head.taken_ms);
    let keys = counted(*records, "key", "keys");
    let line = format!(
        "{name}: intact; cluster {}, {taken}, index {}, revision {revision}, {keys}, {}",
        head.cluster_name,
        last.index,
        style.size(bytes)
    );
    emit(format!("{}\n", raftkv_wire::sentence(&line)).as_bytes())
}

/// A snapshot of etcd states neither its cluster nor its time.
fn say_of_etcd(name: &str, about: &SnapshotAbout, FromEtcd { leases, warnings }: &FromEtcd, json: bool) -> Exit {
    let SnapshotAbout { revision, records, .. } = about;
    if json {
        return emit_json(&json!({
            "file": name,
            "ok": true,
            "format": "etcd",
            "revision": revision.0,
            "keys": records,
            "leases": leases,
            "warnings": warnings,
        }));
    }
    let (keys, leases) = (counted(*records, "key", "keys"), counted(*leases, "lease", "leases"));
    let line = format!("{name}: intact; snapshot of etcd, revision {revision}, {keys}, {leases}");
    emit(format!("{}\n", raftkv_wire::sentence(&line)).as_bytes())
}

fn fail(path: &Path, Refusal { code, message }: &Refusal, json: bool) -> Exit {
    if json {
        let mut object = local_error_json(code, message);
        object["file"] = json!(path.display().to_string());
        object["ok"] = json!(false);
        emit_json(&object);
    } else {
        print_error(message);
    }
    Exit::Refused
}

/// Gaps don't make the command fail, because nothing can repair them.
fn verify_directory(path: &Path, args: &VerifyArgs) -> Result<Exit, Refusal> {
    let verification = match continuous::verify(path, args.keys.keyring(), &TerminalObserver) {
        Err(ReadError::NoBase { name }) => {
            let message =
                format!("{name} is a directory without a base of raftkv backup --follow, and without a file *.backup");
            return verify_files_in(path, args)?.ok_or(Refusal { code: "input", message });
        }
        result => result?,
    };
    let name = path.display().to_string();
    let printed = if args.json {
        emit_json(&directory_json(&name, &verification))
    } else {
        emit(directory_text(&name, &verification).as_bytes())
    };
    Ok(printed.max(if verification.damage.is_empty() { Exit::Done } else { Exit::Refused }))
}

/// Checks each backup, such as those of `backup --every`. `None`: the directory has no such file.
fn verify_files_in(directory: &Path, args: &VerifyArgs) -> Result<Option<Exit>, Refusal> {
    let files = backups_in(directory).map_err(ReadError::Listing)?;
    let report = |file: &PathBuf| verify_file(file, args).unwrap_or_else(|refusal| fail(file, &refusal, args.json));
    Ok(files.iter().map(report).max())
}

fn directory_text(name: &str, verification: &Verification) -> String {
    let verdict = if verification.damage.is_empty() { "intact" } else { "damaged" };
    let restore_windows = counted(verification.restore_windows.len() as u64, "span", "spans");
    let mut lines = vec![format!("{name}: {verdict}; continuous backup with {restore_windows}")];
    for (at, window) in verification.restore_windows.iter().enumerate() {
        if let Some(earlier) = verification.restore_windows[..at].last() {
            lines.push(format!("gap: {}", gap_cause(earlier, window).1));
        }
        let RestoreWindow { cluster_name, cluster, .. } = window;
        let [from, to] = [window.from, window.to].map(point_text);
        let bases = counted(window.bases, "base", "bases");
        lines.push(format!("span: {from} to {to}, {bases}, cluster {cluster_name} ({cluster})"));
    }
    lines.extend(verification.damage.iter().map(|fault| format!("damage: {fault}")));
    lines.extend(verification.unfinished.iter().map(|why| format!("note: {why}, as after a kill or during a write")));
    lines.iter().map(|line| format!("{}\n", raftkv_wire::sentence(line))).collect()
}

fn directory_json(name: &str, verification: &Verification) -> Value {
    let window = |window: &RestoreWindow| {
        json!({
            "cluster": window.cluster_name,
            "cluster_id": window.cluster.to_string(),
            "from": point_json(window.from),
            "to": point_json(window.to),
            "bases": window.bases,
        })
    };
    let gaps = verification.restore_windows.array_windows().map(|[earlier, later]| gap_json(earlier, later));
    json!({
        "file": name,
        "ok": verification.damage.is_empty(),
        "format": "continuous",
        "spans": verification.restore_windows.iter().map(window).collect::<Vec<_>>(),
        "gaps": gaps.collect::<Vec<_>>(),
        "damage": verification.damage.iter().map(ReadError::to_string).collect::<Vec<_>>(),
        "unfinished": verification.unfinished.iter().map(ReadError::to_string).collect::<Vec<_>>(),
    })
}

pub fn gap_json(earlier: &RestoreWindow, later: &RestoreWindow) -> Value {
    let mut gap = json!({ "after": point_json(earlier.to), "before": point_json(later.from), "cause": gap_cause(earlier, later).0 });
    if let GapCause::Missed(continuity) = earlier.gap_before(later) {
        gap["continuity"] = json!(match continuity {
            Continuity::Proven => "proven",
            Continuity::Unproven => "unproven",
            Continuity::Contradicted => "contradicted",
        });
    }
    gap
}

/// The cause of the gap between two restore windows, for programs and for people.
pub fn gap_cause(earlier: &RestoreWindow, later: &RestoreWindow) -> (&'static str, &'static str) {
    match earlier.gap_before(later) {
        GapCause::Successor => ("another_cluster", "a restore or a recovery has replaced the cluster"),
        GapCause::AnotherCluster => {
            ("another_cluster", "an older version of the service has gone on with another cluster")
        }
        GapCause::Missed(Continuity::Proven) => ("missed", "the service has missed changes"),
        GapCause::Missed(Continuity::Unproven) => {
            ("missed", "the service has missed changes, and the continuity is unproven; see raftkv manual backups#gaps")
        }
        GapCause::Missed(Continuity::Contradicted) => {
            ("missed", "the later data has another history, as after a start on old copies of the data directories")
        }
        GapCause::Lost => ("lost", "changes are damaged or missing"),
    }
}
