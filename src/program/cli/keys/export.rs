//! `raftkv export`: writes keys and values as text, as of one moment. `folder::export` writes them as files.
//!
//! Each line stores one key: as a `PUT` command, which `raftkv import`, `raftkv client` and every node accept, or as an
//! object with `--json`. The records come from an image of one node, from a scan, or from a backup file.
//!
//! If the export fails half-way, its last line in a stream is an error (`ERR ...`, or an object with `error`). No reader
//! accepts this line, so `raftkv export | raftkv import` does not take a part of the data for all of it. A killed export
//! can't write that line. So each write stops short of a line end, and the import sees a cut line.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use clap::Args;
use raftkv_api as api;
use raftkv_api::{ErrorCode, KeyRange, RecordParts, Scan};
use raftkv_backup::BackupFile;
use raftkv_backup::new_file::{IfExists, NewFile};
use raftkv_base::{Revision, counted};
use raftkv_client::{Client, Error};
use raftkv_disk::records_of_chunk;
use raftkv_wire::Quotes;
use rustix::fs::{FileType, fstat};
use serde_json::json;

use crate::access::own;
use crate::arguments::client::{PrefixFlag, TransferArgs};
use crate::backup::file::{Refusal, open_backup};
use crate::backup::key_args::KeyArgs;
use crate::failure::{Failure, run_interruptible};
use crate::folder::export::{ExportedFiles, FolderExport};
use crate::input::interrupt::Interrupt;
use crate::output::destination::{self, Destination};
use crate::output::progress::{Progress, Waiting};
use crate::output::readable::Style;
use crate::output::{Format, emit, print_error};
use crate::when::When;
use crate::{Exit, output};

/// Writes all keys and values as text or as files, as of one moment
#[derive(Args, Debug)]
#[command(after_help = "\
Each line is a command: PUT key value. raftkv import, raftkv client and netcat read these lines. The export omits \
the writes that arrive while it runs.

Examples:
  raftkv export > data.txt
  raftkv export users/ --json | jq -r .key
  raftkv export | raftkv import --server other:5001      copies all keys to another cluster
  raftkv export --from monday.backup --output monday.txt
  raftkv export config/ --dir /etc/app --delete          one file for each key

Exit status: 0 done, 1 refused, or the output can't be written, 3 unreachable. After an error, the last line on standard \
output begins with ERR, and raftkv import refuses it.")]
pub struct ExportArgs {
    #[command(flatten)]
    servers: TransferArgs,

    /// Only keys that start with this prefix [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,

    #[command(flatten)]
    _prefix_flag: PrefixFlag,

    /// Write each key as a line of JSON: {"key": "...", "value": "..."}. Bytes that are not UTF-8 appear as {"hex":
    /// "..."}
    #[arg(long)]
    json: bool,

    /// Write to this new file. It gets its name when it is complete [default: standard output]
    #[arg(short, long, value_name = "FILE", group = "destination")]
    output: Option<PathBuf>,

    /// Write each value to a file in this directory. The file's path is the key without PREFIX
    #[arg(long, value_name = "DIR", group = "destination")]
    dir: Option<PathBuf>,

    /// With --dir: also remove the files of deleted keys, if an export has written them
    #[arg(long, requires = "dir", conflicts_with = "output")]
    delete: bool,

    /// Replace the file if it exists. With --dir: also replace files that no export has written, and let
    /// --delete remove the last files
    #[arg(long, requires = "destination")]
    force: bool,

    /// Read this file or directory of raftkv backup, and ask no cluster. `-` reads standard input
    #[arg(long, value_name = "BACKUP")]
    from: Option<PathBuf>,

    /// With a directory of backup --follow: the moment, as a revision, a duration such as 10m, or a date [default: the latest]
    #[arg(long, value_name = "WHEN", requires = "from")]
    to: Option<When>,

    #[command(flatten)]
    keys: KeyArgs,
}

impl ExportArgs {
    pub fn reads_backup(&self) -> bool {
        self.from.is_some()
    }
}

/// The file of `--from`.
type Opened = Result<BackupFile, Refusal>;

/// Why an export ends early.
enum ExportError {
    /// The records can't be read.
    Source(Error),
    /// The text can't be written.
    Sink(io::Error),
}

impl From<Error> for ExportError {
    fn from(error: Error) -> ExportError {
        ExportError::Source(error)
    }
}

impl From<Refusal> for ExportError {
    fn from(Refusal { message, .. }: Refusal) -> ExportError {
        ExportError::Source(Error::Refused(api::Error::new(ErrorCode::BadArguments, message)))
    }
}

