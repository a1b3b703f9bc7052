//! Layer 1: requests and replies, independent of any protocol.
//!
//! A client sends a [`Request`], and gets a [`Reply`]. Frames, lines, the client library and the embedded cluster all
//! use these types, and `wire` encodes them. This module is pure: it uses no clock, thread or socket.

mod check;
mod error;
mod image;
mod into_bytes;
mod latency;
mod members;
mod paged_scan;
mod reports;
mod request;
mod transaction;
mod watch_cursor;

pub use crate::base::Written;
#[doc(inline)]
pub use crate::base::{
    expiry::{LeaseCommand, LeaseResult, Lifetime, TimeLeft},
    range::{KeyRange, Order, Scan, ScanContent, ScanPage},
    record::Found,
    transaction::{Action, ActionResult, Comparison, Condition, Expected, Transaction, TransactionResult, Unmet},
    watch::{Change, ChangePage, Watch, WatchPoll},
};
pub use check::check_key;
#[cfg(feature = "node")]
pub(crate) use check::{check_condition, check_length, check_size};
pub(crate) use check::{check_lease, check_routine, check_transaction};
pub use error::{Applied, Error, ErrorCode};
pub use image::ImageChunk;
pub use into_bytes::IntoBytes;
pub use latency::{Latency, Percentiles, StageLatency};
pub use members::{MemberChange, MemberList, MemberRole, MemberStatus};
#[doc(hidden)]
pub use paged_scan::PagedScan;
pub use reports::{Report, StoredData, StoredSnapshot, TakenBackup};
pub use request::{IfNotLeading, Leader, Outcome, PeerStatus, ReadBy, Reply, Request, ScrubStatus, Status, WriteId};
#[doc(hidden)]
pub use watch_cursor::WatchCursor;
