//! The watch engine, which serves the watches of all protocols. Each event loop has one engine. An embedded client that
//! watches also has one engine. The crate is pure: it does no input or output, and the caller passes the time in.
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
//! For each set, the watch index records two revisions: the first new change in the set's ranges, and the last change.
//! A *signal* tells the loop the first of these revisions. A search reads only the history from the first change to the
//! last change. So a watch survives when the node trims other revisions from the history.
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
//! | `connection_sets` | the set of each connection that uses frames, raftkv's binary protocol |
//! | `set_changes` | the calls that add watches to a connection's set, or remove watches |
//! | `limits` | the constants that released versions have exported |
//!
//! A Watch stream of etcd owns its [`WatchSet`] and reads the history itself, because it encodes events without copying
//! them first. The stream's polls only ask the engine to wake the stream.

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
pub use set::{SetMember, WatchSet, Watches, watch_bytes};