pub fn run(args: ExportArgs) -> Exit {
    if args.from.is_none() && args.keys.is_given() {
        print_error(
            "an export is plain text; --passphrase, --passphrase-file and --key-file only decrypt the backup that --from names; \
             raftkv backup writes encrypted files",
        );
        return Exit::Usage;
    }
    if let Some(path) = &args.dir {
        return export_folder(path, &args);
    }
    let destination = Destination::claim(args.output.as_deref().unwrap_or(Path::new("-")));
    // Before the signals are caught, so that they still end a prompt for a passphrase.
    let backup = args.from.as_ref().map(|path| open_backup(path, args.to, &args.keys));
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let if_exists = if args.force { IfExists::Replace } else { IfExists::Refuse };
    let exit = match destination.open(if_exists) {
        Ok(file) => export(&args, backup, &interrupt, &destination, file),
        Err(error) => refused(&error),
    };
    interrupt.reraise();
    exit
}

fn export_folder(path: &Path, args: &ExportArgs) -> Exit {
    let prefix = args.prefix.as_bytes();
    let export = FolderExport { path, prefix, delete: args.delete, force: args.force, json: args.json };
    let backup = args.from.as_ref().map(|path| open_backup(path, args.to, &args.keys)).transpose();
    let opened = backup.map_err(Failure::from).and_then(|backup| Ok((backup, export.lock()?)));
    run_interruptible(opened, args.json, |(backup, folder), interrupt| {
        let files = match backup {
            Some(backup) => ExportedFiles::from_backup(backup, prefix)?,
            None => ExportedFiles::from_cluster(&mut args.servers.client(interrupt), prefix)?,
        };
        export.write(&folder, &files)
    })
}

fn refused(error: &io::Error) -> Exit {
    destination::give_up();
    print_error(&error.to_string());
    Exit::Refused
}

fn why(error: &Error) -> String {
    match error {
        Error::Interrupted => "interrupted".to_string(),
        error if output::is_from_older_node(error) => {
            "the nodes run an older version of raftkv, which gives no exports; update them".to_string()
        }
        error => format!("{}: {}", error.code(), output::sentence(error)),
    }
}

fn export(
    args: &ExportArgs,
    backup: Option<Opened>,
    interrupt: &Interrupt,
    destination: &Destination,
    mut file: NewFile,
) -> Exit {
    // A bar would disturb a pager, or the text itself on a terminal.
    let is_file = || fstat(io::stdout()).is_ok_and(|found| FileType::from_raw_mode(found.st_mode).is_file());
    let has_bar = !destination.is_terminal() && (!destination.is_stdout() || is_file());
    let mut text = Text::new(&mut file, args.json);
    let exported = text.write_all(args, backup, interrupt, has_bar.then(|| Progress::new("export")));
    let revision = match exported {
        Ok(revision) => revision,
        Err(ExportError::Sink(error)) => return unwritten(&error, destination),
        Err(ExportError::Source(error)) if destination.is_stream() => {
            text.end_with(&error, if args.json { Format::Json } else { Format::Text });
            // With both streams in one file, the last line has the reason.
            if text.keys == 0 && matches!(error, Error::Refused(_)) {
                print_error(&why(&error));
            } else {
                print_error(&format!("incomplete after {}: {}", counted(text.keys, "key", "keys"), why(&error)));
            }
            return Exit::from(&error);
        }
        Err(ExportError::Source(error)) => {
            destination::give_up();
            print_error(&format!("{}; no file was written", why(&error)));
            return Exit::from(&error);
        }
    };
    let Text { keys, bytes, .. } = text;
    if let Err(error) = file.publish() {
        return refused(&error);
    }
    if !destination.is_stdout() {
        return report(args, destination, keys, bytes, revision);
    }
    if keys == 0 && !args.prefix.is_empty() {
        let prefix = raftkv_wire::key_text(args.prefix.as_bytes(), Quotes::IfNeeded);
        print_error(&format!("no key begins with {prefix}; to write to a file, use --output FILE"));
    }
    Exit::Done
}

/// A reader of standard output may close the pipe, as `head` does.
fn unwritten(error: &io::Error, destination: &Destination) -> Exit {
    if error.kind() == ErrorKind::BrokenPipe && destination.is_stdout() { Exit::Done } else { refused(error) }
}

fn report(args: &ExportArgs, destination: &Destination, keys: u64, bytes: u64, revision: Revision) -> Exit {
    let style = if destination.shares_stdout() { Style::for_stderr() } else { Style::for_stdout() };
    let file = destination.name();
    let count = counted(keys, "key", "keys");
    let size = style.size(bytes);
    let sentence = raftkv_wire::sentence(&format!("{file}: {count} as of revision {revision}, {size}"));
    let mut line = BytesMut::new();
    if args.json {
        output::line(&mut line, &json!({ "file": file, "keys": keys, "bytes": bytes, "revision": revision.0 }));
    } else {
        line.extend_from_slice(format!("{sentence}\n").as_bytes());
    }
    if destination.shares_stdout() {
        output::tell(&line);
        return Exit::Done;
    }
    output::confirm(emit(&line), &sentence)
}

/// Writes records as lines.
struct Text<'a> {
    sink: &'a mut dyn Write,
    /// Appends a key and its value as a line.
    write_line: fn(&[u8], &[u8], &mut BytesMut),
    /// Lines that are not written yet.
    lines: BytesMut,
    /// So many bytes of the last line wait for the next write: its LF, and the brace of an object.
    held_bytes: usize,
    keys: u64,
    bytes: u64,
}

