//! Checks the settings of a node before anything opens or starts. The command line, [`crate::node::Node`] and
//! [`crate::node::EmbeddedCluster`] use the same rules.
//!
//! An error is one sentence with the values and the way out. It uses the names of options for an operator, and the
//! names of fields for a programmer: see [`Audience`].
//!
//! These rules refuse only settings that can't work. Most options of `raftkv node` have narrower ranges in their own
//! units, and `src/program/cli/node/args/mod.rs` checks those.

use std::ops::RangeInclusive;
use std::time::Duration;

use raftkv_base::{NodeId, is_same_address, limits};
use raftkv_net::NetLimits;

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

/// The reader of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Knows the settings as options: `--heartbeat-ms 50`.
    Operator,
    /// Knows the settings as fields: `heartbeat 50ms`.
    Programmer,
}

/// The two names of a setting: its option and its field.
#[derive(Clone, Copy)]
struct Setting(&'static str, &'static str);

const ID: Setting = Setting("--id", "id");
const PEER: Setting = Setting("--peer", "peer");
const ELECTION_TIMEOUT_MIN: Setting = Setting("--election-timeout-min-ms", "election_timeout_min");
const ELECTION_TIMEOUT_MAX: Setting = Setting("--election-timeout-max-ms", "election_timeout_max");
const HEARTBEAT: Setting = Setting("--heartbeat-ms", "heartbeat");
const LEASE_PROMISE: Setting = Setting("--lease-promise-ms", "leases.promise");
const LEASE_DRIFT: Setting = Setting("--lease-drift-percent", "leases.drift_percent");

impl Audience {
    fn name(self, Setting(option, field): Setting) -> &'static str {
        match self {
            Audience::Operator => option,
            Audience::Programmer => field,
        }
    }

    fn time(self, time: Duration) -> String {
        match self {
            Audience::Operator => time.as_millis().to_string(),
            Audience::Programmer => format!("{time:?}"),
        }
    }

    fn setting(self, setting: Setting, time: Duration) -> String {
        format!("{} {}", self.name(setting), self.time(time))
    }

    fn within(self, setting: Setting, time: Duration, range: RangeInclusive<Duration>) -> Result<(), String> {
        if range.contains(&time) {
            return Ok(());
        }
        let (setting, least, most) = (self.setting(setting, time), self.time(*range.start()), self.time(*range.end()));
        Err(format!("{setting} is out of range; use {least} to {most}"))
    }
}

/// Checks the times of elections, heartbeats and leases, because they limit each other.
pub fn timings(tuning: &Tuning, audience: Audience) -> Result<(), String> {
    let Tuning { election_timeout_min: min, election_timeout_max: max, heartbeat, leases, .. } = tuning;
    elections(*min, *max, *heartbeat, audience)?;
    let longest = match audience {
        Audience::Operator => TIMEOUT_OPTION_MAX,
        Audience::Programmer => TIME_MAX,
    };
    audience.within(ELECTION_TIMEOUT_MAX, *max, TIME_MIN..=longest)?;
    let Some(leases) = leases else { return Ok(()) };
    within(audience.name(LEASE_DRIFT), &leases.drift_percent, LEASE_DRIFT_PERCENT)?;
    let Some(promise) = leases.promise else { return Ok(()) };
    if audience == Audience::Operator {
        // For programs, `Leases::promise` shortens a longer promise.
        audience.within(LEASE_PROMISE, promise, TIME_MIN..=limits::PROMISE_MAX)?;
    }
    lease_promise(leases.promise(*min), *heartbeat, *min, audience)
}

fn elections(min: Duration, max: Duration, heartbeat: Duration, audience: Audience) -> Result<(), String> {
    let shortest = audience.setting(ELECTION_TIMEOUT_MIN, min);
    if min >= max {
        return Err(format!(
            "{shortest} must be less than {}: each node draws a random time between them, and equal times would tie \
             every election",
            audience.setting(ELECTION_TIMEOUT_MAX, max)
        ));
    }
    if min < TIME_MIN * 2 {
        let least = audience.time(TIME_MIN * 2);
        return Err(format!("{shortest} must be at least {least}, so that two heartbeats have room in it"));
    }
    if !(TIME_MIN..=min / 2).contains(&heartbeat) {
        return Err(format!(
            "{} must be {} to {} (half of {shortest}), so that one lost heartbeat starts no election",
            audience.setting(HEARTBEAT, heartbeat),
            audience.time(TIME_MIN),
            audience.time(min / 2),
        ));
    }
    Ok(())
}

/// A promise must last until the next heartbeat renews it. It must end before a follower campaigns.
fn lease_promise(promise: Duration, heartbeat: Duration, min: Duration, audience: Audience) -> Result<(), String> {
    if heartbeat < promise && promise < min {
        return Ok(());
    }
    Err(format!(
        "{} must be more than {}, which renews it, and less than {}, so that it ends before the other nodes \
         replace a lost leader",
        audience.setting(LEASE_PROMISE, promise),
        audience.setting(HEARTBEAT, heartbeat),
        audience.setting(ELECTION_TIMEOUT_MIN, min),
    ))
}

