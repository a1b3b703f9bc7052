//! The answer to `INFO`. It has only the fields whose values are true for a node.

use raftkv_api::access::Home;
use raftkv_api::redis::DATABASES;
use raftkv_api::{KeyRange, Outcome, Status};

use super::databases::{MARKER_KEY, Scope};
use super::server::REDIS_VERSION;
use super::table::ReportInput;
use crate::host::{NodeFigures, UserHost};
use crate::resp::value::RespValue;

pub fn info(ReportInput { host, scope, outcome, arguments, .. }: ReportInput) -> Result<RespValue, RespValue> {
    let Outcome::Status(status) = outcome else { return Err(RespValue::unexpected()) };
    let uptime_s = status.uptime.as_secs();
    let server = format!("redis_version:{REDIS_VERSION}\nredis_mode:standalone\nuptime_in_seconds:{uptime_s}\n");
    let figures = host.node.figures(host.user.identity.caller);
    let mut sections = vec![("Server", server)];
    if let Some(figures) = figures {
        sections.extend(of_figures(figures));
    }
    sections.extend([
        ("Persistence", "loading:0\naof_enabled:1\n".into()),
        ("Replication", "role:master\nconnected_slaves:0\n".into()),
        ("Cluster", "cluster_enabled:0\n".into()),
        ("Raftkv", of_status(status)),
        // The status shows 0 keys to a user who may not know their number. Such a user gets no counts here either.
        ("Keyspace", if status.keys > 0 { keyspace(host, scope) } else { String::new() }),
    ]);
    let is_named = |name: &str| arguments.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = arguments.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = sections
        .into_iter()
        .filter(|(name, _)| wants_all || is_named(name))
        .map(|(name, lines)| format!("# {name}\n{lines}"));
    Ok(RespValue::Verbatim(wanted.collect::<Vec<_>>().join("\n").replace('\n', "\r\n")))
}

fn of_figures(figures: NodeFigures) -> [(&'static str, String); 3] {
    let NodeFigures { data_bytes, history_bytes, clients, clients_total, requests_total } = figures;
    let used_bytes = data_bytes + history_bytes;
    let used = format!("used_memory:{used_bytes}\nused_memory_human:{:.2}M\n", used_bytes as f64 / 1048576.0);
    let totals = format!("total_connections_received:{clients_total}\ntotal_commands_processed:{requests_total}\n");
    [
        ("Clients", format!("connected_clients:{clients}\nblocked_clients:0\n")),
        ("Memory", format!("{used}used_memory_dataset:{data_bytes}\nmaxmemory_policy:noeviction\n")),
        ("Stats", totals + "evicted_keys:0\n"),
    ]
}

fn of_status(Status { version, id, role, leader, revision, .. }: &Status) -> String {
    let (role, leader) = (role.as_str(), leader.as_ref().map_or("", |leader| &leader.address));
    format!(
        "raftkv_version:{version}\nraftkv_id:{id}\nraftkv_role:{role}\nraftkv_leader:{leader}\nraftkv_revision:{revision}\n"
    )
}

/// One line for each database with keys. Clients need the field `avg_ttl`. It is 0, as in a Redis without an estimate.
fn keyspace(host: &UserHost, scope: &Scope) -> String {
    let key_prefix = Home(host.whole_key_prefix(scope));
    let count = |mut range: KeyRange| {
        key_prefix.enter_range(&mut range);
        host.node.count(&range)
    };
    let has_marker_key = scope.is_confined() || count(KeyRange::key(MARKER_KEY)).0 > 0;
    let line_of = |database| {
        let (keys, expiring) = count(Scope::range_of(database, has_marker_key));
        (keys > 0).then(|| format!("db{database}:keys={keys},expires={expiring},avg_ttl=0\n"))
    };
    let databases = if has_marker_key { DATABASES } else { 1 };
    (0..databases).filter_map(line_of).collect()
}
