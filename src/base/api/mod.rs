//! Requests and replies, independent of any protocol.
//!
//! A client sends a [`Request`], and gets a [`Reply`]. Frames, lines, the client library and the embedded cluster all
//! use these types, and `wire` encodes them. This module is pure: it uses no clock, thread or socket.

mod check;
mod command;
mod description;
mod error;
mod image;
mod into_bytes;
mod latency;
mod log;
mod members;
mod paged_scan;
mod reports;
mod request;
mod slow;
mod timeline;
mod transaction;
mod watch_cursor;

pub use check::check_key;
#[doc(hidden)]
pub use check::{
    check_condition, check_lease, check_length, check_numbered_routine, check_routine, check_size, check_transaction,
};
#[doc(hidden)]
pub use description::{Description, Handling, Subject};
#[doc(hidden)]
pub use error::ErrorCodeView;
pub use error::{Applied, Error, ErrorCode};
pub use image::ImageChunk;
pub use into_bytes::IntoBytes;
pub use latency::{Latency, Percentiles, StageLatency};
#[doc(hidden)]
pub use log::{LogPage, LogPoll};
pub use members::{MemberChange, MemberList, MemberRole, MemberStatus};
#[doc(hidden)]
pub use paged_scan::{ListingRestarts, PagedScan};
pub use reports::{ContinuousBackup, OperationProgress, Report, StoredData, StoredSnapshot, TakenBackup};
#[doc(hidden)]
pub use request::{Answer, MemberQuestion};
pub use request::{IfNotLeading, Leader, Outcome, PeerStatus, ReadBy, Reply, Request, ScrubStatus, Status, WriteId};
pub use slow::{Cause, SLOW_KEY_BYTES_MAX, SLOW_REQUESTS_MAX, SlowCommand, SlowList, SlowRequest};
pub use timeline::{Batch, Span, SpanKind, TIMELINE_SPANS_MAX, TRACE_TIMELINES_MAX, Timeline, TraceCommand};
#[doc(hidden)]
pub use watch_cursor::WatchCursor;

pub use crate::Written;
#[doc(inline)]
pub use crate::access::Credentials;
#[doc(inline)]
pub use crate::expiry::{LeaseCommand, LeaseResult, Lifetime, TimeLeft};
#[doc(inline)]
pub use crate::range::{KeyRange, Order, Scan, ScanContent, ScanPage};
#[doc(inline)]
pub use crate::record::Found;
#[doc(inline)]
pub use crate::transaction::{
    Action, ActionResult, Comparison, Condition, Expected, Transaction, TransactionResult, Unmet,
};
#[doc(inline)]
pub use crate::watch::{Change, ChangePage, Watch, WatchPoll};
