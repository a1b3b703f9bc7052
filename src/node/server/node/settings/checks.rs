//! Checks the settings of a node before anything opens or starts. The command line, [`crate::node::Node`] and
//! [`crate::node::EmbeddedCluster`] use the same rules.
//!
//! These rules refuse only settings that can't work. Most options of `raftkv node` have narrower ranges in their own
//! units, and `src/program/cli/node/args/mod.rs` checks those.

use std::ops::RangeInclusive;
use std::time::Duration;

use raftkv_base::{is_same_address, limits};
use raftkv_net::NetLimits;

use super::error::{Setting, SettingValue, SettingsError};
use super::{MoreSettings, Settings, Tuning};
use crate::node::embedded::EmbeddedSettings;

/// The shortest time for a setting. With zero, every request would be late, or a loop would run without a pause.
const TIME_MIN: Duration = Duration::from_millis(1);
/// The longest time for a setting. A longer time is a mistake, and sums of such times overflow.
pub const TIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The longest election timeout for the option of the command line.
pub const TIMEOUT_OPTION_MAX: Duration = Duration::from_secs(60);
/// The longest time for which a thread polls for its next event. The thread reads no clock during that time.
const SPIN_MAX: Duration = Duration::from_millis(100);
const LEASE_DRIFT_PERCENT: RangeInclusive<u32> = 0..=90;
// The net thread allocates memory for these at its start.
const CONNECTIONS_MAX: usize = 16 * 1024 * 1024;
const READ_CHUNK_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The source of the settings. The options of an operator have narrower limits for times than the fields of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsSource {
    Options,
    Program,
}

/// Checks the times of elections, heartbeats and leases, because they limit each other.
pub fn timings(tuning: &Tuning, source: SettingsSource) -> Result<(), SettingsError> {
    let Tuning { election_timeout_min: min, election_timeout_max: max, heartbeat, leases, .. } = tuning;
    elections(*min, *max, *heartbeat)?;
    let longest = match source {
        SettingsSource::Options => TIMEOUT_OPTION_MAX,
        SettingsSource::Program => TIME_MAX,
    };
    within(Setting::ELECTION_TIMEOUT_MAX, max, TIME_MIN..=longest)?;
    let Some(leases) = leases else { return Ok(()) };
    within(Setting::LEASE_DRIFT, &leases.drift_percent, LEASE_DRIFT_PERCENT)?;
    let Some(promise) = leases.promise else { return Ok(()) };
    if source == SettingsSource::Options {
        // For programs, `Leases::promise` shortens a longer promise.
        within(Setting::LEASE_PROMISE, &promise, TIME_MIN..=limits::PROMISE_MAX)?;
    }
    lease_promise(leases.promise(*min), *heartbeat, *min)
}

fn elections(min: Duration, max: Duration, heartbeat: Duration) -> Result<(), SettingsError> {
    if min >= max {
        return Err(SettingsError::ElectionTimeoutsWithoutRange { min, max });
    }
    if min < TIME_MIN * 2 {
        return Err(SettingsError::ElectionTimeoutTooShort { min, least: TIME_MIN * 2 });
    }
    if !(TIME_MIN..=min / 2).contains(&heartbeat) {
        return Err(SettingsError::HeartbeatOutOfRange { heartbeat, least: TIME_MIN, election_timeout_min: min });
    }
    Ok(())
}

/// A promise must last until the next heartbeat renews it. It must end before a follower campaigns.
fn lease_promise(promise: Duration, heartbeat: Duration, election_timeout_min: Duration) -> Result<(), SettingsError> {
    if heartbeat < promise && promise < election_timeout_min {
        return Ok(());
    }
    Err(SettingsError::PromiseOutOfRange { promise, heartbeat, election_timeout_min })
}

/// Checks the number of members, and that each has its own id and address.
pub fn members(settings: &Settings) -> Result<(), SettingsError> {
    let Settings { id, advertise, peers, .. } = settings;
    let count = peers.len() + 1;
    if count > limits::CLUSTER_MEMBERS_MAX {
        return Err(SettingsError::TooManyMembers { count });
    }
    for (at, peer) in peers.iter().enumerate() {
        if peer.0 == *id {
            return Err(SettingsError::PeerHasOwnId(peer.clone()));
        }
        if is_same_address(&peer.1, advertise) {
            return Err(SettingsError::PeerHasOwnAddress(peer.clone()));
        }
        for earlier in &peers[..at] {
            if earlier.0 == peer.0 {
                return Err(SettingsError::PeersShareId(earlier.clone(), peer.clone()));
            }
            if is_same_address(&earlier.1, &peer.1) {
                return Err(SettingsError::PeersShareAddress(earlier.clone(), peer.clone()));
            }
        }
    }
    Ok(())
}

