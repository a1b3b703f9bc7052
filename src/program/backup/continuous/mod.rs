//! Continuous backups: `raftkv backup --follow` keeps a base and every later change, so that any moment can be restored.
//!
//! A *base* is an image of the whole state. The *changes* are the committed entries of the log. A restore loads a base, and
//! applies the entries with the code of a node. A *backup chain* holds the bases and changes of one unbroken log. The service
//! begins a new backup chain after it has missed entries, so a *gap* lies between two chains.
//!
//! ```text
//! chain 1:  base       base            base        chain 2:  base
//!           | changes  | changes | ... | changes     gap     | changes
//! ```
//!
//! The changes go on across each base, so an earlier base replaces a damaged one. A new file of changes begins exactly at each
//! base, so damaged changes lose only the moments before the next base.
//!
//! | file | content |
//! |---|---|
//! | `catalog` | the names of the files, and which of them are outdated |
//! | `changes` | the format of a file of changes |
//! | `base` | writes a base on a thread, and opens one |
//! | `journal` | appends to the changes of a backup chain, and finds their end after a restart |
//! | `continuity` | reads how far the files of a backup chain reach, and which chains share a history |
//! | `gaps` | finds out whether the state after a gap continues the state before it |
//! | `stored_history` | keeps another history out of the directory |
//! | `follow` | the loop of the service |
//! | `replay` | applies changes to a base |
//! | `search` | point-in-time recovery: finds a base, and builds the state of one moment |
//! | `dates` | finds out whether a jump of a clock has made a date ambiguous |
//! | `latest_access` | chooses the users for the restore of an earlier moment |
//! | `key_spaces` | chooses the homes and the Redis prefix for such a restore |
//! | `verification` | `raftkv verify`: the restore windows, the gaps and the damage |
//! | `key_history` | collects the versions of one key during a verification |

mod base;
mod catalog;
mod changes;
mod continuity;
mod dates;
mod follow;
mod gaps;
mod journal;
mod key_history;
mod key_spaces;
mod latest_access;
mod replay;
mod search;
mod stored_history;
#[cfg(test)]
mod tests;
mod verification;

pub use changes::ChangesError;
pub use follow::{BaseSchedule, CHANGES_BYTES_MIN, FollowError, ResumeError, follow};
pub use gaps::Continuity;
pub use key_spaces::MovedKeySpace;
pub use latest_access::{LostAccess, RestoredUsers};
pub use replay::{RecoveryTarget, ReplayPosition, RestorePoint};
pub use search::{EarlierCluster, Fallback, NearestPoints, SearchError, SearchPurpose, SearchWarning, state_at};
pub use stored_history::OtherHistory;
pub use verification::{GapCause, RestoreWindow, Verification, key_history, verify};
