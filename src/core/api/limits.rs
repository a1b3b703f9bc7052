//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Most peers, and most problems, in one status answer. Reached: the program that decodes the answer closes the
/// connection.
pub const STATUS_PEERS_MAX: usize = 1024;
/// Most stages in one answer with latencies. Reached: the program that decodes the answer closes the connection.
pub const LATENCY_STAGES_MAX: usize = 256;
/// Most facts, and most lines of its log, in one report of a node. Reached: the program that decodes the report closes
/// the connection.
pub const REPORT_LINES_MAX: usize = 4096;
/// Most keys of a listing that the net thread reads. Consensus can't apply entries during such a read. Reached:
/// consensus reads the listing itself.
pub const SHORT_READ_KEYS_MAX: usize = 1024;
