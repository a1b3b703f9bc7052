//! The fitness reports that members exchange, so that the leader can tell whether another member should lead.

use std::time::Duration;

use raftkv_base::{Moment, Term};

pub const CORE_MILLICORES: u32 = 1000;

/// A process's measurements of itself, over about the last second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessLoad {
    /// The median scheduling delay: the time for which a runnable thread waits for a processor.
    pub median_delay: Duration,
    /// Only one scheduling delay in eight is longer than this.
    pub high_delay: Duration,
    pub used_millicores: u32,
    /// The processor quota, or one core if that is less. 0: the process has not measured yet.
    pub allowed_millicores: u32,
    /// The traffic of all connections, in both directions.
    pub bytes_per_second: u64,
}

/// How well a member could lead, according to the member itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fitness {
    pub priority: u32,
    /// The member could take over now.
    pub is_ready: bool,
    /// The round trip within which the member reaches a majority. `None`: too few voters have answered its reports.
    pub quorum_round_trip: Option<Duration>,
    pub load: ProcessLoad,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FitnessReport {
    /// On the sender's clock.
    pub sent: Moment,
    /// The `sent` of the receiver's last report, plus the time since that report arrived.
    pub echo: Option<Moment>,
    pub fitness: Fitness,
    /// The last term whose leader an operator has chosen, or zero. Priorities don't count in that term.
    pub suspended_term: Term,
    /// A light client has lately written at the sender. All nodes then keep their windows small.
    pub has_light_writers: bool,
}
