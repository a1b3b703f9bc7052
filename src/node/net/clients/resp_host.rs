//! The state that all connections in Redis's protocol share: the cursors of scans, the loaded scripts, the memory of
//! unfinished `KEYS`, and the figures for `INFO`.
//!
//! The crate `redis` implements the commands, and reaches this state through the trait [`RespHost`]. A node has one
//! such *host*, which all event loops with Redis clients share.
//!
//! Redis's clients expect the cursor of a `SCAN` to be a number. A number is too short to hold a key. A connection pool
//! may also send the next `SCAN` on another connection. So the node maps the cursor of each unfinished scan to the
//! scan's next key. If the node has no entry for a cursor, it must search the store for the key. That key may have been
//! deleted meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::Mutex;
use raftkv_api::access::{Caller, Need, Right};
use raftkv_api::redis::Cursor;
use raftkv_api::{CapacityLimit, KeyRange, Request};
use raftkv_base::{Random, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::memory_shares::{SMALL_REPLY_BYTES, SharedSum};
use raftkv_kv::View;
use raftkv_metrics::NetCounters;
use raftkv_redis::SharedRedis;
use raftkv_redis::{Channels, FlushPolicy, NodeFigures, PlanHost, RespHost};

use crate::clients::bounded_cache::BoundedCache;
use crate::limits::{RESP_CURSORS_BYTES_MAX, RESP_SCRIPTS_BYTES_MAX};

/// Unfinished `KEYS` may always hold this much, and more while the node's memory is not short.
const ASSURED_LISTINGS_BYTES: usize = 8 * 1024 * 1024;

/// The parts of the node that a [`RespHost`] uses.
#[derive(Debug, Default)]
pub struct HostParts {
    pub shared: Arc<SharedState>,
    pub redis: Arc<SharedRedis>,
    pub counters: Arc<NetCounters>,
    pub cluster_name: String,
    pub seed: u64,
}

/// Creates the host for one node. `unix_ms` returns the time of day.
pub fn resp_host(parts: HostParts, unix_ms: fn() -> u64) -> Arc<dyn RespHost> {
    net_host(parts, unix_ms)
}

/// Like [`resp_host`], with the concrete type.
pub fn net_host(parts: HostParts, unix_ms: fn() -> u64) -> Arc<NetHost> {
    let state = HostState {
        random: Random::new(parts.seed),
        clients: 0,
        last_client: 0,
        cursors: BoundedCache::new(lowered!(RESP_CURSORS_BYTES_MAX)),
        scripts: BoundedCache::new(lowered!(RESP_SCRIPTS_BYTES_MAX)),
    };
    Arc::new(NetHost { parts, unix_ms, state: Mutex::new(state), listing_bytes: SharedSum::default() })
}

pub struct NetHost {
    parts: HostParts,
    unix_ms: fn() -> u64,
    /// Only the event loops take this lock, and a plain read does not need it.
    state: Mutex<HostState>,
    /// The keys that all unfinished `KEYS` have collected.
    listing_bytes: SharedSum,
}

/// This implementation is written by hand to keep the binary small. The vtable of `RespHost` refers to `fmt`, so the
/// linker can't remove `fmt`. A derived implementation would pull in the `Debug` code of the whole store.
impl std::fmt::Debug for NetHost {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("NetHost").finish_non_exhaustive()
    }
}

struct HostState {
    random: Random,
    /// The number of open connections.
    clients: u64,
    /// The id of the newest connection.
    last_client: i64,
    /// Maps each cursor to the key at which its scan continues, and to the scan's previous cursor.
    cursors: BoundedCache<Cursor, Cursor>,
    scripts: BoundedCache<Bytes, ()>,
}

impl PlanHost for NetHost {
    fn unix_ms(&self) -> i64 {
        (self.unix_ms)().cast_signed()
    }

    fn random_below(&self, bound: usize) -> usize {
        self.state.lock().random.below(bound as u64) as usize
    }

    fn keep_cursor(&self, cursor: Cursor, key: &[u8], previous: Cursor) {
        self.state.lock().cursors.insert(cursor, Bytes::copy_from_slice(key), previous);
    }

    /// Returns the key at which a scan goes on, and forgets the scan's previous cursor. So each scan keeps only its two
    /// newest cursors, and a fast scan can't push a slow scan out of the cache. Two cursors are enough for a client to
    /// repeat its last `SCAN`.
    fn key_of_cursor(&self, cursor: Cursor) -> Option<Bytes> {
        let cursors = &mut self.state.lock().cursors;
        let (key, previous) = cursors.get(&cursor).map(|(key, previous)| (key.clone(), *previous))?;
        cursors.remove(&previous);
        Some(key)
    }

    fn receivers(&self, channel: &[u8]) -> usize {
        self.parts.redis.receivers(channel, self.unix_ms())
    }

    fn flush_policy(&self) -> FlushPolicy {
        self.parts.redis.flush_policy()
    }
}

impl RespHost for NetHost {
    fn add_client(&self) -> i64 {
        let mut state = self.state.lock();
        state.clients += 1;
        state.last_client += 1;
        state.last_client
    }

    fn remove_client(&self) {
        self.state.lock().clients -= 1;
    }

    fn cluster_name(&self) -> &str {
        &self.parts.cluster_name
    }

    fn script(&self, name: &[u8]) -> Option<Bytes> {
        self.state.lock().scripts.get(name).map(|(source, ())| source.clone())
    }

    fn keep_script(&self, name: String, source: Bytes) {
        self.state.lock().scripts.insert(name.into(), source, ());
    }

