//! Nodes inside a program. [`EmbeddedCluster`] runs a whole cluster without sockets, and [`Node`] runs one real node.
//!
//! If the settings can't work, the start returns an error, and nothing runs.
//!
//! # For maintainers
//!
//! The threads that pass events to the replica, and the start and stop of a node. `raftkv_replica` is a node
//! without threads, and does no input or output. Each thread consists of a plain struct and a loop. The loop takes
//! events from the thread's inbox, calls the struct, and passes the results on. `start` connects the threads to the
//! real network and disk. `embedded` connects the threads of all nodes in one process.
//!
//! | thread | inbox | calls | sends to |
//! |---|---|---|---|
//! | consensus | `ConsensusEvent` | `Replica` | wal, net, background |
//! | wal | `WalEvent` | `disk::Wal` | net (messages that had to wait for the disk), consensus, background |
//! | background | `BackgroundEvent` | `disk::LogReader`, `disk::SegmentJob`, `disk::Snapshots` | consensus, wal |
//!
//! A node that joins a cluster also has the thread `join`, until the cluster has taken it in. A cluster of one node has a thread
//! `peer check` for each address in `--peer` and `--join`.
//!
//! | module | content |
//! |---|---|
//! | `start`, `core` | the start and the end of a node; its threads, and the channels between them |
//! | `consensus`, `wal`, `background` | the three threads in the table above |
//! | `passwords`, `scripts` | the threads that hash passwords and run scripts |
//! | `exits`, `end` | the ways from a thread to the others; the reason why a node ends |
//! | `settings` | the settings, and the rules for them |
//! | `logging` | the log lines for the operator |
//! | `host` | facts and limits of the machine and of this process |
//! | `survivor` | loads everything that a stopped node has, for `raftkv recover` |
//! | `embedded` | a whole cluster in one process |

#[doc(hidden)]
pub mod background;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod core;
#[doc(hidden)]
pub mod embedded;
#[doc(hidden)]
pub mod end;
#[doc(hidden)]
pub mod exits;
#[doc(hidden)]
pub mod host;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod passwords;
#[doc(hidden)]
pub mod scripts;
pub mod settings;
#[doc(hidden)]
pub mod start;
#[doc(hidden)]
pub mod survivor;
#[doc(hidden)]
pub mod wal;

pub use embedded::{EmbeddedClient, EmbeddedCluster, EmbeddedError, EmbeddedSettings, Storage};
pub use end::End;
pub use raftkv_disk::{Disk, MemoryDisk};
pub use raftkv_net::NetLimits;
pub use settings::{HistoryBudget, Leases, MoreSettings, Settings, Tuning};
pub use start::{Node, NodeError, Stopper};

#[doc(hidden)]
pub use self::{
    background::{report, scrubbing, snapshotting},
    host::machine,
    logging::latest_lines,
    start::listen,
};
