//! Writes the audit log: one line of JSON for each event. A thread of its own writes the file, so a slow disk stalls no request.
//!
//! The events wait in a queue of bounded memory. The lines that find no space there, or on the disk, are counted, and a later line
//! tells their number. The thread also opens the file, so a pipe or a disk that hangs can't block the node's start.

mod file;

use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use bytes::BytesMut;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use jiff::Timestamp;
use raftkv_base::{LogIndex, NodeId};
use raftkv_interthread::audit::{AuditEvent, AuditSink, Detail, EventTime};
use raftkv_json::bytes_json;
use serde_json::{Value, json};

use self::file::RotatedFile;
use crate::output;

/// The most memory for events that wait.
const QUEUED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// One write has about this many bytes at most.
const WRITTEN_BYTES_TARGET: usize = 64 * 1024;
/// A node that starts waits this long for the file.
const OPEN_AWAITED_MAX: Duration = Duration::from_secs(3);
/// The thread tries this often to open a file that was not ready at the start.
const OPEN_PAUSE: Duration = Duration::from_millis(100);
/// An idle thread tries this often to write the number of dropped lines.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A node that stops waits this long for its last lines.
const FLUSH_AWAITED_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct AuditLog {
    queue: Sender<ToWriter>,
    counts: Arc<Counts>,
    last_index: LogIndex,
}

#[derive(Debug, Default)]
struct Counts {
    queued_bytes: AtomicUsize,
    /// The lines that are neither written nor dropped.
    waiting_lines: AtomicU64,
    dropped: AtomicU64,
}

enum ToWriter {
    Events { at: Timestamp, events: Vec<AuditEvent>, held_bytes: usize },
    Flush(Sender<()>),
}

impl AuditLog {
    /// Fails if the system refuses the file. If the file is only not ready, the events wait for it.
    pub fn open(path: &Path, node: NodeId) -> io::Result<AuditLog> {
        let (queue, letters) = unbounded();
        let (report, first_attempt) = bounded(1);
        let counts = Arc::<Counts>::default();
        let (own_path, own_counts) = (path.to_path_buf(), Arc::clone(&counts));
        std::thread::Builder::new().name("audit".into()).spawn(move || {
            if let Some(file) = await_file(&own_path, &report, &own_counts) {
                Writer { file, node, counts: own_counts, text: Vec::new(), reported: 0, has_failed: false }
                    .run(&letters);
            }
        })?;
        let hangs = |_| Err(io::Error::new(ErrorKind::WouldBlock, "its disk does not answer"));
        let last_index = match first_attempt.recv_timeout(OPEN_AWAITED_MAX).unwrap_or_else(hangs) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let path = path.display();
                output::print_error(&format!(
                    "warning: the lines of the audit log {path} wait in memory, because {error}"
                ));
                LogIndex::ZERO
            }
            opened => opened?,
        };
        Ok(AuditLog { queue, counts, last_index })
    }

    /// Waits a short time until the earlier events are in the file.
    pub fn flush(&self) {
        let (done, wait) = bounded(1);
        if self.queue.send(ToWriter::Flush(done)).is_ok() && wait.recv_timeout(FLUSH_AWAITED_MAX).is_err() {
            let lines = self.counts.waiting_lines.load(Relaxed) + self.dropped();
            log::warn!("the audit log takes no lines, so it lacks up to {lines} of this run");
        }
    }
}

/// `report` gets the result of the first attempt. `None`: the [`AuditLog`], which shares `counts`, is gone.
fn await_file(path: &Path, report: &Sender<io::Result<LogIndex>>, counts: &Arc<Counts>) -> Option<RotatedFile> {
    while Arc::strong_count(counts) > 1 {
        match RotatedFile::open(path) {
            Ok(file) => {
                let _ = report.try_send(Ok(file.last_index().unwrap_or_default()));
                return Some(file);
            }
            Err(error) => drop(report.try_send(Err(error))),
        }
        std::thread::sleep(OPEN_PAUSE);
    }
    None
}

