//! Facts and limits of the machine and of this process.
//!
//! | file | content |
//! |---|---|
//! | `memory` | the limit on memory, and the used memory |
//! | `processor` | the time for which a processor quota has stopped the process |
//! | `machine` | facts about the machine, for a support archive |

pub mod machine;
pub mod memory;
pub(crate) mod processor;
