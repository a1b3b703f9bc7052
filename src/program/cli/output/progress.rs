//! Shows how far a long command is: with a bar on a terminal, and with a line every 10 s elsewhere. Both go to standard
//! error, so that standard output contains only results. [`Waiting`] says on a terminal that no node has answered yet.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use raftkv_client::Client;
use rustix::event::Timespec;
use rustix::termios::tcgetwinsize;

use super::readable::{self, Style};
use super::{is_writable, print_error};

/// Pause between two updates of the bar.
const DRAW_EVERY: Duration = Duration::from_millis(100);
/// Pause between two lines.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// The remaining time is shown from here on. An earlier estimate would be too wrong.
const ESTIMATE_AFTER: Duration = Duration::from_secs(2);
const CLEAR_LINE: &[u8] = b"\r\x1b[K";
const BAR_COLUMNS_MAX: usize = 30;
/// A shorter bar says nothing, so it is left out.
const BAR_COLUMNS_MIN: usize = 10;

/// After this time without an answer, a user wonders whether the command does anything.
const WAITING_AFTER: Duration = Duration::from_secs(2);
const NO_TIME: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// The progress of one operation. Drop it before you print anything else: then the bar disappears.
pub struct Progress {
    /// Begins each line: `backup`, `restore`.
    doing: &'static str,
    /// The time and the bytes of the first report. What came before, such as the work on a passphrase, says nothing about the
    /// speed.
    first: Option<(Instant, u64)>,
    /// The next update or line comes at this time.
    due: Instant,
    on_terminal: bool,
    is_drawn: bool,
}

impl Progress {
    /// Shows nothing yet, so that a short operation shows nothing at all.
    pub fn new(doing: &'static str) -> Progress {
        let on_terminal = can_overwrite();
        let due = Instant::now() + if on_terminal { DRAW_EVERY } else { LINE_EVERY };
        Progress { doing, first: None, due, on_terminal, is_drawn: false }
    }

    /// Reports that `done` of `total` bytes are done. 0 as the total means that it is unknown. Cheap enough to be called for
    /// each chunk.
    pub fn at(&mut self, done: u64, total: u64) {
        let now = Instant::now();
        let (begun, before) = *self.first.get_or_insert((now, done));
        if now < self.due {
            return;
        }
        let text = sentence(done, total, done.saturating_sub(before), now - begun, Style::for_stderr());
        self.show(now, &text, done, total);
    }

    /// Reports a state that is no number of bytes. `text` runs only if this is shown.
    pub fn say(&mut self, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if now >= self.due {
            self.show(now, &raftkv_wire::sentence(&text()), 0, 0);
        }
    }

    /// Removes the bar until its next update, so that the caller can print a line.
    pub fn clear(&mut self) {
        if std::mem::take(&mut self.is_drawn) && is_writable(&io::stderr(), NO_TIME) {
            let _ = io::stderr().lock().write_all(CLEAR_LINE);
        }
    }

    fn show(&mut self, now: Instant, text: &str, done: u64, total: u64) {
        if self.on_terminal {
            self.due = now + DRAW_EVERY;
            self.draw(text, done, total);
        } else {
            self.due = now + LINE_EVERY;
            print_error(&format!("{}: {text}", self.doing));
        }
    }

