//! Starts and stops the servers that `limit` and `compare` measure.

pub mod children;
pub mod leftovers;
