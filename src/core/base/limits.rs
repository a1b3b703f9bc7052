//! The format constants, and the limits that several crates need. `src/limits.rs` explains their comments.
//!
//! Put a new limit beside the code that enforces it, because a change of this file rebuilds every crate.

use std::time::Duration;

// ---- format constants --------------------------------------------------------------------------------------

/// Newest format of a data directory, as its identity names it. A node refuses to start on a directory of a newer one.
pub const DATA_FORMAT_VERSION: u32 = data_format_of(PEER_PROTOCOL_LEVEL);

/// The format that a directory gets before it holds an entry or a snapshot of this feature level.
pub const fn data_format_of(level: u32) -> u32 {
    match level {
        REDIS_ONLY_LEVEL.. => 20,
        PIPELINES_LEVEL => 19,
        WRITE_ORDER_LEVEL => 18,
        MARKED_LEASES_LEVEL => 17,
        REJOIN_LEVEL => 16,
        MEMBER_FOLDER_LEVEL => 15,
        PROFILES_LEVEL => 14,
        LEAN_STORAGE_LEVEL => 13,
        KEY_LISTS_LEVEL => 12,
        CHANGE_METADATA_LEVEL => 11,
        REDIS_LEVEL => 10,
        ACCESS_LEVEL => 9,
        ETCD_LEVEL => 8,
        WRITE_GROUPS_LEVEL => 7,
        RETIRED_IDS_LEVEL => 6,
        EXPIRY_LEVEL => 5,
        TRANSACTIONS_LEVEL => 4,
        _ => 3,
    }
}

