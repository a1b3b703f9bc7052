//! A model of one lease whose keep-alives the leader answers from memory.
//!
//! The log *marks* a lease that is being kept alive, and only the leader knows its exact end. The leader removes the mark at that
//! end. A new leader removes it with one full TTL.
//!
//! | file | content | restates |
//! |---|---|---|
//! | `store` | the lease in the applied state, and the commands | `src/core/kv/expiry` |
//! | `leader` | renewals from memory, reports, and the leader's own proposals | `src/node/replica/time/keep_alives` |
//! | `confirmation` | rounds, promises, the leader lease and a transfer | `src/core/raft` |
//! | `observer` | what the clients may rely on; no rule reads it | |
//! | `state`, `step` | the cluster, and the steps that it allows | |
//! | `scenario`, [`properties`], `check` | the bounds, the claims, and the search | |
//!
//! # Time
//!
//! Time passes in ticks, and any number of steps may happen within a tick. Real time appears only in ages and countdowns.
//! Cluster time counts from the last committed timestamp. So the states are finite although a run has no end: it may have any
//! number of keep-alives, crashes, failovers and restores.
//!
//! # Why few steps suffice
//!
//! - **The cluster has one log.** The model of elections shows that each leader has all committed entries. A successor commits
//!   any first part of the uncommitted entries, and drops the rest.
//! - **An election is one step, with the commit of the no-op.** Before that commit, a leader writes no timestamp and answers
//!   nothing about a lease. So a leader that fails earlier only prolongs the time without a leader.
//! - **Followers have no state but their promise.** A follower's clock counts from the moment at which it applied the last
//!   timestamp. A late append, a pause or a restart only make the clock lag. So a new leader's clock has any value from that
//!   timestamp to that timestamp plus its age. A restart of all nodes is a crash of the leader, followed by the least value.
//! - **A lost message is a step that is not taken, and a late message is a step that is taken later.** A keep-alive counts
//!   from its arrival, and the holder gets each answer. An earlier sending or a lost answer would only promise less.
//! - **A leader applies an entry when it is committed.** An answer from an older state is an answer just before that commit.
//! - **A deposed leader's cluster time stands still**, as in a pause. It then renews for longest, and reports the most. Its
//!   proposals commit nothing.
//! - **A backup is restored at once.** A later restore gives the lease the same time from a later moment.
//!
//! No clock runs faster than real time. The model leaves out permissions, revocations, the keys of the lease, and the rule by
//! which a leader with a hanging disk resigns.

mod check;
mod confirmation;
mod leader;
mod observer;
pub mod properties;
mod scenario;
mod state;
mod step;
mod store;

pub use scenario::{Guard, Scenario};

/// A duration, or a cluster time.
pub type Ticks = u8;
