//! The answer to `WATCH` on a line: the node polls on behalf of the client.

use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::{Error, ErrorCode, Outcome, Reply, Request, Watch, WatchCursor};
use raftkv_base::Revision;
use raftkv_base::limits::POLL_WAIT_MAX;

use super::lines;

/// A poll without any wait would need a leader.
const LAST_WAIT: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub struct WatchAnswer {
    pub cursor: WatchCursor,
    /// Another command follows. The watch ends as soon as it has delivered all changes so far.
    pub is_ending: bool,
    /// The open poll began to wait before that command. Its page may have waited for its push, and may lack newer changes.
    may_lag: bool,
    has_begun: bool,
    written_bytes: usize,
}

impl WatchAnswer {
    pub fn new(watch: Watch) -> WatchAnswer {
        WatchAnswer {
            cursor: WatchCursor::new(watch),
            is_ending: false,
            may_lag: false,
            has_begun: false,
            written_bytes: 0,
        }
    }

    pub fn next_poll(&mut self) -> Request {
        let wait = match (self.is_ending, self.may_lag) {
            (false, _) => POLL_WAIT_MAX,
            (true, false) => Duration::ZERO,
            (true, true) => {
                self.cursor.skip_confirmation();
                LAST_WAIT
            }
        };
        let request = self.cursor.request(wait);
        self.may_lag = !self.is_ending && request.describe().wait().is_some();
        request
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
                let ends = self.is_ending && !self.may_lag && page.next > *revision;
                out.extend_from_slice(if ends { b"END\n" } else { b"" });
                !ends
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

    /// See [`super::Protocol::cut_watch`]. Only whole lines stay, because half a value would pass for a whole one.
    pub fn cut(&self, unsent: &[u8], kept_bytes_min: usize) -> Option<BytesMut> {
        let earlier_answers_bytes = unsent.len().saturating_sub(self.written_bytes);
        let from = kept_bytes_min.max(earlier_answers_bytes);
        let (kept, dropped) = unsent.split_at(from + unsent.get(from..)?.iter().position(|byte| *byte == b'\n')? + 1);
        let next = str::from_utf8(dropped.split(|byte| *byte == b' ').next()?).ok()?.parse().ok()?;
        let message = within_revision("the node's buffers are full, and this watcher reads too slowly", Revision(next));
        Some([kept, &lines::error(Error::new(ErrorCode::Busy, message))].concat().as_slice().into())
    }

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
