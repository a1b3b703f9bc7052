//! The limits that a seed may lower. A run has few keys and requests, so it would reach none of their usual values.
//!
//! A seed has *reached* a limit if it takes another course with the usual value. So the product needs no code that reports it.
//!
//! The plan draws the limits that are settings of a node. `work_bytes_min` stands in for a lower admission window, and `node::turns` ends
//! turns of consensus early. These limits keep their values: formats, the sizes at which a node refuses a request or a peer's frame,
//! and the window of a whole connection of HTTP/2.

use raftkv_base::lowered_limits::lowered;

use crate::prelude::*;

/// The name that the code passes to `raftkv_base::lowered!`, and the range of the lowered value. A new limit needs only a row.
const LIMITS: &[(&str, u64, u64)] = &[
    // pages and listings
    ("listing_bytes_max", 1, 40),
    ("SCAN_PAGE_BYTES_MAX", 64, 2000),
    ("SCAN_VISITS_MAX", 8, 64),
    ("PAST_GETS_MAX", 1, 2),
    ("CHANGE_PAGE_BYTES_MAX", 1, 512),
    ("range_chunk_bytes", 16, 1024),
    ("GATHERED_BYTES_MAX", 64, 2048),
    // the work of one turn
    ("TURN_REQUESTS_MAX", 1, 8),
    ("GROUP_WRITES_MAX", 2, 4),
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
    ("TICK_TRIMS_MAX", 1, 2),
    ("EVICTED_VERSIONS_MAX", 64, 512),
    ("EXPIRED_KEYS_MAX", 1, 2),
    ("PROPOSED_BYTES_MAX", 1, 512),
    ("JOB_SCRIPTS_MAX", 1, 4),
    ("JOB_EFFECTS_BYTES_MAX", 1, 512),
    ("REFILL_ENTRIES_MAX", 8, 32),
    ("REFILL_WAITING_MAX", 8, 32),
    // the background thread
    ("FETCH_BYTES_MAX", 8192, 32_768),
    ("SNAPSHOT_CHUNK_BYTES", 4096, 16_384),
    ("HISTORY_FILE_BYTES", 1, 16_384),
    ("SCRUB_STEP_BYTES", 16_384, 65_536),
    ("FREED_NODES_MAX", 1, 8),
    ("FREED_VERSIONS_MAX", 64, 512),
    ("FREED_STEP_BYTES", 16_384, 65_536),
    ("SMALL_FILES_MAX", 2, 8),
    ("POINT_BYTES", 512, 8192),
    ("disk_window_bytes", 4096, 16_384),
    // the memory of a port
    ("port_buffers_bytes", 1 << 20, 4 << 20),
    ("port_sockets_bytes", 65_536, 1 << 20),
    ("UNCOUNTED_BYTES", 64, 4096),
    ("EXPECTED_BYTES", 1024, 65_536),
    ("SHARED_BYTES_MIN", 128, 2048),
    ("SHARED_WEIGHT", 16_384, 262_144),
    ("LARGE_MESSAGES_BYTES", 2048, 65_536),
    ("CALLS_BYTES_MAX", 8192, 262_144),
    ("CLIENT_RESERVE_BYTES", 32_768, 131_072),
    ("UNAPPLIED_COPIES_BYTES_MAX", 1, 4096),
    ("HTTP_ANSWER_ROOM_BYTES", 4096, 262_144),
    ("GRPC_CONNECTION_BYTES_MAX", 512, 16_384),
    ("SCARCE_UNSENT_BYTES_MAX", 256, 4096),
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
    ("SMALL_REPLY_BYTES", 128, 512),
    ("MODERATE_BYTES", 8192, 16_384),
    ("UPLOAD_START_BYTES", 2048, 8192),
    ("SLOW_UPLOAD_BYTES", 16_384, 65_536),
    ("SMALL_CLIENT_BYTES", 1024, 8192),
    ("SMALL_REQUESTS_BYTES_MIN", 512, 2048),
    ("link_chunk_bytes", 256, 4096),
    ("forwarded_bytes_max", 16, 256),
    ("WINDOW_MAX", 262_144, 524_288),
    ("CALLS_QUANTUM", 1024, 16_384),
    ("waiting_quantum", 256, 4096),
    ("BACKLOG_WEIGHT", 2048, 8192),
    ("KNOWN_CALLERS_MAX", 1, 2),
    // Redis
    ("RESP_MERGED_SETS_MAX", 1, 4),
    ("STRICT_WRITING_BYTES_MAX", 1, 512),
    ("PERIOD_WORK_BYTES_MAX", 1, 1024),
    ("PART_KEYS_MAX", 1, 2),
    ("RESP_CURSORS_BYTES_MAX", 256, 1024),
    ("RESP_SCRIPTS_BYTES_MAX", 256, 1024),
    ("WAITING_BYTES_MAX", 256, 4096),
    ("UNREAD_BYTES_MAX", 256, 4096),
    // watches
    ("shared_pages_bytes", 1, 4096),
    ("TURN_WATCHES_MAX", 1, 2),
    ("TURN_INDEXED_WATCHES_MAX", 1, 2),
    ("KEEPING_CHANGES_MAX", 1, 4),
    ("KEPT_MATCHES_MAX", 1, 2),
    ("RESTORED_RANGES_MAX", 1, 2),
    ("COMPARED_RANGES_MAX", 1, 2),
    ("FEW_MAX", 1, 2),
    ("RESUMED_POLLS_MAX", 1, 2),
    ("IDLE_SETS_MAX", 1, 2),
    ("LAGGING_GROUPS_MAX", 2, 4),
    ("watch_quantum_bytes", 1, 4096),
    ("watch_sets_bytes", 65_536, 262_144),
    ("WATCH_SET_CALL_WATCHES_MAX", 1, 2),
    // HTTP and etcd
    ("http_requests_max", 2, 6),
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
    ("stream_window_bytes", 16, 128),
    ("TURN_BYTES_MAX", 256, 8192),
    ("QUEUED_FRAMES_MAX", 4, 16),
    ("stream_quantum_bytes", 1, 1024),
    ("KEEP_ALIVES_AT_ONCE_MAX", 1, 2),
    ("UNRESPONDED_MAX", 8, 16),
    ("returning_calls_max", 1, 2),
];

