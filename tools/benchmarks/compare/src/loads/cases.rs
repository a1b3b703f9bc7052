//! The list of all loads. Each load names its peers, and the figures of its rows. Pure.

use super::figures::{
    CORE_SHARE, FOLLOWER_SHARE, Figure, GET_P50, GET_P99, LEADER_SHARE, P50, P99, PACKETS, PUT_P50, PUT_P99, RATE,
};
use crate::conditions::Conditions;
use crate::conditions::cgroup::Limit;
use crate::generator::{KEYS, VALUE_BYTES};
use crate::systems::System::{self, Echo, Etcd, Nats, Redis, Relay, ThreadedRelay, ZooKeeper};

#[derive(Clone, Copy)]
pub struct Case {
    /// For --only. The part before the slash names a group.
    pub name: &'static str,
    /// For the tables.
    pub label: &'static str,
    pub clients: Clients,
    pub read_share: f64,
    pub keys: u64,
    pub value_bytes: usize,
    /// A turn lasts at least this many times --seconds. A short turn would miss raftkv's work on a new segment or snapshot, and
    /// the steady state under a limit.
    pub duration_factor: u64,
    pub mode: Mode,
    pub asked: AskedNode,
    pub peers: &'static [System],
    pub figures: &'static [Figure],
}

#[derive(Clone, Copy, PartialEq)]
pub enum Clients {
    None,
    /// Each client keeps `depth` requests in flight.
    ClosedLoop {
        count: usize,
        depth: usize,
    },
    /// Requests leave at random moments.
    OpenLoop {
        per_second: f64,
    },
}

#[derive(Clone, Copy, PartialEq)]
pub enum AskedNode {
    Leader,
    Follower,
}

/// How raftkv runs.
#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    /// `raftkv node`, with frames.
    Native,
    /// `raftkv etcd`, with gRPC. etcd gets the same flags and conditions.
    AsEtcd(Conditions),
}

const ALL_WRITERS: &[System] = &[Etcd, Nats, ZooKeeper, Redis, ThreadedRelay, Relay];
const ALL_READERS: &[System] = &[Etcd, Redis, Echo];

pub const ONE_WRITER: Case = closed_loop("saturated/write-1", "1 writer", 1, 1).beside(ALL_WRITERS);
pub const WRITERS: Case = closed_loop("saturated/write-64", "64 writers", 64, 1).beside(ALL_WRITERS);
pub const READERS: Case = closed_loop("saturated/read-64", "64 readers", 64, 1).reading().beside(ALL_READERS);
pub const RARE_PUTS: Case = open_loop("everyday/50-puts", "50 puts a second", 50.0);
pub const USUAL_PUTS: Case = open_loop("everyday/500-puts", "500 puts a second", 500.0)
    .prolonged(5)
    .beside(&[Etcd, Nats, ZooKeeper, ThreadedRelay, Relay])
    .showing(&[P50, P99, LEADER_SHARE, FOLLOWER_SHARE]);
pub const PRODUCTION: Case = Case {
    read_share: 0.5,
    figures: &[PUT_P50, PUT_P99, GET_P50, GET_P99],
    ..open_loop("rented/production", "production", 1000.0).prolonged(6).under(Conditions::Production)
};
pub const SMALL_VOLUME: Case = open_loop("rented/500-iops", "500 puts a second, 500 IOPS", 500.0)
    .prolonged(8)
    .under(Conditions::Limited(Limit::Volume { operations: 500, megabytes: 60 }));

