//! Requests and replies, independent of any protocol.
//!
//! A client sends a [`Request`], and gets a [`Reply`]. Frames, lines, the client library and the embedded cluster all
//! use these types. This module is pure: it uses no clock, thread or socket.

// | module | content |
// |---|---|
// | `request`, `error`, `views` | requests, replies and error codes; exhaustive views of the released enums |
// | `description`, `check`, `limits` | the properties of each request, and its limits |
// | `command`, `transaction`, `routine`, `routine_bounds` | the writes in the log, and the cost of a routine |
// | `simple`, `run` | small requests for one key; joined writes |
// | `record`, `range`, `paged_scan`, `expiry` | stored keys, ranges, scans and lifetimes |
// | `lease_list` | the pages of the list of leases |
// | `watch`, `watch_cursor`, `page_encodings`, `past` | watches, their pages, and queries of the history |
// | `access`, `members`, `fitness` | users and rights; the cluster's members, and their fitness to lead |
// | `change_refusal` | the reasons for which a leader refuses a change of the members |
// | `image`, `log`, `restored_revision` | backups and restores |
// | `reports`, `capacity`, `survey`, `close_reason` | reports about a node, its data and its connections |
// | `health`, `sentences` | the problems of a node; the facts in released fields that hold only a sentence |
// | `latency`, `load`, `slow`, `incident`, `timeline` | the timing of requests |
// | `release` | the releases with their feature levels, and the hold of an upgrade |
// | `redis` | calls of scripts, and the cursors of scans |
// | `protobuf`, `packing` | the encodings |
// | `quoting` | keys and values as text that people can read and type back |
// | `decimal`, `into_bytes`, `prefetch` | conversions, and a hint to the processor |
// | `testing` | random values for tests |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

#[doc(hidden)]
pub mod access;
mod capacity;
mod change_refusal;
mod check;
#[doc(hidden)]
pub mod close_reason;
mod command;
#[doc(hidden)]
pub mod decimal;
mod description;
mod error;
#[doc(hidden)]
pub mod expiry;
#[doc(hidden)]
pub mod fitness;
#[doc(hidden)]
pub mod health;
mod image;
#[doc(hidden)]
pub mod incident;
mod into_bytes;
mod latency;
#[doc(hidden)]
pub mod lease_list;
#[doc(hidden)]
pub mod limits;
mod load;
mod log;
mod members;
#[doc(hidden)]
pub mod packing;
#[doc(hidden)]
pub mod page_encodings;
mod paged_scan;
#[doc(hidden)]
pub mod past;
#[doc(hidden)]
pub mod prefetch;
#[doc(hidden)]
pub mod protobuf;
#[cfg(feature = "quoting")]
#[doc(hidden)]
pub mod quoting;
#[doc(hidden)]
pub mod range;
#[doc(hidden)]
pub mod record;
#[doc(hidden)]
pub mod redis;
#[doc(hidden)]
pub mod release;
mod reports;
mod request;
#[doc(hidden)]
pub mod restored_revision;
#[doc(hidden)]
pub mod routine;
mod routine_bounds;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod sentences;
#[doc(hidden)]
pub mod simple;
mod slow;
#[doc(hidden)]
pub mod survey;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
mod timeline;
#[doc(hidden)]
pub mod transaction;
#[doc(hidden)]
pub mod views;
#[doc(hidden)]
pub mod watch;
mod watch_cursor;

pub use check::check_key;
#[doc(hidden)]
pub use check::{
    check_condition, check_lease, check_length, check_numbered_routine, check_routine, check_size, check_transaction,
};
pub use command::{Operation, Written};
#[doc(hidden)]
pub use description::{Description, Handling, Subject};
#[doc(hidden)]
pub use error::ErrorCodeView;
pub use error::{Applied, Error, ErrorCode};
pub use image::ImageChunk;
pub use into_bytes::IntoBytes;
pub use latency::{Latency, Percentiles, StageLatency};
#[doc(hidden)]
pub use load::{LOAD_SAMPLES_MAX, LatencyBucket, LoadSample, NodeLoad};
#[doc(hidden)]
pub use log::{LogPage, LogPoll};
pub use members::{MemberChange, MemberList, MemberRole, MemberStatus};
#[doc(hidden)]
pub use paged_scan::{ListingRestarts, PagedScan};
#[doc(inline)]
pub use record::Value;
pub use reports::{
    ContinuousBackup, HandOver, HistoryLimitKind, HistoryRetention, HistorySize, OperationProgress, PlacementStatus,
    QuorumFacts, Rejoin, Report, StoredData, StoredSnapshot, TakenBackup,
};
/// The released name of `MemberRequest`.
#[doc(hidden)]
pub use request::MemberRequest as MemberQuestion;
#[doc(hidden)]
pub use request::{Answer, MemberRequest};
pub use request::{IfNotLeading, Leader, Outcome, PeerStatus, ReadBy, Reply, Request, ScrubStatus, Status, WriteId};
pub use slow::{
    Cause, ClientShare, PeakShare, SLOW_KEY_BYTES_MAX, SLOW_REQUESTS_MAX, SlowCommand, SlowList, SlowRequest,
};
pub use timeline::{Batch, Span, SpanKind, TIMELINE_SPANS_MAX, TRACE_TIMELINES_MAX, Timeline, TraceCommand};
#[doc(hidden)]
pub use watch_cursor::WatchCursor;

// Programs need none of these.
#[doc(hidden)]
pub use self::{
    capacity::CapacityLimit,
    change_refusal::{ChangeRefusal, RefusedChange},
    close_reason::CloseReason,
    command::{Command, CommandKind, EntryTimes, Envelope},
    page_encodings::{PageEncodings, PageForm},
    record::{Record, RecordMaker, RecordParts},
    reports::QuotaSummary,
    routine::{
        Attribute, Expiry, Instruction, InstructionFault, InstructionResult, Routine, RoutineCondition, RoutineResult,
    },
    run::{RUN_WRITES_MAX, RunAdmission, WriteRun},
    simple::{SIMPLE_BYTES_MAX, SimpleAction, SimpleExpected, SimpleRead, SimpleRequest, SimpleWrite},
    watch::{SetId, WatchSetCall, WatchSetPage},
};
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
