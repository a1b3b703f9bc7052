//! `raftkv export`: writes keys and values as text, as of one moment. `folder::export` writes them as files.
//!
//! Each line stores one key: as a `PUT` command, which `raftkv import`, `raftkv client` and every node accept, or as an
//! object with `--json`.
//!
//! | file | content |
//! |---|---|
//! | `source` | reads the keys with their TTLs, from a cluster or a backup |
//! | `spool` | keeps keys whose TTLs follow later |
//! | `marks` | the start and the end of the text |
//!
//! The start mark comes first, before the keys are read. Otherwise a killed export could leave an empty text, which is a
//! valid input for an import.
//!
//! If the export fails, its last line in a stream is an error (`ERR ...`, or an object with `error`), which no reader accepts. A
//! killed export can't write that line. So each write stops short of a line end, for the readers that don't know the marks.

pub(crate) mod marks;
pub(crate) mod source;
mod spool;

use std::ffi::OsString;
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::{BufMut, BytesMut};
use clap::Args;
use raftkv_api as api;
use raftkv_api::ErrorCode;
use raftkv_backup::BackupFile;
use raftkv_backup::new_file::{IfExists, NewFile};
use raftkv_base::{Revision, counted};
use raftkv_client::Error;
use raftkv_wire::Quotes;
use rustix::fs::{FileType, fstat};
use serde_json::json;

use self::marks::Mark;
use self::source::{ExportedKey, KeySink, SourceError, export_backup, export_cluster};
use crate::arguments::client::{PrefixFlag, TransferArgs};
use crate::backup::file::{Refusal, open_backup};
use crate::backup::key_args::KeyArgs;
use crate::failure::{Failure, run_interruptible};
use crate::folder::export::{ExportedFiles, FolderExport};
use crate::folder::permissions::NewFileMode;
use crate::input::interrupt::Interrupt;
use crate::output::destination::{self, Destination};
use crate::output::progress::Progress;
use crate::output::readable::Style;
use crate::output::{Format, emit, print_error};
use crate::when::When;
use crate::{Exit, output};

/// Writes all keys and values as text or as files, as of one moment
#[derive(Args, Debug)]
#[command(after_help = "\
Each line is a command: PUT key value. A key with a TTL or lease gets the time that it has left: TTL 2500ms PUT key \
value. raftkv import, raftkv client and netcat read these lines. The export omits the writes that arrive while it runs.

