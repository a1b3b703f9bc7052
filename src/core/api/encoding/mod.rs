//! Values as bytes and as text. The messages of the wire and of the log are in `protobuf`.
//!
//! | file | content |
//! |---|---|
//! | `packing` | the values in routines and snapshots |
//! | `quoting/` | keys and values as text that people can read and type back |
//! | `decimal`, `into_bytes` | numbers in values; the types that callers may pass as a key |

pub mod decimal;
pub(crate) mod into_bytes;
pub mod packing;
#[cfg(feature = "quoting")]
pub mod quoting;
