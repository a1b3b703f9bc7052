//! Layer 0: the vocabulary that all other layers share.
//!
//! - a type for each kind of id, so that a term is never passed for an index
//! - the types of log entries and records
//! - all limits and format constants
//! - a seeded random generator
//! - time as a number that callers pass in
//!
//! Nothing here uses a clock, a thread, a socket or a file.

#[doc(hidden)]
pub mod address;
#[doc(hidden)]
pub mod chunked;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod close_reason;
#[doc(hidden)]
pub mod decimal;
#[doc(hidden)]
pub mod entry;
#[doc(hidden)]
pub mod expiry;
#[doc(hidden)]
pub mod ids;
pub mod limits;
#[doc(hidden)]
pub mod members;
#[doc(hidden)]
pub mod moment;
#[doc(hidden)]
pub mod packing;
pub(crate) mod prefetch;
#[doc(hidden)]
pub mod random;
#[doc(hidden)]
pub mod range;
#[doc(hidden)]
pub mod record;
#[doc(hidden)]
pub mod role;
#[doc(hidden)]
pub mod routine;
#[doc(hidden)]
pub mod space;
#[doc(hidden)]
pub mod stage;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod steps;
#[doc(hidden)]
pub mod transaction;
#[doc(hidden)]
pub mod watch;
#[doc(hidden)]
pub mod words;

pub use entry::{Operation, Written};
pub use ids::{LeaseId, LogIndex, NodeId, Revision, SessionId, Term};
pub use record::Value;
pub use role::Role;
pub use stage::Stage;

// Programs need none of these, or find them in `api`.
#[doc(hidden)]
pub use self::{
    address::{is_dialable, is_same_address},
    chunked::ChunkedQueue,
    entry::{Command, CommandKind, Entry, EntryId, EntryKind, Envelope, HardState, decode_level},
    expiry::{LeaseCommand, LeaseResult, Lifetime, TimeLeft, whole_ms},
    ids::{ClusterId, InstanceId, PersistSeq},
    members::{Joining, Member, Members, Moved},
    moment::Moment,
    random::Random,
    range::{KeyRange, Order, Scan, ScanContent, ScanPage},
    record::{Found, Record, RecordMaker, RecordParts},
    routine::{Attribute, Claim, Instruction, InstructionFault, NewEnd, Routine, RoutineResult, Yield},
    space::{Shortage, Space},
    transaction::{Action, ActionResult, Comparison, Condition, Expected, Transaction, TransactionResult, Unmet},
    watch::{Change, ChangePage, Watch, WatchPoll},
    words::{brief, counted, mebibytes, parse_time, time_text},
};
#[cfg(feature = "node")]
#[doc(hidden)]
pub use self::{close_reason::CloseReason, steps::Step};