pub const CASES: [Case; 21] = [
    ONE_WRITER,
    WRITERS,
    closed_loop("saturated/write-256", "256 writers", 256, 1).beside(&[Etcd, Redis, Relay]).showing(&[RATE]),
    // etcd's clients multiplex their requests over HTTP/2, and do not pipeline them.
    closed_loop("saturated/write-deep", "16 writers, 32 deep", 16, 32).beside(&[Redis, Relay]).showing(&[RATE]),
    closed_loop("saturated/read-1", "1 reader", 1, 1).reading().beside(ALL_READERS).showing(&[RATE, P99]),
    READERS,
    closed_loop("saturated/read-deep", "16 readers, 32 deep", 16, 32).reading().beside(&[Redis, Echo]).showing(&[RATE]),
    grpc_calls("saturated/grpc-puts", "64 writers of 2 KiB, gRPC"),
    grpc_calls("saturated/grpc-gets", "64 readers of 2 KiB, gRPC").reading(),
    Case { clients: Clients::None, figures: &[CORE_SHARE, PACKETS], ..closed_loop("everyday/idle", "idle", 0, 0) },
    RARE_PUTS,
    USUAL_PUTS,
    open_loop("everyday/gets", "1,000 gets a second", 1000.0).reading(),
    PRODUCTION,
    SMALL_VOLUME,
    open_loop("rented/3000-iops", "300 puts of 16 KiB a second, 3,000 IOPS", 300.0)
        .with_values(KEYS, 16 << 10)
        .prolonged(5)
        .under(Conditions::Limited(Limit::Volume { operations: 3000, megabytes: 125 })),
    open_loop("rented/quarter-core", "1,000 puts a second, a quarter of a core", 1000.0)
        .prolonged(5)
        .under(Conditions::Limited(Limit::Processor { percent_of_core: 25 })),
    Case {
        asked: AskedNode::Follower,
        ..open_loop("no-lease/follower", "1,000 gets a second at a follower", 1000.0).reading()
    },
    open_loop("no-lease/tenth-core", "1,000 gets a second, a tenth of a core", 1000.0)
        .reading()
        .with_values(1000, 1024)
        .under(Conditions::Limited(Limit::Processor { percent_of_core: 10 })),
    // These loads serve --old.
    closed_loop("values/64KiB", "16 writers of 64 KiB", 16, 1).with_values(1000, 64 << 10).beside(&[]),
    closed_loop("values/1MiB", "4 writers of 1 MiB", 4, 1).with_values(16, 1 << 20).beside(&[]),
];

const fn closed_loop(name: &'static str, label: &'static str, count: usize, depth: usize) -> Case {
    Case {
        name,
        label,
        clients: Clients::ClosedLoop { count, depth },
        read_share: 0.0,
        keys: KEYS,
        value_bytes: VALUE_BYTES,
        duration_factor: 1,
        mode: Mode::Native,
        asked: AskedNode::Leader,
        peers: &[Etcd],
        figures: &[RATE, P50, P99],
    }
}

const fn open_loop(name: &'static str, label: &'static str, per_second: f64) -> Case {
    Case {
        name,
        label,
        clients: Clients::OpenLoop { per_second },
        read_share: 0.0,
        keys: KEYS,
        value_bytes: 1024,
        duration_factor: 1,
        mode: Mode::AsEtcd(Conditions::Plain),
        asked: AskedNode::Leader,
        peers: &[Etcd],
        figures: &[P50, P99],
    }
}

const fn grpc_calls(name: &'static str, label: &'static str) -> Case {
    closed_loop(name, label, 64, 1).with_values(KEYS, 2048).under(Conditions::Plain).showing(&[RATE])
}

impl Case {
    const fn reading(self) -> Case {
        Case { read_share: 1.0, ..self }
    }

    const fn with_values(self, keys: u64, value_bytes: usize) -> Case {
        Case { keys, value_bytes, ..self }
    }

    const fn prolonged(self, duration_factor: u64) -> Case {
        Case { duration_factor, ..self }
    }

    const fn under(self, conditions: Conditions) -> Case {
        Case { mode: Mode::AsEtcd(conditions), ..self }
    }

    const fn beside(self, peers: &'static [System]) -> Case {
        Case { peers, ..self }
    }

    const fn showing(self, figures: &'static [Figure]) -> Case {
        Case { figures, ..self }
    }

    pub fn runs_on(&self, system: System) -> bool {
        system == System::Raftkv || self.peers.contains(&system)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_load_appears_twice_and_its_name_selects_no_other_load() {
        let load = |case: &Case| (case.clients, case.read_share, case.value_bytes, case.mode, case.asked);
        for case in &CASES {
            let is_alike = |other: &&Case| {
                other.name.contains(case.name) || other.label == case.label || load(other) == load(case)
            };
            assert_eq!(CASES.iter().filter(is_alike).count(), 1, "{}", case.name);
        }
    }

    #[test]
    fn only_members_with_etcds_flags_are_compared_under_conditions() {
        for case in CASES.iter().filter(|case| ![Mode::Native, Mode::AsEtcd(Conditions::Plain)].contains(&case.mode)) {
            assert_eq!(case.peers, [Etcd], "{}", case.name);
        }
    }
}
