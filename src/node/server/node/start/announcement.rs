//! The lines with which a starting node introduces itself in its log, and reports a long recovery.

use std::time::{Duration, Instant};

use raftkv_api::release::{HOLD_VARIABLE, Release, UpgradeHold, why_hold_has_no_effect};
use raftkv_base::{NodeOption, OptionNames};
use raftkv_disk::ReadSoFar;
use raftkv_interthread::memory_shares::MemoryShares;
use raftkv_net::BudgetSizing;
use raftkv_threads::wake_cost::SpinDecision;

use super::{ResolvedStart, listen, warnings};
use crate::node::core::OpenedCore;
use crate::node::settings::{Settings, memory};

/// Reports the progress while the node reads its log and loads its snapshot, if that takes long. It logs nothing before
/// the first report. So a start that fails at once logs only its error.
pub(super) struct RecoveryProgress {
    /// The first line of the log, until it is written.
    first_line: Option<String>,
    reported_at: Instant,
}

impl RecoveryProgress {
    const REPORT_INTERVAL: Duration = Duration::from_secs(3);

    pub fn new(resolved: &ResolvedStart) -> RecoveryProgress {
        RecoveryProgress { first_line: Some(first_line(resolved)), reported_at: Instant::now() }
    }

    pub fn announce(&mut self) {
        if let Some(line) = self.first_line.take() {
            log::info!("{line}");
        }
    }

    pub fn on_read(&mut self, read: ReadSoFar) {
        if self.reported_at.elapsed() >= RecoveryProgress::REPORT_INTERVAL {
            self.reported_at = Instant::now();
            self.announce();
            log::info!("{}", progress_line(&read));
        }
    }
}

/// A line of the log about a start that takes long.
fn progress_line(read: &ReadSoFar) -> String {
    let ReadSoFar { segment, segments, index, is_loading, .. } = read;
    let what = match is_loading {
        true => "loading the snapshot".to_string(),
        false => format!("reading the log: segment {segment} of {segments}, up to entry {index}"),
    };
    format!("{what}; {} % of the start is done", read.percent())
}

/// Logs the warnings, and then the state in which the node has found its log, its memory and its machine.
pub(super) fn log_start(resolved: &ResolvedStart, opened: &OpenedCore) {
    let ResolvedStart { settings, more, tls, .. } = resolved;
    let after_recovery = warnings::after_recovery(resolved, opened);
    for warning in settings.warnings.iter().chain(&after_recovery) {
        log::warn!("{warning}");
    }
    log::info!("log: {}", opened.report());
    log::info!("{}", memory::describe(more));
    let mode = tls.as_ref().map_or("off: connections are neither encrypted nor authenticated", |tls| tls.mode.as_str());
    log::info!("TLS is {}", more.split_tls.as_ref().map_or(mode.to_string(), raftkv_net::SplitTls::describe));
    log::info!("{}", describe_spin(opened.wakes, more.option_names));
    if more.net_threads > 1 {
        log::info!("{} threads serve the clients of each port", more.net_threads);
    }
    log_hold(more.hold, resolved.oldest_reader);
}

fn log_hold(hold: Option<UpgradeHold>, oldest_reader: Release) {
    let Some(UpgradeHold { release, .. }) = hold else { return };
    match why_hold_has_no_effect(release, oldest_reader) {
        Some(why) => log::warn!("{why}"),
        None if release == Release::this_program() => log::warn!(
            "{HOLD_VARIABLE}={release} names this program's own version, so it holds only a later upgrade. It keeps no way back \
             to an earlier version"
        ),
        None => log::info!(
            "upgrade hold: the cluster turns on nothing that raftkv {release} can't read, until {HOLD_VARIABLE} is removed from \
             all members"
        ),
    }
}

/// Says how long the threads poll before they sleep, and why.
fn describe_spin(decision: SpinDecision, names: OptionNames) -> String {
    let why = match decision {
        SpinDecision::Set(_) => format!("as {} says", names.name(NodeOption::SpinUs)),
        SpinDecision::OneCore => "this process has one core at most".to_string(),
        SpinDecision::Measured { wake } => format!("waking a thread takes {} us here", wake.as_micros()),
        SpinDecision::Busy => "this machine is too busy to measure how long a wake takes".to_string(),
    };
    let spin = decision.spin();
    if spin.is_off() {
        format!("{why}: threads sleep as soon as there is nothing to do")
    } else {
        format!("{why}: under continuous load, threads stay awake for {} us after an event", spin.at_most().as_micros())
    }
}

/// Names the node, its addresses and its main limits.
fn first_line(resolved: &ResolvedStart) -> String {
    let ResolvedStart { settings, more, instance, .. } = resolved;
    let leases = match &settings.tuning.leases {
        Some(leases) => {
            let promise = leases.promise(settings.tuning.election_timeout_min);
            format!("reads by a lease of {} ms less {} %", promise.as_millis(), leases.drift_percent)
        }
        None => "every read asks a majority".to_string(),
    };
    let Settings { id, cluster_name, advertise, data_dir, tuning, net: limits, .. } = settings;
    let listen = listen::shown(&settings.listen, resolved.address);
    // The address of a named member is in its log, which is not open yet.
    let advertised = if more.named_member.is_some() { String::new() } else { format!(", advertised as {advertise}") };
    let sizing = memory::budget_sizing(limits, more);
    let loans = if sizing == BudgetSizing::WithinShare { ", plus loans of spare memory" } else { "" };
    format!(
        "raftkv {}, node {id} of cluster '{cluster_name}', listening on {listen}{advertised}, data in \
         {} (instance {instance}); at most {} connections, {} requests and {} MiB buffered{loans}; elections after {} \
         to {} ms, heartbeat {} ms; {leases}",
        raftkv_base::VERSION,
        data_dir.display(),
        limits.connections_max,
        limits.requests_max,
        sizing.budget_bytes(limits.buffered_bytes_max, MemoryShares::from_memory(more.memory_bytes_max).beside(0))
            >> 20,
        tuning.election_timeout_min.as_millis(),
        tuning.election_timeout_max.as_millis(),
        tuning.heartbeat.as_millis(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_gives_the_measured_wake_time_and_the_chosen_spin_time() {
        let said = describe_spin(SpinDecision::Measured { wake: Duration::from_micros(40) }, OptionNames::OF_NODE);
        assert!(said.contains("40 us here: under continuous load, threads stay awake for 200 us"), "{said}");
        let said = describe_spin(SpinDecision::Set(Duration::ZERO), OptionNames::OF_NODE);
        assert!(said.contains("--spin-us says: threads sleep"), "{said}");
    }
}
