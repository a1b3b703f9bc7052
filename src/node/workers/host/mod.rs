//! Facts and limits of the machine and of this process.
//!
//! | file | content |
//! |---|---|
//! | `memory` | the limit on memory, and the used memory |
//! | `processor` | the processor quota, and the time for which it has stopped the process |
//! | `process` | the resources that this process uses, for the metrics |
//! | `monitor` | the thread that measures the scheduling delay and the load |
//! | `machine` | facts about the machine, for a support archive |

pub mod machine;
pub mod memory;
pub mod monitor;
pub mod process;
pub(crate) mod processor;