/// Checks all settings of an embedded cluster.
pub fn embedded(settings: &EmbeddedSettings) -> Result<(), SettingsError> {
    within("nodes", &settings.nodes, 1..=limits::CLUSTER_MEMBERS_MAX as u32)?;
    tuning(&settings.tuning)
}

/// The pattern names every field, so that the compiler reports a new field without a check.
pub fn more(more: &MoreSettings) -> Result<(), SettingsError> {
    let MoreSettings {
        http_url: _,
        rescue_password: _,
        root_password: _,
        named_member: _,
        audit_sink: _,
        audit_scope: _,
        interpreter: _,
        redis_flushes_all: _,
        option_names: _,
        tls: _,
        split_tls: _,
        tls_mode: _,
        leader_priority: _,
        auto_rejoin: _,
        peer_suffix: _,
        hold: _,
        retention: _,
        begins_at_revision_one: _,
        call_limits: _,
        snapshot_log_bytes_min: _, // with zero, the node takes one snapshot after the other
        history: _,                // with zero, the leader trims at each tick
        slow_threshold: _,         // with zero, the node lists each request
        net_threads,
        further_listen: _,
        bind_options: _,
        data_bytes_max,
        memory_bytes_max,
        has_named_buffers: _,
        has_named_log_memory: _,
        connection_sizing: _,
        join: _, // the client library says which address it can't use
    } = more;
    if !(1..=limits::NET_THREADS_MAX).contains(net_threads) {
        return Err(SettingsError::NetThreads(*net_threads));
    }
    at_least("data_bytes_max", &data_bytes_max.unwrap_or(1), 1)?;
    at_least("memory_bytes_max", &memory_bytes_max.unwrap_or(1), 1)
}

/// Checks all settings of a node.
pub fn settings(settings: &Settings) -> Result<(), SettingsError> {
    members(settings)?;
    tuning(&settings.tuning)?;
    net_limits(&settings.net)
}

/// The pattern names every field, so that the compiler reports a new field without a check.
fn tuning(tuning: &Tuning) -> Result<(), SettingsError> {
    let Tuning {
        election_timeout_min: _, // `timings` checks the first four
        election_timeout_max: _,
        heartbeat: _,
        leases: _,
        request_timeout,
        persist_stall,
        scrub_interval: _, // with zero, the node scrubs without a pause; with a very long interval, it never finishes
        spin,
        segment_bytes: _, // `WalSettings::check` below
        log_memory_bytes_max,
        uncommitted_bytes_max,
        measure_stages: _,
    } = tuning;
    timings(tuning, SettingsSource::Program)?;
    at_least("request_timeout", request_timeout, TIME_MIN)?;
    at_least("persist_stall", persist_stall, TIME_MIN)?;
    within("spin", &spin.unwrap_or_default(), Duration::ZERO..=SPIN_MAX)?;
    at_least("log_memory_bytes_max", log_memory_bytes_max, 1)?;
    at_least("uncommitted_bytes_max", uncommitted_bytes_max, 1)?;
    tuning.wal_settings().check().map_err(SettingsError::SegmentSize)
}

