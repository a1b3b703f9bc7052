//! The limits of the event loops that a node or a test can change.
//!
//! The default of each field is a constant, usually with the field's name in capitals. [`raftkv_base::limits`] and this
//! crate's `limits` explain what happens at each limit. Tests lower the limits to reach them quickly.

use std::time::Duration;

use raftkv_base::limits;

use crate::limits::{
    ACCEPT_RETRY, DIAL_BACKOFF_MAX, DIAL_BACKOFF_MIN, DIAL_DEADLINE, FRAME_DEADLINE, HELLO_DEADLINE, JAM_DEADLINE,
    LINGER_DEADLINE, LINK_QUEUE_BYTES_MAX, LINK_WRITE_DEADLINE, PEER_CREDIT_BYTES_MAX, READ_CHUNK_BYTES,
    RESERVE_HELLO_DEADLINE, TURN_ACCEPTS_MAX, TURN_CLIENT_BYTES_MAX, TURN_CONNECTION_BYTES_MAX, TURN_CONNECTIONS_MAX,
    TURN_EVENTS_MAX, TURN_PEER_BYTES_MAX, TURN_READS_MAX, WRITE_DEADLINE,
};

#[derive(Clone, Debug)]
pub struct NetLimits {
    pub connections_max: usize,
    pub connection_buffered_bytes_max: usize,
    pub buffered_bytes_max: usize,
    pub jam_deadline: Duration,
    pub connection_requests_max: usize,
    pub requests_max: usize,
    pub hello_deadline: Duration,
    pub reserve_hello_deadline: Duration,
    pub frame_deadline: Duration,
    pub write_deadline: Duration,
    pub linger_deadline: Duration,
    pub page_keys: usize,
    pub encoded_bytes_target: usize,
    pub read_chunk_bytes: usize,
    pub turn_reads_max: usize,
    pub turn_connections_max: usize,
    pub turn_client_bytes_max: usize,
    pub turn_connection_bytes_max: usize,
    pub turn_peer_bytes_max: usize,
    pub turn_accepts_max: usize,
    pub turn_events_max: usize,
    pub accept_retry: Duration,
    pub peer_credit_bytes_max: usize,
    pub link_queue_bytes_max: usize,
    pub link_write_deadline: Duration,
    pub dial_deadline: Duration,
    pub dial_backoff_min: Duration,
    pub dial_backoff_max: Duration,
}

/// How full the memory for the replies of all connections is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPressure {
    Low,
    /// Large replies wait, and each connection gets one reply at a time.
    High,
    /// In addition, a read that can't wait gets `busy` if its reply would take the connection above
    /// [`limits::SMALL_CLIENT_BYTES`].
    Critical,
}

impl Default for NetLimits {
    fn default() -> NetLimits {
        NetLimits {
            connections_max: limits::CONNECTIONS_MAX,
            connection_buffered_bytes_max: limits::CONNECTION_BUFFERED_BYTES_MAX,
            buffered_bytes_max: limits::BUFFERED_BYTES_MAX,
            jam_deadline: JAM_DEADLINE,
            connection_requests_max: limits::CONNECTION_REQUESTS_MAX,
            requests_max: limits::REQUESTS_MAX,
            hello_deadline: HELLO_DEADLINE,
            reserve_hello_deadline: RESERVE_HELLO_DEADLINE,
            frame_deadline: FRAME_DEADLINE,
            write_deadline: WRITE_DEADLINE,
            linger_deadline: LINGER_DEADLINE,
            page_keys: limits::PAGE_KEYS_DEFAULT,
            encoded_bytes_target: limits::ENCODED_BYTES_TARGET,
            read_chunk_bytes: READ_CHUNK_BYTES,
            turn_reads_max: TURN_READS_MAX,
            turn_connections_max: TURN_CONNECTIONS_MAX,
            turn_client_bytes_max: TURN_CLIENT_BYTES_MAX,
            turn_connection_bytes_max: TURN_CONNECTION_BYTES_MAX,
            turn_peer_bytes_max: TURN_PEER_BYTES_MAX,
            turn_accepts_max: TURN_ACCEPTS_MAX,
            turn_events_max: TURN_EVENTS_MAX,
            accept_retry: ACCEPT_RETRY,
            peer_credit_bytes_max: PEER_CREDIT_BYTES_MAX,
            link_queue_bytes_max: LINK_QUEUE_BYTES_MAX,
            link_write_deadline: LINK_WRITE_DEADLINE,
            dial_deadline: DIAL_DEADLINE,
            dial_backoff_min: DIAL_BACKOFF_MIN,
            dial_backoff_max: DIAL_BACKOFF_MAX,
        }
    }
}
