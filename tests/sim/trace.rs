//! The events of a run, as text for people and as a hash, which two runs of one seed must share.
//!
//! The hash covers the time, the node and the kind of each event, and one number. The text is written only if somebody
//! reads it: a seed that fails runs again with the text enabled.

use std::io::Write;

use crate::prelude::*;

/// Adds an event to the trace of `$world`, at its present time. `$node` counts from 1, and 0 means no node.
macro_rules! note {
    ($world:expr, $node:expr, $kind:expr, $number:expr, $($text:tt)+) => {
        $world.trace.note($world.now, $node, $kind, $number, format_args!($($text)+))
    };
}
pub(crate) use note;

/// Number of lines that are kept for a failure.
const LINES_KEPT: usize = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Start,
    Refuse,
    End,
    Kill,
    Power,
    Pause,
    Turn,
    Persist,
    Lead,
    Commit,
    Lose,
    Receive,
    Ask,
    Answer,
    GiveUp,
    Connect,
    Nemesis,
    Phase,
    Members,
}

/// The readers of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    None,
    /// Only the last lines are kept.
    OfAFailure,
    /// Every line is printed at once.
    Console,
}

pub struct Trace {
    hash: u64,
    events: u64,
    readers: Readers,
    lines: VecDeque<String>,
}

impl Trace {
    pub fn new(readers: Readers) -> Trace {
        Trace { hash: 0xcbf2_9ce4_8422_2325, events: 0, readers, lines: VecDeque::new() }
    }

    pub fn note(&mut self, now: Time, node: usize, kind: Kind, number: u64, text: fmt::Arguments<'_>) {
        self.events += 1;
        self.mix(now ^ (node as u64) << 56 ^ (kind as u64) << 48);
        self.mix(number);
        if self.readers != Readers::None {
            self.write(now, node, kind, text);
        }
    }

    /// Adds a number to the hash that belongs to no event, such as a final state.
    pub fn mix(&mut self, number: u64) {
        self.hash = (self.hash ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }

    #[cold]
    fn write(&mut self, now: Time, node: usize, kind: Kind, text: fmt::Arguments<'_>) {
        let (seconds, micros) = (now / 1_000_000_000, now / 1000 % 1_000_000);
        let who = if node == 0 { "  ".to_string() } else { format!("n{node}") };
        let line = format!("{seconds:3}.{micros:06} {who} {:<8} {text}", format!("{kind:?}"));
        if self.readers == Readers::Console {
            // grep takes a file with a NUL byte for binary, and hides its lines.
            println!("{}", line.replace('\0', "\\0"));
        }
        if self.lines.len() == LINES_KEPT {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn events(&self) -> u64 {
        self.events
    }

    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }
}

/// Prints the nodes' log among the events. Each line belongs to the turn that the next event names.
pub fn show_log() {
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("info"))
        .target(env_logger::Target::Stdout)
        .format(|out, record| writeln!(out, "{:13} {:<8} {}", "", record.level(), record.args()))
        .init();
}
