//! The lifecycle of real nodes: starts, kills, changes of the members, limits, and old data.
//!
//! Only `one_put` may run nodes in this process, because it counts their log lines.

#[path = "../common/mod.rs"]
mod common;
mod copied_directory;
mod formats;
mod full_disk;
mod hold;
mod hostile;
mod kills;
mod leader;
mod lost_sender;
mod members;
mod memory;
#[cfg(target_os = "linux")]
mod memory_limits;
mod messages;
mod moved_node;
mod one_put;
mod overload;
mod peer_suffix;
mod rejoin;
mod released_data;
mod templates;
#[cfg(target_os = "linux")]
mod time_slices;
mod traced_put;
mod two_histories;
mod volumes;
mod wrong_cluster;