impl AuditSink for AuditLog {
    fn record(&self, mut events: Vec<AuditEvent>) {
        let free_bytes = QUEUED_BYTES_MAX.saturating_sub(self.counts.queued_bytes.load(Relaxed));
        let (count, mut held_bytes) = (events.len(), 0);
        events.retain(|event| {
            // A flood of refusals or writes must leave capacity for the rare events.
            let is_frequent = matches!(event.event, "refusal" | "would_refuse" | "login" | "write");
            let reserved_bytes = if is_frequent { QUEUED_BYTES_MAX / 8 } else { 0 };
            let fits = held_bytes + event.held_bytes() + reserved_bytes <= free_bytes;
            held_bytes += if fits { event.held_bytes() } else { 0 };
            fits
        });
        self.counts.dropped.fetch_add((count - events.len()) as u64, Relaxed);
        if !events.is_empty() {
            events.shrink_to_fit();
            self.counts.waiting_lines.fetch_add(events.len() as u64, Relaxed);
            self.counts.queued_bytes.fetch_add(held_bytes, Relaxed);
            let _ = self.queue.send(ToWriter::Events { at: Timestamp::now(), events, held_bytes });
        }
    }

    fn dropped(&self) -> u64 {
        self.counts.dropped.load(Relaxed)
    }

    fn last_index(&self) -> LogIndex {
        self.last_index
    }
}

struct Writer {
    file: RotatedFile,
    node: NodeId,
    counts: Arc<Counts>,
    text: Vec<u8>,
    /// The number of dropped lines that the file tells.
    reported: u64,
    has_failed: bool,
}

