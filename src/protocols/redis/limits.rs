//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Longest command except `DEL` and `UNLINK`, and its most words. Reached: an error, then the node closes the connection.
pub const RESP_COMMAND_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most keys that one `SCAN` visits, whatever its `COUNT`.
pub const RESP_SCAN_KEYS_MAX: u64 = 1000;
/// Most arguments of `COMMAND`, `CONFIG` and `INFO`.
pub const RESP_REPORT_WORDS_MAX: usize = 64;
/// Longest name of a connection.
pub const RESP_NAME_BYTES_MAX: usize = 1024;
