//! Lets the watchers of a large change take turns. Net thread.
//!
//! One put can wake thousands of watchers, and their pages together would overflow the buffers. So a large page that finds
//! no room loses its changes. Its watcher gets the empty page when there is room, and then polls for the same changes again.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{ChangePage, Outcome, Reply};
use raftkv_base::Moment;
use raftkv_interthread::events::Origin;

use crate::clients::{Clients, LoopPhase};
use crate::connections::ConnectionTable;

/// Pages fill this fraction of the buffers at most. Escapes on a line can multiply their size.
const PARTS_OF_BUFFERS: usize = 6;
/// After this time without room, pages may fill the buffers. `memory_budget` then closes the clients that do not read.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY_EVERY: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct PostponedPages {
    /// The empty pages, each with the size that it had.
    queue: VecDeque<(Origin, Reply, usize)>,
    full_since: Option<Instant>,
}

impl PostponedPages {
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        (!self.queue.is_empty()).then(|| now + RETRY_EVERY)
    }
}

impl Clients {
    fn space_for_pages_bytes(&mut self, table: &ConnectionTable) -> usize {
        let buffered_bytes = table.memory().total_bytes();
        let space = (self.limits.buffered_bytes_max / PARTS_OF_BUFFERS).saturating_sub(buffered_bytes);
        if space > 0 {
            self.postponed.full_since = None;
        } else {
            self.postponed.full_since.get_or_insert(table.now());
        }
        if self.phase == LoopPhase::Stopping {
            usize::MAX
        } else if self.postponed.full_since.is_some_and(|since| since + SPACE_WAIT_MAX <= table.now()) {
            self.limits.scarce_from_bytes().saturating_sub(buffered_bytes)
        } else {
            space
        }
    }

    /// Passes a large answer to its connection, unless it is a page that finds no room.
    pub(super) fn pass_or_postpone(
        &mut self,
        table: &mut ConnectionTable,
        origin: Origin,
        mut reply: Reply,
        bytes: usize,
        ready: Moment,
    ) {
        if let Ok(Outcome::Changes { page, .. }) = &mut reply.result
            && let Some(first) = page.changes.first()
            && self.space_for_pages_bytes(table) == 0
        {
            // The key shares its memory with the value.
            let next_key = Bytes::copy_from_slice(&first.key);
            **page = ChangePage::new(Vec::new(), first.revision, next_key);
            return self.postponed.queue.push_back((origin, reply, bytes));
        }
        self.pass_reply(table, &origin, reply, ready);
        if let Some(id) = origin.address.connection() {
            self.recount_memory(table, id);
        }
    }

    /// Each turn calls this, so that a later shortage begins its own wait.
    #[inline]
    pub(super) fn resume_pages(&mut self, table: &mut ConnectionTable) {
        let has_space = table.memory().total_bytes() < self.limits.buffered_bytes_max / PARTS_OF_BUFFERS;
        if has_space && self.postponed.queue.is_empty() {
            self.postponed.full_since = None;
        } else {
            self.resume_fitting_pages(table);
        }
    }

    #[inline(never)]
    fn resume_fitting_pages(&mut self, table: &mut ConnectionTable) {
        let mut space = self.space_for_pages_bytes(table);
        while space > 0
            && let Some((origin, reply, bytes)) = self.postponed.queue.pop_front()
        {
            space = space.saturating_sub(bytes);
            self.pass_reply(table, &origin, reply, Moment::ZERO);
            if let Some(id) = origin.address.connection() {
                table.make_ready(id);
            }
        }
    }
}
