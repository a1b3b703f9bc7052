//! The vocabulary of consensus, which all other crates share: ids, log entries, members, time and guards. It also reads and
//! writes the quantities and the text that people type.
//!
//! Nothing here uses a clock, a thread, a socket or a file. A change here rebuilds every crate, so add only items that
//! `raft` or `tls` needs. Requests and answers are in the crate `api`.
//!
//! | module | content |
//! |---|---|
//! | `ids`, `entry`, `role`, `space` | ids and counters; log entries; a node's role; the free space of its disk |
//! | `members`, `profile`, `url`, `address` | the members of a cluster, with their names, URLs and addresses |
//! | `moment`, `random`, `chunked` | time and random numbers for pure code; a queue that grows without pauses |
//! | `stage`, `steps` | the stages of a request, and the hooks that log its steps |
//! | `quantity`, `text`, `words` | durations, sizes and files as people write them; numbers, ids and paths in sentences |
//! | `options` | the options that messages name, and each front end's names for them |
//! | `limits`, `guard` | the constants of formats; the safety rules that tests can remove |
//! | `lowered_limits` | the limits that the simulator can lower |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

pub mod address;
pub mod chunked;
pub mod entry;
pub mod guard;
pub mod ids;
pub mod limits;
#[doc(hidden)]
pub mod lowered_limits;
pub mod members;
pub mod moment;
pub mod options;
pub mod profile;
mod quantity;
pub mod random;
pub mod role;
pub mod space;
pub mod stage;
#[cfg(feature = "steps")]
pub mod steps;
pub mod text;
pub mod url;
pub mod words;

pub use address::{is_dialable, is_same_address};
pub use chunked::ChunkedQueue;
pub use entry::{Entry, EntryId, EntryKind, HardState, decode_level};
pub use ids::{ClusterId, InstanceId, LeaseId, LogIndex, NodeId, PersistSeq, Revision, SessionId, Term};
pub use members::{Joining, Member, Members, Moved};
pub use moment::{Moment, whole_ms};
pub use options::{NodeOption, OptionNames, Worded};
pub use profile::MemberProfile;
pub use quantity::{parse_duration, parse_size, parse_time};
pub use random::Random;
pub use role::Role;
pub use space::{Space, SpaceShortage};
pub use stage::Stage;
#[cfg(feature = "steps")]
pub use steps::Step;
pub use words::{brief, counted, mebibytes, time_text};

/// The version of raftkv.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