/// The format of a new data directory, and the oldest that this version opens.
pub const DATA_FORMAT_VERSION_MIN: u32 = 2;
/// Version of the log's segments and of the term slots. A node refuses to start on files of another version.
pub const LOG_FORMAT_VERSION: u32 = 2;
/// Version of an envelope that has only puts and deletes without a session. All releases read it.
pub const ENVELOPE_VERSION: u32 = 1;
/// Version of an envelope with a transaction, a session or a trim.
pub const TRANSACTIONS_ENVELOPE_VERSION: u32 = 2;
/// Version of an envelope with a lifetime, a lease or an expiry.
pub const EXPIRY_ENVELOPE_VERSION: u32 = 3;
/// Version of an envelope with a routine.
pub const ROUTINES_ENVELOPE_VERSION: u32 = 4;
/// Version of an envelope with a routine in a session.
pub const NUMBERED_ROUTINES_ENVELOPE_VERSION: u32 = 5;
/// Version of an envelope with an instruction for etcd's clients, or with a command beyond the old limits on bytes.
pub const ETCD_ENVELOPE_VERSION: u32 = 6;
/// Version of an envelope that names callers, or has an instruction for them.
pub const CALLERS_ENVELOPE_VERSION: u32 = 7;
/// Version of an envelope that changes users, roles or quotas. A follower applies such an entry as soon as it can.
pub const ACCESS_ENVELOPE_VERSION: u32 = 8;
/// Version of an envelope with the effects of a script, a message for subscribers, or another instruction for Redis's clients.
pub const REDIS_ENVELOPE_VERSION: u32 = 9;
/// Like [`ACCESS_ENVELOPE_VERSION`], for the prefix of Redis's clients.
pub const REDIS_PREFIX_ENVELOPE_VERSION: u32 = 10;
/// The version that a query about the past counts as. Such a routine only reads, so no entry needs this version.
pub const PAST_QUERIES_ENVELOPE_VERSION: u32 = 11;
/// Version of an envelope with a part of a list of keys to delete.
pub const KEY_LISTS_ENVELOPE_VERSION: u32 = 12;
/// Version of an envelope with a routine that compares large ranges.
pub const COMPARISONS_ENVELOPE_VERSION: u32 = 13;
/// Version of an envelope that removes the marks of leases.
pub const MARKED_LEASES_ENVELOPE_VERSION: u32 = 14;
/// Version of an envelope with a routine whose order of writes the history keeps.
pub const WRITE_ORDER_ENVELOPE_VERSION: u32 = 15;
/// Version of an envelope with the renewals of leases that only the leader has known.
pub const LOGGED_RENEWALS_ENVELOPE_VERSION: u32 = 16;
/// Version of an envelope with a routine that depends on the routine before it.
pub const PIPELINES_ENVELOPE_VERSION: u32 = 17;
/// Version of an envelope with a condition on a number.
pub const NUMBER_CONDITIONS_ENVELOPE_VERSION: u32 = 18;
/// Version of an envelope with a flush that spares the keys of other protocols, or with a scan that skips new keys.
pub const REDIS_ONLY_ENVELOPE_VERSION: u32 = 19;
/// The newest version of an envelope. A node that has to apply an unknown version stops; it never skips an entry.
pub const ENVELOPE_VERSION_MAX: u32 = REDIS_ONLY_ENVELOPE_VERSION;
/// The highest feature level that this program knows: which messages, log entries and files it can read. For their messages,
/// two nodes use the lower of their levels.
pub const PEER_PROTOCOL_LEVEL: u32 = 22;
/// The level of the previous release. The handshake refuses a peer whose program knows less.
pub const PEER_PROTOCOL_LEVEL_MIN: u32 = 21;
/// The *floor*: the lowest level at which a cluster works. A leader raises older data to it without waiting for absent members,
/// and no hold may lie below it. The previous release can still be held at this level.
pub const LEVEL_FLOOR: u32 = 20;
/// The first level with ReadIndex requests, with which a node asks its leader how far to apply the log.
pub const READ_INDEX_LEVEL: u32 = 2;
/// The first level with lists of writes.
pub const WRITE_LISTS_LEVEL: u32 = 3;
/// The first level with snapshots, and the first that a cluster adopts as a whole: a leader announces it in an entry of
/// kind `Level` once all members can read it. Nodes of a lower level can't read such entries.
pub const SNAPSHOTS_LEVEL: u32 = 4;
/// The first level with changes of the members, and with transfers of leadership. Before it, a leader knows only the followers
/// that it had when it was elected.
pub const MEMBER_CHANGES_LEVEL: u32 = 5;
/// The first level with transactions, sessions, scans and history. The history begins at the entry that announces it.
pub const TRANSACTIONS_LEVEL: u32 = 6;
/// The first level with lifetimes of keys, clients' leases and forwarded polls.
pub const EXPIRY_LEVEL: u32 = 7;
/// The first level whose members list retired ids.
pub const RETIRED_IDS_LEVEL: u32 = 8;
/// The first level with routines, which the clients of Redis and etcd need.
pub const ROUTINES_LEVEL: u32 = 8;
/// The first level at which nodes forward write groups.
pub const WRITE_GROUPS_LEVEL: u32 = 9;
/// The first level with routines in sessions.
pub const NUMBERED_ROUTINES_LEVEL: u32 = 9;
/// The first level with all that etcd's clients need: values of 1.5 MiB, deletes of any range, and the leases of past versions.
/// Entries before the one that announces it keep the limits whose names begin with `OLD_`.
pub const ETCD_LEVEL: u32 = 10;
/// The first level with users, roles and quotas.
pub const ACCESS_LEVEL: u32 = 11;
/// The first level with Redis's scripts, databases and channels.
pub const REDIS_LEVEL: u32 = 12;
/// The first level whose history has the date and the author of each change, and the deadlines of past versions.
pub const CHANGE_METADATA_LEVEL: u32 = 13;
/// The first level that deletes a long list of keys at one revision.
pub const KEY_LISTS_LEVEL: u32 = 14;
/// The first level at which nodes tell each other how many subscribers they have.
pub const SUBSCRIBER_COUNTS_LEVEL: u32 = 14;
/// The first level with a compressed history in files of its own, one budget for data and history, and reused segments.
pub const LEAN_STORAGE_LEVEL: u32 = 15;
/// The first level whose members have names and URLs. A cluster that forms with them needs this level from its first entry on.
pub const PROFILES_LEVEL: u32 = 16;
/// The first level at which every node that runs as etcd keeps its files in the folder `member`. Older programs can't find
/// them there.
pub const MEMBER_FOLDER_LEVEL: u32 = 17;
/// The first level at which the memory limits the leases, in place of [`LEASES_MAX`].
pub const MANY_LEASES_LEVEL: u32 = 17;
/// The first level that compares more keys than [`TRANSACTION_KEYS_MAX`] in one routine.
pub const COMPARISONS_LEVEL: u32 = 17;
/// The first level at which a member can get a new data directory under its old id. Older programs would misjudge the joint
/// entry of that change.
pub const REJOIN_LEVEL: u32 = 18;
/// The first level at which a keep-alive in the log marks its lease. The leader answers later keep-alives without a write.
pub const MARKED_LEASES_LEVEL: u32 = 19;
/// The first level whose history keeps the order in which a Txn of etcd's clients has written its keys.
pub const WRITE_ORDER_LEVEL: u32 = 20;
/// The first level at which a change of the leader uses up no grace period of a lease.
pub const KEPT_GRACE_LEVEL: u32 = 20;
/// The first level at which the leader logs the last renewal of a lease before a write that depends on the lease's remaining time.
pub const LOGGED_RENEWALS_LEVEL: u32 = 20;
/// The first level at which a leader answers several ReadIndex requests of one follower. It also answers a connection's reads among
/// its writes, and runs several of its scripts for one commit.
pub const PIPELINES_LEVEL: u32 = 21;
/// The first level at which the state records whether only Redis's clients have written its keys.
pub const REDIS_ONLY_LEVEL: u32 = 22;
/// The first level at which Redis's `SCAN` skips the keys that were created after its start.
pub const FINITE_SCANS_LEVEL: u32 = 22;
/// The first level with conditions on numbers.
pub const NUMBER_CONDITIONS_LEVEL: u32 = 22;
/// The first level at which each member that runs as etcd gives its login tokens an expiry.
pub const EXPIRING_TOKENS_LEVEL: u32 = 22;
/// With a wrong clock, a restored cluster begins this many revisions after its backup. The old cluster has used some of them:
/// with 100,000 writes a second, it uses this many in 115 days. No restored cluster begins below this revision.
pub const RESTORE_REVISION_GAP: u64 = 1_000_000_000_000;
/// If the backup is ahead of the usual first revision, the cluster begins at this many revisions for each ms since 1970.
pub const RESTORE_REVISIONS_PER_MS: u64 = 1000;
/// Longest key, in bytes. Recovery and apply check it, too. Reached: `key_too_large`.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// Longest value, in bytes. Reached: `value_too_large`.
pub const VALUE_BYTES_MAX: usize = 1536 * 1024;
/// The same for the entries below [`ETCD_LEVEL`].
pub const OLD_VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Most operations in one command that is no transaction. Reached: a node that has to apply the command stops.
pub const COMMAND_OPERATIONS_MAX: usize = 1024;
/// Most keys that one log entry touches, over the commands of all its clients. A transaction with a range counts as
/// [`TRANSACTION_KEYS_MAX`] keys. Reached: the leader begins another entry.
pub const ENVELOPE_OPERATIONS_MAX: usize = 16 * 1024;
/// Longest data of one log entry: the largest transaction, and space for the envelope.
pub const ENTRY_DATA_BYTES_MAX: usize = TRANSACTION_BYTES_MAX + 1024;
/// Most conditions and actions of a transaction. Also the most keys that it touches: each condition, each action on one key
/// and each key in a range counts. Reached: `too_many_keys`.
pub const TRANSACTION_KEYS_MAX: usize = 4096;
/// Most bytes of a transaction: keys, values, and [`COMMAND_OVERHEAD_BYTES`] for each condition and action. One log entry
/// holds the whole transaction. Reached: `transaction_too_large`.
pub const TRANSACTION_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX + 31 * 1024;
pub const OLD_TRANSACTION_BYTES_MAX: usize = OLD_VALUE_BYTES_MAX + KEY_BYTES_MAX + 3 * 1024;
/// Most bytes of stored values that a transaction replaces or deletes. Each node hashes them for its digest. Reached:
/// `transaction_too_large`.
pub const TRANSACTION_REPLACED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most bytes that the reads of a transaction return: keys, values, and [`FOUND_OVERHEAD_BYTES`] for each key. A session's
/// copy of the answer must fit a chunk of a snapshot. Reached: `result_too_large`.
pub const TRANSACTION_ANSWER_BYTES_MAX: usize = VALUE_BYTES_MAX + 16 * 1024;
pub const OLD_TRANSACTION_ANSWER_BYTES_MAX: usize = OLD_VALUE_BYTES_MAX + 16 * 1024;
/// Most instructions and conditions of a routine, and the deepest nesting of its branches. Reached:
/// `transaction_too_large`.
pub const ROUTINE_PARTS_MAX: usize = ENVELOPE_OPERATIONS_MAX;
pub const ROUTINE_DEPTH_MAX: usize = 16;
/// Most bytes that the reads of a routine return. Reached: `result_too_large`.
pub const ROUTINE_ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most bytes of new values that a routine stores. A short instruction can copy a large value. Reached: `transaction_too_large`.
pub const ROUTINE_STORED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most keys that the comparisons of a routine visit in slices. All other requests wait meanwhile. Reached: `too_many_keys`.
pub const COMPARED_KEYS_MAX: usize = 4 * 1024 * 1024;
/// Comparing this many bytes of a value counts as one further key of [`COMPARED_KEYS_MAX`].
pub const COMPARED_BYTES_PER_KEY: usize = 512;
/// Most past versions that one instruction drops, apart from the rest of their last revision.
pub const ROUTINE_TRIMMED_MAX: usize = 4096;
/// The most that a key which was read takes in an answer in addition to the key and the value, in bytes.
pub const FOUND_OVERHEAD_BYTES: usize = 64;
/// Bytes of a value that the report of an unmet condition shows. Reached: the report has the beginning and the length.
pub const UNMET_VALUE_BYTES_MAX: usize = 256;
/// Longest value that a counter can have: a sign and 19 digits. Reached: `not_a_number`.
pub const NUMBER_BYTES_MAX: usize = 20;
/// A cluster numbers its sessions from a base up to this one, which it takes from its random id.
pub const SESSION_BASE_MAX: u64 = (1 << 62) - 1;
/// Most sessions of a cluster. Reached: the session that was unused for the longest time expires.
pub const SESSIONS_MAX: usize = 32 * 1024;
/// Most bytes of results in all sessions. Reached: of the sessions with more than an equal share, the one that was
/// unused for the longest time drops its results.
pub const SESSIONS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most unconfirmed results of one session. Reached: the session forgets the result with the lowest number, and answers
/// `session_expired` to all numbers up to it.
pub const SESSION_RESULTS_MAX: usize = 1024;
/// The memory of a kept result in addition to its content. The limits on the bytes of results include it.
pub const RESULT_OVERHEAD_BYTES: usize = 64;
/// Most bytes of unconfirmed results of one session. Reached: as for [`SESSION_RESULTS_MAX`].
pub const SESSION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Shortest time to live of a key or a lease. A shorter one could not expire within twice its time. Reached: `bad_arguments`.
pub const TTL_MIN: Duration = Duration::from_millis(100);
/// Longest time to live. Reached: `bad_arguments`.
pub const TTL_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);
/// Most leases of clients below [`MANY_LEASES_LEVEL`]. Reached there: `upgrade_needed`, or `too_many_leases` for a grant
/// that is in the log already.
pub const LEASES_MAX: usize = 100_000;
/// Most keys that one command deletes because they or their lease have expired. Reached: the leader proposes another one.
pub const EXPIRED_KEYS_MAX: usize = TRANSACTION_KEYS_MAX;

