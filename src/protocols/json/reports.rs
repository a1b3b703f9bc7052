//! The facts about a node as JSON. Pure.

use std::time::Duration;

use raftkv_api::release::{Compatibility, why_hold_has_no_effect};
use raftkv_api::{
    ContinuousBackup, HistoryRetention, Latency, Percentiles, StageLatency, Status, StoredData, StoredSnapshot,
    TakenBackup,
};
use raftkv_base::{NodeId, whole_ms};
use serde_json::{Value, json};

use raftkv_health::next_step::has_data;

pub fn status_json(status: &Status) -> Value {
    let peers: Vec<Value> = status
        .peers
        .iter()
        .map(|peer| {
            json!({
                "id": peer.id.get(),
                "address": &*peer.address,
                "up": peer.down_because.is_empty(),
                "down_because": peer.down_because,
                "matched": peer.matched.map(|index| index.0),
                "counted": peer.counted,
            })
        })
        .collect();
    json!({
        "id": status.id.get(),
        "cluster": status.cluster,
        "role": status.role.as_str(),
        "term": status.term.0,
        "leader": status.leader.as_ref().map(|leader| json!({ "id": leader.id.get(), "address": &*leader.address })),
        "commit": status.commit.0,
        "applied": status.applied.0,
        "last": status.last.0,
        "has_data": has_data(status),
        "revision": status.revision.0,
        "keys": status.keys,
        "digest": format!("{:016x}", status.digest),
        "peers": peers,
        "version": status.version,
        "problems": status.problems,
        "scrub": json!({
            "passes": status.scrub.passes,
            "bytes_done": status.scrub.bytes_done,
            "bytes_total": status.scrub.bytes_total,
            "damaged": status.scrub.damaged,
        }),
        "holds_lease": status.holds_lease,
        "uptime_ms": u64::try_from(status.uptime.as_millis()).unwrap_or(u64::MAX),
    })
}

pub fn stages_json(latency: &Latency) -> Value {
    let stage = |said: &StageLatency| {
        json!({
            "stage": said.stage.name().replace(' ', "_"),
            "peer": said.peer.map(NodeId::get),
            "lately": percentiles_json(&said.lately),
            "total": percentiles_json(&said.total),
        })
    };
    latency.stages.iter().map(stage).collect()
}

fn percentiles_json(Percentiles { count, p50, p90, p99, p999, max }: &Percentiles) -> Value {
    let nanos = |length: &Duration| u64::try_from(length.as_nanos()).unwrap_or(u64::MAX);
    json!({
        "count": count,
        "p50_ns": nanos(p50),
        "p90_ns": nanos(p90),
        "p99_ns": nanos(p99),
        "p999_ns": nanos(p999),
        "max_ns": nanos(max),
    })
}

pub fn storage_json(storage: &StoredData) -> Value {
    let snapshot = storage.snapshot.map(|StoredSnapshot { index, revision, keys, bytes, taken_ms, .. }| {
        let taken_ms = Some(taken_ms).filter(|taken_ms| *taken_ms > 0);
        json!({ "index": index.0, "revision": revision.0, "keys": keys, "bytes": bytes, "taken_ms": taken_ms })
    });
    json!({
        "snapshot": snapshot,
        "backup": storage.backup.as_ref().map(backup_json),
        "continuous_backup": storage.continuous_backup.as_ref().map(continuous_backup_json),
        "certificate_expires_ms": storage.certificate_expires_ms,
        "log_bytes": storage.log_bytes,
        "last_term": storage.quorum.as_ref().map(|facts| facts.last_term.0),
        "disk_free": storage.disk_free,
        "disk_total": storage.disk_total,
        "data_bytes": storage.data_bytes,
        "data_bytes_max": Some(storage.data_bytes_max).filter(|bytes| *bytes > 0),
        "memory_bytes_max": storage.memory_bytes_max,
        "history_plain_bytes": storage.history.map(|history| history.plain_bytes),
        "history_bytes": storage.history.map(|history| history.stored_bytes),
        "history_bytes_max": storage.history.map(|history| history.stored_bytes_max),
        "history_retention": storage.history_retention.as_ref().map(retention_json),
        "progress": Value::from_iter(storage.progress.by_name()),
        "compatibility": storage.compatibility.as_ref().map(compatibility_json),
    })
}

pub fn compatibility_json(compatibility: &Compatibility) -> Value {
    let oldest_reader = compatibility.oldest_reader;
    let holds = compatibility.holders_by_release().into_iter().map(|(release, holders)| {
        let nodes = Vec::from_iter(holders.iter().map(|node| node.get()));
        let has_effect = why_hold_has_no_effect(release, oldest_reader).is_none();
        json!({ "release": release.to_string(), "nodes": nodes, "has_effect": has_effect })
    });
    json!({ "oldest_release": oldest_reader.to_string(), "holds": Value::from_iter(holds) })
}

fn retention_json(retention: &HistoryRetention) -> Value {
    json!({
        "oldest_revision": retention.oldest_revision.0,
        "oldest_date_ms": retention.oldest_date_ms,
        "plain_bytes_max": retention.plain_bytes_max,
        "limited_by": retention.limited_by.as_str(),
        "age_max_ms": retention.age_max.map(whole_ms),
        "revisions_max": retention.revisions_max,
    })
}

pub fn continuous_backup_json(backup: &ContinuousBackup) -> Value {
    json!({
        "running": backup.is_running(),
        "stopped_on_purpose": backup.is_stopped,
        "lag_ms": whole_ms(backup.lag),
        "since_poll_ms": whole_ms(backup.since_poll),
    })
}

pub fn backup_json(TakenBackup { index, revision, ended_ms, .. }: &TakenBackup) -> Value {
    json!({ "index": index.0, "revision": revision.0, "ended_ms": ended_ms })
}
