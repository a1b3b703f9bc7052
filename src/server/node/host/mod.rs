//! Facts and limits of the machine and of this process.

pub mod descriptors;
#[doc(hidden)]
pub mod machine;
pub mod memory;