impl Writer {
    fn run(mut self, letters: &Receiver<ToWriter>) {
        loop {
            match letters.recv_timeout(RETRY_PAUSE) {
                Ok(ToWriter::Events { at, events, held_bytes }) => {
                    events.into_iter().for_each(|event| write_line(at, self.node, &event, &mut self.text));
                    self.counts.queued_bytes.fetch_sub(held_bytes, Relaxed);
                    if letters.is_empty() || self.text.len() >= WRITTEN_BYTES_TARGET {
                        self.write_text();
                    }
                }
                Ok(ToWriter::Flush(done)) => {
                    self.write_text();
                    let _ = done.send(());
                }
                Err(RecvTimeoutError::Timeout) => self.report_dropped(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn write_text(&mut self) {
        self.report_dropped();
        let text = std::mem::take(&mut self.text);
        let mut rest = &text[..];
        let lines_in = |text: &[u8]| text.iter().filter(|byte| **byte == b'\n').count() as u64;
        let written = self.file.write(&mut rest);
        self.counts.waiting_lines.fetch_sub(lines_in(&text), Relaxed);
        let Err(error) = written else {
            self.has_failed &= text.is_empty();
            return;
        };
        self.counts.dropped.fetch_add(lines_in(rest), Relaxed);
        if !std::mem::replace(&mut self.has_failed, true) {
            log::warn!(
                "the audit log {} can't be written, so its lines are dropped: {error}",
                self.file.path().display()
            );
        }
    }

    fn report_dropped(&mut self) {
        let dropped = self.counts.dropped.load(Relaxed);
        if dropped == self.reported {
            return;
        }
        let mut line = Vec::new();
        let event = AuditEvent::new("dropped", None).with("lines", dropped - self.reported);
        write_line(Timestamp::now(), self.node, &event, &mut line);
        if self.file.write(&mut &line[..]).is_ok() {
            self.reported = dropped;
        }
    }
}

/// The fields keep their order, so that each line begins with its time.
fn write_line(recorded_at: Timestamp, node: NodeId, event: &AuditEvent, out: &mut Vec<u8>) {
    const GROWS: &str = "a vector grows";
    let AuditEvent { time, event, user, details } = event;
    let at = match *time {
        EventTime::Now => Some(recorded_at),
        EventTime::UnixMs(ms) => Timestamp::from_millisecond(ms.cast_signed()).ok(),
        EventTime::Unknown => None,
    };
    let time = json!(at.map(|at| format!("{at:.3}")));
    write!(out, r#"{{"time":{time},"node":{node},"event":"{event}""#).expect(GROWS);
    let mut escaped = BytesMut::new();
    let mut write_field = |name: &str, value: &Value| {
        // JSON allows characters that a terminal takes for commands.
        escaped.clear();
        output::line(&mut escaped, value);
        write!(out, r#","{name}":"#).expect(GROWS);
        out.extend_from_slice(escaped.trim_ascii_end());
    };
    write_field("user", &json!(user));
    for (name, detail) in details {
        let value: Value = match detail {
            Detail::Text(text) => json!(text),
            Detail::Texts(texts) => json!(texts),
            Detail::Number(number) => json!(number),
            Detail::Key(key) => bytes_json(key),
        };
        write_field(name, &value);
    }
    out.extend_from_slice(b"}\n");
}

#[cfg(test)]
mod tests {
    use std::fs::{File, OpenOptions};
    use std::io::{BufRead, BufReader};
    use std::os::unix::fs::MetadataExt;

    use bytes::Bytes;
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    fn node() -> NodeId {
        NodeId::new(2).unwrap()
    }

    fn write_of(key: impl Into<Bytes>) -> AuditEvent {
        AuditEvent::new("write", Some("a\"b")).with("key", key.into())
    }

    fn lines_of(path: &Path) -> Vec<Value> {
        std::fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn a_users_text_stays_in_its_field_and_a_rotated_file_gets_a_successor() {
        let folder = tempfile::tempdir().unwrap();
        let (path, old) = (folder.path().join("audit"), folder.path().join("audit.1"));
        let log = AuditLog::open(&path, node()).unwrap();
        let forged = "ü\"}\n{\"event\":\"login\"\u{1b}";
        log.record(vec![write_of(forged), write_of(&b"\xff"[..])]);
        log.flush();
        std::fs::rename(&path, &old).unwrap();
        log.record(vec![write_of("later")]);
        log.flush();
        let keys = |path| lines_of(path).into_iter().map(|line| line["key"].clone()).collect::<Vec<_>>();
        assert_eq!(keys(&old), [json!(forged), json!({ "hex": "ff" })]);
        assert_eq!(keys(&path), ["later"]);
        assert_eq!((&lines_of(&path)[0]["user"], &lines_of(&path)[0]["node"]), (&json!("a\"b"), &json!(2)));
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_full_disk_drops_and_counts_the_lines() {
        let log = AuditLog::open(Path::new("/dev/full"), node()).unwrap();
        log.record(vec![write_of("a"), write_of("b")]);
        log.flush();
        assert_eq!(log.dropped(), 2);
    }

    #[test]
    fn a_line_is_printable_and_does_not_continue_a_torn_line() {
        let folder = tempfile::tempdir().unwrap();
        let (path, hidden) = (folder.path().join("audit"), "\u{9b}2J\u{7f}\u{85}\u{2028}\u{202e}");
        std::fs::write(&path, "{}").unwrap();
        let log = AuditLog::open(&path, node()).unwrap();
        log.record(vec![AuditEvent::new("write", Some(hidden)).with("key", Bytes::from(hidden))]);
        log.flush();
        assert!(std::fs::read(&path).unwrap().iter().all(|byte| matches!(byte, b' '..=b'~' | b'\n')));
        assert_eq!(lines_of(&path)[1]["key"], hidden);
    }

    #[test]
    fn the_lines_without_a_directory_are_counted_and_told_after_its_return() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let log = AuditLog::open(&path, node()).unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
        log.record(vec![write_of("a"), write_of("b")]);
        log.flush();
        assert_eq!(log.dropped(), 2);
        std::fs::create_dir(&folder).unwrap();
        log.flush();
        assert_eq!(lines_of(&path)[0]["lines"], 2);
    }

    #[test]
    fn a_pipe_opens_without_a_reader_and_its_first_reader_gets_the_earlier_lines() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let log = AuditLog::open(&path, node()).unwrap();
        log.record(vec![write_of("early")]);
        assert!(BufReader::new(File::open(path).unwrap()).lines().next().unwrap().unwrap().contains("early"));
    }

    /// A pipe that nobody reads stands for a disk that hangs.
    #[test]
    fn a_hanging_disk_bounds_the_queue_and_keeps_capacity_for_changes_of_users() {
        const WRITES: u64 = 8192;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let pipe = OpenOptions::new().read(true).write(true).open(&path).unwrap();
        let log = AuditLog::open(&path, node()).unwrap();
        (0..WRITES).for_each(|_| log.record(vec![write_of(vec![b'k'; 4096])]));
        log.record(vec![AuditEvent::new("remove_user", None)]);
        assert!(log.dropped() > 0 && log.counts.queued_bytes.load(Relaxed) <= QUEUED_BYTES_MAX);
        let (mut written, mut told, mut has_change) = (0, 0, false);
        let mut lines = BufReader::new(pipe).lines();
        while !has_change {
            let line: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
            written += u64::from(line["event"] == "write");
            told += line["lines"].as_u64().unwrap_or(0);
            has_change = line["event"] == "remove_user";
        }
        assert_eq!((written + told, told), (WRITES, log.dropped()));
    }
}
