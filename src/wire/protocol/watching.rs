//! The answer to `WATCH` on a line: the node polls on behalf of the client.

use std::time::Duration;

use bytes::BytesMut;

use crate::api::{Error, ErrorCode, Outcome, Reply, Request, Watch, WatchCursor};
use crate::base::limits::POLL_WAIT_MAX;
use crate::wire;

#[derive(Debug)]
pub struct WatchAnswer {
    pub cursor: WatchCursor,
    /// Another command follows. The watch ends as soon as it has delivered all changes so far.
    pub is_ending: bool,
    has_begun: bool,
}

impl WatchAnswer {
    pub fn new(watch: Watch) -> WatchAnswer {
        WatchAnswer { cursor: WatchCursor::new(watch), is_ending: false, has_begun: false }
    }

    pub fn next_poll(&self) -> Request {
        self.cursor.request(if self.is_ending { Duration::ZERO } else { POLL_WAIT_MAX })
    }

    /// Writes one page. Returns whether the watch goes on.
    pub fn write_page(&mut self, reply: &Reply, out: &mut BytesMut) -> bool {
        match &reply.result {
            Ok(Outcome::Changes { revision, page }) => {
                wire::write_reply(reply, out);
                self.cursor.advance(*revision, page);
                self.has_begun = true;
                let ends = self.is_ending && page.next > *revision;
                out.extend_from_slice(if ends { b"END\n" } else { b"" });
                !ends
            }
            // An election can fail a read. A waiting poll fails only if the node stays without a leader.
            Err(Error { code: ErrorCode::NoLeader | ErrorCode::Busy, .. })
                if self.has_begun && self.cursor.skip_confirmation() =>
            {
                true
            }
            Err(error) => {
                wire::write_reply(&Reply::refused(error.code, self.with_way_out(error), None), out);
                false
            }
            Ok(_) => {
                wire::write_reply(reply, out);
                false
            }
        }
    }

    fn with_way_out(&self, Error { code, message }: &Error) -> String {
        match self.cursor.next_revision().filter(|_| *code != ErrorCode::RevisionCompacted) {
            Some(next) if self.cursor.is_within_revision() => {
                format!("{message}; drop the lines of revision {next}; a watch can resume from revision {next}")
            }
            Some(next) => format!("{message}; a watch can resume from revision {next}"),
            None => message.clone(),
        }
    }
}
