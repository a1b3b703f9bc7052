//! The vocabulary that all other crates share.
//!
//! - a type for each kind of id, so that a term is never passed for an index
//! - the types of log entries and records
//! - the released limits and format constants
//! - a seeded random generator
//! - time as a number that callers pass in
//! - [`api`]: requests and replies
//! - `protobuf`: their encoding. It stays beside them, so that the compiler checks that it covers every variant.
//!
//! Nothing here uses a clock, a thread, a socket or a file. A change here rebuilds every crate, so add only what
//! several crates need.

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod address;
pub mod api;
mod capacity;
#[doc(hidden)]
pub mod chunked;
#[doc(hidden)]
pub mod close_reason;
#[doc(hidden)]
pub mod decimal;
#[doc(hidden)]
pub mod entry;
#[doc(hidden)]
pub mod expiry;
#[doc(hidden)]
pub mod guard;
#[doc(hidden)]
pub mod ids;
#[doc(hidden)]
pub mod incident;
pub mod limits;
#[doc(hidden)]
pub mod members;
#[doc(hidden)]
pub mod moment;
#[doc(hidden)]
pub mod packing;
#[doc(hidden)]
pub mod page_encodings;
#[doc(hidden)]
pub mod past;
#[doc(hidden)]
pub mod prefetch;
#[doc(hidden)]
pub mod protobuf;
mod quantity;
#[doc(hidden)]
pub mod random;
#[doc(hidden)]
pub mod range;
#[doc(hidden)]
pub mod range_index;
#[doc(hidden)]
pub mod record;
#[doc(hidden)]
pub mod redis;
#[doc(hidden)]
pub mod restored_revision;
#[doc(hidden)]
pub mod role;
#[doc(hidden)]
pub mod routine;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod simple;
#[doc(hidden)]
pub mod space;
#[doc(hidden)]
pub mod stage;
#[cfg(feature = "steps")]
#[doc(hidden)]
pub mod steps;
#[doc(hidden)]
pub mod survey;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod transaction;
#[doc(hidden)]
pub mod views;
#[doc(hidden)]
pub mod watch;
#[doc(hidden)]
pub mod words;

#[doc(hidden)]
pub use capacity::CapacityLimit;
#[doc(hidden)]
pub use close_reason::CloseReason;
pub use entry::{Operation, Written};
pub use ids::{LeaseId, LogIndex, NodeId, Revision, SessionId, Term};
pub use record::Value;
pub use role::Role;
pub use stage::Stage;
#[cfg(feature = "steps")]
#[doc(hidden)]
pub use steps::Step;

// Programs need none of these, or find them in `api`.
#[doc(hidden)]
pub use self::{
    address::{is_dialable, is_same_address},
    chunked::ChunkedQueue,
    entry::{Command, CommandKind, Entry, EntryId, EntryKind, EntryTimes, Envelope, HardState, decode_level},
    expiry::{LeaseCommand, LeaseResult, Lifetime, TimeLeft, whole_ms},
    ids::{ClusterId, InstanceId, PersistSeq},
    members::{Joining, Member, Members, Moved},
    moment::Moment,
    page_encodings::{PageEncodings, PageForm},
    quantity::{parse_duration, parse_size, parse_time},
    random::Random,
    range::{KeyRange, Order, Scan, ScanContent, ScanPage},
    record::{Found, Record, RecordMaker, RecordParts},
    routine::{
        Attribute, Instruction, InstructionFault, InstructionResult, NewEnd, Routine, RoutineCondition, RoutineResult,
    },
    run::{RUN_WRITES_MAX, RunAdmission, WriteRun},
    simple::{SIMPLE_BYTES_MAX, SimpleAction, SimpleExpected, SimpleRead, SimpleRequest, SimpleWrite},
    space::{Shortage, Space},
    transaction::{Action, ActionResult, Comparison, Condition, Expected, Transaction, TransactionResult, Unmet},
    watch::{Change, ChangePage, SetId, Watch, WatchPoll, WatchSetCall, WatchSetPage},
    words::{brief, counted, mebibytes, time_text},
};

/// The version of raftkv.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
