//! Three real node processes under bad conditions: a broken network, stopped and killed processes, disks that are full,
//! fail or corrupt data, and too little processor time. Meanwhile, clients send five kinds of operations on five keys.
//! The tests check that no acknowledged write is lost, that no write is applied twice, and that the history is
//! linearizable.
//!
//! | module | what is done to the nodes | needs |
//! |---|---|---|
//! | `network` | links are cut in one or both directions, or are slow | root, `unshare`, `ip`, `tc` |
//! | `signals` | stopped longer than an election timeout; `kill -9` of all in every order | |
//! | `disks` | a small file system that fills up | root, `unshare` |
//! | | a write or an fdatasync that fails, at the start and later | `strace` |
//! | | flipped bits in the segments of all nodes | |
//! | `snapshots` | killed while all write snapshots; away while the others drop the log | |
//! | | cut off in the middle of another node's snapshot | root, `unshare`, `ip` |
//! | `backups` | much data are backed up and restored, with little memory | |
//! | `members` | replaced by nodes with empty directories | |
//! | `quota` | a tenth of a core at full load | root, a cgroup with a quota |
//! | `slow` | eight kinds of delays, whose causes the nodes must name | for three of them: as `network`, `disks` and `quota` |
//! | `upgrade` | restarted with a newer version, one after the other; asked by its commands | `tools/release/upgrade` |
//! | `hold` | upgraded with a hold, and taken back to the old version, under kills | `tools/release/upgrade` |
//!
//! A test that can't run reports the reason. `tools/release/long` runs each test many times; otherwise it runs once.
//!
//! These tests don't cover a loss of power, because `kill -9` keeps the page cache. The simulator and `crash.rs` cover
//! it. They don't cover the loss of single messages either, because the kernel sends lost packets again. The simulator
//! covers this, too.

mod backups;
#[path = "../common/mod.rs"]
mod common;
mod disks;
mod hold;
mod load;
mod members;
mod network;
mod quota;
mod signals;
mod slow;
mod snapshots;
mod upgrade;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Lets only one test run at a time, because each test needs the whole machine.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    // A failed test leaves nothing behind that could disturb the next one.
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The number of rounds of each test: one, unless `RAFTKV_FAULT_ROUNDS` asks for more.
fn rounds() -> usize {
    let asked = std::env::var("RAFTKV_FAULT_ROUNDS").ok();
    asked.map_or(1, |rounds| rounds.parse().expect("RAFTKV_FAULT_ROUNDS is a number of rounds"))
}