/// The longest promise that a node gives to its leader: until it ends, the node helps no other node to lead. A node
/// that has just started behaves as if it had given this promise, since it may have done so before. Until the promise
/// ends, it neither votes nor stands for election. Half a second is about as long as an election takes.
pub const PROMISE_MAX: Duration = Duration::from_millis(500);
/// Longest address of a node, in bytes. A name has at most 253. Reached: `bad_arguments`.
pub const ADDRESS_BYTES_MAX: usize = 512;
/// Most voters of a cluster, and also most learners. The scenarios and quorums are tested up to this size. Reached: a new
/// cluster does not start, and a running one refuses the change with `bad_arguments`.
pub const CLUSTER_MEMBERS_MAX: usize = 7;
/// Most retired ids that a cluster remembers. Reached: it forgets the oldest one.
pub const RETIRED_IDS_MAX: usize = 1024;

// ---- wire --------------------------------------------------------------------------------------------------

/// Longest frame, in bytes, without its 4 bytes of length. Reached: the node closes and counts the connection. An
/// answer that would be longer becomes `result_too_large`.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest line, in bytes: the verb, the largest key and value with every byte written as `\xHH`, quotes and spaces.
/// Reached: `line_too_long`, then the node closes the connection.
pub const LINE_BYTES_MAX: usize = 4 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) + 64;
/// Longest handshake, which is the first frame of a peer. Reached: the node closes and counts the connection.
pub const HELLO_BYTES_MAX: usize = 4 * 1024;
/// The most that an entry takes in memory and on the wire in addition to its data, in bytes. All budgets include it.
pub const ENTRY_OVERHEAD_BYTES: usize = 32;
/// Most bytes of entries in one append message. A larger entry is sent alone.
pub const APPEND_BYTES_MAX: usize = 256 * 1024;
/// Most bytes of keys and values in one log entry. A larger command gets an entry of its own.
pub const BATCH_BYTES_MAX: usize = 128 * 1024;
/// The most that a command of one operation takes in a log entry in addition to its key and value, in bytes.
pub const COMMAND_OVERHEAD_BYTES: usize = 32;
/// The most that a session's numbers and the kind of a command take in a log entry, in bytes.
pub const SESSION_OVERHEAD_BYTES: usize = 64;
/// Most writes in one list of a client. Without lists, a client may have the same number of writes in progress.
/// Reached: the node does not decode the list, and closes the connection.
pub const WRITES_MAX: usize = 1024;
/// Most bytes of a list of writes: keys, values, and [`COMMAND_OVERHEAD_BYTES`] for each write. One log entry holds the
/// whole list, so a change of leader can't split it. Reached: `bad_arguments`.
pub const WRITES_BYTES_MAX: usize = 1024 * 1024;
/// Most keys in one answer. Reached: `result_too_large`.
pub const RESULT_KEYS_MAX: usize = 1024 * 1024;
/// Most lost entries that a damaged node asks a peer for in one message. Reached: the node asks for the others later. A
/// peer that receives a longer message closes and counts the link.
pub const REFILL_ENTRIES_MAX: usize = 64;
/// Keys in one page of a listing for a line client, unless the client asks for fewer keys.
pub const PAGE_KEYS_DEFAULT: usize = 1000;
/// Most bytes in one page of a scan. A larger pair gets a page of its own.
pub const SCAN_PAGE_BYTES_MAX: usize = 192 * 1024;
/// Most keys and past versions that one page of a scan visits. Reached: the page ends, even if it is empty.
pub const SCAN_VISITS_MAX: usize = 4096;
/// Most pages of scans that one turn of the net or consensus thread takes. Reached: the others wait for the next turn.
pub const TURN_SCANS_MAX: usize = 16;

