//! Starts the threads of a raftkv node, and connects them. The crates `replica` and `net` hold their logic.

pub mod node;
