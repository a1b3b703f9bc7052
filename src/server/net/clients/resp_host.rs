//! The state that all connections in Redis's protocol share. Net thread.
//!
//! Clients take the cursor of a `SCAN` for a number, which can't hold a key. A pool may send the next `SCAN` on another
//! connection. So the node keeps the next key of each unfinished scan.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use raftkv_base::Random;
use raftkv_base::limits::RESP_CURSORS_BYTES_MAX;
use raftkv_wire::protocol::RespHost;

/// JavaScript holds whole numbers up to 2^53.
const FIRST_CURSOR_MAX: u64 = 1 << 52;
const CURSOR_OVERHEAD_BYTES: usize = 128;

/// `seed` must differ between nodes and starts, so that a foreign cursor is invalid here. `unix_ms` gives the time of day.
pub fn resp_host(seed: u64, unix_ms: fn() -> u64) -> Arc<dyn RespHost> {
    let mut random = Random::new(seed);
    let state = HostState {
        last_cursor: random.below(FIRST_CURSOR_MAX),
        random,
        last_client: 0,
        cursors: BTreeMap::new(),
        cursors_bytes: 0,
    };
    Arc::new(NetHost { unix_ms, state: Mutex::new(state) })
}

#[derive(Debug)]
struct NetHost {
    unix_ms: fn() -> u64,
    /// Only the net thread takes this lock.
    state: Mutex<HostState>,
}

#[derive(Debug)]
struct HostState {
    random: Random,
    last_client: i64,
    last_cursor: u64,
    /// For each cursor: its key, and the cursor before it in the same scan.
    cursors: BTreeMap<u64, (Bytes, u64)>,
    cursors_bytes: usize,
}

impl HostState {
    fn forget(&mut self, cursor: u64) {
        self.cursors_bytes -= self.cursors.remove(&cursor).map_or(0, |(key, _)| key.len() + CURSOR_OVERHEAD_BYTES);
    }
}

impl RespHost for NetHost {
    fn unix_ms(&self) -> i64 {
        (self.unix_ms)().cast_signed()
    }

    fn random_below(&self, bound: usize) -> usize {
        self.state.lock().random.below(bound as u64) as usize
    }

    fn new_client_id(&self) -> i64 {
        let mut state = self.state.lock();
        state.last_client += 1;
        state.last_client
    }

    fn new_cursor(&self, key: &[u8], previous: u64) -> u64 {
        let state = &mut *self.state.lock();
        state.last_cursor += 1;
        state.cursors.insert(state.last_cursor, (Bytes::copy_from_slice(key), previous));
        state.cursors_bytes += key.len() + CURSOR_OVERHEAD_BYTES;
        while state.cursors_bytes > RESP_CURSORS_BYTES_MAX {
            state.forget(*state.cursors.keys().next().expect("a cursor holds the bytes"));
        }
        state.last_cursor
    }

    /// A scan keeps two cursors. So its client can repeat the last `SCAN`, and a fast scan displaces no slow one.
    fn key_of_cursor(&self, cursor: u64) -> Option<Bytes> {
        let mut state = self.state.lock();
        let (key, previous) = state.cursors.get(&cursor)?.clone();
        state.forget(previous);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_scans_displace_a_slow_one() {
        let (host, key, steps) = (resp_host(1, || 0), [0; 4096], RESP_CURSORS_BYTES_MAX / 4096);
        let (slow, mut fast) = (host.new_cursor(b"slow", 0), 0);
        for _ in 0..steps {
            fast = host.new_cursor(&key, fast);
            assert!(host.key_of_cursor(fast).is_some());
        }
        assert_eq!(host.key_of_cursor(slow).unwrap(), "slow");
        (0..steps).for_each(|_| _ = host.new_cursor(&key, 0));
        assert_eq!(host.key_of_cursor(slow), None);
    }
}
