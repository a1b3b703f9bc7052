//! The prompt: line editing, and a history file that only the user can read.
//!
//! A value may be a secret. So a line that may hold a value stays in the memory of its session, and never reaches the file.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use raftkv_wire::LineCommand;
use rustix::termios::{QueueSelector, tcflush};
use rustyline::error::ReadlineError;
use rustyline::history::{FileHistory, History};
use rustyline::{CompletionType, Config, Editor};

use super::completion::Completion;
use super::login::may_hold_credentials;
use crate::input::typed_lines::{Discard, TYPED_BYTES_MAX, TruncatedLine, TypeAhead, TypedLines};
use crate::output::print_error;

/// Lines of history that are kept.
const HISTORY_LINES_MAX: usize = 1000;
/// The values of `TERM` for which rustyline edits no line, and leaves the terminal in canonical mode.
const PLAIN_TERMINALS: [&str; 3] = ["dumb", "cons25", "emacs"];

/// The result of [`Terminal::ask`].
pub enum Ask {
    Line(String),
    /// Ctrl-C, a truncated line, or bytes that are not UTF-8. The line is discarded, and the session continues.
    Cleared,
    /// Ctrl-D on an empty line.
    End,
}

pub struct Terminal {
    editor: Editor<Completion, FileHistory>,
    saved: Option<SavedHistory>,
    input: Input,
}

/// The lines of the history file. The editor's own history also has the lines with values.
struct SavedHistory {
    path: PathBuf,
    lines: FileHistory,
}

impl SavedHistory {
    /// Also gives the saved lines to `editor`.
    fn open(
        path: &Path,
        config: &Config,
        editor: &mut Editor<Completion, FileHistory>,
    ) -> rustyline::Result<SavedHistory> {
        prepare(path)?;
        let mut lines = FileHistory::with_config(config);
        lines.load(path)?;
        editor.load_history(path)?;
        Ok(SavedHistory { path: path.to_path_buf(), lines })
    }

    /// Writes the line at once, so that it survives if the session is killed.
    fn append(&mut self, line: &str) -> rustyline::Result<()> {
        self.lines.add(line)?;
        self.lines.append(&self.path)
    }
}

enum Input {
    Edited(TypeAhead),
    /// The terminal itself edits the lines.
    Plain(BufReader<TypedLines<io::Stdin>>),
}

impl Input {
    fn for_terminal() -> Input {
        let term = std::env::var("TERM").unwrap_or_default();
        if PLAIN_TERMINALS.iter().any(|plain| plain.eq_ignore_ascii_case(&term)) {
            return Input::Plain(BufReader::new(TypedLines::new(io::stdin(), Discard::Line)));
        }
        Input::Edited(TypeAhead::default())
    }
}

fn read_plain_line(input: &mut impl BufRead, prompt: &str) -> Result<String, ReadlineError> {
    io::stdout().write_all(prompt.as_bytes())?;
    io::stdout().flush()?;
    let mut typed = String::new();
    if input.read_line(&mut typed)? == 0 {
        return Err(ReadlineError::Eof);
    }
    let mut line = String::new();
    for character in typed.lines().next().unwrap_or_default().chars() {
        // The terminal passes a backspace on if it erases with another key.
        if character == '\u{8}' {
            line.pop();
        } else {
            line.push(character);
        }
    }
    Ok(line)
}