impl Text<'_> {
    fn new(sink: &mut dyn Write, json: bool) -> Text<'_> {
        let write_line = if json { output::record_line } else { raftkv_wire::write_put };
        let held_bytes = if json { 2 } else { 1 };
        Text { sink, write_line, lines: BytesMut::new(), held_bytes, keys: 0, bytes: 0 }
    }

    /// Writes all lines, and returns the revision of the data.
    fn write_all(
        &mut self,
        args: &ExportArgs,
        backup: Option<Opened>,
        interrupt: &Interrupt,
        progress: Option<Progress>,
    ) -> Result<Revision, ExportError> {
        let prefix = args.prefix.clone().into_vec();
        let revision = match backup {
            None => self.write_cluster(args, interrupt, prefix, progress)?,
            Some(backup) => self.write_backup(backup?, interrupt, &prefix, progress)?,
        };
        self.write(self.lines.len())?;
        Ok(revision)
    }

    /// Completes the last line, and adds a line that no reader accepts.
    fn end_with(&mut self, error: &Error, format: Format) {
        self.lines.extend_from_slice(&output::failure(error, format));
        // The first error is the one to report.
        let _ = self.write(self.lines.len());
    }

    fn write_cluster(
        &mut self,
        args: &ExportArgs,
        interrupt: &Interrupt,
        prefix: Vec<u8>,
        mut progress: Option<Progress>,
    ) -> Result<Revision, ExportError> {
        let is_part = !prefix.is_empty();
        let mut client = args.servers.client(interrupt);
        let waiting = Waiting::new(&client);
        if own::lacks_right_to_images(&mut client)? {
            drop(waiting);
            return self.write_scan(&mut client, &prefix);
        }
        let begun = client.image(prefix.clone());
        drop(waiting);
        let mut image = match begun {
            Err(error) if error.is(ErrorCode::PermissionDenied) => return self.write_scan(&mut client, &prefix),
            begun => begun?,
        };
        let (mut number, mut done) = (0, 0);
        while let Some(chunk) = image.next_chunk()? {
            let read = records_of_chunk(&chunk, number, |record| self.add(record));
            read.map_err(|why| Error::BadAnswer { address: image.address().to_string(), why })?;
            self.flush()?;
            number += 1;
            done += chunk.len() as u64;
            if let Some(progress) = &mut progress {
                progress.at(done, image.bytes());
            }
        }
        let revision = image.revision();
        // Lets an older node forget the image, too. It would take a confirmed image of all keys for a backup.
        if is_part {
            let _ = image.confirm();
        }
        Ok(revision)
    }

    /// For a user without the role backup. It fails if the history drops the revision of the first page before the last one.
    fn write_scan(&mut self, client: &mut Client, prefix: &[u8]) -> Result<Revision, ExportError> {
        let mut revision = Revision::ZERO;
        for page in client.scan(Scan::pairs(KeyRange::prefix(prefix)), None) {
            let (read_at, page) = page?;
            revision = read_at;
            page.pairs.iter().for_each(|(key, found)| self.add_pair(key, &found.value));
            self.flush()?;
        }
        Ok(revision)
    }

    fn write_backup(
        &mut self,
        BackupFile { name, bytes, mut image, .. }: BackupFile,
        interrupt: &Interrupt,
        prefix: &[u8],
        mut progress: Option<Progress>,
    ) -> Result<Revision, ExportError> {
        loop {
            let add = |record: RecordParts<'_>| {
                if record.key.starts_with(prefix) {
                    self.add(record);
                }
            };
            let is_more = image.next(add).map_err(|error| Refusal::new(&name, error))?;
            self.flush()?;
            if interrupt.is_set() {
                return Err(Error::Interrupted.into());
            }
            if let Some(progress) = &mut progress {
                progress.at(image.bytes_read(), bytes);
            }
            if !is_more {
                return Ok(image.about().revision);
            }
        }
    }

    fn add(&mut self, record: RecordParts<'_>) {
        self.add_pair(record.key, record.value);
    }

    fn add_pair(&mut self, key: &[u8], value: &[u8]) {
        self.keys += 1;
        (self.write_line)(key, value, &mut self.lines);
    }

    fn flush(&mut self) -> Result<(), ExportError> {
        self.write(self.lines.len().saturating_sub(self.held_bytes))
    }

    fn write(&mut self, bytes: usize) -> Result<(), ExportError> {
        self.bytes += bytes as u64;
        self.sink.write_all(&self.lines.split_to(bytes)).map_err(ExportError::Sink)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_export_does_not_end_with_a_whole_line() {
        for (json, expected) in [(false, "PUT a 1"), (true, r#"{"key":"a","value":"1""#)] {
            let mut written = Vec::new();
            let mut text = Text::new(&mut written, json);
            (text.write_line)(b"a", b"1", &mut text.lines);
            assert!(text.flush().is_ok() && text.flush().is_ok());
            assert_eq!(written, expected.as_bytes());
        }
    }
}
