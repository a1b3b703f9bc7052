//! `raftkv import`: stores the keys and values of a text. `folder::import` stores the files of a folder.
//!
//! | file | content |
//! |---|---|
//! | `records` | the thread that reads ahead |
//! | `reader` | walks through commands, objects and arrays |
//! | `commands` | reads a `PUT`, and names other kinds of files |
//! | `scanner`, `objects` | find JSON objects; read them, also those of Consul and etcd |
//! | `cut` | tells a cut export from a typed text |
//! | `write` | stores a key, and keeps its lifetime |
//!
//! An input that can be read twice is checked to its end before the first write. So a wrong line in a file changes nothing.
//! In the text of a pipe, the lines before the wrong one are stored.
//!
//! The writes take effect in the order of their lines. After an error, `--skip` goes on at the line where it happened. A
//! write whose outcome stays unknown ends the import: a delayed copy of it could undo a later line.

mod commands;
mod cut;
mod objects;
mod reader;
mod records;
mod scanner;
#[cfg(test)]
mod tests;
mod write;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use raftkv_api as api;
use raftkv_api::{Applied, ErrorCode, Outcome};
use raftkv_base::limits::WRITES_MAX;
use raftkv_base::{Revision, counted};
use raftkv_client::{Client, Error};
use serde_json::json;

use self::reader::Rules;
use self::records::{InputPosition, Next, Pass, Put, RECORD_BYTES_MAX, Records};
use self::write::KeyWrite;
use super::batched_writes::BatchedWrites;
use crate::arguments::client::TransferArgs;
use crate::backup::file::is_directory;
use crate::failure::{Failure, run_interruptible};
use crate::folder::import::{FolderImport, FolderImportArgs};
use crate::input::interrupt::Interrupt;
use crate::output::progress::{Progress, Waiting};
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

/// How often a wait for input checks for Ctrl-C.
const INTERRUPT_CHECK: Duration = Duration::from_millis(50);

