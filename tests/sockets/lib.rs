//! A model of Linux's TCP sockets and epoll. It implements [`raftkv_net::network`], as `MemoryDisk` implements `Disk`.
//!
//! One [`Kernel`] holds the sockets of all machines, and the paths between them. It takes no real time: its owner calls
//! [`Kernel::advance`] when [`Kernel::next_due`] has come. A process uses the kernel through its [`Host`].
//!
//! | file | content |
//! |---|---|
//! | `host` | the system calls of one process |
//! | `kernel` | carries segments between the sockets; the faults of paths, connections and processes |
//! | `endpoint` | the buffers and the state of one end of a connection |
//! | `polls` | edge-triggered events |
//! | `tests` | one set of tests for this model and for the real kernel; the tests of the faults |
//!
//! The model has no acknowledgements: a sender learns at once that a segment has arrived. So a path that is blocked in one direction
//! still carries the other one. The model also lacks congestion control and the back-off of retransmissions. Its buffers never grow,
//! and a buffer that shrinks loses no packets. No call fails for a signal or for lack of descriptors.

mod endpoint;
mod host;
mod kernel;
mod polls;
#[cfg(test)]
mod tests;

pub use host::{Host, SystemCall};
pub use kernel::{Kernel, Settings, SharedKernel};
pub use polls::PollId;

/// Nanoseconds since the start of the simulation.
pub type Time = u64;

/// A process, by its machine and its number on that machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessId {
    pub at: usize,
    pub epoch: u32,
}
