//! The limits that a seed may lower. A run has few keys and requests, so it would reach none of their usual values.
//!
//! A seed has *reached* a limit if it takes another course with the usual value. So the product needs no code that reports it.

use crate::prelude::*;

/// The name that the code passes to `raftkv_base::lowered!`, and the range of the lowered value. A new limit needs only a row.
const LIMITS: &[(&str, u64, u64)] = &[
    // pages and listings
    ("listing_bytes_max", 1, 40),
    ("SCAN_PAGE_BYTES_MAX", 64, 2000),
    ("SCAN_VISITS_MAX", 8, 64),
    ("PAST_GETS_MAX", 1, 2),
    // the work of one turn
    ("TURN_REQUESTS_MAX", 1, 8),
    ("RUN_WRITES_MAX", 2, 4),
    ("BATCH_ITEMS_MAX", 1, 4),
    ("BATCH_KEYS_MAX", 1, 4),
    ("BATCH_BYTES_MAX", 256, 4096),
    ("DELIVER_BYTES_MAX", 2048, 16_384),
    ("APPLY_SLICE_BYTES", 64, 2048),
    ("APPLY_DEFERRED_BYTES_MAX", 64, 2048),
    ("LEASE_ROUNDS_MAX", 1, 4),
    ("PROPOSED_MAX", 1, 2),
    ("TRIM_VERSIONS_MAX", 32, 128),
    ("STEP_ITEMS", 8, 64),
    ("STEP_KEYS", 1, 4),
    ("DEFRAGMENTATION_STEP_RECORDS", 2, 16),
    // the background thread
    ("FETCH_BYTES_MAX", 8192, 32_768),
    ("SNAPSHOT_CHUNK_BYTES", 4096, 16_384),
    ("HISTORY_FILE_BYTES", 1, 16_384),
    ("SCRUB_STEP_BYTES", 16_384, 65_536),
    ("FREED_NODES_MAX", 1, 8),
    ("FREED_VERSIONS_MAX", 64, 512),
    // the memory of a port
    ("port_buffers_bytes", 1 << 20, 4 << 20),
    ("port_sockets_bytes", 65_536, 1 << 20),
    // the ports
    ("read_chunk_bytes", 64, 1024),
    ("encoded_bytes_target", 16, 1024),
    ("connection_requests_max", 2, 8),
    ("connection_buffered_bytes_max", 131_072, 262_144),
    ("connections_max", 48, 64),
    ("turn_reads_max", 1, 2),
    ("turn_connections_max", 1, 4),
    ("turn_client_bytes_max", 256, 4096),
    ("turn_connection_bytes_max", 128, 1024),
    ("turn_peer_bytes_max", 256, 2048),
    ("turn_accepts_max", 1, 2),
    ("turn_events_max", 1, 4),
    ("peer_credit_bytes_max", 2048, 16_384),
    ("SMALL_ANSWER_BYTES", 128, 512),
    ("MODERATE_ANSWER_BYTES", 8192, 16_384),
    ("SMALL_CLIENT_BYTES", 1024, 8192),
    ("SMALL_REQUESTS_BYTES_MIN", 512, 2048),
    // watches
    ("shared_pages_bytes", 1, 4096),
    ("TURN_WATCHES_MAX", 1, 2),
    ("TURN_INDEXED_WATCHES_MAX", 1, 2),
    ("KEEPING_CHANGES_MAX", 1, 4),
    ("KEPT_MATCHES_MAX", 1, 2),
    ("RESTORED_RANGES_MAX", 1, 2),
    // HTTP and etcd
    ("slice_visits_max", 2, 32),
    ("SMALL_LIST_BYTES", 1, 16),
    ("lists_share_bytes", 2, 256),
    ("FREED_REFERENCES_MAX", 1, 8),
    ("SLICE_KEYS_MAX", 1, 2),
    ("FRAGMENT_BYTES_MAX", 40, 2000),
    ("OUTPUT_BYTES_TARGET", 64, 2048),
    ("STEP_MESSAGES_MAX", 1, 2),
    ("RUN_STEPS_MAX", 1, 4),
    ("TURN_STEPS_MAX", 1, 2),
    ("TURN_CALLS_MAX", 1, 2),
];

pub type Limits = Vec<(&'static str, u64)>;

pub fn draw(plan: &Plan, random: &mut Random) -> Limits {
    let mut limits = Limits::new();
    let percent = if plan.drill.is_some() { 0 } else { random.pick(&[0, 20, 50, 90]) };
    for &(name, low, high) in LIMITS {
        if random.below(100) < percent {
            limits.push((name, random.skewed(low, high)));
        }
    }
    // The features could not act within a run at the usual limits.
    limits.push(("compaction_interval_s", 2));
    limits.extend(plan.sessions_max.map(|sessions| ("SESSIONS_MAX", sessions)));
    limits.extend(plan.has(Feature::LargeDeletes).then_some(("applied_keys_max", 32)));
    limits.extend(plan.memory_bytes_min.map(|bytes| ("RETAINED_BYTES_MIN", bytes / 64)));
    limits
}

pub fn names() -> impl Iterator<Item = &'static str> {
    LIMITS.iter().map(|(name, ..)| *name)
}

pub fn cuts_pages(name: &str) -> bool {
    matches!(name, "listing_bytes_max" | "SCAN_PAGE_BYTES_MAX")
}

/// A page may end early, if it has a key and says that more follow. Lowers the limit of `request` to such a page, so that the model
/// can judge it. Returns whether the page has ended early.
pub fn fit_to_page(request: &mut Request, outcome: &Outcome) -> bool {
    let is_early = |count: u64, limit: u64| count > 0 && (limit == 0 || count < limit);
    match (request, outcome) {
        (Request::List { limit, .. }, Outcome::Keys { keys, more: true, .. }) if (1..*limit).contains(&keys.len()) => {
            *limit = keys.len()
        }
        (Request::Scan { scan, .. }, Outcome::Scanned { page, .. })
            if page.next.is_some() && is_early(page.count, scan.limit) =>
        {
            scan.limit = page.count
        }
        _ => return false,
    }
    true
}
