//! A model of elections, changes of members, rejoins and the repair of a damaged log. `stateright` visits all its states.
//! The module [`leases`] is a second model, of leases and their keep-alives.
//!
//! The model shares no code with the product. `election.rs`, `replication.rs`, `changes.rs` and `repair.rs` restate the
//! rules of `src/core/raft`, so a change of these rules needs a change here.
//!
//! The actors are data directories. `c0` is the first directory of node `c`, and `c1` is an empty directory under the same
//! id. All directories run at once. A lost directory is one that takes no steps, and it returns with its next step.
//!
//! # Why few steps suffice
//!
//! - **Terms run one after the other.** A directory's term never falls, and the directory ignores messages of earlier
//!   terms. So the steps of any run can be sorted by term, and each directory still sees the same messages in the same
//!   order. A deposed leader that still commits entries is a leader whose term has not ended yet.
//! - **An election is one step.** A vote matters only in its own term, and precedes the voter's appends of that term. So
//!   the logs between two terms decide who can win. The properties examine every possible winner, and every way to
//!   split the votes between two candidates.
//! - **The network has no state.** A lost append is a step that is not taken, and a late append is a step that is taken
//!   later. A repeated append changes nothing.
//! - **Acknowledgements arrive at once, and repairs end as soon as they may.** A delay would only allow fewer steps, and
//!   commit fewer entries.
//! - **Followers know no commit index**, as after a restart. The index would only forbid campaigns and cuts.
//! - **No rule has a clock.** PreVote, CheckQuorum and the wait for a silent directory only forbid steps.
//!
//! These arguments have two gaps. Denials of a missing entry cross terms; `repair.rs` says what follows. And no log is
//! damaged between two votes of its directory in one term.

mod changes;
mod check;
mod election;
pub mod leases;
mod log;
mod members;
pub mod properties;
mod repair;
mod replication;
mod scenario;
mod search;
mod state;
mod step;

pub use members::{Directory, Id};
pub use scenario::{Change, Guard, Scenario};