/// Stores the keys and values of a text, such as an export of Consul or etcd, or the files of a directory
#[derive(Args, Debug)]
#[command(after_help = "\
The command reads the exports of raftkv, Consul and etcd, and JSON Lines: {\"key\": \"a\", \"value\": \"1\"}, with \"ttl_ms\" \
for a key that expires. Bytes can be written as {\"hex\": \"00ff\"} or {\"base64\": \"AP8=\"}. A stored key keeps its lease. It \
keeps its TTL, unless the text gives it one. A file is checked before the first write, so a wrong line changes nothing.

With a directory, each file becomes a key: --prefix, and then its relative path. The command shows the differences, asks \
for confirmation, and writes them in one transaction. See raftkv manual coordination.

Examples:
  raftkv import data.txt
  raftkv export users/ | raftkv import --strip users/ --prefix people/
  raftkv import config --prefix config/ --delete
  consul kv export | raftkv import
  etcdctl get --prefix '' -w json | raftkv import

Exit status: 0 done, 1 a line is wrong or was refused, 3 unreachable, 4 outcome unknown, 6 --dry-run has found \
differences, or the prefix has changed meanwhile. After an error, the command says how many keys it has written, and how to go on.")]
pub struct ImportArgs {
    #[command(flatten)]
    servers: TransferArgs,

    /// The text, or a directory [default: standard input]
    file: Option<PathBuf>,

    /// Skip this many lines at the beginning, to resume after an error
    #[arg(long, value_name = "LINES", default_value_t = 0, allow_negative_numbers = true)]
    skip: u64,

    /// Put this text before each key
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: OsString,

    /// Remove this text from the beginning of each key. A key without it is an error
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    strip: OsString,

    #[command(flatten)]
    folder: FolderImportArgs,

    /// Print the result as one JSON object. With a directory, the differences and the plan come first
    #[arg(long)]
    json: bool,
}

/// Why an import ends early.
struct ImportError {
    /// The line that is wrong, or was refused.
    line: Option<u64>,
    error: Error,
    /// The text is cut. A new export may have other lines, so `--skip` could leave out keys.
    needs_new_text: bool,
}

fn wrong(message: impl Into<String>) -> api::Error {
    api::Error::new(ErrorCode::BadArguments, message)
}

impl ImportError {
    fn at(line: u64, error: api::Error) -> ImportError {
        ImportError { line: Some(line), error: Error::Refused(error), needs_new_text: false }
    }

    fn cut(line: u64, why: impl Into<String>) -> ImportError {
        ImportError { needs_new_text: true, ..ImportError::at(line, wrong(why)) }
    }

    fn too_long(line: u64) -> ImportError {
        let message = format!(
            "the line or object is longer than {RECORD_BYTES_MAX} bytes, the limit; the rest of the input is not read"
        );
        ImportError::at(line, api::Error::new(ErrorCode::LineTooLong, message))
    }

    fn without_line(error: Error) -> ImportError {
        ImportError { line: None, error, needs_new_text: false }
    }
}

impl From<io::Error> for ImportError {
    fn from(error: io::Error) -> ImportError {
        ImportError::without_line(Error::Refused(wrong(error.to_string())))
    }
}

pub fn run(args: ImportArgs) -> Exit {
    match args.file.as_deref() {
        Some(path) if is_directory(path) || args.folder.is_given() => import_folder(path, &args),
        None if args.folder.is_given() => {
            Failure::usage("--show-values and --hide-values need a directory; an import of a text has no plan")
                .report(args.json)
        }
        _ => import_text(&args),
    }
}

fn import_folder(folder: &Path, args: &ImportArgs) -> Exit {
    if is_directory(folder) && (args.skip > 0 || !args.strip.is_empty()) {
        return Failure::usage("--skip and --strip need a text; to import a part of a folder, name its subfolder")
            .report(args.json);
    }
    let import =
        FolderImport { folder, prefix: args.prefix.as_encoded_bytes(), options: &args.folder, json: args.json };
    run_interruptible(Ok(import), args.json, |import, interrupt| import.run(&mut args.servers.client(interrupt)))
}

fn import_text(args: &ImportArgs) -> Exit {
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let mut import = Import {
        client: args.servers.client(&interrupt),
        interrupt: &interrupt,
        writes: BatchedWrites::new(),
        group: Group::default(),
        keys: 0,
        last_line: args.skip,
        revision: Revision(0),
        uncertain: 0,
    };
    let ended = import.run(args.file.as_deref(), &rules(args));
    let exit = match (ended, args.json) {
        (Ok(()), true) => emit_json(&json!({ "keys": import.keys, "revision": import.revision.0 })),
        (Ok(()), false) => emit(format!("{} written\n", counted(import.keys, "key", "keys")).as_bytes()),
        (Err(stop), true) => {
            let mut object = output::error_json(&stop.error);
            object["line"] = json!(stop.line);
            object["keys"] = json!(import.keys);
            object["skip"] = json!(if stop.needs_new_text { 0 } else { import.last_line });
            emit_json(&object).max(Exit::from(&stop.error))
        }
        (Err(stop), false) => {
            print_error(&import.describe(&stop));
            Exit::from(&stop.error)
        }
    };
    interrupt.reraise();
    exit
}

fn rules(args: &ImportArgs) -> Rules {
    let bytes = |text: &OsString| text.clone().into_vec();
    Rules { skip: args.skip, strip: bytes(&args.strip), prefix: bytes(&args.prefix) }
}

struct Import<'a> {
    client: Client,
    interrupt: &'a Interrupt,
    writes: BatchedWrites,
    group: Group,
    /// How many writes have taken effect.
    keys: u64,
    /// All lines up to this one have taken effect.
    last_line: u64,
    /// Of the last write.
    revision: Revision,
    /// How many writes after `last_line` may have taken effect.
    uncertain: u64,
}

/// Writes that are sent together.
#[derive(Default)]
struct Group {
    writes: Vec<KeyWrite>,
    /// The input position of each write.
    positions: Vec<InputPosition>,
    bytes: usize,
}

