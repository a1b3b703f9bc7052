//! The figures that a load can show in its rows. Pure.

#[derive(Clone, Copy, PartialEq)]
pub struct Figure {
    pub label: &'static str,
    /// The JSON pointer into the result of a turn.
    pub pointer: &'static str,
}

const fn figure(label: &'static str, pointer: &'static str) -> Figure {
    Figure { label, pointer }
}

pub const RATE: Figure = figure("per second", "/load/per_second");
pub const P50: Figure = figure("p50, ms", "/load/p50_ms");
pub const P99: Figure = figure("p99, ms", "/load/p99_ms");
pub const PUT_P50: Figure = figure("p50 of a put, ms", P50.pointer);
pub const PUT_P99: Figure = figure("p99 of a put, ms", P99.pointer);
pub const GET_P50: Figure = figure("p50 of a get, ms", "/load/reads/p50_ms");
pub const GET_P99: Figure = figure("p99 of a get, ms", "/load/reads/p99_ms");
pub const CORE_SHARE: Figure = figure("all nodes, % of a core", "/percent_of_core/servers");
pub const LEADER_SHARE: Figure = figure("leader, % of a core", "/percent_of_core/leader");
pub const FOLLOWER_SHARE: Figure = figure("follower, % of a core", "/percent_of_core/follower");
pub const PACKETS: Figure = figure("packets a second", "/second/packets");

/// The further rows of --details.
pub const DETAILS: [Figure; 8] = [
    RATE,
    P50,
    P99,
    figure("p99.9, ms", "/load/p99_9_ms"),
    figure("max, ms", "/load/max_ms"),
    figure("requests", "/load/count"),
    figure("wakes a second", "/second/wakes"),
    figure("bytes written a second", "/second/written_bytes"),
];
