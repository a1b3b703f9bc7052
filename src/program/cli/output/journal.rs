//! Gives the lines of a service their priorities in systemd's journal, so that `journalctl -p err` shows why it failed.
//!
//! The journal takes the priority from a prefix such as `<3>`, and removes the prefix. Other readers get no prefix.

use std::borrow::Cow;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;

use log::Level;

/// Whether the journal reads a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reader {
    Journal,
    #[default]
    Other,
}

static STDERR_READER: OnceLock<Reader> = OnceLock::new();

/// Turns the priorities on for standard error. Only services do that: the other commands also print mere notes there.
pub fn enable() {
    STDERR_READER.get_or_init(|| Reader::from_stream(io::stderr().as_fd()));
}

/// The reader of standard error, if [`enable`] was called.
pub fn stderr_reader() -> Reader {
    STDERR_READER.get().copied().unwrap_or_default()
}

impl Reader {
    /// systemd names the device and the inode of the journal's socket. The variable alone proves nothing, because a script
    /// passes it on to programs whose output goes elsewhere.
    pub fn from_stream(stream: BorrowedFd<'_>) -> Reader {
        let named = std::env::var("JOURNAL_STREAM").ok();
        match named.zip(rustix::fs::fstat(stream).ok()) {
            Some((named, about)) if named == format!("{}:{}", about.st_dev, about.st_ino) => Reader::Journal,
            _ => Reader::Other,
        }
    }

    /// The journal makes an entry of each line, so each line gets the prefix.
    pub fn prioritised(self, level: Level, lines: &str) -> Cow<'_, str> {
        if self == Reader::Other {
            return lines.into();
        }
        let prefix = match level {
            Level::Error => "<3>",
            Level::Warn => "<4>",
            Level::Info => "<6>",
            Level::Debug | Level::Trace => "<7>",
        };
        lines.split_inclusive('\n').flat_map(|line| [prefix, line]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_gets_the_priority_also_if_its_text_begins_with_another() {
        assert_eq!(Reader::Journal.prioritised(Level::Warn, "a\n<0>b\n"), "<4>a\n<4><0>b\n");
        assert_eq!(Reader::Other.prioritised(Level::Warn, "a\nb\n"), "a\nb\n");
    }
}
