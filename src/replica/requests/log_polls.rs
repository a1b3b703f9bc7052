//! Gives the committed log to continuous backups, one page for each poll.
//!
//! A poll waits like a read, so a node that is cut off can't claim that the backup is complete. The node keeps no log for a
//! backup that lags. Such a backup takes a new image.

use raftkv_api::{LogPage, LogPoll, Outcome, Reply};
use raftkv_base::limits::FETCH_BYTES_MAX;
use raftkv_base::{LogIndex, Moment};

use super::in_progress::Waiter;
use super::reply;
use crate::jobs::NodeRequest;
use crate::log_pages::{LogRead, blank_signing_keys, checksum_of_first};
use crate::{Effects, Replica};

/// The number of connections that the node remembers for the audit log.
const LOG_READERS_MAX: usize = 16;

impl Replica {
    pub(super) fn on_log_poll(&mut self, now: Moment, waiter: Waiter, poll: &LogPoll, effects: &mut Effects) {
        self.note_log_reader(waiter, poll.after.index);
        self.served.publish_backup_lag(now, poll.lag);
        let is_continued =
            poll.after.index <= self.applied && self.raft.term_at(poll.after.index) == Some(poll.after.term);
        let mut page = Box::new(LogPage {
            cluster: self.raft.view().members.cluster,
            entries: Vec::new(),
            applied: self.applied,
            revision: self.settled.revision,
            digest: self.served.store().view().digest_for_log(),
            date_ms: self.calendar.date_ms(now),
            is_gone: !is_continued,
            after_checksum: None,
        });
        let (after, held) = (poll.after.index, self.raft.first_held());
        if is_continued && after >= held {
            page.after_checksum = checksum_of_first(self.raft.held_entries(after, 0));
        }
        if is_continued && after < self.applied {
            if after.next() >= held {
                page.entries = self.raft.held_entries(after.next(), FETCH_BYTES_MAX);
                page.entries.retain(|entry| entry.index <= self.applied);
                blank_signing_keys(&mut page.entries);
            }
            if after < held {
                // The disk may still have replaced entries at the places of those in memory.
                let read = LogRead { page, after, hi: self.applied.min(held.prev()) };
                return self.ask_background(now, waiter, NodeRequest::Log(read), effects);
            }
        }
        reply::answer(waiter, Reply { result: Ok(Outcome::Log(page)), leader: self.leader() }, &mut effects.net);
    }

    fn note_log_reader(&mut self, waiter: Waiter, after: LogIndex) {
        let readers = &mut self.node_requests.log_readers;
        let Some(origin) = waiter.origin().filter(|origin| !readers.contains(&origin.connection)) else { return };
        readers.truncate(LOG_READERS_MAX - 1);
        readers.push_front(origin.connection);
        self.audit_log_reader(waiter, after);
    }
}
