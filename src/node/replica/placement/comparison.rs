//! Whether one member is slower than another.
//!
//! Each comparison sets a low estimate for the one member against a high estimate for the other. So noise on equally slow
//! members makes none of them the slower one. Disks don't count, because any majority of disks commits an entry.

use std::time::Duration;

use raftkv_api::fitness::Fitness;

/// A leader's own work explains its delays, unless the successor may use this many times its processor time.
const HEADROOM_FACTOR: u32 = 3;
/// With more traffic, a queue of the leader's own data may explain its round trips.
const LINKS_BYTES_PER_SECOND_MAX: u64 = 256 * 1024;
/// More traffic shows a flood, even if a crowded machine gives the leader little processor time for it.
const PROCESSOR_BYTES_PER_SECOND_MAX: u64 = 1024 * 1024;

/// The least difference that counts.
#[derive(Clone, Copy)]
pub struct Margin {
    factor: u32,
    delay_min: Duration,
    round_trip_min: Duration,
}

impl Margin {
    pub const TO_GIVE_WAY: Margin =
        Margin { factor: 4, delay_min: Duration::from_millis(2), round_trip_min: Duration::from_millis(5) };
    /// The smaller margin gives hysteresis: no member gets the lead for its priority, only to give way again.
    pub const TO_IGNORE_PRIORITY: Margin =
        Margin { factor: 3, delay_min: Duration::from_millis(1), round_trip_min: Duration::from_millis(4) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Processor,
    Links,
}

/// The scheduling delays, or the round trips, of a slow member and of a faster one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    pub resource: Resource,
    pub slow: Duration,
    pub fast: Duration,
}

/// Why `one` is slower than `other`, whatever the cause is.
pub fn slowness(one: &Fitness, other: &Fitness, margin: Margin) -> Option<Slowness> {
    let round_trip = one.quorum_round_trip?;
    let other_round_trip = other.quorum_round_trip?;
    let delay = one.load.median_delay;
    let is_starved = delay >= margin.delay_min.max(other.load.high_delay * margin.factor);
    if is_starved && other_round_trip <= round_trip + delay {
        return Some(Slowness { resource: Resource::Processor, slow: delay, fast: other.load.median_delay });
    }
    // A report also waits for the processor, when it leaves and when its echo arrives.
    let on_links = round_trip.saturating_sub(one.load.high_delay * 2);
    let is_distant = on_links >= margin.round_trip_min.max((other_round_trip + other.load.high_delay) * margin.factor);
    is_distant.then_some(Slowness { resource: Resource::Links, slow: round_trip, fast: other_round_trip })
}

/// Why `successor` would be faster than `leader`. The load of clients is no reason, because it moves with the lead.
pub fn why_give_way(leader: &Fitness, successor: &Fitness) -> Option<Slowness> {
    let found = slowness(leader, successor, Margin::TO_GIVE_WAY)?;
    let has_headroom = leader.load.used_millicores < successor.load.allowed_millicores / HEADROOM_FACTOR;
    let bytes_per_second_max = match found.resource {
        Resource::Processor => PROCESSOR_BYTES_PER_SECOND_MAX,
        Resource::Links => LINKS_BYTES_PER_SECOND_MAX,
    };
    (has_headroom && leader.load.bytes_per_second <= bytes_per_second_max).then_some(found)
}
