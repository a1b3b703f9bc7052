//! Facts and limits of the machine and of this process.
//!
//! | file | content |
//! |---|---|
//! | `control_groups` | the folders of the process's control groups |
//! | `kernel_files` | reads the kernel's files with few system calls |
//! | `memory` | the limit on memory, and the used memory |
//! | `memory_gauge` | the trait through which a node reads its limits and its used memory |
//! | `memory_limits` | the limits in force, from the options and from a detected limit that may change |
//! | `memory_watch` | reports the limits and the used memory to consensus; times these samples, and those of the disk |
//! | `memory_watchdog` | the thread that takes these samples while the background thread is late |
//! | `allocator` | makes the allocator return its empty pages |
//! | `load_budget` | the memory for the load of a snapshot |
//! | `processor` | the processor quota, and the time for which it has stopped the process |
//! | `process` | the resources that this process uses, for the metrics |
//! | `monitor` | the thread that measures the scheduling delay and the load |
//! | `machine` | facts about the machine, for a support archive |

pub mod allocator;
mod control_groups;
mod kernel_files;
pub mod load_budget;
pub mod machine;
pub mod memory;
pub mod memory_gauge;
pub mod memory_limits;
pub mod memory_watch;
pub mod memory_watchdog;
pub mod monitor;
pub mod process;
pub(crate) mod processor;
