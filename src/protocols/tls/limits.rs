//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

use std::time::Duration;

/// A node reports a problem at most this long before its certificate expires. A short lifetime shortens this time.
pub const CERTIFICATE_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
/// Largest file with certificates, a key or revocation lists.
pub const TLS_FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;
