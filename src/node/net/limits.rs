//! The limits that only this crate enforces. They belong to the released API: `src/limits.rs` includes this file. So
//! this file may use only the crate `base`.
//!
//! In each comment, "Reached:" introduces what happens at the limit. A *turn* is one pass through an event loop. A
//! *link* is the connection between two nodes.

use std::time::Duration;

/// Time and input that a connection may use before it has shown a valid certificate. Reached: the node closes it.
pub const UNAUTHENTICATED_DEADLINE: Duration = Duration::from_secs(5);
pub const UNAUTHENTICATED_BYTES_MAX: usize = 32 * 1024;
/// One IP address may fill only a part of the port with unauthenticated connections. That part is the port's connection
/// limit divided by `UNAUTHENTICATED_SHARES`. The rule applies only while unauthenticated connections fill at least
/// half of the port. Reached: the node closes further connections from that address.
pub const UNAUTHENTICATED_SHARES: usize = 8;
/// Most steps of TLS handshakes, and most rechecks of certificates, in one turn. Each takes about 0.1 ms.
pub const TURN_HANDSHAKES_MAX: usize = 4;
/// A node checks its open connections this often for expired certificates. It also checks them after each change of the
/// certificate files.
pub const TLS_RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Memory for the cursors of all unfinished scans of a node. Reached: the node forgets the oldest cursors.
/// Their scans may start again and repeat keys.
pub const RESP_CURSORS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Memory for the scripts that a node keeps for `EVALSHA`. Reached: the node forgets the oldest scripts.
pub const RESP_SCRIPTS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// This many pipelined writes of a Redis client count as one request of the node.
pub const RESP_MERGED_SETS_MAX: usize = 64;
/// Most bytes of writes that one Redis client has in flight. Reached: its further writes wait, so a bulk load does not
/// get `busy`.
pub const STRICT_WRITING_BYTES_MAX: usize = 2 * 1024 * 1024;
/// While others need its memory, a client may stop sending for twice this time, and reading for six times this time. A watcher
/// has ten times this time, or only this time if it endangers the events of others. A slow reader has 60 times this time.
/// Reached: the node closes the connection.
pub const JAM_DEADLINE: Duration = Duration::from_millis(500);
/// A peer's handshake must be complete within this time of its first byte. Reached: the node closes the connection.
pub const HELLO_DEADLINE: Duration = Duration::from_secs(5);
/// When clients have taken all regular connections, the port accepts a few more as a reserve for peers. On such a
/// connection, the peer's handshake must arrive within this time. The time counts from the start of the connection,
/// since a peer sends its handshake at once. So a client can't keep a peer out, even if the client is silent or stays
/// connected after a refusal.
pub const RESERVE_HELLO_DEADLINE: Duration = Duration::from_millis(200);
/// A frame or line must be complete within this time of its first byte. Reached: the node closes the connection.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(30);
/// A client that leaves its replies unread for this long is disconnected.
pub const WRITE_DEADLINE: Duration = Duration::from_secs(30);
/// Most bytes that one read of a socket takes. All connections share one buffer of this size.
pub const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Most reads from one client's connection in one turn of the loop. Reached: the connection waits for the next turn,
/// after the others.
pub const TURN_READS_MAX: usize = 4;
/// One turn reads from at most this many client connections, and writes to at most this many. Reached: the other
/// connections come first in the next turn. Lowering the limit to 16 reduces the rate of writes by 7 %, and the rate of
/// reads by 4 %.
pub const TURN_CONNECTIONS_MAX: usize = 256;
/// One turn reads at most this many bytes from all clients together. The same limit applies to the replies that a turn
/// encodes and writes. This work can delay a heartbeat by about a millisecond. Reached: the other clients wait for the
/// next turn, after the peers, and keep their order. The reply that crosses the limit is still encoded completely.
pub const TURN_CLIENT_BYTES_MAX: usize = 1024 * 1024;
/// If the net thread answers a read request itself, it charges this cost against [`TURN_CLIENT_BYTES_MAX`]. So a turn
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
/// After the last reply on a connection, the node keeps reading for this long and drops the input. If the node closed
/// a socket with unread input, the system would send a reset, and the client could lose the reply.
pub const LINGER_DEADLINE: Duration = Duration::from_secs(1);
/// When the process has run out of file descriptors, the node tries to accept again after this time. It does so even if
/// none of its connections has closed.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Most bytes of peers' messages that wait for consensus. Reached: the node reads from no peer until there are fewer.
pub const PEER_CREDIT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How often the net thread checks [`PEER_CREDIT_BYTES_MAX`] while it does not read from peers. The thread must check
/// periodically, because consensus does not wake it after taking the messages.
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
/// A link *flaps* if it ends within [`LINK_STEADY_AFTER`] after it came up. After [`LINK_FLAPS_MAX`] flaps in a row, a
/// successful connection no longer resets the pause between attempts to its minimum.
pub const LINK_STEADY_AFTER: Duration = Duration::from_secs(5);
pub const LINK_FLAPS_MAX: u32 = 3;
/// If two processes run under one node id, each new link of one process replaces the link of the other process. A peer
/// assumes two processes if the displaced process reconnects [`RIVAL_RETURNS_MIN`] times within [`RIVAL_RETURNS_TIME`].
/// A single process can't reconnect so often, because it notices a silently broken connection only after
/// [`LINK_WRITE_DEADLINE`].
pub const RIVAL_RETURNS_MIN: u32 = 3;
pub const RIVAL_RETURNS_TIME: Duration = Duration::from_secs(5);
/// A node may be unable to choose between two processes that use the same node id. The connected process then keeps its
/// link, unless the link stays silent for this long. Links between followers are often silent. With a shorter time, two
/// live processes would keep taking the link from each other.
pub const RIVAL_SILENCE_MAX: Duration = Duration::from_secs(30);
/// The net thread busy-polls (spins) before it sleeps, if the load is continuous but light. It is light with at most this
/// many requests in progress, and at most [`SPIN_PEER_BYTES_MAX`] read from peers in the last turn. Under more load,
/// the thread sleeps at once: events gather meanwhile, and one turn handles them together. Spinning multiplies the
/// request rate of a single client by 1.2 to 1.4, but would lower the rate of 64 clients by 10 %.
pub const SPIN_EVENTS_MAX: usize = 4;
pub const SPIN_PEER_BYTES_MAX: usize = 2 * 1024;
