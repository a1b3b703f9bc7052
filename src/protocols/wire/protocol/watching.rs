//! The reply to `WATCH` on a line: the node polls on behalf of the client.

use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::{Error, ErrorCode, Outcome, Reply, Request, Watch, WatchCursor};
use raftkv_base::Revision;
use raftkv_base::limits::POLL_WAIT_MAX;

use super::lines;

/// The wait of the poll after an interruption. It is not zero, because a poll without any wait would need a leader.
const LAST_WAIT: Duration = Duration::from_millis(1);

/// A further command of the client ends its watch. The watch first delivers all changes up to that command.
///
/// | phase | event | next phase |
/// |---|---|---|
/// | `Reading`, `Waiting` | the next poll | `Waiting` if the poll may wait for changes, and otherwise `Reading` |
/// | `Reading` | a further command | `Ending` |
/// | `Waiting` | a further command | `Interrupted` |
/// | `Interrupted` | the next poll | `Ending` |
/// | `Ending` | a page reaches the present revision | the reply ends with `END` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchPhase {
    Reading,
    Waiting,
    /// The open poll began to wait before the command. Its page may be older than the command, and so may lack changes.
    Interrupted,
    Ending,
}

#[derive(Debug)]
pub struct WatchReply {
    pub cursor: WatchCursor,
    phase: WatchPhase,
    /// The client has got a page. From then on, the watch outlasts the errors that its cursor can recover from.
    has_begun: bool,
    written_bytes: usize,
}

impl WatchReply {
    pub fn new(watch: Watch) -> WatchReply {
        WatchReply { cursor: WatchCursor::new(watch), phase: WatchPhase::Reading, has_begun: false, written_bytes: 0 }
    }

    /// The client has sent a further command.
    pub fn end(&mut self) {
        self.phase = match self.phase {
            WatchPhase::Reading | WatchPhase::Ending => WatchPhase::Ending,
            WatchPhase::Waiting | WatchPhase::Interrupted => WatchPhase::Interrupted,
        };
    }

    pub fn is_ending(&self) -> bool {
        matches!(self.phase, WatchPhase::Interrupted | WatchPhase::Ending)
    }

    pub fn next_poll(&mut self) -> Request {
        match self.phase {
            WatchPhase::Reading | WatchPhase::Waiting => {
                let request = self.cursor.request(POLL_WAIT_MAX);
                let may_wait = request.describe().wait().is_some();
                self.phase = if may_wait { WatchPhase::Waiting } else { WatchPhase::Reading };
                request
            }
            WatchPhase::Interrupted => {
                self.phase = WatchPhase::Ending;
                self.cursor.skip_confirmation();
                self.cursor.request(LAST_WAIT)
            }
            WatchPhase::Ending => self.cursor.request(Duration::ZERO),
        }
    }

    /// Writes one page. Returns whether the watch goes on.
    pub fn write_page(&mut self, reply: &Reply, out: &mut BytesMut) -> bool {
        match &reply.result {
            Ok(Outcome::Changes { revision, page }) => {
                let start = out.len();
                crate::write_reply(reply, out);
                self.written_bytes += out.len() - start;
                self.cursor.advance(*revision, page);
                self.has_begun = true;
                let is_last_page = self.phase == WatchPhase::Ending && page.next > *revision;
                if is_last_page {
                    out.extend_from_slice(b"END\n");
                }
                !is_last_page
            }
            Err(error) if self.has_begun && self.cursor.survive(error) => true,
            Err(error) => {
                crate::write_reply(&Reply::refused(error.code, self.with_way_out(error), None), out);
                false
            }
            Ok(_) => {
                crate::write_reply(reply, out);
                false
            }
        }
    }

    /// See [`super::Lines::cut_watch`]. Only whole lines stay, because the client would take half a value for a
    /// whole value.
    pub fn cut(&self, unsent: &[u8], kept_bytes_min: usize) -> Option<BytesMut> {
        let earlier_replies_bytes = unsent.len().saturating_sub(self.written_bytes);
        let from = kept_bytes_min.max(earlier_replies_bytes);
        let line_feed = from + unsent.get(from..)?.iter().position(|byte| *byte == b'\n')?;
        let (kept, dropped) = unsent.split_at(line_feed + 1);
        // Each line begins with its revision, so the first dropped line shows where the watcher must resume.
        let first_word = dropped.split(|byte| *byte == b' ').next()?;
        let next = str::from_utf8(first_word).ok()?.parse().ok()?;
        let message = within_revision("the node's buffers are full, and this watcher reads too slowly", Revision(next));
        Some([kept, &lines::error(Error::new(ErrorCode::Busy, message))].concat().as_slice().into())
    }

    /// The error's message, with the revision from which the client can resume.
    fn with_way_out(&self, Error { code, message }: &Error) -> String {
        match self.cursor.next_revision().filter(|_| *code != ErrorCode::RevisionCompacted) {
            Some(next) if self.cursor.is_within_revision() => within_revision(message, next),
            Some(next) => format!("{message}; a watch can resume from revision {next}"),
            None => message.clone(),
        }
    }
}

fn within_revision(message: &str, next: Revision) -> String {
    format!("{message}; drop the lines of revision {next}; a watch can resume from revision {next}")
}