// ---- history -----------------------------------------------------------------------------------------------

/// The memory for past versions of keys, in bytes. The default of a setting. Reached: the leader trims the history.
pub const HISTORY_BYTES: u64 = 64 * 1024 * 1024;
/// How long a replaced version stays readable, in cluster time. The default of a setting.
pub const HISTORY_AGE: Duration = Duration::from_secs(60 * 60);
/// The fixed share of the history, in percent of the budget for the data, and on top of it. From [`LEAN_STORAGE_LEVEL`] on, the
/// history may also use the memory that the data leave.
pub const HISTORY_DATA_PERCENT: u64 = 15;
/// From this share of its memory limit on, a node lets the data grow no more, in percent.
pub const MEMORY_SHORT_PERCENT: u64 = 90;

// ---- expiry and watches ------------------------------------------------------------------------------------

/// An estimate of the memory of a lease, or of a key's lifetime without the key's bytes.
pub const EXPIRY_OVERHEAD_BYTES: usize = 192;
/// Longest wait of a poll. Reached: the answer is an empty page.
pub const POLL_WAIT_MAX: Duration = Duration::from_secs(30);
/// A page of changes ends between two revisions, by the limits of a scan. It ends within a revision only at this size, or at
/// [`CHANGE_PAGE_CHANGES_MAX`].
pub const CHANGE_PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most watches that one request adds to a set of watches, and most that it removes.
pub const WATCH_SET_CALL_WATCHES_MAX: usize = 1024;
/// Most watches in one set, or in one stream of etcd's protocols. Reached: a request that adds more is refused.
pub const WATCH_SET_WATCHES_MAX: usize = 100_000;
pub const WATCH_SETS_BYTES_MIN: usize = 16 * 1024 * 1024;
/// Most changes in a page.
pub const CHANGE_PAGE_CHANGES_MAX: usize = SCAN_VISITS_MAX + TRANSACTION_KEYS_MAX;

