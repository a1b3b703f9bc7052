//! Random slow requests, timelines and notes of peers.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment, Random, Revision, Term};

use super::{any_node, bytes, flag, maybe, number, several, text};
use crate::cluster::fitness::{Fitness, FitnessReport, ProcessLoad};
use crate::monitoring::incident::{
    HistoryCursor, HistoryReport, Incident, IncidentKind, PeerNote, SnapshotPhase, StorageCapacity,
};
use crate::{Batch, Cause, ClientShare, PeakShare, SlowList, SlowRequest, Span, SpanKind, Timeline};

fn time(random: &mut Random) -> Duration {
    Duration::from_nanos(number(random))
}

fn one_of<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

pub fn timeline(random: &mut Random) -> Timeline {
    let span = |random: &mut Random| Span {
        node: any_node(random),
        kind: one_of(random, &SpanKind::ALL),
        peer: maybe(random, any_node),
        start: time(random),
        took: time(random),
    };
    Timeline {
        took: time(random),
        spans: several(random, span),
        majority_by: maybe(random, any_node),
        batch: maybe(random, |random| Batch { writes: number(random), bytes: number(random) }),
    }
}

pub fn slow_list(random: &mut Random) -> SlowList {
    let request = |random: &mut Random| SlowRequest {
        number: number(random),
        arrived_ms: number(random),
        client: maybe(random, text),
        user: maybe(random, text),
        command: text(random),
        key: maybe(random, |random| bytes(random, 0)),
        is_key_cut: flag(random),
        requests: random.next() as u32,
        timeline: timeline(random),
        cause: one_of(random, &Cause::ALL),
        cause_node: maybe(random, any_node),
        sentence: text(random),
        is_settled: flag(random),
    };
    let share = |random: &mut Random| ClientShare {
        user: maybe(random, text),
        address: maybe(random, text),
        permille: random.next() as u32,
        cost_bytes_per_second: number(random),
        protocol: maybe(random, text),
        usual_request: maybe(random, text),
    };
    SlowList {
        id: any_node(random),
        threshold: maybe(random, time),
        requests: several(random, request),
        shares: several(random, share),
        peak_shares: several(random, |random| PeakShare::new(share(random), number(random))),
    }
}

fn fitness_report(random: &mut Random) -> FitnessReport {
    let load = ProcessLoad {
        median_delay: time(random),
        high_delay: time(random),
        used_millicores: random.next() as u32,
        allowed_millicores: random.next() as u32,
        bytes_per_second: number(random),
    };
    let fitness = Fitness {
        priority: random.next() as u32,
        is_ready: flag(random),
        quorum_round_trip: maybe(random, time),
        load,
    };
    FitnessReport {
        sent: Moment(number(random)),
        echo: maybe(random, number).map(Moment),
        fitness,
        suspended_term: Term(number(random)),
        has_light_writers: random.below(2) == 0,
    }
}

pub fn peer_note(random: &mut Random) -> PeerNote {
    let incident = |random: &mut Random| Incident {
        kind: one_of(random, &IncidentKind::ALL),
        from: Moment(number(random)),
        to: Moment(number(random)),
        figure: number(random),
    };
    let cursor = |random: &mut Random| HistoryCursor { after: Revision(number(random)), skipped: number(random) };
    match random.below(13) {
        0 => PeerNote::Incidents { sent: Moment(number(random)), incidents: several(random, incident) },
        1 => PeerNote::Trace { id: random.next() },
        2 => PeerNote::Snapshot { sent: Moment(number(random)), phase: SnapshotPhase::Idle },
        3 => PeerNote::Snapshot {
            sent: Moment::ZERO,
            phase: SnapshotPhase::Waiting { newest: LogIndex(number(random)) },
        },
        4 => PeerNote::Snapshot { sent: Moment::ZERO, phase: SnapshotPhase::Writing },
        5 => PeerNote::SpaceAlarm { sent: Moment(number(random)), wanted_bytes: number(random) },
        6 => PeerNote::FitnessReport(Box::new(fitness_report(random))),
        7 => PeerNote::HistoryReport(Box::new(HistoryReport {
            sent: Moment(number(random)),
            capacity: StorageCapacity { bytes: number(random), is_limited_by_disk: flag(random) },
            oldest: Revision(number(random)),
            plain_bytes: number(random),
            stored_bytes: number(random),
            wanted_oldest: Revision(number(random)),
        })),
        8 => PeerNote::HistoryWanted { sent: Moment(number(random)), cursor: cursor(random) },
        9 => PeerNote::HistoryBlock {
            sent: Moment::ZERO,
            cursor: cursor(random),
            block: vec![7; random.below(3) as usize],
        },
        10 => PeerNote::Rejoin(raftkv_base::InstanceId(random.next().into())),
        11 => PeerNote::DataLimit { sent: Moment(number(random)), bytes: number(random) },
        _ => PeerNote::Traced { id: random.next(), timeline: Box::new(timeline(random)) },
    }
}
