//! The destination that a user names for the data of a command: for a backup, an export or an archive.
//!
//! A standard stream has many names: `-`, `/dev/stdout`, `/dev/fd/3` after `3>&1`, a link, or the file of a redirection.
//! So this module compares the files themselves, and moves the messages of the process away from the data.
//!
//! | the data share a file with | the result goes to | other messages go to |
//! |---|---|---|
//! | neither stream | standard output | standard error |
//! | standard output | standard error | standard error |
//! | standard error | standard output | standard output |
//! | both streams, as after `2>&1` | nowhere | nowhere, until the command fails |

use std::fs::{File, Metadata};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use raftkv_backup::new_file::{IfExists, NewFile, folder_of};
use raftkv_disk::is_same_file;

use super::check_stdout;

/// The most symbolic links that a path may follow, as in Linux.
const LINKS_MAX: usize = 40;

static MESSAGES: Mutex<Messages> = Mutex::new(Messages::Stderr);

/// The stream for the messages of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Messages {
    Stderr,
    Stdout,
    Nowhere,
}

pub(super) fn messages() -> Messages {
    *MESSAGES.lock()
}

/// Call this before you report that the data are incomplete. The reason then matters more than the data.
pub fn give_up() {
    let mut messages = MESSAGES.lock();
    if *messages == Messages::Nowhere {
        *messages = Messages::Stderr;
    }
}

#[derive(Debug)]
pub struct Destination {
    path: PathBuf,
    way: OutputTarget,
    shares_stdout: bool,
}

/// How the data reach the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutputTarget {
    Stdout,
    Stderr,
    Path,
}

impl Destination {
    /// Examines `path`, and decides where the messages of this process go. Call this before the first message.
    pub fn claim(path: &Path) -> Destination {
        let (stdout, stderr) = (about(io::stdout()), about(io::stderr()));
        let is_dash = path == Path::new("-");
        let target = if is_dash { stdout.clone() } else { path.metadata().ok() };
        let shares = |stream: &Option<Metadata>| {
            target.as_ref().zip(stream.as_ref()).is_some_and(|(target, stream)| is_same_file(target, stream))
        };
        // A device, such as a terminal or /dev/null, stores nothing that a message could damage.
        let is_device = target.as_ref().is_some_and(|target| target.file_type().is_char_device());
        let shares_stdout = is_dash || shares(&stdout);
        let shares_stderr = shares(&stderr);
        if shares_stderr && !is_device {
            *MESSAGES.lock() = if shares_stdout { Messages::Nowhere } else { Messages::Stdout };
        }
        // A file under its own name keeps its protection: only a complete file replaces it, and only with --force.
        let is_pipe = !is_device && target.as_ref().is_some_and(|target| !target.is_file());
        let is_stream = is_dash || is_pipe || names_descriptor(path);
        let way = if is_stream && shares_stdout {
            OutputTarget::Stdout
        } else if is_stream && shares_stderr {
            OutputTarget::Stderr
        } else {
            OutputTarget::Path
        };
        let shares_stdout = way == OutputTarget::Stdout || (shares_stdout && !is_device);
        Destination { path: path.to_path_buf(), way, shares_stdout }
    }

    /// The name for messages.
    pub fn name(&self) -> String {
        if self.path == Path::new("-") { "standard output".to_string() } else { self.path.display().to_string() }
    }

    /// Whether the data are written to standard output.
    pub fn is_stdout(&self) -> bool {
        self.way == OutputTarget::Stdout
    }

    /// Whether a result on standard output would land in the destination.
    pub fn shares_stdout(&self) -> bool {
        self.shares_stdout
    }

    /// Whether written bytes can't be taken back.
    pub fn is_stream(&self) -> bool {
        self.way != OutputTarget::Path || self.path.metadata().is_ok_and(|found| !found.is_file())
    }

    pub fn is_terminal(&self) -> bool {
        match self.way {
            OutputTarget::Stdout => io::stdout().is_terminal(),
            OutputTarget::Stderr => io::stderr().is_terminal(),
            OutputTarget::Path => false,
        }
    }

    /// A standard stream is not opened again: a socket would refuse that, and a file would lose its position.
    pub fn open(&self, if_exists: IfExists) -> io::Result<NewFile> {
        let stream = match self.way {
            OutputTarget::Stdout => check_stdout().and_then(|()| duplicate(io::stdout()))?,
            OutputTarget::Stderr => duplicate(io::stderr())?,
            OutputTarget::Path => return NewFile::create(&self.path, if_exists),
        };
        Ok(NewFile::from_stream(self.name().into(), stream))
    }
}

/// The stream without a buffer. `io::stdout` would look for line ends in the data.
fn duplicate(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

fn about(stream: impl AsFd) -> Option<Metadata> {
    duplicate(stream).and_then(|file| file.metadata()).ok()
}

/// Whether `path`, or a link on the way from it, is an entry of `/dev/fd` or of `/proc/PID/fd`.
fn names_descriptor(path: &Path) -> bool {
    let follow = |path: &PathBuf| Some(folder_of(path).join(path.read_link().ok()?));
    let links = std::iter::successors(Some(path.to_path_buf()), follow).take(LINKS_MAX);
    let mut folders = links.filter_map(|path| folder_of(&path).canonicalize().ok());
    folders.any(|folder| folder == Path::new("/dev/fd") || (folder.starts_with("/proc") && folder.ends_with("fd")))
}
