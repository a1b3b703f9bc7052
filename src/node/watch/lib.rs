//! The watch engine: it serves the watches of all protocols. Pure: the caller brings the clock.
//!
//! A watcher sends a *poll*, which waits for a change in a *set* of ranges. A single watch is a set of one. The history is the
//! only buffer of events, so a slow watcher costs no memory.
//!
//! ```text
//!      event loop                       WatchIndex                      consensus
//!  1. registers the set  ------------>   ranges   <------------  3. reports each applied change
//!  2. parks the poll
//!  5. reads the history  <------------   signals  - - - - - - -  4. wakes the loop
//! ```
//!
//! A signal names the set's first new change, and the index knows its last one. So a search skips the changes of other keys
//! before and after them, and a trim of those changes ends no watch.
//!
//! A waiting poll needs no leader: every applied change is committed, and all nodes apply the same changes in the same order.
//! A poll without a wait is a linearizable read, and does not come here.
//!
//! | file | content |
//! |---|---|
//! | `route` | decides whether a request goes to the engine or to consensus |
//! | `engine` | takes polls and signals, and decides which poll gets an answer |
//! | `polls` | the table of the polls in one engine, with their deadlines |
//! | `work_queue` | the fair order of the work that one batch can't finish |
//! | `single` | sets of one, for single watches in lines, frames and HTTP |
//! | `shared_pages` | the pages of single watches; equal polls share one |
//! | `set`, `groups` | a set of many watches, and its search of the history |
//! | `connection_sets` | the set of a connection in frames, and its pages |
//!
//! A stream of etcd owns its [`WatchSet`], because it encodes events straight from the history. Its polls get only the signal.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod connection_sets;
mod engine;
mod groups;
mod limits;
mod polls;
mod route;
mod set;
mod shared_pages;
mod single;
#[cfg(test)]
mod tests;
mod work_queue;

pub use engine::{WatchBudget, WatchEngine};
pub use groups::Searched;
pub use route::{EngineRequest, WatchRoute};
pub use set::{SetMember, WatchSet, Watches};
