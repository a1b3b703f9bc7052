//! The counters of one event loop. Only that loop writes them, except for `open`. Any thread may read them without a lock, but the
//! values of different counters may be from different moments.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use raftkv_api::{CloseReason, Error, ErrorCode, Handling, Outcome, Reply, Request};

use super::CallCounters;
use super::histogram::add;

/// All counters start at 0 with the node.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct NetCounters {
    /// Number of accepted connections.
    pub accepted: AtomicU64,
    /// Number of open connections, including the connections to peers.
    pub open: AtomicUsize,
    /// How often the node stopped accepting connections, because the limit was reached or no file descriptor was free.
    pub accept_pauses: AtomicU64,
    /// Present size of the buffers of all connections.
    pub buffered_bytes: AtomicUsize,
    /// Highest value of `buffered_bytes` so far.
    pub buffered_bytes_peak: AtomicUsize,
    /// Number of turns of the event loop.
    pub turns: AtomicU64,
    /// Requests of this node's own clients that read keys, and those that write.
    pub reads: AtomicU64,
    pub writes: AtomicU64,
    /// The part of the requests that live pages have sent.
    pub of_pages: PageCounters,
    /// Number of polls that wait for a change.
    pub watchers: AtomicUsize,
    /// Number of requests that wait for admission.
    pub waiting_requests: AtomicUsize,
    /// The admission windows that follow the measured delays.
    pub read_window_bytes: AtomicUsize,
    pub write_window_bytes: AtomicUsize,
    errors: [AtomicU64; ErrorCode::ALL.len()],
    closed: [AtomicU64; CloseReason::ALL.len()],
    pub calls: Box<CallCounters>,
    /// In the first loop of a port: the counters of the port's other loops.
    pub further: OnceLock<Vec<Arc<NetCounters>>>,
}

/// The requests of live pages. The other counters of [`NetCounters`] include them.
#[derive(Debug, Default)]
pub struct PageCounters {
    /// Each HTTP request, also one that reads no key.
    pub http_requests: AtomicU64,
    pub reads: AtomicU64,
    pub writes: AtomicU64,
    pub errors: AtomicU64,
}

impl PageCounters {
    pub fn count_http_request(&self) {
        add(&self.http_requests, 1);
    }

    pub fn count_request(&self, request: &Request) {
        count_by_kind(&self.reads, &self.writes, request);
    }

    pub fn count_error(&self) {
        add(&self.errors, 1);
    }
}

#[inline(always)]
fn count_by_kind(reads: &AtomicU64, writes: &AtomicU64, request: &Request) {
    let description = request.describe();
    if description.is_write() {
        add(writes, if let Request::WriteGroup(group) = request { group.len() as u64 } else { 1 });
    } else if description.handling == Handling::Read || description.demands().is_some() {
        add(reads, 1);
    }
}

impl NetCounters {
    /// The sum of a counter over all loops of the port. Call it on the counters of the first loop.
    pub fn total(&self, count: impl Fn(&NetCounters) -> u64) -> u64 {
        self.loops().map(count).sum()
    }

    /// The counters of all loops of the port. Call it on the counters of the first loop.
    pub fn loops(&self) -> impl Iterator<Item = &NetCounters> {
        std::iter::once(self).chain(self.further.get().into_iter().flatten().map(|further| &**further))
    }

    pub fn count_request(&self, request: &Request) {
        count_by_kind(&self.reads, &self.writes, request);
    }

    pub fn count_writes(&self, writes: u32) {
        add(&self.writes, writes.into());
    }

    pub fn count_reads(&self, reads: usize) {
        add(&self.reads, reads as u64);
    }

    /// `reply` answers this many `requests` of its client.
    pub fn count_reply(&self, reply: &Reply, requests: u32) {
        let count = |error: &Error, times| add(&self.errors[error.code as usize - 1], times);
        match &reply.result {
            Ok(Outcome::WriteGroup(results)) => {
                results.iter().filter_map(|result| result.as_ref().err()).for_each(|error| count(error, 1));
            }
            Ok(Outcome::ChangeRefused(refused)) => count(&refused.error, requests.into()),
            Ok(_) => {}
            Err(error) => count(error, requests.into()),
        }
    }

    /// How many admitted requests have got this error.
    pub fn errors(&self, code: ErrorCode) -> u64 {
        self.errors[code as usize - 1].load(Ordering::Relaxed)
    }

    pub fn closed(&self, reason: CloseReason) -> u64 {
        self.closed[reason as usize].load(Ordering::Relaxed)
    }

    pub fn count_closed(&self, reason: CloseReason) {
        self.closed[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn set_buffered(&self, bytes: usize) {
        self.buffered_bytes.store(bytes, Ordering::Relaxed);
        self.buffered_bytes_peak.fetch_max(bytes, Ordering::Relaxed);
    }
}
