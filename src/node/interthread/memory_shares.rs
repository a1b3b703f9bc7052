//! Divides a node's memory. Consensus publishes the limit in force, and each thread derives its shares from that limit.
//!
//! | what takes memory | share | MiB of 256 | MiB of 1,024 | at the limit | code |
//! |---|---|---|---|---|---|
//! | keys, values and leases | 40 to 60 % | 102 | 614 | puts fail | `workers/host/memory.rs` |
//! | the history | 15 % of that, and more while the data leave room | 15 | 92 | the leader trims it | `replica/writes/budget/history` |
//! | the requests and answers of each of the two ports | 1/16, plus 1/3 of the spare memory. Running work may add 24 MiB | 16 | 64 | large ones wait | `net/memory` |
//! | the offered windows of HTTP/2, below 2 GiB; input within them counts as requests | 1/64, plus the port's borrowed memory | 4 | 16 | windows stay small | `http2/windows.rs` |
//! | the kernel's buffers for the sockets of each port | 1/32, and 1/6 of the spare memory | 8 | 32 | clients slow down | `net/memory/socket_buffers.rs` |
//! | each connection, outside these shares | up to 16 KiB each of requests, of answers and in its socket; 32 KiB for HTTP/2 | | | `--connections-max` | `net/memory/ledger.rs` |
//! | the references of etcd's open lists | 1/32; one list may take a further 1/8 | 8 | 32 | lists wait | `open_lists` |
//! | the ranges of watches | a fifth of the data's share | 20 | 123 | new watches fail | `watch_index` |
//! | the shared pages of watches, in each loop | 1/128, and their encodings | 2 | 8 | the engine drops them | `watch/shared_pages.rs` |
//! | the messages that wait for subscribers, in each loop | 1/16, up to 32 MiB | 16 | 32 | the subscribers' connections end | `net/clients/notifications.rs` |
//! | forwarded requests and answers, for each peer | fixed | 16 | 16 | `busy` | `net/peers/link_queue.rs` |
//! | the latest log entries | 1/64, from 4 to 16 MiB | 4 | 16 | the node reads its disk | `--log-memory-mib` |
//! | writes on their way to the log and the peers | 1/64 for each loop, in about four copies | 4 | 16 | writes wait | `net/dispatcher/scheduler` |
//! | old records that open lists keep | half of the free memory below 90 % | | | the lists end | `replica/memory/lists.rs` |
//! | old records that a snapshot or a backup keeps | the free memory below 90 % | | | puts fail; a backup ends | `replica/writes/budget` |
//!
//! The *spare memory* is the memory below 60 % of the limit that the node does not use. The ports borrow it, so that no client
//! waits or slows down for a small share while the node is nearly empty. The columns omit it: a full store leaves
//! none at 1,024 MiB, and hardly any at 256 MiB.
//!
//! The shares are not all full at once. The last two rows and the history give way when the measured memory of the process and
//! its sockets gets short. `tools/release/memory` checks the whole under a real control group.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use raftkv_base::limits::WINDOW_BYTES_MAX;
use raftkv_base::lowered;

const MIB: usize = 1024 * 1024;
/// The spare memory ends at this share of the limit, in percent. Borrowing thus stays far from the use at which the history
/// and the puts give way.
const SPARE_END_PERCENT: usize = 60;

/// An answer up to this size never waits for memory. Probes and keep-alives get such answers.
pub const SMALL_ANSWER_BYTES: usize = 8 * 1024;
/// An answer up to this size may use memory that larger answers of its kind must leave.
pub const MODERATE_ANSWER_BYTES: usize = 64 * 1024;

/// The shares of a node with a given memory, in bytes. Each user of a share also has a fixed limit, which applies on a large node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    memory_bytes: usize,
    spare_bytes: usize,
}

impl MemoryShares {
    /// The shares of a node without spare memory. `None`: the memory has no limit.
    pub fn of(memory_bytes: Option<u64>) -> MemoryShares {
        let memory_bytes = memory_bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX);
        MemoryShares { memory_bytes, spare_bytes: 0 }
    }

    /// The shares while the process and its sockets take `used_bytes`.
    pub fn beside(self, used_bytes: u64) -> MemoryShares {
        let used_bytes = used_bytes.try_into().unwrap_or(usize::MAX);
        MemoryShares { spare_bytes: (self.memory_bytes / 100 * SPARE_END_PERCENT).saturating_sub(used_bytes), ..self }
    }

    /// The shares that the node has even with a full store.
    pub fn assured(self) -> MemoryShares {
        MemoryShares { spare_bytes: 0, ..self }
    }

    /// The buffers of the connections of one port. The minimum holds a few of the largest values.
    pub fn port_buffers_bytes(self) -> usize {
        lowered!("port_buffers_bytes", (self.memory_bytes / 16).max(8 * MIB) + self.spare_bytes / 3)
    }

    /// The kernel's buffers for the sockets of one port.
    pub fn port_sockets_bytes(self) -> usize {
        lowered!("port_sockets_bytes", self.memory_bytes / 32 + self.spare_bytes / 6)
    }

    /// The latest log entries. The minimum holds the entries in flight to a follower.
    pub fn log_bytes(self) -> usize {
        (self.memory_bytes / 64).max(WINDOW_BYTES_MAX)
    }

    /// The pages that the watchers of one event loop share. Their encodings take up to four times as much.
    pub fn shared_pages_bytes(self) -> usize {
        lowered!("shared_pages_bytes", self.memory_bytes / 128)
    }
}

#[derive(Debug)]
pub struct PublishedMemory {
    /// The limit in force. It may change while the node runs.
    limit_bytes: AtomicUsize,
    spare_bytes: AtomicUsize,
    socket_bytes: AtomicUsize,
    has_short_history: AtomicBool,
}

impl Default for PublishedMemory {
    fn default() -> PublishedMemory {
        PublishedMemory {
            limit_bytes: AtomicUsize::new(usize::MAX),
            spare_bytes: AtomicUsize::new(0),
            socket_bytes: AtomicUsize::new(0),
            has_short_history: AtomicBool::new(false),
        }
    }
}

impl PublishedMemory {
    /// The kernel's memory for the clients' sockets. The loops measure it only while their clients hold much memory.
    pub fn socket_bytes(&self) -> usize {
        self.socket_bytes.load(Relaxed)
    }

    /// Replaces one loop's part of [`PublishedMemory::socket_bytes`].
    pub fn replace_socket_bytes(&self, before: usize, now: usize) {
        self.socket_bytes.fetch_add(now.wrapping_sub(before), Relaxed);
    }

    /// Whether the history holds only a few seconds of writes. Events that wait for memory are then lost soon.
    pub fn has_short_history(&self) -> bool {
        self.has_short_history.load(Relaxed)
    }

    pub fn set_has_short_history(&self, is_short: bool) {
        self.has_short_history.store(is_short, Relaxed);
    }

    pub fn publish(&self, shares: MemoryShares) {
        self.limit_bytes.store(shares.memory_bytes, Relaxed);
        self.spare_bytes.store(shares.spare_bytes, Relaxed);
    }

    #[inline]
    pub fn shares(&self) -> MemoryShares {
        MemoryShares { memory_bytes: self.limit_bytes.load(Relaxed), spare_bytes: self.spare_bytes.load(Relaxed) }
    }
}
