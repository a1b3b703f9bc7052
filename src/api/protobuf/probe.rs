//! The probes between members.

use std::time::Duration;

use raftkv_base::{Moment, Term};

use super::generated as proto;
use super::slow::nanos;
use crate::probe::{Fitness, Probe, ProcessLoad};

/// The enclosing note carries `sent`.
pub fn probe_to_proto(probe: &Probe) -> proto::Probe {
    let Fitness { priority, is_ready, quorum_round_trip, load } = probe.fitness;
    proto::Probe {
        echo_ns: probe.echo.map(|echo| echo.0),
        suspended_term: probe.suspended_term.0,
        has_light_writers: probe.has_light_writers,
        priority,
        is_ready,
        quorum_round_trip_ns: quorum_round_trip.map(nanos),
        median_delay_ns: nanos(load.median_delay),
        high_delay_ns: nanos(load.high_delay),
        used_millicores: load.used_millicores,
        allowed_millicores: load.allowed_millicores,
        bytes_per_second: load.bytes_per_second,
    }
}

pub fn probe_from_proto(sent: Moment, probe: proto::Probe) -> Probe {
    let load = ProcessLoad {
        median_delay: Duration::from_nanos(probe.median_delay_ns),
        high_delay: Duration::from_nanos(probe.high_delay_ns),
        used_millicores: probe.used_millicores,
        allowed_millicores: probe.allowed_millicores,
        bytes_per_second: probe.bytes_per_second,
    };
    let quorum_round_trip = probe.quorum_round_trip_ns.map(Duration::from_nanos);
    Probe {
        sent,
        echo: probe.echo_ns.map(Moment),
        fitness: Fitness { priority: probe.priority, is_ready: probe.is_ready, quorum_round_trip, load },
        suspended_term: Term(probe.suspended_term),
        has_light_writers: probe.has_light_writers,
    }
}