    fn forget_scripts(&self) {
        self.state.lock().scripts = BoundedCache::new(lowered!(RESP_SCRIPTS_BYTES_MAX));
    }

    fn with_channels(&self, work: &mut dyn FnMut(&mut Channels)) {
        self.parts.redis.change_channels(&self.parts.shared.subscribers, work);
    }

    fn figures(&self, caller: Caller) -> Option<NodeFigures> {
        let HostParts { shared, counters, .. } = &self.parts;
        if !shared.served.allows(caller, &Request::Storage) {
            return None;
        }
        let (store, state) = (shared.served.store(), self.state.lock());
        Some(NodeFigures {
            data_bytes: store.view().bytes(),
            history_bytes: store.view().history().map_or(0, |history| history.stored_bytes()),
            clients: state.clients,
            clients_total: state.last_client.cast_unsigned(),
            requests_total: counters.total(|of_loop| of_loop.reads.load(Relaxed) + of_loop.writes.load(Relaxed)),
        })
    }

    fn count(&self, range: &KeyRange) -> (usize, usize) {
        let count = |view: View<'_>| (view.count(range), view.count_expiring(range));
        let needs = Need { operation: "count", right: Right::Login };
        self.parts.shared.served.read_intact(Caller::NODE, &needs, count).and_then(Result::ok).unwrap_or_default()
    }

    /// A listing can't wait for memory, because the history may drop its revision. Redis's clients retry nothing, so it fails only to
    /// save the node. Its own bytes don't count, so a single listing always completes.
    fn count_listing(&self, counted: &mut usize, bytes: usize) -> bool {
        self.listing_bytes.replace(counted, bytes);
        let shared = &self.parts.shared;
        let has_memory = bytes <= SMALL_REPLY_BYTES
            || self.listing_bytes.get() - bytes < ASSURED_LISTINGS_BYTES + shared.memory.shares().loan_bytes(0, 0)
            || !shared.memory.measure_shortage();
        if !has_memory {
            shared.refusals.count(CapacityLimit::Buffers);
        }
        has_memory
    }
}

#[cfg(any(test, feature = "mutants"))]
impl NetHost {
    pub fn clients(&self) -> usize {
        self.state.lock().clients as usize
    }

    pub fn check_invariants(&self) {
        let state = self.state.lock();
        state.cursors.check_invariants();
        state.scripts.check_invariants();
        // A connection gives back the bytes of its listing before it leaves the count.
        let listing_bytes = self.listing_bytes.get();
        assert!(state.clients > 0 || listing_bytes == 0, "listings hold {listing_bytes} bytes without a client");
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftkv_api::{Found, Outcome, Reply, ScanPage};
    use raftkv_base::Revision;
    use raftkv_redis::Resp;
    use raftkv_wire::protocol::{Next, Protocol};

    use super::*;

    /// Gives a `KEYS` a page of 1 MiB, which is not its last one. Returns the reply to the client, if the command has ended.
    fn add_page(client: &mut Resp) -> String {
        let mut input = BytesMut::from(&b"KEYS *\r\n"[..]);
        assert!(matches!(client.next(&mut input, false), Next::Request { .. }));
        let key = Bytes::from(vec![b'k'; 1024]);
        let found =
            Found { value: Bytes::new().into(), create_revision: Revision(1), mod_revision: Revision(1), version: 1 };
        let page = ScanPage { pairs: vec![(key.clone(), found); 1024], next: Some(key), ..ScanPage::default() };
        let result = Ok(Outcome::Scanned { revision: Revision(1), page: page.into() });
        let mut reply = BytesMut::new();
        client.reply(&Reply { result, leader: None }, &mut reply);
        String::from_utf8_lossy(&reply).into_owned()
    }

    #[test]
    fn a_large_listing_fails_only_beside_other_ones_at_a_node_that_is_short_of_memory() {
        let shared = Arc::new(SharedState::default());
        shared.memory.gauge.set(|| Some(231 << 20)).unwrap();
        shared.memory.set_limit(256 << 20, 256 << 20);
        let host = resp_host(HostParts { shared: Arc::clone(&shared), ..HostParts::default() }, || 0);
        let [mut first, mut second] = [1, 2].map(|connection| Resp::new(Arc::clone(&host), connection));
        (0..12).for_each(|_| assert_eq!(add_page(&mut first), ""));
        assert!(add_page(&mut second).contains("busy: the results of other KEYS"));
        shared.memory.set_limit(260 << 20, 260 << 20);
        assert_eq!(add_page(&mut second), "");
        shared.memory.set_limit(256 << 20, 256 << 20);
        drop(first);
        assert_eq!(add_page(&mut second), "");
    }

    #[test]
    fn only_abandoned_scans_displace_a_slow_scan() {
        let (host, key, steps) =
            (resp_host(HostParts::default(), || 0), [0; 4096], RESP_CURSORS_BYTES_MAX as u64 / 4096);
        let slow = Cursor(u64::MAX);
        host.keep_cursor(slow, b"slow", Cursor::ZERO);
        for step in 1..=steps {
            host.keep_cursor(Cursor(step), &key, Cursor(step - 1));
            assert!(host.key_of_cursor(Cursor(step)).is_some());
        }
        assert_eq!(host.key_of_cursor(slow).unwrap(), "slow");
        (1..=steps).for_each(|step| host.keep_cursor(Cursor(step), &key, Cursor::ZERO));
        assert_eq!(host.key_of_cursor(slow), None);
    }
}
