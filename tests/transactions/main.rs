//! Conditions, transactions, ranges, history and safe retries on real nodes, through each interface.

#[path = "../common/mod.rs"]
mod common;
mod interfaces;
mod retries;
