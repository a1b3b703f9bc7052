//! Requests and replies, independent of any protocol.
//!
//! A client sends a [`Request`], and gets a [`Reply`]. Frames, lines, the client library and the embedded cluster all
//! use these types. This module is pure: it uses no clock, thread or socket.

// | module | content |
// |---|---|
// | `requests` | requests, replies, errors, and the writes in the log |
// | `keys` | stored keys, ranges, scans and lifetimes |
// | `history` | watches, and queries about the past |
// | `access` | users and rights |
// | `cluster` | members and releases |
// | `backups` | backups and restores |
// | `monitoring` | the reports of a node for its operator |
// | `protobuf`, `encoding` | the messages of the wire and of the log; values as bytes and as text |
// | `limits`, `prefetch` | the limits of this crate; a hint to the processor |
// | `testing` | random values for tests |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

#[doc(hidden)]
pub mod access;
mod backups;
mod cluster;
mod encoding;
mod history;
mod keys;
#[doc(hidden)]
pub mod limits;
mod monitoring;
#[doc(hidden)]
pub mod prefetch;
#[doc(hidden)]
pub mod protobuf;
mod requests;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;

pub use backups::image::ImageChunk;
#[doc(hidden)]
pub use backups::log::{LogPage, LogPoll};
pub use cluster::members::{MemberChange, MemberList, MemberRole, MemberStatus};
pub use encoding::into_bytes::IntoBytes;
#[doc(hidden)]
pub use history::watch_cursor::WatchCursor;
#[doc(hidden)]
pub use keys::paged_scan::{ListingRestarts, PagedScan};
#[doc(inline)]
pub use keys::record::Value;
pub use monitoring::latency::{Latency, Percentiles, StageLatency};
#[doc(hidden)]
pub use monitoring::load::{LOAD_SAMPLES_MAX, LatencyBucket, LoadSample, NodeLoad};
pub use monitoring::reports::{
    ContinuousBackup, HandOver, HistoryLimitKind, HistoryRetention, HistorySize, OperationProgress, PlacementStatus,
    QuorumFacts, Rejoin, Report, StoredData, StoredSnapshot, TakenBackup,
};
pub use monitoring::slow::{
    Cause, ClientShare, PeakShare, SLOW_KEY_BYTES_MAX, SLOW_REQUESTS_MAX, SlowCommand, SlowList, SlowRequest,
};
pub use monitoring::timeline::{
    Batch, Span, SpanKind, TIMELINE_SPANS_MAX, TRACE_TIMELINES_MAX, Timeline, TraceCommand,
};
pub use requests::check::check_key;
#[doc(hidden)]
pub use requests::check::{
    check_condition, check_lease, check_length, check_numbered_routine, check_routine, check_size, check_transaction,
    check_value,
};
pub use requests::command::{Operation, Written};
#[doc(hidden)]
pub use requests::description::{Description, Handling, Subject};
#[doc(hidden)]
pub use requests::error::ErrorCodeView;
pub use requests::error::{Applied, Error, ErrorCode};
pub use requests::request::{
    IfNotLeading, Leader, Outcome, PeerStatus, ReadBy, Reply, Request, ScrubStatus, Status, WriteId,
};
#[doc(hidden)]
pub use requests::request::{MemberRequest, ReplyResult};

// These modules keep their paths at the root of the crate.
#[cfg(feature = "quoting")]
#[doc(hidden)]
pub use self::encoding::quoting;
#[doc(hidden)]
pub use self::{
    backups::restored_revision,
    cluster::{fitness, release},
    encoding::{decimal, packing},
    history::{page_encodings, past, watch},
    keys::{expiry, lease_list, range, record, survey},
    monitoring::{close_reason, health, incident, sentences},
    requests::{redis, routine, simple, transaction, views, write_group},
};

// Programs need none of these.
#[doc(hidden)]
pub use self::{
    cluster::change_refusal::{ChangeRefusal, RefusedChange},
    history::page_encodings::{PageEncodings, PageForm},
    history::watch::{SetId, WatchSetCall, WatchSetPage},
    keys::record::{Record, RecordMaker, RecordParts},
    monitoring::capacity::CapacityLimit,
    monitoring::close_reason::CloseReason,
    monitoring::reports::QuotaSummary,
    requests::command::{Command, CommandKind, EntryTimes, Envelope, EnvelopeHead},
    requests::routine::{
        Attribute, Expiry, Instruction, InstructionFault, InstructionResult, Routine, RoutineCondition, RoutineResult,
    },
    requests::simple::{SIMPLE_BYTES_MAX, SimpleAction, SimpleExpected, SimpleRead, SimpleRequest, SimpleWrite},
    requests::write_group::{GROUP_WRITES_MAX, GroupAdmission, WriteGroup},
};
#[doc(inline)]
pub use crate::access::Credentials;
#[doc(inline)]
pub use crate::history::watch::{Change, ChangePage, Watch, WatchPoll};
#[doc(inline)]
pub use crate::keys::expiry::{LeaseCommand, LeaseResult, Lifetime, TimeLeft};
#[doc(inline)]
pub use crate::keys::range::{KeyRange, Order, Scan, ScanContent, ScanPage};
#[doc(inline)]
pub use crate::keys::record::Found;
#[doc(inline)]
pub use crate::requests::transaction::{
    Action, ActionResult, Comparison, Condition, Expected, Transaction, TransactionResult, Unmet,
};
