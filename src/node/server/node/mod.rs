//! Nodes inside a program. [`EmbeddedCluster`] runs a whole cluster without sockets, and [`Node`] runs one real node.
//!
//! If the settings can't work, the start returns an error, and nothing runs.

#[doc(hidden)]
pub mod core;
#[doc(hidden)]
pub mod embedded;
pub mod settings;
#[doc(hidden)]
pub mod start;

pub use embedded::{EmbeddedClient, EmbeddedCluster, EmbeddedError, EmbeddedSettings, Storage};
pub use raftkv_disk::{Disk, MemoryDisk};
pub use raftkv_net::NetLimits;
#[doc(inline)]
pub use raftkv_workers::end::End;
pub use settings::{HistoryBudget, Leases, MoreSettings, Settings, Tuning};
#[doc(hidden)]
pub use start::listen;
pub use start::{Node, NodeError, Stopper};