impl Terminal {
    /// Tab asks the nodes for keys. If the history file can't be read or written, the prompt reports this once, and
    /// works without history.
    pub fn open(client: &raftkv_client::Client) -> io::Result<Terminal> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .max_history_size(HISTORY_LINES_MAX)
            .and_then(|config| config.history_ignore_dups(true))
            .map_err(io::Error::other)?
            .history_ignore_space(true)
            .build();
        let mut editor = Editor::with_config(config.clone()).map_err(io::Error::other)?;
        editor.set_helper(Some(Completion::new(client)));
        let saved = history_path(|name| std::env::var_os(name).map(PathBuf::from)).and_then(|path| {
            SavedHistory::open(&path, &config, &mut editor).inspect_err(|error| report_lost_history(&path, error)).ok()
        });
        Ok(Terminal { editor, saved, input: Input::for_terminal() })
    }

    /// Tab must offer the keys of the client's present user.
    pub fn complete_as(&mut self, client: &raftkv_client::Client) {
        self.editor.set_helper(Some(Completion::new(client)));
    }

    fn read_line(&mut self, prompt: &str) -> Result<String, ReadlineError> {
        let may_be_truncated = match &mut self.input {
            Input::Plain(input) => return read_plain_line(input, prompt),
            Input::Edited(type_ahead) => type_ahead.leave_canonical_mode()?,
        };
        let line = self.editor.readline(prompt)?;
        if may_be_truncated && line.len() >= TYPED_BYTES_MAX {
            return Err(ReadlineError::Io(TruncatedLine.into()));
        }
        Ok(line)
    }

    pub fn ask(&mut self, prompt: &str) -> io::Result<Ask> {
        match self.read_line(prompt) {
            Ok(line) => {
                self.remember(&line);
                Ok(Ask::Line(line))
            }
            Err(ReadlineError::Interrupted) => Ok(Ask::Cleared),
            Err(ReadlineError::Eof) => Ok(Ask::End),
            Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                // Discards the rest of the line, which would run as a command of its own. This also discards lines that
                // were pasted after it.
                let _ = tcflush(io::stdin(), QueueSelector::IFlush);
                print_error("the line is not UTF-8 and was not run; write other bytes as \\xHH in double quotes");
                Ok(Ask::Cleared)
            }
            Err(ReadlineError::Io(error)) if TruncatedLine::is_cause_of(&error) => {
                print_error(&error.to_string());
                Ok(Ask::Cleared)
            }
            Err(ReadlineError::Io(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn remember(&mut self, line: &str) {
        if line.lines().any(may_hold_credentials) {
            return;
        }
        let _ = self.editor.add_history_entry(line);
        if !line.lines().any(may_hold_value)
            && let Some(saved) = &mut self.saved
            && let Err(error) = saved.append(line)
        {
            report_lost_history(&saved.path, &error);
            self.saved = None;
        }
    }
}

fn report_lost_history(path: &Path, error: &ReadlineError) {
    print_error(&format!("history is not kept, {}: {error}", path.display()));
}

/// Whether the line writes, or has a condition. A faulty line may be a mistyped write, or a part of a pasted value.
fn may_hold_value(line: &str) -> bool {
    let Ok(command) = raftkv_wire::parse_line(line.as_bytes()) else { return true };
    let LineCommand::Request { request, .. } = command.untraced() else { return false };
    request.describe().is_write() || request.describe().transaction().is_some()
}

/// `$XDG_STATE_HOME/raftkv/history`, else `~/.local/state/raftkv/history`; a relative XDG_STATE_HOME counts as
/// unset (XDG base directory specification).
fn history_path(variable: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    let state = variable("XDG_STATE_HOME").filter(|path| path.is_absolute());
    let state =
        state.or_else(|| variable("HOME").filter(|home| home.is_absolute()).map(|home| home.join(".local/state")));
    state.map(|state| state.join("raftkv/history"))
}

/// Creates the file. Sets the folder's mode to 0700 and the file's mode to 0600, even if they existed before, because
/// the history names keys, and older versions have also saved values.
fn prepare(history: &Path) -> io::Result<()> {
    let folder = history.parent().ok_or(io::ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o700))?;
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(history)?;
    file.set_permissions(std::fs::Permissions::from_mode(0o600))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_lies_in_the_users_state_folder() {
        let path = |state: Option<&str>, home: Option<&str>| {
            history_path(|name| if name == "HOME" { home } else { state }.map(PathBuf::from))
        };
        assert_eq!(path(Some("/s"), Some("/h")), Some("/s/raftkv/history".into()));
        assert_eq!(path(None, Some("/h")), Some("/h/.local/state/raftkv/history".into()));
        assert_eq!(path(Some("relative"), Some("/h")), Some("/h/.local/state/raftkv/history".into()));
        assert_eq!(path(None, None), None);
    }

    #[test]
    fn only_a_line_that_reads_is_free_of_values() {
        let conditions = ["IF VALUE \"v\" DELETE k", "IF VALUE \"v\" k", "IF VALUE \"v\" GET k"];
        let writes = ["put k v", "TTL 1h PUT k v", "TRACE PUT k v", "@1:2 PUT k v", "ADD k 5", "PTU k v", "pasted"];
        for line in conditions.into_iter().chain(writes) {
            assert!(may_hold_value(line), "{line}");
        }
        for line in ["GET k", "AT 3 SCAN p/", "TRACE GET k", "WATCH p/", "HISTORY k", "STATUS"] {
            assert!(!may_hold_value(line), "{line}");
        }
    }

    #[test]
    fn the_history_can_be_read_by_its_owner_only() {
        let folder = tempfile::tempdir().unwrap();
        let history = folder.path().join("state/raftkv/history");
        std::fs::create_dir_all(history.parent().unwrap()).unwrap();
        std::fs::write(&history, "PUT a 1\n").unwrap();
        prepare(&history).unwrap();
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&history), 0o600);
        assert_eq!(mode(history.parent().unwrap()), 0o700);
        assert_eq!(std::fs::read(&history).unwrap(), b"PUT a 1\n");
    }
}