/// The pattern names every field, so that the compiler reports a new field without a check.
fn net_limits(limits: &NetLimits) -> Result<(), SettingsError> {
    let NetLimits {
        connections_max,
        connection_buffered_bytes_max,
        buffered_bytes_max,
        jam_deadline: _, // with zero, the node closes clients as soon as the buffers are full
        connection_requests_max,
        requests_max,
        hello_deadline,
        reserve_hello_deadline: _, // with zero, no client can use a connection that is reserved for peers
        frame_deadline,
        write_deadline,
        linger_deadline: _, // with zero, the node closes a connection at once
        page_keys,
        encoded_bytes_target,
        read_chunk_bytes,
        turn_reads_max,
        turn_connections_max,
        turn_client_bytes_max,
        turn_connection_bytes_max,
        turn_peer_bytes_max,
        turn_accepts_max,
        turn_events_max,
        accept_retry,
        peer_credit_bytes_max,
        link_queue_bytes_max,
        link_write_deadline,
        dial_deadline,
        dial_backoff_min,
        dial_backoff_max,
    } = limits;
    within("connections_max", connections_max, 1..=CONNECTIONS_MAX)?;
    within("read_chunk_bytes", read_chunk_bytes, 1..=READ_CHUNK_BYTES_MAX)?;
    at_least("buffered_bytes_max", buffered_bytes_max, limits::SMALL_CLIENT_BYTES)?;
    for (name, count) in [
        ("connection_buffered_bytes_max", connection_buffered_bytes_max),
        ("connection_requests_max", connection_requests_max),
        ("requests_max", requests_max),
        ("page_keys", page_keys),
        ("encoded_bytes_target", encoded_bytes_target),
        ("turn_reads_max", turn_reads_max),
        ("turn_connections_max", turn_connections_max),
        ("turn_client_bytes_max", turn_client_bytes_max),
        ("turn_connection_bytes_max", turn_connection_bytes_max),
        ("turn_peer_bytes_max", turn_peer_bytes_max),
        ("turn_accepts_max", turn_accepts_max),
        ("turn_events_max", turn_events_max),
        ("peer_credit_bytes_max", peer_credit_bytes_max),
        ("link_queue_bytes_max", link_queue_bytes_max),
    ] {
        at_least(name, count, 1)?;
    }
    for (name, time) in [
        ("hello_deadline", hello_deadline),
        ("frame_deadline", frame_deadline),
        ("write_deadline", write_deadline),
        ("accept_retry", accept_retry),
        ("link_write_deadline", link_write_deadline),
        ("dial_deadline", dial_deadline),
    ] {
        at_least(name, time, TIME_MIN)?;
    }
    // The dialer doubles these times, which must not overflow.
    within("dial_backoff_min", dial_backoff_min, TIME_MIN..=TIME_MAX)?;
    within("dial_backoff_max", dial_backoff_max, TIME_MIN..=TIME_MAX)
}

fn within<T>(setting: impl Into<Setting>, value: &T, range: RangeInclusive<T>) -> Result<(), SettingsError>
where
    T: Copy + PartialOrd + Into<SettingValue>,
{
    if range.contains(value) {
        return Ok(());
    }
    let (least, most) = range.into_inner();
    Err(SettingsError::OutOfRange {
        setting: setting.into(),
        value: (*value).into(),
        least: least.into(),
        most: most.into(),
    })
}