// ---- TLS ---------------------------------------------------------------------------------------------------

/// Most loops for the clients of one port.
pub const NET_THREADS_MAX: usize = 64;
/// How often a process looks for changes in the files of its certificates.
pub const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(1);

// ---- HTTP --------------------------------------------------------------------------------------------------

/// How often Redis's `KEYS` and etcd's `kv/range` begin again because the history has dropped the revision of their first
/// page. Reached: `busy`.
pub const LISTING_RESTARTS_MAX: u32 = 3;
/// Most conditions or operations in one list of etcd's transactions, as in etcd. Also the most keep-alives in one body.
pub const GATEWAY_OPERATIONS_MAX: usize = 128;

// ---- Redis's protocol --------------------------------------------------------------------------------------

pub const RESP_WORDS_MAX: usize = 64 * 1024;

// ---- connections (defaults of settings) --------------------------------------------------------------------

/// Connections of clients. Reached: the node still accepts two more for each peer, and answers `busy` to clients there
/// before it closes them. After that, it accepts no connection until another one closes. The limit on open files may
/// lower this limit.
pub const CONNECTIONS_MAX: usize = 10_000;
/// Most bytes in the input and output buffers of one connection. Reached: the node stops reading from the connection. A
/// connection whose unread answers take more than twice this limit is closed.
pub const CONNECTION_BUFFERED_BYTES_MAX: usize = 24 * 1024 * 1024;
/// Most bytes in the buffers of all connections to a node's own port. By default, a node with less than 4 GiB has less.
/// Large requests and answers wait for this memory.
pub const BUFFERED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A connection that buffers at most this much never gets `busy` for lack of buffers. It is enough for one or two reads,
/// with headroom.
pub const SMALL_CLIENT_BYTES: usize = 256 * 1024;
/// An answer of at least this size counts towards [`BUFFERED_BYTES_MAX`] as soon as it arrives, since one turn may
/// bring many of them. Smaller answers are counted when their connection is served next.
pub const COUNTED_AT_ONCE_BYTES: usize = 4 * 1024;
/// Most unanswered requests of one connection. Reached: the node stops reading from it until a request is answered.
pub const CONNECTION_REQUESTS_MAX: usize = 1024;
/// Most unanswered requests of all connections together. Reached: `busy`.
pub const REQUESTS_MAX: usize = 65_536;

