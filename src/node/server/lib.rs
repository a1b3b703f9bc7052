//! Starts and stops the threads of a raftkv node. The crates `net` and `workers` hold their code.
//!
//! | module of [`node`] | content |
//! |---|---|
//! | `settings` | the settings, and the rules for them |
//! | `core` | starts the consensus, wal and background threads, with the channels between them |
//! | `start` | connects them to the real network and disk |
//! | `embedded` | connects the threads of a whole cluster in one process |
//!
//! A node that joins a cluster also has the thread `join`, until the cluster has taken it in. A cluster of one node has a thread
//! `peer check` for each address in `--peer` and `--join`.
//!
//! A new option of a node begins in `src/program/cli/node/args`, and passes through `settings`. It reaches the consensus, wal and
//! background threads through `src/node/workers/assembly.rs`.

#[doc(hidden)]
pub mod limits;
pub mod node;
