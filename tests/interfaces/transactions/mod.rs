//! Conditions, transactions, ranges, history and safe retries on real nodes, through each interface.

mod interfaces;
mod numbers;
mod retries;