// ---- the net thread's own work and its peers (not settings) ------------------------------------------------

/// A connection's answers are encoded only while its socket has less than this left to send. Later answers wait as
/// values, and a value that was read shares the store's memory.
pub const ENCODED_BYTES_TARGET: usize = 256 * 1024;
/// A peer forgets that there were two processes when only one of them has asked for the link for this long.
pub const RIVAL_MEMORY: Duration = Duration::from_secs(10);

// ---- consensus (defaults of settings) ----------------------------------------------------------------------

pub const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(150);
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(300);
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// The largest difference between the clock rates of a cluster. While the fastest clock counts 100 seconds, the slowest
/// counts at most this many seconds less. Quartz clocks differ by a thousandth of that. But while a clock is corrected
/// in small steps, it may run 8 % faster or slower.
pub const LEASE_DRIFT_PERCENT: u32 = 10;
/// Length of the promise that a leader asks for, in percent of the shortest election timeout, but at most
/// [`PROMISE_MAX`]. So the promise has ended when the first follower misses the leader.
pub const LEASE_PROMISE_PERCENT: u32 = 80;
/// Most bytes of entries in flight to one follower. Reached: the leader sends no more entries until the follower
/// acknowledges some.
pub const WINDOW_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most append messages in flight to one follower. With fewer than three, the leader waits for acknowledgements, and
/// the rate of writes drops.
pub const WINDOW_MESSAGES_MAX: usize = 256;
/// Most bytes of entries kept in memory for followers and for applying. Older entries are read from the segments. With
/// 1, 4 and 16 MiB, the rates are the same.
pub const LOG_MEMORY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most bytes of entries that are appended and not yet committed. Reached: writes get `busy`.
pub const UNCOMMITTED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A leader steps down when its disk has not answered for this long, if a majority's disks work. SAFETY: otherwise its
/// heartbeats would hide the stall.
pub const PERSIST_STALL: Duration = Duration::from_secs(2);
/// A request without an answer gets `timeout` or `outcome_unknown` after this time. Many clients give up after 5 s, and some
/// then send a write again, so the answer must come earlier.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Most bytes of entries in one read from the segments.
pub const FETCH_BYTES_MAX: usize = 1024 * 1024;

