//! Decides whether the flags can start a node: by the effects in the table, and by etcd's own rules.

use std::net::IpAddr;

use raftkv_disk::DataDir;

use super::table::Effect;
use super::{CHECKED, Flags, row, values};

const ELECTION_TIMEOUT_MS_MAX: i64 = 50_000;
const HEARTBEATS_PER_ELECTION_MIN: i64 = 5;

/// Returns the warnings for the log.
pub fn check(flags: &Flags) -> Result<Vec<String>, String> {
    let ignored = effects(flags)?;
    urls(flags)?;
    timings(flags)?;
    Ok([flags.warnings.clone(), ignored].concat())
}

/// Returns one line for each ignored flag. No line has a value, because some values are secrets.
fn effects(flags: &Flags) -> Result<Vec<String>, String> {
    let given = flags.given.iter().map(|(name, given)| (row(name), given.value.as_str(), given.source.clone()));
    let gates = values::gates(flags.text("feature-gates")).expect(CHECKED);
    let gates = gates.into_iter().map(|(gate, value)| (gate, value, format!("the feature gate {}", gate.name)));
    let mut lines = Vec::new();
    for (flag, value, source) in given.chain(gates) {
        match flag.effect {
            Effect::Applied(_) => {}
            Effect::Ignored(why) => lines.push(format!("{source} is ignored: {why}")),
            Effect::Refused(_) | Effect::RefusedWithoutData(_) if flag.is_neutral(value) => {}
            Effect::RefusedWithoutData(_) if has_data(flags) => {
                lines.push(format!("{source} is ignored: the data directory names the members"));
            }
            Effect::Refused(why) | Effect::RefusedWithoutData(why) => {
                return Err(format!("{source} can't take effect: {why}"));
            }
        }
    }
    Ok(lines)
}

/// Whether the data directory has raftkv's data, or etcd's.
fn has_data(flags: &Flags) -> bool {
    let data_dir = flags.data_dir();
    DataDir::has_log(&data_dir)
        || ["member", "member/before-raftkv"].iter().any(|folder| data_dir.join(folder).join("snap/db").is_file())
}

/// etcd does not apply this rule to a file.
pub(super) fn advertised_clients(flags: &Flags) -> Result<(), String> {
    if flags.is_given("listen-client-urls") && !flags.is_given("advertise-client-urls") && flags.text("proxy") == "off"
    {
        return Err("--advertise-client-urls is required when --listen-client-urls is set explicitly".to_string());
    }
    Ok(())
}

fn urls(flags: &Flags) -> Result<(), String> {
    for name in ["listen-peer-urls", "listen-client-urls", "initial-advertise-peer-urls", "advertise-client-urls"] {
        if flags.urls(name).is_empty() {
            return Err(format!("--{name} needs a URL, such as {}", row(name).default));
        }
    }
    for name in ["listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"] {
        for url in flags.urls(name) {
            if !url.scheme.is_unix() && url.host() != "localhost" && url.host().parse::<IpAddr>().is_err() {
                return Err(format!("--{name}: expected IP in URL for binding ({url})"));
            }
        }
    }
    Ok(())
}

fn timings(flags: &Flags) -> Result<(), String> {
    let heartbeat_ms = flags.number("heartbeat-interval");
    let election_ms = flags.number("election-timeout");
    if heartbeat_ms == 0 {
        return Err("--heartbeat-interval must be at least 1 ms".to_string());
    }
    if election_ms / HEARTBEATS_PER_ELECTION_MIN < heartbeat_ms {
        return Err(format!(
            "--election-timeout {election_ms} must be at least {HEARTBEATS_PER_ELECTION_MIN} times --heartbeat-interval {heartbeat_ms}"
        ));
    }
    if election_ms > ELECTION_TIMEOUT_MS_MAX {
        return Err(format!("--election-timeout {election_ms} is too long; use at most {ELECTION_TIMEOUT_MS_MAX} ms"));
    }
    Ok(())
}
