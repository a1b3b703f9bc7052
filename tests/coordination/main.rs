//! Expiry, watches, locks and elections on real nodes, through each interface.

#[path = "../common/mod.rs"]
mod common;
mod expiry;
mod lock_command;
mod locks;
mod watches;
