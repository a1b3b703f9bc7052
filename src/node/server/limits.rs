//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Length of the system's backlog: connections that the net thread has not accepted yet. Reached: the clients' systems
/// try again.
pub const LISTEN_BACKLOG: i32 = 4096;
/// File descriptors for everything except client connections: files, peers, the poll, standard streams. If the limit on
/// open files leaves none for clients, the node does not start.
pub const DESCRIPTORS_RESERVED: u64 = 64;
