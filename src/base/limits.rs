//! The limits and times that decide how a node treats its clients, its peers and its disk.
//!
//! Put a new limit beside the code that enforces it, because a change of this file rebuilds every crate. The layout of
//! files and messages, socket options, and the valid ranges of settings are beside their code, too.
//!
//! Nodes use *format constants* to decode, recover or apply data. A node with other values could refuse data that the
//! other nodes accept, so a change needs a new format version. Only the levels of the peer protocol may differ between
//! the nodes of a cluster.
//!
//! The other constants protect memory, bound how long one task can delay the others, or set timeouts. Some of them are
//! settings, and the values here are their defaults. In the comments, "Reached:" introduces what happens at a limit.
//!
//! Some comments also tell what other values cost. These ratios were measured as `bench/README.md` describes. They are
//! rates of 64 writing clients unless a comment says otherwise.

use std::time::Duration;

// ---- format constants --------------------------------------------------------------------------------------

/// Newest format of a data directory, as its identity names it. A node refuses to start on a directory of a newer one.
pub const DATA_FORMAT_VERSION: u32 = data_format_of(PEER_PROTOCOL_LEVEL);

/// The format that a directory gets before it holds an entry or a snapshot of this feature level.
pub const fn data_format_of(level: u32) -> u32 {
    match level {
        KEY_LISTS_LEVEL.. => 12,
        LABELS_LEVEL => 11,
        REDIS_LEVEL => 10,
        ACCESS_LEVEL => 9,
        ETCD_LEVEL => 8,
        RUNS_LEVEL => 7,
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
/// The version that a question about the past counts as. Such a routine only reads, so no entry needs this version.
pub const LABELS_ENVELOPE_VERSION: u32 = 11;
/// Version of an envelope with a part of a list of keys to delete.
pub const KEY_LISTS_ENVELOPE_VERSION: u32 = 12;
/// The newest version of an envelope. A node that has to apply an unknown version stops; it never skips an entry.
pub const ENVELOPE_VERSION_MAX: u32 = KEY_LISTS_ENVELOPE_VERSION;
/// The highest feature level that this program knows: which messages, log entries and files it can read. For their messages,
/// two nodes use the lower of their levels.
pub const PEER_PROTOCOL_LEVEL: u32 = 14;
/// The first level with read questions. With a read question, a node asks its leader how far to apply the log. A node
/// sends no question to a leader of a lower level, because an unknown message would break the link.
pub const READ_QUESTIONS_LEVEL: u32 = 2;
/// The first level with lists of writes. A node does not forward a list to a leader of a lower level: it refuses the
/// list with `bad_frame`, and the client sends the writes one by one.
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
/// The first level at which nodes forward runs of writes.
pub const RUNS_LEVEL: u32 = 9;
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
pub const LABELS_LEVEL: u32 = 13;
/// The first level that deletes a long list of keys at one revision.
pub const KEY_LISTS_LEVEL: u32 = 14;
/// The first level at which nodes tell each other how many subscribers they have.
pub const SUBSCRIBER_COUNTS_LEVEL: u32 = 14;
/// The oldest level that this version still speaks. A peer below it is refused in the handshake.
pub const PEER_PROTOCOL_LEVEL_MIN: u32 = 1;
/// With a wrong clock, a restored cluster begins this many revisions after its backup. The old cluster has used some of them:
/// with 100,000 writes a second, it uses this many in 115 days. No restored cluster begins below this revision.
pub const RESTORE_REVISION_GAP: u64 = 1_000_000_000_000;
/// If the backup is ahead of the usual first revision, the cluster begins at this many revisions for each ms since 1970.
pub const RESTORE_REVISIONS_PER_MS: u64 = 1000;
/// Longest key, in bytes. Recovery and apply check it, too. Reached: `key_too_large`.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// Longest value, in bytes. Reached: `value_too_large`.
pub const VALUE_BYTES_MAX: usize = 1536 * 1024;
/// The same below [`ETCD_LEVEL`]. Reached there: `upgrade_needed`.
pub const OLD_VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Most operations in one command that is no transaction. Reached: a node that has to apply the command stops.
pub const COMMAND_OPERATIONS_MAX: usize = 1024;
/// Most keys that one log entry touches, over the commands of all its clients. A transaction with a range counts as
/// [`TRANSACTION_KEYS_MAX`] keys. Reached: the leader begins another entry.
pub const ENVELOPE_OPERATIONS_MAX: usize = 16 * 1024;
/// Longest data of one log entry: the largest transaction, and room for the envelope.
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
/// Shortest time to live of a key or a lease. A shorter one could not end within twice its time. Reached: `bad_arguments`.
pub const TTL_MIN: Duration = Duration::from_millis(100);
/// Longest time to live. Reached: `bad_arguments`.
pub const TTL_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);
/// Most leases of clients. Reached: `too_many_leases`.
pub const LEASES_MAX: usize = 100_000;
/// Most keys that one command deletes because their time or lease has ended. Reached: the leader proposes another one.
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
/// Most entries in one append message, whatever their size. Reached: the receiver closes and counts the link.
pub const APPEND_ENTRIES_MAX: usize = 64 * 1024;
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
/// Most peers, and most problems, in one status answer. Reached: the program that decodes the answer closes the
/// connection.
pub const STATUS_PEERS_MAX: usize = 1024;
/// Most stages in one answer with latencies. Reached: the program that decodes the answer closes the connection.
pub const LATENCY_STAGES_MAX: usize = 256;
/// Most facts, and most lines of its log, in one report of a node. Reached: the program that decodes the report closes
/// the connection.
pub const REPORT_LINES_MAX: usize = 4096;
/// Most lost entries that a damaged node asks a peer for in one message. Reached: the node asks for the others later. A
/// peer that receives a longer message closes and counts the link.
pub const REFILL_ENTRIES_MAX: usize = 64;
/// Most entries that a node reads from its segments at the same time for damaged peers. Reached: the peers ask again.
pub const REFILL_WAITING_MAX: usize = 1024;
/// Most keys of a listing that the net thread reads. Consensus can't apply entries during such a read. Reached:
/// consensus reads the listing itself.
pub const SHORT_READ_KEYS_MAX: usize = 1024;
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
/// The most memory for the history, in percent of the budget for the data. The history comes on top of that budget.
pub const HISTORY_DATA_PERCENT: u64 = 15;
/// Most past versions that one trim drops, apart from the rest of their last revision. Reached: another trim follows.
pub const TRIM_VERSIONS_MAX: usize = 8192;
/// Most trims that one tick proposes. Reached: the next tick goes on.
pub const TICK_TRIMS_MAX: usize = 4;

// ---- expiry and watches ------------------------------------------------------------------------------------

/// An estimate of the memory of a lease, or of a key's lifetime without the key's bytes.
pub const EXPIRY_OVERHEAD_BYTES: usize = 192;
/// The bounds for the time between two stamps in the log, while anything can expire. A restart loses the time since the
/// last stamp. Within the bounds, the interval is an eighth of the time until the next expiry.
pub const STAMP_INTERVAL_MIN: Duration = Duration::from_millis(250);
pub const STAMP_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Longest name of a lock or an election. Reached: `bad_arguments`.
pub const LOCK_NAME_BYTES_MAX: usize = 1024;
/// Longest wait of a poll. Reached: the answer is an empty page.
pub const POLL_WAIT_MAX: Duration = Duration::from_secs(30);
/// A page of changes ends between two revisions, by the limits of a scan. It ends within a revision only at this size, or at
/// [`CHANGE_PAGE_CHANGES_MAX`].
pub const CHANGE_PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most watches that one request adds to a set of watches, and most that it removes.
pub const WATCH_SET_CALL_WATCHES_MAX: usize = 1024;
/// Most watches in one set, or in one stream of etcd's protocols. Reached: a request that adds more is refused.
pub const WATCH_SET_WATCHES_MAX: usize = 100_000;
/// The memory of all sets of watches in one node. Reached: a request that adds more gets `busy`.
pub const WATCH_SETS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// On a small node, the sets get only this share of its limit on the data, but at least [`WATCH_SETS_BYTES_MIN`].
pub const WATCH_SETS_DATA_PERCENT: u64 = 20;
pub const WATCH_SETS_BYTES_MIN: usize = 16 * 1024 * 1024;
/// Most changes in a page.
pub const CHANGE_PAGE_CHANGES_MAX: usize = SCAN_VISITS_MAX + TRANSACTION_KEYS_MAX;
/// Most polls that one turn of consensus answers, and the most changes that it visits for them. Reached: the next turn
/// follows at once.
pub const TURN_POLLS_MAX: usize = 256;
pub const TURN_POLL_VISITS_MAX: usize = 4 * SCAN_VISITS_MAX;
/// The pages of shared polls that wait in one loop for their push. Reached: the watchers of a further page poll alone.
pub const SHARED_PAGES_BYTES_MAX: usize = 4 * CHANGE_PAGE_BYTES_MAX;
/// A loop remembers the last poll of this many selections of keys. Reached: the next watcher of a forgotten one polls alone.
pub const POLL_COMPANY_CELLS: usize = 4096;

// ---- TLS ---------------------------------------------------------------------------------------------------

/// Time and input that a connection may use before it has shown a valid certificate. Reached: the node closes it.
pub const STRANGER_DEADLINE: Duration = Duration::from_secs(5);
pub const STRANGER_BYTES_MAX: usize = 32 * 1024;
/// While such connections take half of a port's slots, one address may have this fraction of the slots. Reached: the node
/// closes further ones.
pub const STRANGER_SHARES: usize = 8;
/// Most steps of handshakes, and most checks of open connections, in one turn. Each takes about 0.1 ms.
pub const TURN_HANDSHAKES_MAX: usize = 4;
/// Most loops for the clients of one port.
pub const NET_THREADS_MAX: usize = 64;
/// How often a process looks for changes in the files of its certificates.
pub const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Without a change of the files, a node checks open connections this often for expired certificates.
pub const TLS_RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// A node reports a problem at most this long before its certificate expires. A short lifetime shortens this time.
pub const CERTIFICATE_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
/// Largest file with certificates, a key or revocation lists.
pub const TLS_FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

// ---- HTTP --------------------------------------------------------------------------------------------------

/// Most connections to the HTTP port, by default. Reached: the longest idle one closes, or further ones wait to be accepted.
pub const HTTP_CONNECTIONS_MAX: usize = 10_000;
/// Longest head of a request. It has room for three of the longest keys in percent-encoding. Reached: status 431.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 * 1024;
pub const HTTP_HEADERS_MAX: usize = 100;
/// Longest body. It has room for the largest transaction in hexadecimal. Reached: status 413.
pub const HTTP_BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most commas, colons and brackets outside the strings of a JSON body. Each value takes much memory. Reached: status 413.
pub const HTTP_JSON_MARKS_MAX: usize = 16 * TRANSACTION_KEYS_MAX;
/// Memory of all connections together. Reached: the connection with the largest buffers closes.
pub const HTTP_BUFFERED_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The part of that memory within which a write must find room for its largest answer. Reached: the write waits, and gets
/// `busy` after the time for a request.
pub const HTTP_ANSWER_ROOM_BYTES: usize = HTTP_BUFFERED_BYTES_MAX / 4 * 3;
/// Time for a whole request. Reached: the connection closes. A stuck stream of HTTP/2 is reset after the same time.
pub const HTTP_DEADLINE: Duration = Duration::from_secs(30);
/// Time for reading an answer or a part of a stream, and in HTTP/1 until the next request. Reached: the connection closes.
pub const HTTP_IDLE_DEADLINE: Duration = Duration::from_secs(120);

/// Longest message of a client of gRPC, as in etcd. Reached: the call ends as soon as the length is known.
pub const GRPC_MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most open streams of a connection. Reached: the client waits with further calls.
pub const GRPC_STREAMS_MAX: u32 = 16 * 1024;
/// What a client may send on a stream without asking.
pub const GRPC_STREAM_WINDOW_BYTES: usize = 128 * 1024;
/// A connection may hold this much of each: unsent bulk reads, other unsent answers, and incomplete large requests.
/// Reached: further calls of that kind wait.
pub const GRPC_CONNECTION_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How many streams a client may reset in each second, after twice [`GRPC_STREAMS_MAX`]. Reached: the connection ends.
pub const GRPC_RESETS_PER_SECOND: u64 = 10_000;

/// Most bytes of keys and values in an answer of etcd's gateway that has a `Content-Length`. Reached: it comes in chunks.
pub const GATEWAY_RANGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How often Redis's `KEYS` and etcd's `kv/range` begin again because the history has dropped the revision of their first
/// page. Reached: `busy`.
pub const LISTING_RESTARTS_MAX: u32 = 3;
/// Most conditions or operations in one list of etcd's transactions, as in etcd. Also the most keep-alives in one body.
pub const GATEWAY_OPERATIONS_MAX: usize = 128;
/// Most messages in the body of etcd's `watch`.
pub const GATEWAY_WATCHES_MAX: usize = 16;

// ---- Redis's protocol --------------------------------------------------------------------------------------

/// Longest command except `DEL` and `UNLINK`, and its most words. Reached: an error, then the node closes the connection.
pub const RESP_COMMAND_BYTES_MAX: usize = 4 * 1024 * 1024;
pub const RESP_WORDS_MAX: usize = 64 * 1024;
/// Most keys that one `SCAN` visits, whatever its `COUNT`.
pub const RESP_SCAN_KEYS_MAX: u64 = 1000;
/// Memory for the cursors of all unfinished scans of a node. Reached: the oldest cursor becomes invalid.
pub const RESP_CURSORS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The scripts that a node keeps for `EVALSHA`. It forgets the oldest ones.
pub const RESP_SCRIPTS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// This many pipelined writes of a Redis client count as one request of the node.
pub const RESP_MERGED_SETS_MAX: usize = 64;
/// Bytes of one connection's writes in flight. Reached: its further writes wait, so a bulk load does not get `busy`.
pub const STRICT_WRITING_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Most arguments of `COMMAND`, `CONFIG` and `INFO`.
pub const RESP_REPORT_WORDS_MAX: usize = 64;
/// Longest name of a connection.
pub const RESP_NAME_BYTES_MAX: usize = 1024;

// ---- connections (defaults of settings) --------------------------------------------------------------------

/// Connections of clients. Reached: the node still accepts two more for each peer, and answers `busy` to clients there
/// before it closes them. After that, it accepts no connection until another one closes. The limit on open files may
/// lower this limit.
pub const CONNECTIONS_MAX: usize = 10_000;
/// Most bytes in the input and output buffers of one connection. Reached: the node stops reading from the connection. A
/// connection whose unread answers take more than twice this limit is closed.
pub const CONNECTION_BUFFERED_BYTES_MAX: usize = 24 * 1024 * 1024;
/// Most bytes in the buffers of all connections. From three quarters on, the node reads only from connections that hold
/// at most [`SMALL_CLIENT_BYTES`]; the others get one answer at a time. From seven eighths on, a read whose answer
/// would take its connection above that size gets `busy`. Reached: the node reads from no client.
pub const BUFFERED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A connection that buffers at most this much is still served while the buffers of all connections are nearly full. It
/// is enough for one or two reads, with room to grow.
pub const SMALL_CLIENT_BYTES: usize = 256 * 1024;
/// An answer of at least this size counts towards [`BUFFERED_BYTES_MAX`] as soon as it arrives, since one turn may
/// bring many of them. Smaller answers are counted when their connection is served next.
pub const COUNTED_AT_ONCE_BYTES: usize = 4 * 1024;
/// How long the buffers of all connections may stay above three quarters of [`BUFFERED_BYTES_MAX`], where some clients
/// are not read. Reached: the node closes the connections that hold the most, until a quarter of that amount is free.
pub const JAM_DEADLINE: Duration = Duration::from_millis(500);
/// Most unanswered requests of one connection. Reached: the node stops reading from it until a request is answered.
pub const CONNECTION_REQUESTS_MAX: usize = 1024;
/// Most unanswered requests of all connections together. Reached: `busy`.
pub const REQUESTS_MAX: usize = 65_536;
/// A peer's handshake must be complete within this time of its first byte. Reached: the node closes the connection.
pub const HELLO_DEADLINE: Duration = Duration::from_secs(5);
/// Deadline for the handshake on one of the few connections reserved for peers, which are used when clients have taken
/// all others. It counts from the start of the connection, since a peer sends its handshake at once. So neither a
/// silent client nor a refused client that stays can keep a peer out.
pub const RESERVE_HELLO_DEADLINE: Duration = Duration::from_millis(200);
/// A frame or line must be complete within this time of its first byte. Reached: the node closes the connection.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(30);
/// A client that leaves its answers unread for this long is disconnected.
pub const WRITE_DEADLINE: Duration = Duration::from_secs(30);

// ---- the net thread's own work and its peers (not settings) ------------------------------------------------

/// Most bytes that one read of a socket takes. All connections share one buffer of this size.
pub const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Most reads from one client's connection in one turn of the loop. Reached: the connection waits for the next turn,
/// after the others.
pub const TURN_READS_MAX: usize = 4;
/// Most client connections that one turn of the loop reads, and most that it writes. Reached: the others come first in
/// the next turn. With 16 connections in a turn, writes have 0.93 times the rate and reads 0.96 times.
pub const TURN_CONNECTIONS_MAX: usize = 256;
/// Most bytes of all clients that one turn of the loop reads, and most that it encodes and writes. This work can delay
/// a heartbeat by about a millisecond. Reached: the other clients wait for the next turn, after the peers, and keep
/// their order. The answer that crosses the limit is still encoded completely.
pub const TURN_CLIENT_BYTES_MAX: usize = 1024 * 1024;
/// The share of [`TURN_CLIENT_BYTES_MAX`] that one read uses up, if the net thread answers the read itself. So a turn
/// has about 2,000 such reads.
pub const TURN_READ_COST_BYTES: usize = 512;
/// Most bytes written to one client in one turn. Reached: the rest waits for the next turn, after the other clients.
pub const TURN_CONNECTION_BYTES_MAX: usize = 64 * 1024;
/// Most bytes read from one peer in one turn, and most written to it. Peers come before clients. Reached: the rest
/// waits for the next turn.
pub const TURN_PEER_BYTES_MAX: usize = 1024 * 1024;
/// Most connections accepted in one turn, and most events taken from the mailbox. Reached: the others wait for the next
/// turn.
pub const TURN_ACCEPTS_MAX: usize = 64;
pub const TURN_EVENTS_MAX: usize = 4096;
/// A connection's answers are encoded only while its socket has less than this left to send. Later answers wait as
/// values, and a value that was read shares the store's memory.
pub const ENCODED_BYTES_TARGET: usize = 256 * 1024;
/// After its last answer, the node reads from a connection for this long and drops the input. If it closed a socket
/// with unread input, the system would send a reset, and the client could lose the answer.
pub const LINGER_DEADLINE: Duration = Duration::from_secs(1);
/// When the process has run out of file descriptors, the node tries to accept again after this time. It does so even if
/// none of its connections has closed.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Most bytes of peers' messages that wait for consensus. Reached: the node reads from no peer until there are fewer.
pub const PEER_CREDIT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How often the net thread checks [`PEER_CREDIT_BYTES_MAX`] while it does not read from peers. Consensus does not wake
/// it when the messages are taken.
pub const PEER_CREDIT_RETRY: Duration = Duration::from_millis(2);
/// Most bytes queued for one peer. Reached: the node closes the link and tells consensus. Forwarded requests may use
/// half of the queue and get `busy` after that, so that clients can't bring down a link.
pub const LINK_QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A link is closed when its peer accepts no queued bytes for this long.
pub const LINK_WRITE_DEADLINE: Duration = Duration::from_secs(3);
/// Each address of a peer must accept a connection within this time.
pub const DIAL_DEADLINE: Duration = Duration::from_secs(1);
/// First and longest pause before the node connects to a peer again. The pause doubles each time and has 50 % of
/// jitter.
pub const DIAL_BACKOFF_MIN: Duration = Duration::from_millis(50);
pub const DIAL_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A link *flaps* if it ends within [`LINK_STEADY_AFTER`] after it came up. After [`LINK_FLAPS_MAX`] flaps in a row,
/// the pause before the next connection no longer starts from its minimum.
pub const LINK_STEADY_AFTER: Duration = Duration::from_secs(5);
pub const LINK_FLAPS_MAX: u32 = 3;
/// Lines in the log about one connection between nodes that comes and goes, in each [`WARNING_PAUSE`].
pub const LINK_LINES_MAX: u32 = 10;
/// If a process takes back its link [`RIVAL_RETURNS_MIN`] times within [`RIVAL_RETURNS_TIME`], two processes run under
/// one node id. A single process needs more time, because it notices a silently broken connection only after
/// [`LINK_WRITE_DEADLINE`].
pub const RIVAL_RETURNS_MIN: u32 = 3;
pub const RIVAL_RETURNS_TIME: Duration = Duration::from_secs(5);
/// If a peer can't decide between two processes with one node id, the process with the link loses it after this
/// silence. Links between followers are often silent, so a shorter time would let two live processes take the link from
/// each other again.
pub const RIVAL_SILENCE_MAX: Duration = Duration::from_secs(30);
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
/// Number of heartbeat rounds whose send time the leader remembers. An answer to an older round does not extend the
/// lease.
pub const LEASE_ROUNDS_MAX: usize = 32;
/// How often a node asks its leader how far to apply for the same reads, once per heartbeat interval. Reached: the
/// reads fail with `no_leader`.
pub const READ_QUESTION_ASKS_MAX: u32 = 64;
/// Most bytes of entries in flight to one follower. Reached: the leader sends no more entries until the follower
/// acknowledges some.
pub const WINDOW_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most append messages in flight to one follower. One message gives 0.92 times the rate, two give 0.97 times, and
/// three the full rate.
pub const WINDOW_MESSAGES_MAX: usize = 256;
/// Most bytes of entries kept in memory for followers and for applying. Older entries are read from the segments. With
/// 1, 4 and 16 MiB, the rates are the same.
pub const LOG_MEMORY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most bytes of entries that are appended and not yet committed. Reached: writes get `busy`.
pub const UNCOMMITTED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The longest time for which a node waits because it has learned that others are often late. Longer: another leader is
/// elected although the old one may still work.
pub const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// After the connection to the leader broke, each node leaves the first attempt to the nodes with lower ids for this long
/// each. Without it, all nodes would campaign in the same moment, and none would get a majority.
pub const CAMPAIGN_STAGGER: Duration = Duration::from_millis(10);
/// A leader steps down when its disk has not answered for this long. SAFETY: otherwise its heartbeats would hide the
/// stall.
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
/// Most events of all kinds that one turn takes from the consensus inbox. Reached: the turn ends, and its results are
/// persisted, sent and answered. The next turn takes the other events.
pub const TURN_INBOX_EVENTS_MAX: usize = 16 * 1024;
/// The share of a node's memory that the data may take, in percent. While a node writes a snapshot, it keeps the old value
/// of each key that changes before the snapshot has reached it. The node itself needs memory, too.
pub const DATA_MEMORY_PERCENT: u64 = 60;
/// The default limit on the data leaves this much memory free, unless the data would then get less than
/// [`SMALL_DATA_MEMORY_PERCENT`]. A full node of 256 MiB needs about 100 MiB beside its data while it catches up.
pub const MEMORY_RESERVE_BYTES: u64 = 256 * 1024 * 1024;
/// The share of the data on a node that is too small for [`MEMORY_RESERVE_BYTES`], in percent.
pub const SMALL_DATA_MEMORY_PERCENT: u64 = 40;
/// The leader counts the memory of each write only while the data are within this distance of their limit. All writes in
/// the log that are not applied yet need less: [`UNCOMMITTED_BYTES_MAX`], and ten times as much for the shortest keys.
pub const DATA_NEAR_BYTES: u64 = 512 * 1024 * 1024;
/// The most bytes that the routines in the log may copy before they are applied. A smaller history lowers this limit, down to
/// [`ROUTINE_STORED_BYTES_MAX`]. Reached: further writes wait.
pub const UNAPPLIED_COPIES_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// From this share of the budget for data on, `status` warns, in percent.
pub const DATA_WARNING_PERCENT: u64 = 80;
/// How often the log repeats this warning.
pub const DATA_REPORT_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// How often a node compares its memory with its limit.
pub const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// From this share of its memory limit on, a node hurries with its snapshot and defragments for small gains, in percent.
pub const MEMORY_TIGHT_PERCENT: u64 = 80;
/// From this share of its memory limit on, a node lets the data grow no more, in percent.
pub const MEMORY_SHORT_PERCENT: u64 = 90;
/// From this share of its memory limit on, a node lets nobody put anything, in percent.
pub const MEMORY_FULL_PERCENT: u64 = 95;
/// Smaller holes in a node's memory are worth no defragmentation, unless the memory is tight.
pub const HOLES_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// One step of a defragmentation moves at most this many records, or values of this size and one more. Reads wait meanwhile.
pub const DEFRAGMENTATION_STEP_RECORDS: usize = 128;
pub const DEFRAGMENTATION_STEP_BYTES: usize = 128 * 1024;
/// After applying this many bytes of entries, consensus lets the readers on other threads read the store.
pub const APPLY_SLICE_BYTES: usize = 256 * 1024;
/// The size of an entry does not show the work for its ranges, or for large stored values. A turn applies entries until this
/// work equals so many keys. Reached: the next turn goes on, after the heartbeats.
pub const TURN_APPLIED_KEYS_MAX: u64 = 8192;
/// Hashing or copying this many bytes of a stored value counts as the work for one key.
pub const KEY_WORK_BYTES: usize = 4096;
/// Bytes of committed entries that a follower collects while no request waits for them. Reached: the follower applies
/// them. Each tick and each heartbeat applies them, too.
/// 256 KiB gains at most 5 % of the rate, and two equal clusters differ by 4 %.
pub const APPLY_DEFERRED_BYTES_MAX: usize = 32 * 1024;
/// Where it is slow to wake a thread, threads poll for the next event before they sleep: for this many times the cost
/// of a wake, and for [`SPIN_MAX`] at most. Polling gives 1.08 to 1.14 times the rate. Of 20 to 800 us, 200 us is the
/// best limit: 20 to 80 us give one client 0.85 times the rate, and 100, 400 and 800 us give 64 clients 0.9 to 0.97
/// times.
pub const SPIN_WAKES: u32 = 5;
pub const SPIN_MAX: Duration = Duration::from_micros(200);
/// The net thread polls only while it has at most this many requests in progress, and gets at most this much from
/// peers. Under more load it sleeps: events gather meanwhile, and one turn handles them together. If it always polls,
/// one client gets 1.2 to 1.4 times the rate, but 64 clients get 0.9 times. Limits of 128 requests or 64 KiB gain
/// nothing.
pub const SPIN_EVENTS_MAX: usize = 4;
pub const SPIN_PEER_BYTES_MAX: usize = 2 * 1024;
/// How long a clean stop waits for another leader and for unfinished requests. Reached: each request gets the answer that is known at that
/// time.
pub const DRAIN_DEADLINE: Duration = Duration::from_secs(1);
/// How often the log reports that there is still no leader, and which nodes are missing.
pub const NO_LEADER_REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Longest time for which a node holds a request because it knows no leader. Reached: the client gets `no_leader` with the
/// known reasons. Clients should wait longer for an answer.
pub const LEADER_AWAITED_MAX: Duration = Duration::from_secs(1);
/// Longest time that an election takes while a majority is connected. If a cluster has no leader for longer, there is
/// another cause.
pub const ELECTION_TAKES_MAX: Duration = Duration::from_secs(2);

/// Shortest time between two warnings of the same kind. It limits warnings that others can trigger at will: two
/// processes with the same id, all connections taken, all buffers full.
pub const WARNING_PAUSE: Duration = Duration::from_secs(30);

/// A node that gave up the lead for want of disk space, and leads again, keeps the lead for this long.
pub const HAND_OVER_PAUSE: Duration = Duration::from_secs(60);

/// A connected peer that has not answered its leader for this long is reported.
pub const SILENCE_REPORT_AFTER: Duration = Duration::from_secs(2);

/// Length of a measuring period for latencies. Recent latencies are those of the current period and the one before.
pub const LATENCY_PERIOD: Duration = Duration::from_secs(30);
/// Duration of a routine scrub, which reads the whole log and all snapshots.
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// Bytes that one step of a scrub reads. Between two steps, the background thread does other work.
pub const SCRUB_STEP_BYTES: u64 = 256 * 1024;
/// Longest pause between two steps. It makes the scrub of a small log finish soon after a start.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(60);
/// If a full disk has no room to mark new damage, the next scrub begins after this time at the earliest.
pub const SCRUB_ROOM_RETRY: Duration = Duration::from_secs(5);
/// When a part of the log can't be read, a scrub begins at once. If the part still can't be read, the next scrub waits
/// for this many times the duration of the last one.
pub const SUSPICION_REST_FACTOR: u32 = 9;
/// Number of applied entries whose state digest a node remembers, to compare its state with the other nodes. Reached:
/// the node forgets the oldest digests. A node that is further behind is not compared.
pub const DIGESTS_REMEMBERED: usize = 4096;
/// How often the log reports the progress of the repair of a damaged disk.
pub const PROBLEMS_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Length of the system's backlog: connections that the net thread has not accepted yet. Reached: the clients' systems
/// try again.
pub const LISTEN_BACKLOG: i32 = 4096;
/// File descriptors for everything except client connections: files, peers, the poll, standard streams. If the limit on
/// open files leaves none for clients, the node does not start.
pub const DESCRIPTORS_RESERVED: u64 = 64;

// ---- disk --------------------------------------------------------------------------------------------------

/// The default of `MoreSettings::snapshot_log_bytes_min`: the log of two snapshots stays below the size of a few segments.
pub const SNAPSHOT_LOG_BYTES: u64 = 32 * 1024 * 1024;

/// A snapshot waits for those of other nodes until the log has this share of the size at which it was due, in percent. Three
/// nodes that begin together need 167 % to spread their snapshots evenly.
pub const SNAPSHOT_OVERDUE_PERCENT: u64 = 175;

/// Size of a log segment, in bytes. It is the default of a setting; the header of a segment has the segment's own size.
pub const SEGMENT_BYTES: u64 = 32 * 1024 * 1024;
/// Smallest segment: it holds two of the largest entries with the headers of their batches, and a margin. Below: the
/// node does not start.
pub const SEGMENT_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// Largest payload of one batch of log records, including its header. One write and one fsync make a batch durable. So
/// the limit also bounds how far a torn write can reach. Reached: the rest goes into another batch.
pub const WAL_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Longest segment that recovery accepts, in bytes. A header with a greater length is damaged.
pub const SEGMENT_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Number of segments prepared ahead of the current one: the next segment, and the reserve for a full disk (see
/// `disk::Space`).
pub const SEGMENTS_READY: usize = 2;
/// Free bytes that prepared segments leave on the file system for small files, such as the identity and the suspect
/// mark. Below: the node prepares no segment, and uses up those that are ready.
pub const DISK_LOW_WATER_BYTES: u64 = 16 * 1024 * 1024;
/// Bytes of a dropped snapshot or segment that one step frees. The wal's fsync may wait for one step.
pub const FREED_STEP_BYTES: u64 = 1024 * 1024;
/// Free bytes on the file system with which a node frees dropped files in steps. Below: it removes them at once.
pub const SLOW_FREEING_ROOM_BYTES_MIN: u64 = 1024 * 1024 * 1024;
/// Most damaged places that the suspect mark lists. Reached: the mark says that there are more, and the next start
/// treats the whole log as damaged.
pub const MARK_PLACES_MAX: usize = 256;
/// Longest suspect mark, in bytes. A longer file is damaged.
pub const SUSPECT_BYTES_MAX: u64 = 32 * 1024;
/// Size of the chunks of a snapshot, in bytes. The background thread writes or reads one chunk in a step. A larger
/// record gets a chunk of its own.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Most images of its data that a node holds for clients at the same time, because each one costs memory while keys
/// change. Reached: the image that has been idle longest gives way. If none is idle, the client gets `busy`.
pub const IMAGES_MAX: usize = 4;
/// A node of an older version forgets an image after this time without a request for it.
pub const IMAGE_IDLE_MAX: Duration = Duration::from_secs(60);
/// Most tree nodes of an old state that the background thread frees in one step.
pub const FREED_NODES_MAX: usize = 1024;
/// Longest chunk of a snapshot that a node accepts, in bytes: the largest record, with room for the members of a cluster
/// and for headers. A longer chunk is damaged.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64 * 1024;
/// Size of the parts in which a snapshot goes to another node, in bytes. The node asks for one part after the other, so
/// this bounds the memory on both sides, and how long a part delays other messages.
pub const SNAPSHOT_PART_BYTES: usize = 1024 * 1024;
/// Most snapshots on the disk of a node, except for those that other nodes are getting. Consensus keeps fewer for nodes that
/// lag. Reached: no majority confirms the state, and the node removes all but the oldest and the newest ones.
pub const SNAPSHOTS_MAX: usize = 7;
/// Longest cluster name, in bytes. Reached: the node does not start.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// Longest identity file, in bytes. A longer file is damaged.
pub const IDENTITY_BYTES_MAX: u64 = 4 * 1024;