Examples:
  raftkv export > data.txt
  raftkv export users/ --json | jq -r .key
  raftkv export | raftkv import --server other:5001      copies all keys to another cluster
  raftkv export --from monday.backup --output monday.txt
  raftkv export config/ --dir /etc/app --mode 640 --delete   one file for each key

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

    /// Write each key as a line of JSON: {"key": "...", "value": "..."}, with "ttl_ms" if it expires. Bytes that are
    /// not UTF-8 appear as {"hex": "..."}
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

    /// With --dir: the mode of new files, such as 640, whatever the umask. New directories admit the same users. Existing files
    /// and directories keep their mode [default: 600]
    #[arg(long, value_name = "MODE", requires = "dir", conflicts_with = "output")]
    mode: Option<NewFileMode>,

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

    fn format(&self) -> Format {
        if self.json { Format::Json } else { Format::Text }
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

impl From<SourceError> for ExportError {
    fn from(error: SourceError) -> ExportError {
        match error {
            SourceError::Cluster(error) => ExportError::Source(error),
            SourceError::File(refusal) => refusal.into(),
            SourceError::Sink(error) => ExportError::Sink(error),
        }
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
    // Opening a backup may take long, and a killed export leaves its stream to the reader.
    let stream = destination.is_stream().then(|| begin(&args, &destination));
    // Before the signals are caught, so that they still end a prompt for a passphrase.
    let backup = args.from.as_ref().map(|path| open_backup(path, args.to, &args.keys));
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let exit = match stream.unwrap_or_else(|| begin(&args, &destination)) {
        Ok(text) => export(&args, backup, &interrupt, &destination, text),
        Err(error) => unwritten(&error, &destination),
    };
    interrupt.reraise();
    exit
}

fn begin(args: &ExportArgs, destination: &Destination) -> io::Result<Text<NewFile>> {
    let if_exists = if args.force { IfExists::Replace } else { IfExists::Refuse };
    Text::begin(destination.open(if_exists)?, args.format())
}

fn export_folder(path: &Path, args: &ExportArgs) -> Exit {
    let prefix = args.prefix.as_bytes();
    let new_mode = args.mode.unwrap_or(NewFileMode::PRIVATE);
    let export = FolderExport { path, prefix, delete: args.delete, force: args.force, new_mode, json: args.json };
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
        error => format!("{}: {}", error.code(), output::sentence(error)),
    }
}

fn export(
    args: &ExportArgs,
    backup: Option<Opened>,
    interrupt: &Interrupt,
    destination: &Destination,
    mut text: Text<NewFile>,
) -> Exit {
    // A bar would disturb a pager, or the text itself on a terminal.
    let is_file = || fstat(io::stdout()).is_ok_and(|found| FileType::from_raw_mode(found.st_mode).is_file());
    let has_bar = !destination.is_terminal() && (!destination.is_stdout() || is_file());
    let progress = has_bar.then(|| Progress::new("export"));
    let revision = match write_keys(args, backup, interrupt, progress, &mut text) {
        Ok(revision) => revision,
        Err(ExportError::Sink(error)) => return unwritten(&error, destination),
        Err(ExportError::Source(error)) if destination.is_stream() => {
            text.end_with(&error);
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
    let Text { sink: file, keys, bytes, .. } = text;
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

/// Writes all lines and the end mark. Returns the revision of the data.
fn write_keys(
    args: &ExportArgs,
    backup: Option<Opened>,
    interrupt: &Interrupt,
    progress: Option<Progress>,
    text: &mut Text<NewFile>,
) -> Result<Revision, ExportError> {
    let prefix = args.prefix.as_bytes();
    let revision = match backup {
        None => export_cluster(&mut args.servers.client(interrupt), prefix, progress, text)?,
        Some(backup) => export_backup(backup?, prefix, progress, text)?,
    };
    text.end().map_err(ExportError::Sink)?;
    Ok(revision)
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

/// Writes keys as lines.
struct Text<W> {
    sink: W,
    format: Format,
    /// Lines that are not written yet.
    lines: BytesMut,
    keys: u64,
    bytes: u64,
}

impl<W: Write> Text<W> {
    /// Writes the start mark.
    fn begin(sink: W, format: Format) -> io::Result<Text<W>> {
        let mut text = Text { sink, format, lines: Mark::Start.bytes(format).into(), keys: 0, bytes: 0 };
        if format != Format::Json {
            text.lines.put_u8(b'\n');
        }
        text.write(text.lines.len())?;
        text.sink.flush()?;
        Ok(text)
    }

    /// Completes the last line, and adds a line that no reader accepts.
    fn end_with(&mut self, error: &Error) {
        self.lines.extend_from_slice(&output::failure(error, self.format));
        // The first error is the one to report.
        let _ = self.write(self.lines.len());
    }

    fn add_object(&mut self, ExportedKey { key, value, ttl }: ExportedKey<'_>) {
        output::record_line(key, value, &mut self.lines);
        if let Some(ttl) = ttl {
            self.lines.truncate(self.lines.len() - b"}\n".len());
            self.lines.extend_from_slice(format!(",\"ttl_ms\":{}}}\n", ttl.as_millis()).as_bytes());
        }
    }

    /// Writes the end mark. In JSON, the mark precedes the last line end, which no write has taken yet.
    fn end(&mut self) -> io::Result<()> {
        let line_end = match self.format {
            Format::Json => self.lines.split_off(self.lines.len().saturating_sub(1)),
            Format::Text | Format::Raw => BytesMut::from("\n"),
        };
        self.lines.extend_from_slice(Mark::End.bytes(self.format));
        self.lines.extend_from_slice(&line_end);
        self.write(self.lines.len())
    }

    fn write(&mut self, bytes: usize) -> io::Result<()> {
        self.bytes += bytes as u64;
        self.sink.write_all(&self.lines.split_to(bytes))
    }
}

impl<W: Write> KeySink for Text<W> {
    fn add(&mut self, key: ExportedKey<'_>) {
        self.keys += 1;
        if self.format == Format::Json {
            return self.add_object(key);
        }
        if let Some(ttl) = key.ttl {
            self.lines.extend_from_slice(format!("TTL {}ms ", ttl.as_millis()).as_bytes());
        }
        raftkv_wire::write_put(key.key, key.value, &mut self.lines);
    }

    /// The end of the last line waits for the next write: its LF, and the brace of an object.
    fn flush(&mut self) -> io::Result<()> {
        let held_bytes = if self.format == Format::Json { 2 } else { 1 };
        self.write(self.lines.len().saturating_sub(held_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_export_does_not_end_with_a_whole_line() {
        for (format, expected) in [(Format::Text, "PUT a 1"), (Format::Json, r#"{"key":"a","value":"1""#)] {
            let mut written = Vec::new();
            let mut text = Text::begin(&mut written, format).unwrap();
            text.add(ExportedKey { key: b"a", value: b"1", ttl: None });
            assert!(text.flush().is_ok() && text.flush().is_ok());
            assert_eq!(written.trim_ascii_start(), expected.as_bytes());
        }
    }
}