fn at_least<T>(field: &'static str, value: &T, least: T) -> Result<(), SettingsError>
where
    T: Copy + PartialOrd + Into<SettingValue>,
{
    if *value >= least {
        return Ok(());
    }
    Err(SettingsError::TooSmall { setting: field.into(), value: (*value).into(), least: least.into() })
}

#[cfg(test)]
mod tests {
    use raftkv_base::NodeId;

    use super::*;
    use crate::node::settings::Leases;

    const MS: Duration = Duration::from_millis(1);

    fn node() -> Settings {
        let id = |id| NodeId::new(id).unwrap();
        Settings::new(id(1), "one:1".to_string(), vec![(id(2), "two:1".to_string())], "d1".into())
    }

    /// Changes the default settings with `change`, and expects an error that contains every word of `said`.
    fn refuses(change: impl FnOnce(&mut Settings), said: &[&str]) {
        let mut changed = node();
        change(&mut changed);
        let refusal = settings(&changed).expect_err(&format!("{said:?} should be refused")).with_field_names();
        assert!(said.iter().all(|said| refusal.contains(said)), "{said:?} is not all in: {refusal}");
    }

    #[test]
    fn the_defaults_can_work() {
        settings(&node()).unwrap();
        embedded(&EmbeddedSettings::default()).unwrap();
    }

    #[test]
    fn times_that_contradict_each_other_are_refused_with_both() {
        let min = |min| move |settings: &mut Settings| settings.tuning.election_timeout_min = min;
        refuses(min(400 * MS), &["election_timeout_min 400ms", "less than election_timeout_max 300ms"]);
        refuses(min(300 * MS), &["equal times would tie"]);
        refuses(min(MS), &["election_timeout_min 1ms", "at least 2ms"]);
        refuses(|settings| settings.tuning.heartbeat = 80 * MS, &["heartbeat 80ms must be 1ms to 75ms"]);
        refuses(|settings| settings.tuning.heartbeat = Duration::ZERO, &["heartbeat 0ns must be 1ms to 75ms"]);
        let leases = |promise, drift_percent| {
            let leases = Leases { promise, drift_percent };
            move |settings: &mut Settings| settings.tuning.leases = Some(leases)
        };
        refuses(leases(Some(50 * MS), 10), &["leases.promise 50ms", "more than heartbeat 50ms"]);
        refuses(leases(Some(Duration::MAX), 10), &["less than election_timeout_min 150ms"]);
        refuses(leases(None, 100), &["leases.drift_percent 100", "0 to 90"]);
    }

    #[test]
    fn zero_and_values_that_overflow_are_refused() {
        refuses(
            |settings| settings.tuning.election_timeout_max = Duration::MAX,
            &["election_timeout_max", "31536000s"],
        );
        refuses(|settings| settings.tuning.request_timeout = Duration::ZERO, &["request_timeout 0ns", "1ms or more"]);
        refuses(|settings| settings.tuning.persist_stall = Duration::ZERO, &["persist_stall"]);
        refuses(|settings| settings.tuning.spin = Some(Duration::MAX), &["spin", "100ms"]);
        refuses(|settings| settings.tuning.log_memory_bytes_max = 0, &["log_memory_bytes_max 0", "1 or more"]);
        refuses(|settings| settings.tuning.uncommitted_bytes_max = 0, &["uncommitted_bytes_max 0"]);
        refuses(|settings| settings.tuning.segment_bytes = 0, &["segment_bytes", "0 bytes", "multiple of 4096 from"]);
        refuses(|settings| settings.tuning.segment_bytes = u64::MAX, &["segment_bytes"]);
        refuses(|settings| settings.net.connections_max = usize::MAX, &["connections_max", "1 to"]);
        refuses(|settings| settings.net.turn_events_max = 0, &["turn_events_max 0"]);
        refuses(|settings| settings.net.dial_deadline = Duration::ZERO, &["dial_deadline 0ns"]);
        refuses(|settings| settings.net.buffered_bytes_max = 0, &["buffered_bytes_max 0"]);
    }

    #[test]
    fn a_limit_of_no_memory_is_refused() {
        more(&MoreSettings::default()).unwrap();
        let none = MoreSettings { data_bytes_max: Some(0), ..MoreSettings::default() };
        assert_eq!(more(&none).unwrap_err().with_field_names(), "data_bytes_max 0 is too small; use 1 or more");
        let none = MoreSettings { memory_bytes_max: Some(0), ..MoreSettings::default() };
        assert_eq!(more(&none).unwrap_err().with_field_names(), "memory_bytes_max 0 is too small; use 1 or more");
    }

    #[test]
    fn members_are_limited_and_distinct() {
        let peers = |ids: &[u32], host: &str| -> Vec<(NodeId, String)> {
            ids.iter().map(|id| (NodeId::new(*id).unwrap(), format!("{host}:{id}"))).collect()
        };
        refuses(|settings| settings.peers = peers(&[1], "two"), &["peer 1=two:1", "own id (id 1)"]);
        refuses(|settings| settings.peers = peers(&[2, 2], "two"), &["same id"]);
        refuses(|settings| settings.peers = peers(&[2, 3, 4, 5, 6, 7, 8], "h"), &["8 members, the limit is 7"]);
        refuses(|settings| settings.advertise = "two:1".to_string(), &["peer 2=two:1", "own address"]);
        for nodes in [0, 8] {
            let settings = EmbeddedSettings { nodes, ..EmbeddedSettings::default() };
            assert_eq!(
                embedded(&settings).unwrap_err().with_field_names(),
                format!("nodes {nodes} is out of range; use 1 to 7")
            );
        }
    }

    /// The options of the command line refuse some of these values, but programs may use them.
    #[test]
    fn settings_that_can_work_are_accepted() {
        let tuning = Tuning {
            heartbeat: 5 * MS,
            leases: Some(Leases { promise: Some(Duration::MAX), drift_percent: 0 }),
            election_timeout_min: Duration::from_secs(1),
            election_timeout_max: Duration::from_secs(3600),
            request_timeout: Duration::MAX,
            persist_stall: Duration::MAX,
            scrub_interval: Some(Duration::ZERO),
            spin: Some(Duration::ZERO),
            segment_bytes: 300 * 4096,
            log_memory_bytes_max: 1,
            uncommitted_bytes_max: 1,
            measure_stages: false,
        };
        embedded(&EmbeddedSettings { tuning, ..EmbeddedSettings::default() }).unwrap();
    }
}
