//! Continuous backups: `raftkv backup --follow` keeps a base and every later change, so that any moment can be restored.
//!
//! A *base* is an image of the whole state. The *changes* are the committed entries of the log. A restore loads a base, and
//! applies the entries with the code of a node. A *chain* holds the bases and changes of one unbroken log. The service begins a
//! new chain after it has missed entries, so a *gap* lies between two chains.
//!
//! ```text
//! chain 1:  base       base            base        chain 2:  base
//!           | changes  | changes | ... | changes     gap     | changes
//! ```
//!
//! The changes go on across each base, so an earlier base replaces a damaged one. A new file of changes begins exactly at each
//! base, so damaged changes never cost more than the way to the next base.
//!
//! | file | content |
//! |---|---|
//! | `catalog` | the names of the files, and which of them are outdated |
//! | `changes` | the format of a file of changes |
//! | `base` | writes a base on a thread, and opens one |
//! | `journal` | appends to the changes of a chain, and finds their end after a restart |
//! | `continuity` | reads how far the files of a chain reach |
//! | `follow` | the loop of the service |
//! | `replay` | applies changes to a base |
//! | `search` | finds and builds the state of one moment |
//! | `lost_access` | the changes of users that an earlier moment lacks |
//! | `verification` | `raftkv verify`: the spans, the gaps and the damage |

mod base;
mod catalog;
mod changes;
mod continuity;
mod follow;
mod journal;
mod lost_access;
mod replay;
mod search;
mod verification;

use std::path::Path;

pub use follow::{CHANGES_BYTES_MIN, Schedule, follow};
pub use replay::Position;
pub(crate) use search::{SearchPurpose, state_at};
pub use verification::verify;

/// `-` is standard input, even if a directory has this name.
pub fn is_directory(path: &Path) -> bool {
    path != Path::new("-") && path.is_dir()
}
