//! Postpones large answers to watchers while the connections' buffers are short of memory. Each event loop does this
//! for its own watchers.
//!
//! A watcher sends a *poll*: a request that waits for changes of keys. The answer is a *page* of changes.
//!
//! One put of a large value can wake thousands of watchers, and their pages together would overflow the buffers. So if
//! the buffers have no space, the loop removes the changes from a large page, and queues the empty page. When there is
//! space again, the loop sends the empty page. The empty page tells the watcher to poll again from the first removed
//! change. So no change is lost.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{ChangePage, Outcome, Reply};
use raftkv_base::Moment;
use raftkv_interthread::events::Origin;

use crate::clients::{Clients, LoopPhase};
use crate::connections::ConnectionTable;

/// The loop passes large pages on only while the buffers are less than a sixth full. The margin is needed because the
/// line protocol escapes bytes, which can multiply the size of a page.
const PARTS_OF_BUFFERS: usize = 6;
/// After this time without space, pages may fill the buffers up to three quarters. If the buffers stay that full, the
/// loop closes the clients with the largest buffers (see `connections/memory_budget.rs`).
const SPACE_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY_EVERY: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct PostponedPages {
    /// The emptied pages, each with its original size.
    queue: VecDeque<(Origin, Reply, usize)>,
    /// The time since which the buffers have had no space for pages.
    full_since: Option<Instant>,
}

impl PostponedPages {
    /// The time of the loop's next check for free space, or `None` if no page waits. The loop must check by itself,
    /// because no event reports free space.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        (!self.queue.is_empty()).then(|| now + RETRY_EVERY)
    }
}

impl Clients {
    /// How many bytes of pages the buffers may take now. Also notes when the space has run out.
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

    /// Passes a large answer to its connection. `bytes` is the answer's size. A page of changes is postponed instead if
    /// the buffers have no space.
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
            // The key shares its allocation with the large value. Copying the key lets that allocation be freed.
            let next_key = Bytes::copy_from_slice(&first.key);
            **page = ChangePage::new(Vec::new(), first.revision, next_key);
            return self.postponed.queue.push_back((origin, reply, bytes));
        }
        self.pass_reply(table, &origin, reply, ready);
        if let Some(id) = origin.address.connection() {
            self.recount_memory(table, id);
        }
    }

    /// Passes on the postponed pages that fit now. The event loop calls this in every iteration, even if no page waits.
    /// Otherwise `full_since` could stay set from an earlier shortage.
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
