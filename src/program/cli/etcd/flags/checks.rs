//! Decides whether the flags can start a node: by the effects in the table, and by etcd's own rules.

use std::net::IpAddr;

use raftkv_disk::{DataDir, TakeoverDirectory};

use super::table::Effect;
use super::values::Kind;
use super::{CHECKED, Flags, row, values};

const ELECTION_TIMEOUT_MS_MAX: i64 = 50_000;
const HEARTBEATS_PER_ELECTION_MIN: i64 = 5;

/// Returns the warnings for the log.
pub fn check(flags: &Flags) -> Result<Vec<String>, String> {
    let ignored = effects(flags)?;
    urls(flags)?;
    timings(flags)?;
    Ok([flags.warnings.clone(), ignored, doubtful_names(flags), local_urls(flags)].concat())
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
            Effect::RefusedWithoutData(_) if flag.is_neutral(value) => {}
            Effect::RefusedWithoutData(_) if has_data(flags) => {
                lines.push(format!("{source} is ignored: the data directory names the members"));
            }
            Effect::RefusedWithoutData(why) => {
                return Err(format!("{source} can't take effect: {why}"));
            }
        }
    }
    Ok(lines)
}

/// Whether the data directory has raftkv's data, or etcd's.
fn has_data(flags: &Flags) -> bool {
    // A refused directory counts as one with data, so that the start reports the directory and not the flag.
    TakeoverDirectory::examine(&flags.data_dir(), None)
        .map_or(true, |directory| DataDir::has_log(directory.path()) || directory.database_folder().is_some())
}

/// etcd does not apply this rule to a file.
pub(super) fn advertised_clients(flags: &Flags) -> Result<(), String> {
    let is_advertised = flags.is_given("advertise-client-urls") || flags.without_urls.contains("advertise-client-urls");
    if flags.is_given("listen-client-urls") && !is_advertised && !matches!(flags.text("proxy"), "on" | "readonly") {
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

/// Returns a line for each list of allowed names that hardly means what its author wanted.
fn doubtful_names(flags: &Flags) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, given) in flags.given.iter().filter(|(name, _)| matches!(row(name).kind, Kind::Names | Kind::Hosts)) {
        let items = flags.list(name);
        if items.is_empty() {
            lines.push(format!("{} is empty, and so restricts nobody, as in etcd 3.4", given.source));
        } else if let Some(item) = items.iter().find(|item| item.is_empty() || item.trim() != **item) {
            lines.push(format!("{} has the name {item:?}, which counts exactly as written, as in etcd", given.source));
        }
    }
    lines
}

/// Returns a line for each default URL that etcd would replace by the address of the machine's default route.
fn local_urls(flags: &Flags) -> Vec<String> {
    let mut lines = Vec::new();
    for (listened, advertised) in
        [("listen-client-urls", "advertise-client-urls"), ("listen-peer-urls", "initial-advertise-peer-urls")]
    {
        let default = row(advertised).default;
        if flags.text(advertised) == default && flags.urls(listened).first().is_some_and(|url| url.host() == "0.0.0.0")
        {
            lines.push(format!(
                "--{advertised} is {default}, which other machines can't reach. Unlike etcd, raftkv does not replace it \
                 by an address of this machine; name one"
            ));
        }
    }
    lines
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