    /// Ignores failures, because the operation is more important than its progress. For the same reason, a paused terminal gets
    /// no bar.
    fn draw(&mut self, text: &str, done: u64, total: u64) {
        if !is_writable(&io::stderr(), NO_TIME) {
            return;
        }
        let columns = tcgetwinsize(io::stderr()).map_or(0, |size| usize::from(size.ws_col));
        let line = line(self.doing, text, done, total, if columns == 0 { 80 } else { columns });
        let _ = io::stderr().lock().write_all(format!("\r{line}\x1b[K").as_bytes());
        self.is_drawn = true;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// A dumb terminal, such as the shell of Emacs, can't overwrite a line.
fn can_overwrite() -> bool {
    io::stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// A command waits for its first answer. If that takes long, a terminal shows it. Drop this when the answer is there.
pub struct Waiting {
    _until_dropped: Option<Sender<()>>,
}

impl Waiting {
    pub fn new(client: &Client) -> Waiting {
        if !can_overwrite() {
            return Waiting { _until_dropped: None };
        }
        let nodes = client.addresses().join(", ");
        let timeout = readable::duration(client.settings().timeout);
        let (until_dropped, dropped) = channel();
        let say = move || {
            let is_late = dropped.recv_timeout(WAITING_AFTER) == Err(RecvTimeoutError::Timeout);
            if is_late && is_writable(&io::stderr(), NO_TIME) {
                let _ = io::stderr().lock().write_all(CLEAR_LINE);
                print_error(&format!(
                    "no answer yet from {nodes}; the command gives up after {timeout} (--timeout-ms)"
                ));
            }
        };
        // Without this thread, the command is only silent.
        let started = std::thread::Builder::new().name("waiting".to_string()).spawn(say);
        Waiting { _until_dropped: started.is_ok().then_some(until_dropped) }
    }
}

/// `42 %, 63 MiB of 150 MiB, 12 s left`. `recent` bytes were done in the time `elapsed`.
fn sentence(done: u64, total: u64, recent: u64, elapsed: Duration, style: Style) -> String {
    if total == 0 {
        return style.size(done);
    }
    // The total may be an estimate, and too low.
    let total = total.max(done);
    let percent = u128::from(done) * 100 / u128::from(total);
    let sizes = format!("{percent} %, {} of {}", style.size(done), style.size(total));
    if elapsed < ESTIMATE_AFTER || recent == 0 {
        return sizes;
    }
    let left = elapsed.as_secs_f64() * (total - done) as f64 / recent as f64;
    match left.round() as u64 {
        seconds if style == Style::Terminal => {
            format!("{sizes}, {} left", readable::duration(Duration::from_secs(seconds)))
        }
        seconds @ 0..120 => format!("{sizes}, {seconds} s left"),
        seconds => format!("{sizes}, {} min left", seconds / 60),
    }
}

/// The line with the bar, shorter than the terminal is wide. A longer line would wrap, and could not be overwritten.
fn line(doing: &str, text: &str, done: u64, total: u64, columns: usize) -> String {
    let bar_columns = columns.saturating_sub(doing.len() + text.len() + "  [] ".len() + 1).min(BAR_COLUMNS_MAX);
    if total == 0 || bar_columns < BAR_COLUMNS_MIN {
        return format!("{doing}  {text}").chars().take(columns.saturating_sub(1)).collect();
    }
    let filled = (u128::from(done.min(total)) * bar_columns as u128 / u128::from(total)) as usize;
    format!("{doing}  [{}{}] {text}", "#".repeat(filled), ".".repeat(bar_columns - filled))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn a_sentence_states_the_share_the_sizes_and_the_time_left() {
        let at = |done, total, seconds| {
            sentence(done * MIB, total * MIB, done * MIB, Duration::from_secs(seconds), Style::Pipe)
        };
        assert_eq!(at(50, 200, 1), "25 %, 50 MiB of 200 MiB");
        assert_eq!(at(50, 200, 10), "25 %, 50 MiB of 200 MiB, 30 s left");
        assert_eq!(at(50, 200, 100), "25 %, 50 MiB of 200 MiB, 5 min left");
        assert_eq!(at(0, 200, 10), "0 %, 0 MiB of 200 MiB");
        assert_eq!(at(7, 0, 10), "7 MiB");
        assert_eq!(at(300, 200, 10), "100 %, 300 MiB of 300 MiB, 0 s left", "the total was too low");
        let late = sentence(50 * MIB, 200 * MIB, 25 * MIB, Duration::from_secs(10), Style::Pipe);
        assert_eq!(late, "25 %, 50 MiB of 200 MiB, 60 s left", "only the recent speed counts");
        let on_terminal = sentence(512 * MIB, 2048 * MIB, 512 * MIB, Duration::from_secs(30), Style::Terminal);
        assert_eq!(on_terminal, "25 %, 512 MiB of 2 GiB, 1 min 30 s left");
    }

    #[test]
    fn a_line_is_always_shorter_than_the_terminal_is_wide() {
        let text = "50 %, 1 MiB of 2 MiB";
        assert_eq!(line("backup", text, 1, 2, 80), format!("backup  [{}{}] {text}", "#".repeat(15), ".".repeat(15)));
        assert_eq!(line("backup", text, 1, 2, 40), format!("backup  {text}"));
        for columns in 0..100 {
            let length = line("backup", text, 1, 2, columns).len();
            assert!(length < columns.max(1), "{length} in {columns} columns");
        }
    }
}
