//! Divides a node's memory. Consensus publishes the limit in force, and each thread derives its shares from that limit.
//!
//! | what takes memory | share | MiB of 256 | MiB of 1,024 | at the limit | code |
//! |---|---|---|---|---|---|
//! | keys, values and leases | 40 to 60 % | 102 | 614 | puts fail | `workers/host/memory.rs` |
//! | the history | 15 % of that, and more while the data leave room | 15 | 92 | the leader trims it | `replica/writes/budget/history` |
//! | the requests and replies of each of the two ports | 1/16, plus loans of up to 1/3. Running work may add 24 MiB | 16 | 64 | large ones wait | `net/memory` |
//! | slow uploads at their turn, and the starts of uploads in HTTP/2 | twice that share; a quarter of a named budget | 32 | 128 | they count as requests | `net/memory/ledger.rs` |
//! | the kernel's buffers for the sockets of each port | 1/32, and 1/8 of the spare memory; up to 1/4 for windows that were offered earlier | 8 | 32 | clients slow down | `net/memory/socket_buffers.rs` |
//! | the connections of each port | 1/8, and all spare memory | 32 | 128 | new clients get `busy` | `net/clients/reserve.rs` |
//! | the references of etcd's open lists | 1/32; one list may take a further 1/8 | 8 | 32 | lists wait | `open_lists` |
//! | the results of unfinished `KEYS` | 8 MiB beside one result, and the free memory below 90 % | 8 | 8 | `busy` | `net/clients/resp_host.rs` |
//! | the ranges of watches | a fifth of the data's share; twice that while memory is spare | 20 | 123 | new watches fail | `watch_index` |
//! | the shared pages of watches, in each loop | 1/128, and their encodings | 2 | 8 | the engine drops them | `watch/shared_pages.rs` |
//! | the messages that wait for subscribers, in each loop | 1/16, up to 32 MiB | 16 | 32 | the subscribers' connections end | `net/clients/notifications.rs` |
//! | forwarded requests and replies, for each peer | fixed | 16 | 16 | `busy` | `net/peers/link_queue.rs` |
//! | the latest log entries | 1/64, from 4 to 16 MiB | 4 | 16 | the node reads its disk | `--log-memory-mib` |
//! | writes on their way to the log and the peers | 1/64 for each loop, in about four copies | 4 | 16 | writes wait | `net/dispatcher/scheduler` |
//! | old records that open lists keep | half of the free memory below 90 % | | | the lists end | `replica/memory/lists.rs` |
//! | old records that a snapshot or a backup keeps | the free memory below 90 % | | | puts fail; a backup ends | `replica/writes/budget` |
//!
//! The columns show the *assured* shares. The *spare memory* is the memory below the safety margin that the node does not use.
//! Requests and replies borrow it, so that no client waits for a small share while memory is free.
//!
//! The shares are not all full at once. The last two rows and the history give way when the measured memory of the process and
//! its sockets gets short. `tools/release/memory` checks the whole under a real control group.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicIsize, AtomicUsize};

use raftkv_base::limits::{MEMORY_SHORT_PERCENT, WINDOW_BYTES_MAX};
use raftkv_base::lowered;

const MIB: usize = 1024 * 1024;
/// The safety margin begins at this share of the limit, in percent. It leaves the loans time to return before the puts give way.
const MARGIN_PERCENT: usize = 70;
/// The four copies of the most writes that one loop has in flight.
const LOOP_WRITES_BYTES_MAX: usize = 64 * MIB;

/// A reply up to this size never waits for memory. Probes and keep-alives get such replies.
pub const SMALL_REPLY_BYTES: usize = 8 * 1024;
/// A request or a reply up to this size may use memory that larger ones must leave. It holds 100 KiB in the gateway's JSON.
pub const MODERATE_BYTES: usize = 160 * 1024;

/// The shares of a node with a given memory, in bytes. Each user of a share also has a fixed limit, which applies on a large node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    memory_bytes: usize,
    /// The distance of the measured use from the safety margin. It is negative within the margin.
    free_bytes: isize,
}

impl Default for MemoryShares {
    fn default() -> MemoryShares {
        MemoryShares::from_memory(None)
    }
}

