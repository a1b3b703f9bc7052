//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Most connections to the HTTP port, by default. Reached: the longest idle one closes, or further ones wait to be accepted.
pub const HTTP_CONNECTIONS_MAX: usize = 10_000;
