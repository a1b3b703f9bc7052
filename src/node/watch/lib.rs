//! The watch engine, which serves the watches of all protocols. Each event loop has one engine, and so has each
//! embedded client that watches. The crate is pure: the caller passes the time in.
//!
//! A watch is a series of long polls. Each *poll* names a revision, waits for a change from that revision on, and gets
//! a *page* of events. The page names the revision at which the next poll starts. Events come straight from the store's
//! history and have no other buffer, so a slow watcher costs no memory.
//!
//! A poll always waits for a *set* of key ranges. A single watch is a set with one range.
//!
//! ```text
//!      event loop                       WatchIndex                      consensus
//!  1. registers the set  ------------>   ranges   <------------  3. reports each applied change
//!  2. parks the poll
//!  5. reads the history  <------------   signals  - - - - - - -  4. wakes the loop
//! ```
//!
//! A *signal* names the first new change in a set's ranges, and the index remembers the last one. So a search reads
//! only the revisions between these two. It never needs the changes of other keys before and after them, and a watch
//! survives when the node trims those from the history.
//!
//! A waiting poll needs no leader. Every applied change is committed, and all nodes apply the same changes in the same
//! order.
//!
//! | file | content |
//! |---|---|
//! | `route` | decides whether a request goes to the engine or to consensus |
//! | `engine` | the calling contract; takes requests and signals, and serves the polls in batches |
//! | `polls` | the table of the open polls, with their deadlines |
//! | `search` | searches the history for one poll |
//! | `work_queue` | shares the engine's time fairly among clients |
//! | `single` | the sets of single watches, which the line protocol, frames and HTTP use |
//! | `shared_pages` | lets equal polls of single watches share one page |
//! | `set`, `groups` | a set of many watches, and its search of the history |
//! | `connection_sets`, `set_changes` | the set of a connection in frames; the calls that change it |
//!
//! A Watch stream of etcd owns its [`WatchSet`] and reads the history itself, because it encodes events without copying
//! them first. Its polls only ask the engine to wake it.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod connection_sets;
mod engine;
mod groups;
mod limits;
mod polls;
mod route;
mod search;
mod set;
mod set_changes;
mod shared_pages;
mod single;
#[cfg(test)]
mod tests;
mod work_queue;

pub use engine::{WatchBudget, WatchEngine};
pub use groups::SearchResult;
pub use route::{EngineRequest, WatchRoute};
pub use set::{SetMember, WatchSet, Watches};