impl MemoryShares {
    /// The shares of a node without spare memory. `None`: the memory has no limit.
    pub fn from_memory(memory_bytes: Option<u64>) -> MemoryShares {
        let memory_bytes = memory_bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX);
        MemoryShares { memory_bytes, free_bytes: isize::MIN }
    }

    /// The shares while the process and its sockets take `used_bytes`.
    pub fn beside(self, used_bytes: u64) -> MemoryShares {
        let margin_bytes = isize::try_from(self.memory_bytes / 100 * MARGIN_PERCENT).unwrap_or(isize::MAX);
        MemoryShares { free_bytes: margin_bytes.saturating_sub_unsigned(used_bytes as usize), ..self }
    }

    /// The shares that the node has even with a full store.
    pub fn assured(self) -> MemoryShares {
        MemoryShares { free_bytes: isize::MIN, ..self }
    }

    /// The shares of a port with several `loops`. The safety margin holds the writes in flight of only one loop.
    pub fn with_loops(self, loops: usize) -> MemoryShares {
        let writes_bytes = (self.memory_bytes / 16).min(LOOP_WRITES_BYTES_MAX) * (loops - 1);
        MemoryShares { free_bytes: self.free_bytes.saturating_sub_unsigned(writes_bytes), ..self }
    }

    pub fn spare_bytes(self) -> usize {
        self.free_bytes.max(0).unsigned_abs()
    }

    /// The loan for a borrower that held `borrowed_bytes` at the measurement. Several borrowers share the spare memory, so each
    /// may grow only by a part of it until the next measurement. Within the safety margin, each must return the whole excess.
    /// With `others_bytes`, no loan exceeds a third of the memory, because the data could grow faster than a larger one drains.
    pub fn loan_bytes(self, borrowed_bytes: usize, others_bytes: usize) -> usize {
        let loan_bytes = borrowed_bytes.saturating_add_signed(self.free_bytes.min(self.free_bytes / 8));
        loan_bytes.min((lowered!("port_buffers_bytes", self.memory_bytes) / 3).saturating_sub(others_bytes))
    }

    /// The buffers with which one port can plan. The minimum holds a few of the largest values.
    pub fn port_buffers_bytes(self) -> usize {
        lowered!("port_buffers_bytes", (self.memory_bytes / 16).max(8 * MIB) + self.spare_bytes() / 4)
    }

    /// The kernel's buffers for the sockets of one port.
    pub fn port_sockets_bytes(self) -> usize {
        lowered!("port_sockets_bytes", self.memory_bytes / 32 + self.spare_bytes() / 8)
    }

    /// The kernel's buffers that one port keeps for the windows that TCP has offered before a shortage.
    pub fn promised_sockets_bytes(self) -> usize {
        self.memory_bytes / 4
    }

    /// The assured memory for the state of one port's connections.
    pub fn port_connections_bytes(self) -> usize {
        self.memory_bytes / 8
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

/// A sum, of which several threads each own a part.
#[derive(Debug, Default)]
pub struct SharedSum(AtomicUsize);

impl SharedSum {
    pub fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    #[inline]
    pub fn replace(&self, part: &mut usize, new: usize) {
        if *part != new {
            self.0.fetch_add(new.wrapping_sub(std::mem::replace(part, new)), Relaxed);
        }
    }
}

#[derive(Debug)]
pub struct PublishedMemory {
    /// The limit in force, and the part of it that the process can really get. Both may change while the node runs.
    limit_bytes: AtomicUsize,
    usable_bytes: AtomicUsize,
    free_bytes: AtomicIsize,
    has_short_history: AtomicBool,
    /// The memory that the store is about to take, or can give back if this is negative.
    store_change_bytes: AtomicI64,
    /// Returns the resident memory. Without it, the loans follow only the regular samples.
    pub gauge: OnceLock<fn() -> Option<u64>>,
    /// The kernel's memory for the clients' sockets. The loops measure it only while their clients hold much memory.
    pub socket_bytes: SharedSum,
    /// The counted buffers of both ports.
    pub request_bytes: SharedSum,
    pub reply_bytes: SharedSum,
    /// The input for which HTTP/2 has reserved memory, and that has not arrived yet.
    pub reserved_bytes: SharedSum,
}

impl Default for PublishedMemory {
    fn default() -> PublishedMemory {
        PublishedMemory {
            limit_bytes: AtomicUsize::new(usize::MAX),
            usable_bytes: AtomicUsize::new(usize::MAX),
            free_bytes: AtomicIsize::new(isize::MIN),
            has_short_history: AtomicBool::new(false),
            store_change_bytes: AtomicI64::new(0),
            gauge: OnceLock::new(),
            socket_bytes: SharedSum::default(),
            request_bytes: SharedSum::default(),
            reply_bytes: SharedSum::default(),
            reserved_bytes: SharedSum::default(),
        }
    }
}

impl PublishedMemory {
    /// Whether the history holds only a few seconds of writes. Events that wait for memory are then lost soon.
    pub fn has_short_history(&self) -> bool {
        self.has_short_history.load(Relaxed)
    }

    pub fn set_store_state(&self, has_short_history: bool, change_bytes: i64) {
        self.has_short_history.store(has_short_history, Relaxed);
        self.store_change_bytes.store(change_bytes, Relaxed);
    }

    pub fn set_limit(&self, limit_bytes: u64, usable_bytes: u64) {
        self.limit_bytes.store(limit_bytes.try_into().unwrap_or(usize::MAX), Relaxed);
        self.usable_bytes.store(usable_bytes.try_into().unwrap_or(usize::MAX), Relaxed);
    }

    pub fn on_resident(&self, resident_bytes: u64) {
        let used_bytes = resident_bytes + (self.socket_bytes.get() + self.reserved_bytes.get()) as u64;
        let usable = MemoryShares::from_memory(Some(self.usable_bytes.load(Relaxed) as u64));
        let shares = usable.beside(used_bytes.saturating_add_signed(self.store_change_bytes.load(Relaxed)));
        self.free_bytes.store(shares.free_bytes, Relaxed);
    }

    /// Whether the process and its sockets take [`MEMORY_SHORT_PERCENT`] of the memory now.
    pub fn measure_shortage(&self) -> bool {
        let bytes_max = self.usable_bytes.load(Relaxed) as u64 / 100 * MEMORY_SHORT_PERCENT;
        self.gauge
            .get()
            .and_then(|gauge| gauge())
            .is_some_and(|bytes| bytes + self.socket_bytes.get() as u64 >= bytes_max)
    }

    /// The shares by the present use. Clients can take much memory between two regular samples.
    pub fn measure(&self) -> MemoryShares {
        if let Some(resident_bytes) = self.gauge.get().and_then(|gauge| gauge()) {
            self.on_resident(resident_bytes);
        }
        self.shares()
    }

    #[inline]
    pub fn shares(&self) -> MemoryShares {
        MemoryShares { memory_bytes: self.limit_bytes.load(Relaxed), free_bytes: self.free_bytes.load(Relaxed) }
    }
}