impl Import<'_> {
    fn run(&mut self, path: Option<&Path>, rules: &Rules) -> Result<(), ImportError> {
        let mut file = open(path)?;
        let found = file.metadata()?;
        let mut size = 0;
        if found.is_file() {
            let start = file.stream_position()?;
            size = found.len().saturating_sub(start);
            self.check(Records::new(file.try_clone()?, rules.clone(), Pass::Check)?, size)?;
            file.seek(SeekFrom::Start(start))?;
        }
        // On a terminal, a bar would overwrite the line that the user types.
        let progress = (!file.is_terminal()).then(|| Progress::new("import"));
        self.store(Records::new(file, rules.clone(), Pass::Store)?, size, progress)
    }

    /// Reads all lines, and writes nothing.
    fn check(&mut self, mut records: Records, size: u64) -> Result<(), ImportError> {
        let mut progress = Progress::new("check");
        loop {
            match records.next(INTERRUPT_CHECK)? {
                Next::End => return Ok(()),
                Next::Put(put) if put.may_be_cut => self.refuse_shortening(&put)?,
                Next::Put(_) | Next::Nothing => {}
            }
            self.stop_if_interrupted()?;
            progress.at(records.bytes_read(), size);
        }
    }

    /// Stores the records. None of them waits for more input.
    fn store(&mut self, mut records: Records, size: u64, mut progress: Option<Progress>) -> Result<(), ImportError> {
        loop {
            let wait = if self.group.positions.is_empty() { INTERRUPT_CHECK } else { Duration::ZERO };
            match records.next(wait) {
                Ok(Next::Put(put)) if put.may_be_cut => self.take_doubtful(put)?,
                Ok(Next::Put(put)) => self.take(put)?,
                Ok(Next::Nothing) => self.send()?,
                Ok(Next::End) => return self.send(),
                Err(stop) => {
                    self.send()?;
                    return Err(stop);
                }
            }
            self.stop_if_interrupted()?;
            // A report reads the clock, which takes as long as a put. So report only at the start of a list.
            if let Some(progress) = progress.as_mut().filter(|_| self.group.writes.len() <= 1) {
                progress.at(records.bytes_read(), size);
            }
        }
    }

    fn stop_if_interrupted(&self) -> Result<(), ImportError> {
        if self.interrupt.is_set() { Err(ImportError::without_line(Error::Interrupted)) } else { Ok(()) }
    }

    /// A value that may be cut must not replace a longer value with the same beginning.
    fn refuse_shortening(&mut self, put: &Put) -> Result<(), ImportError> {
        let KeyWrite { key, value, .. } = &put.write;
        let stored = self.client.get(key.clone()).map_err(ImportError::without_line)?;
        if stored.is_some_and(|stored| stored.value.len() > value.len() && stored.value.starts_with(value)) {
            let why = "the last line has no line end, and its value is the beginning of the stored value, so the input \
                       was probably cut; export or copy it again, or add a line end if the text is complete";
            return Err(ImportError::cut(put.position.line, why));
        }
        Ok(())
    }

    fn take_doubtful(&mut self, put: Put) -> Result<(), ImportError> {
        self.send()?;
        self.refuse_shortening(&put)?;
        let line = put.position.line;
        print_error(&format!(
            "line {line} has no line end; if the input is a cut export, its value is cut, and keys are missing"
        ));
        self.take(put)
    }

    fn take(&mut self, Put { position, write, .. }: Put) -> Result<(), ImportError> {
        let bytes = write.cost_bytes();
        if self.group.bytes + bytes > self.writes.bytes_max() {
            self.send()?;
        }
        self.group.writes.push(write);
        self.group.positions.push(position);
        self.group.bytes += bytes;
        if self.group.positions.len() == WRITES_MAX { self.send() } else { Ok(()) }
    }

    /// Sends the group, and waits for its answers.
    fn send(&mut self) -> Result<(), ImportError> {
        let Group { writes, positions, .. } = std::mem::take(&mut self.group);
        let mut answered = 0;
        let _waiting = (self.keys == 0 && !positions.is_empty()).then(|| Waiting::new(&self.client));
        self.writes.send(&mut self.client, &writes, |answer| {
            let InputPosition { line, skip } = positions[answered];
            match answer {
                Ok(outcome) => {
                    if let Outcome::Put { revision } = outcome {
                        self.revision = revision;
                    }
                    answered += 1;
                    self.keys += 1;
                    self.last_line = skip;
                    Ok(())
                }
                Err(error) => {
                    if error.applied() == Applied::Maybe {
                        self.uncertain = (positions.len() - answered) as u64;
                    }
                    Err(ImportError { line: Some(line), error, needs_new_text: false })
                }
            }
        })
    }

    /// Says why the import has ended, what is written, and how to go on.
    fn describe(&self, ImportError { line, error, needs_new_text }: &ImportError) -> String {
        let code = error.code();
        let why = match (line, error) {
            (_, Error::Interrupted) => "interrupted".to_string(),
            // The input can't be read. The message is complete.
            (None, Error::Refused(error)) => error.message.clone(),
            (None, error) => format!("{code}: {}", output::sentence(error)),
            (Some(line), Error::OutcomeUnknown { address, why }) => format!("line {line}: {code}: {address}: {why}"),
            (Some(line), error) => format!("line {line}: {code}: {}", output::sentence(error)),
        };
        if self.keys + self.uncertain == 0 {
            return format!("{why}; nothing was written");
        }
        let written = counted(self.keys, "key was written", "keys were written");
        let more = if self.uncertain == 0 { String::new() } else { format!(", and perhaps {} more", self.uncertain) };
        if *needs_new_text {
            return format!("{why}; {written}{more}; import the whole text again");
        }
        let last = self.last_line;
        if last == 0 && self.keys > 0 {
            return format!(
                "{why}; {written}{more}; go on with the whole text, because an array is read from its start"
            );
        }
        format!("{why}; {written}, up to line {last}{more}; go on with --skip {last}")
    }
}

fn open(path: Option<&Path>) -> io::Result<File> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        if io::stdin().is_terminal() {
            print_error("reading from the terminal; write lines like PUT key value, and end with Ctrl-D");
        }
        return Ok(File::from(io::stdin().as_fd().try_clone_to_owned()?));
    };
    File::open(path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}
