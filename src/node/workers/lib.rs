//! The threads of a node, except its event loops. The crate `server` starts them.
//!
//! Each thread consists of a plain struct and a loop. The loop takes events from the thread's inbox, calls the struct, and passes
//! the results on. The simulator runs the structs without threads.
//!
//! | thread | inbox | calls | sends to |
//! |---|---|---|---|
//! | consensus | `ConsensusEvent` | `Replica` | wal, net, background |
//! | wal | `WalEvent` | `disk::Wal` | net (messages that had to wait for the disk), consensus, background |
//! | background | `BackgroundEvent` | `disk::LogReader`, `disk::SegmentJob`, `disk::Snapshots` | consensus, wal |
//!
//! | module | content |
//! |---|---|
//! | `consensus`, `wal`, `background` | the three threads in the table above |
//! | `assembly` | builds their structs from the settings, for the server and for the simulator |
//! | `passwords`, `scripts` | the threads that hash passwords and run Redis's scripts |
//! | `event_sink`, `end` | the ways from a thread to the others; the reason why a node ends |
//! | `logging` | the log lines for the operator |
//! | `host` | facts and limits of the machine and of this process; the thread `monitor`, which has no inbox, and the memory watchdog |
//! | `recovered_state` | loads everything that a stopped node has, for `raftkv recover` |
//! | `limits` | the limits of this crate |

pub mod assembly;
pub mod background;
pub mod consensus;
pub mod end;
pub mod event_sink;
pub mod host;
#[doc(hidden)]
pub mod limits;
pub mod logging;
pub mod passwords;
pub mod recovered_state;
pub mod scripts;
pub mod wal;