/// Checks the number of members, and that each has its own id and address.
pub fn members(settings: &Settings, audience: Audience) -> Result<(), String> {
    let Settings { id, advertise, peers, .. } = settings;
    let (count, limit) = (peers.len() + 1, limits::CLUSTER_MEMBERS_MAX);
    if count > limit {
        let way_out = match audience {
            Audience::Operator => "name fewer with --peer",
            Audience::Programmer => "name fewer peers",
        };
        return Err(format!("{count} members, the limit is {limit}; {way_out}"));
    }
    let name = |(id, address): &(NodeId, String)| format!("{} {id}={address}", audience.name(PEER));
    for (at, peer) in peers.iter().enumerate() {
        let named = name(peer);
        if peer.0 == *id {
            let own = audience.name(ID);
            return Err(format!("{named} has this node's own id ({own} {id}); name only the others"));
        }
        if is_same_address(&peer.1, advertise) {
            return Err(format!("{named} has this node's own address; each member needs its own"));
        }
        for earlier in &peers[..at] {
            if earlier.0 == peer.0 {
                return Err(format!("{} and {named} have the same id; ids are unique", name(earlier)));
            }
            if is_same_address(&earlier.1, &peer.1) {
                return Err(format!("{} and {named} have the same address; one is wrong", name(earlier)));
            }
        }
    }
    Ok(())
}

/// Checks all settings of an embedded cluster.
pub fn embedded(settings: &EmbeddedSettings) -> Result<(), String> {
    within("nodes", &settings.nodes, 1..=limits::CLUSTER_MEMBERS_MAX as u32)?;
    tuning(&settings.tuning)
}

/// The pattern names every field, so that the compiler reports a new field without a check.
pub fn more(more: &MoreSettings) -> Result<(), String> {
    let MoreSettings {
        http_url: _,
        rescue_password: _,
        named_member: _,
        audit_sink: _,
        audit_scope: _,
        interpreter: _,
        tls: _,
        split_tls: _,
        tls_mode: _,
        leader_priority: _,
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
        join: _, // the client library says which address it can't use
    } = more;
    let threads_max = raftkv_base::limits::NET_THREADS_MAX;
    if !(1..=threads_max).contains(net_threads) {
        return Err(format!("net_threads is {net_threads}; use 1 to {threads_max}"));
    }
    at_least("data_bytes_max", &data_bytes_max.unwrap_or(1), 1)?;
    at_least("memory_bytes_max", &memory_bytes_max.unwrap_or(1), 1)
}

/// Checks all settings of a node.
pub fn settings(settings: &Settings) -> Result<(), String> {
    members(settings, Audience::Programmer)?;
    tuning(&settings.tuning)?;
    net_limits(&settings.net)
}

/// The pattern names every field, so that the compiler reports a new field without a check.
fn tuning(tuning: &Tuning) -> Result<(), String> {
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
    timings(tuning, Audience::Programmer)?;
    at_least("request_timeout", request_timeout, TIME_MIN)?;
    at_least("persist_stall", persist_stall, TIME_MIN)?;
    within("spin", &spin.unwrap_or_default(), Duration::ZERO..=SPIN_MAX)?;
    at_least("log_memory_bytes_max", log_memory_bytes_max, 1)?;
    at_least("uncommitted_bytes_max", uncommitted_bytes_max, 1)?;
    tuning.wal_settings().check().map_err(|error| format!("segment_bytes: {error}"))
}

/// The pattern names every field, so that the compiler reports a new field without a check.
fn net_limits(limits: &NetLimits) -> Result<(), String> {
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

fn within<T: PartialOrd + std::fmt::Debug>(field: &str, value: &T, range: RangeInclusive<T>) -> Result<(), String> {
    if range.contains(value) {
        return Ok(());
    }
    Err(format!("{field} {value:?} is out of range; use {:?} to {:?}", range.start(), range.end()))
}

fn at_least<T: PartialOrd + std::fmt::Debug>(field: &str, value: &T, least: T) -> Result<(), String> {
    if *value >= least {
        return Ok(());
    }
    Err(format!("{field} {value:?} is too small; use {least:?} or more"))
}

#[cfg(test)]
mod tests {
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
        let refusal = settings(&changed).expect_err(&format!("{said:?} should be refused"));
        assert!(said.iter().all(|said| refusal.contains(said)), "{said:?} is not all in: {refusal}");
    }

    #[test]
    fn the_defaults_can_work() {
        assert_eq!(settings(&node()), Ok(()));
        assert_eq!(embedded(&EmbeddedSettings::default()), Ok(()));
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
        assert_eq!(more(&MoreSettings::default()), Ok(()));
        let none = MoreSettings { data_bytes_max: Some(0), ..MoreSettings::default() };
        assert_eq!(more(&none), Err("data_bytes_max 0 is too small; use 1 or more".to_string()));
        let none = MoreSettings { memory_bytes_max: Some(0), ..MoreSettings::default() };
        assert_eq!(more(&none), Err("memory_bytes_max 0 is too small; use 1 or more".to_string()));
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
            assert_eq!(embedded(&settings), Err(format!("nodes {nodes} is out of range; use 1 to 7")));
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
        assert_eq!(embedded(&EmbeddedSettings { tuning, ..EmbeddedSettings::default() }), Ok(()));
    }
}
