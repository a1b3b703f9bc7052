//! The fitness reports between members.

use std::time::Duration;

use raftkv_base::{Moment, Term};

use super::generated as proto;
use super::slow::nanos;
use crate::cluster::fitness::{Fitness, FitnessReport, ProcessLoad};

/// The enclosing note carries `sent`.
pub fn fitness_report_to_proto(report: &FitnessReport) -> proto::FitnessReport {
    let Fitness { priority, is_ready, quorum_round_trip, load } = report.fitness;
    proto::FitnessReport {
        echo_ns: report.echo.map(|echo| echo.0),
        suspended_term: report.suspended_term.0,
        has_light_writers: report.has_light_writers,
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

pub fn fitness_report_from_proto(sent: Moment, report: proto::FitnessReport) -> FitnessReport {
    let load = ProcessLoad {
        median_delay: Duration::from_nanos(report.median_delay_ns),
        high_delay: Duration::from_nanos(report.high_delay_ns),
        used_millicores: report.used_millicores,
        allowed_millicores: report.allowed_millicores,
        bytes_per_second: report.bytes_per_second,
    };
    let quorum_round_trip = report.quorum_round_trip_ns.map(Duration::from_nanos);
    FitnessReport {
        sent,
        echo: report.echo_ns.map(Moment),
        fitness: Fitness { priority: report.priority, is_ready: report.is_ready, quorum_round_trip, load },
        suspended_term: Term(report.suspended_term),
        has_light_writers: report.has_light_writers,
    }
}