/// The largest entry that the small segments of a simulated log hold.
pub const ENTRY_BYTES_MAX: usize = 32 * 1024;
/// More than the fields that an entry has besides its batch.
const ENVELOPE_BYTES_MAX: usize = 1024;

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

/// Lets each batch fit into an entry, also if the seed has not lowered that limit. The first bound of a name counts.
pub fn within_small_log(limits: &Limits) -> Limits {
    [limits.as_slice(), &[("BATCH_BYTES_MAX", (ENTRY_BYTES_MAX - ENVELOPE_BYTES_MAX) as u64)]].concat()
}

pub fn names() -> impl Iterator<Item = &'static str> {
    LIMITS.iter().map(|(name, ..)| *name)
}

/// Whether the running seed lets a page end before its number of keys.
pub fn cuts_pages() -> bool {
    ["listing_bytes_max", "SCAN_PAGE_BYTES_MAX"].iter().any(|name| lowered(name, u64::MAX) < u64::MAX)
}

/// In such a seed, a page may end early if it has a key and says that more follow. Returns the read that asks for just this page, so that
/// the model can judge it. `None`: the page has not ended early.
pub fn read_of_cut_page(read: &Request, outcome: &Outcome) -> Option<Request> {
    let is_early = |count: u64, limit: u64| count > 0 && (limit == 0 || count < limit);
    let mut read = read.clone();
    match (&mut read, outcome) {
        (Request::List { limit, .. }, Outcome::Keys { keys, more: true, .. }) if (1..*limit).contains(&keys.len()) => {
            *limit = keys.len()
        }
        (Request::Scan { scan, .. }, Outcome::Scanned { page, .. })
            if page.next.is_some() && is_early(page.count, scan.limit) =>
        {
            scan.limit = page.count
        }
        _ => return None,
    }
    cuts_pages().then_some(read)
}

/// In such a seed, a listing without a limit may not fit into its answer.
pub fn is_too_large(read: &Request, answer: &Answer) -> bool {
    *answer == Err(ErrorCode::ResultTooLarge) && matches!(read, Request::List { limit: 0, .. }) && cuts_pages()
}