// ---- the node's own work (not settings) --------------------------------------------------------------------

/// Most client requests that one turn of the consensus thread takes. Each write of a list counts. Reached: the others
/// wait for the next turn, after messages of peers and completions.
pub const TURN_REQUESTS_MAX: usize = 4096;
/// The most bytes that the routines in the log may copy before they are applied. A smaller history lowers this limit, down to
/// [`ROUTINE_STORED_BYTES_MAX`]. Reached: further writes wait.
pub const UNAPPLIED_COPIES_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// How often the log repeats this warning.
pub const DATA_REPORT_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Hashing or copying this many bytes of a stored value counts as the work for one key.
pub const KEY_WORK_BYTES: usize = 4096;

/// Longest time that an election takes with short election timeouts, while a majority is connected. A node allows three
/// election timeouts if that is longer. If a cluster has no leader beyond that time, there is another cause.
pub const ELECTION_TAKES_MAX: Duration = Duration::from_secs(2);

/// Shortest time between two warnings of the same kind. It limits warnings that others can trigger at will: two
/// processes with the same id, all connections taken, all buffers full.
pub const WARNING_PAUSE: Duration = Duration::from_secs(30);

/// Length of a measuring period for latencies. Recent latencies are those of the current period and the one before.
pub const LATENCY_PERIOD: Duration = Duration::from_secs(30);
/// Duration of a routine scrub, which reads the whole log and all snapshots.
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

// ---- disk --------------------------------------------------------------------------------------------------

/// The default of `MoreSettings::snapshot_log_bytes_min`: the log of two snapshots stays below the size of a few segments.
pub const SNAPSHOT_LOG_BYTES: u64 = 32 * 1024 * 1024;

/// Size of a log segment, in bytes. It is the default of a setting; the header of a segment has the segment's own size.
pub const SEGMENT_BYTES: u64 = 32 * 1024 * 1024;
/// Smallest segment: it holds two of the largest entries with the headers of their batches, and a margin. Below: the
/// node does not start.
pub const SEGMENT_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// Free bytes that prepared segments leave on the file system for small files, such as the identity and the suspect
/// mark. Below: the node prepares no segment, and uses up those that are ready.
pub const DISK_LOW_WATER_BYTES: u64 = 16 * 1024 * 1024;
/// Most tree nodes of an old state that the background thread frees in one step.
pub const FREED_NODES_MAX: usize = 1024;
/// Longest chunk of a snapshot that a node accepts, in bytes: the largest record, with space for the members of a cluster
/// and for headers. A longer chunk is damaged.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64 * 1024;
/// Size of the parts in which a snapshot goes to another node, in bytes. The node asks for one part after the other, so
/// this bounds the memory on both sides, and how long a part delays other messages.
pub const SNAPSHOT_PART_BYTES: usize = 1024 * 1024;
/// Longest cluster name, in bytes. Reached: the node does not start.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;
