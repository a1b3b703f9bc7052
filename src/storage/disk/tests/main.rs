//! The write-ahead log and its real recovery, on a disk in memory that loses, tears and fails writes on demand.
//!
//! | file | tests |
//! |---|---|
//! | `torn` | writes that did not finish |
//! | `damage` | durable data that is wrong or missing |
//! | `power` | losses of power at every operation |
//! | `faults` | operations that fail |
//! | `refused_writes` | writes that a full disk refuses, and that are repeated |
//! | `space` | prepared segments on a disk that fills up |
//! | `reading` | changes of segments, readers, and entries in memory |
//! | `repair` | lost entries that are put back |
//! | `snapshots` | snapshots, and the log that begins after them |
//! | `damaged_snapshots` | snapshots that a start finds damaged, or does not find |
//! | `damaged_logs` | damaged parts of the log that a snapshot replaces |
//! | `scrub` | damage that is found while the node runs |
//! | `format` | the format of the data directory |
//! | `inspection` | what `raftkv inspect` says about a directory |

mod damage;
mod damaged_logs;
mod damaged_snapshots;
mod faults;
mod format;
mod inspection;
mod machine;
mod power;
mod reading;
mod refused_writes;
mod repair;
mod scrub;
mod snapshots;
mod space;
mod support;
mod torn;
mod truth;
