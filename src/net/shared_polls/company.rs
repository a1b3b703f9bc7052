//! Guesses whether a watcher has company: whether another connection of its loop watches the same keys.
//!
//! A shared poll costs memory and instructions, which a lone watcher should not pay. A wrong guess costs only those, or one page
//! more in consensus. So a small table of hashes is enough, and nothing must leave it when a watcher leaves.

use raftkv_api::Watch;
use raftkv_api::access::Caller;
use raftkv_base::limits::POLL_COMPANY_CELLS;
use raftkv_shared::events::{ConnectionId, ReplyAddress, TicketId};

/// The last poll whose hash has led to a cell.
#[derive(Clone, Copy, Debug)]
struct LastPoll {
    hash: u32,
    slot: u32,
}

#[derive(Debug, Default)]
pub(super) struct Company {
    /// Empty until the first poll.
    cells: Vec<Option<LastPoll>>,
}

/// Covers the fields of a [`PollSelection`](super::PollSelection).
fn selection_hash(caller: Caller, watch: &Watch) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&caller.0.to_le_bytes());
    hasher.update(&[u8::from(watch.with_previous)]);
    hasher.update(&watch.range.start);
    hasher.update(watch.range.end.as_deref().unwrap_or_default());
    hasher.finalize()
}

impl Company {
    /// Notes a poll from `address`. Returns whether the last poll with this selection came from another one.
    pub(super) fn meets_another(&mut self, address: ReplyAddress, caller: Caller, watch: &Watch) -> bool {
        let (ReplyAddress::Connection(_, ConnectionId { slot, .. }) | ReplyAddress::Ticket(_, TicketId { slot, .. })) =
            address
        else {
            return false;
        };
        self.cells.resize(POLL_COMPANY_CELLS, None);
        let hash = selection_hash(caller, watch);
        let last = self.cells[hash as usize % POLL_COMPANY_CELLS].replace(LastPoll { hash, slot });
        last.is_some_and(|last| last.hash == hash && last.slot != slot)
    }
}
