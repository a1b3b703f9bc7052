//! The reports of a node about itself: its status, its latencies, its storage, and facts for a support archive.

use std::time::Duration;

use raftkv_base::{InstanceId, LogIndex, NodeId, Revision, Role, Stage, Term, whole_ms};

use super::convert::{instance_from_proto, instance_to_proto, node_id};
use super::frame::BadFrame;
use super::generated as proto;
use crate::access::{Quota, QuotaInfo};
use crate::cluster::release::{Compatibility, Release};
use crate::monitoring::health::{HealthReport, ProblemReport, Severity};
use crate::{
    ContinuousBackup, HandOver, HistoryLimitKind, HistoryRetention, HistorySize, Latency, Leader, OperationProgress,
    PeerStatus, Percentiles, PlacementStatus, QuorumFacts, QuotaSummary, Rejoin, Report, ScrubStatus, StageLatency,
    Status, StoredData, StoredSnapshot, TakenBackup,
};

pub fn status_to_proto(status: &Status) -> proto::Status {
    let peers = status.peers.iter().map(|peer| proto::PeerStatus {
        id: peer.id.get(),
        address: peer.address.to_string(),
        down_because: peer.down_because.clone(),
        matched: peer.matched.map(|index| index.0),
        counted: peer.counted,
    });
    proto::Status {
        id: status.id.get(),
        cluster: status.cluster.clone(),
        role: role_to_proto(status.role).into(),
        term: status.term.0,
        leader: status.leader.as_ref().map_or(0, |leader| leader.id.get()),
        leader_address: status.leader.as_ref().map_or_else(String::new, |leader| leader.address.to_string()),
        commit: status.commit.0,
        applied: status.applied.0,
        last: status.last.0,
        revision: status.revision.0,
        keys: status.keys,
        peers: peers.collect(),
        version: status.version.clone(),
        problems: status.problems.clone(),
        scrub: Some(scrub_to_proto(status.scrub)),
        digest: status.digest,
        holds_lease: status.holds_lease,
        uptime_ms: u64::try_from(status.uptime.as_millis()).unwrap_or(u64::MAX),
    }
}

pub fn status_from_proto(status: proto::Status) -> Result<Status, BadFrame> {
    let peers = status.peers.into_iter().map(|peer| {
        Ok(PeerStatus {
            id: node_id("a peer's id", peer.id)?,
            address: peer.address.into(),
            down_because: peer.down_because,
            matched: peer.matched.map(LogIndex),
            counted: peer.counted,
        })
    });
    Ok(Status {
        id: node_id("the id in a status", status.id)?,
        cluster: status.cluster,
        role: role_from_proto(status.role)?,
        term: Term(status.term),
        leader: NodeId::new(status.leader).map(|id| Leader { id, address: status.leader_address.into() }),
        commit: LogIndex(status.commit),
        applied: LogIndex(status.applied),
        last: LogIndex(status.last),
        revision: Revision(status.revision),
        keys: status.keys,
        digest: status.digest,
        peers: peers.collect::<Result<_, BadFrame>>()?,
        problems: status.problems,
        scrub: status.scrub.map_or(ScrubStatus::default(), scrub_from_proto),
        version: status.version,
        uptime: Duration::from_millis(status.uptime_ms),
        holds_lease: status.holds_lease,
    })
}

fn scrub_to_proto(ScrubStatus { passes, bytes_done, bytes_total, damaged }: ScrubStatus) -> proto::ScrubStatus {
    proto::ScrubStatus { passes, bytes_done, bytes_total, damaged }
}

fn scrub_from_proto(
    proto::ScrubStatus { passes, bytes_done, bytes_total, damaged }: proto::ScrubStatus,
) -> ScrubStatus {
    ScrubStatus { passes, bytes_done, bytes_total, damaged }
}

fn role_to_proto(role: Role) -> proto::Role {
    match role {
        Role::Follower => proto::Role::Follower,
        Role::PreCandidate => proto::Role::PreCandidate,
        Role::Candidate => proto::Role::Candidate,
        Role::Leader => proto::Role::Leader,
        Role::Uncounted => proto::Role::Uncounted,
    }
}

fn role_from_proto(number: i32) -> Result<Role, BadFrame> {
    match proto::Role::try_from(number) {
        Ok(proto::Role::Follower) => Ok(Role::Follower),
        Ok(proto::Role::PreCandidate) => Ok(Role::PreCandidate),
        Ok(proto::Role::Candidate) => Ok(Role::Candidate),
        Ok(proto::Role::Leader) => Ok(Role::Leader),
        Ok(proto::Role::Uncounted) => Ok(Role::Uncounted),
        Ok(proto::Role::Unspecified) | Err(_) => {
            Err(BadFrame::new(format!("role {number}, which this version does not know")))
        }
    }
}

pub fn latency_to_proto(latency: &Latency) -> proto::Latency {
    let stages = latency.stages.iter().map(|StageLatency { stage, peer, lately, total }| proto::StageLatency {
        stage: stage_to_proto(*stage).into(),
        peer: peer.map_or(0, NodeId::get),
        lately: Some(percentiles_to_proto(lately)),
        total: Some(percentiles_to_proto(total)),
    });
    proto::Latency { id: latency.id.get(), stages: stages.collect() }
}

/// Leaves out unknown stages, because a newer node may measure more.
pub fn latency_from_proto(latency: proto::Latency) -> Result<Latency, BadFrame> {
    let stages = latency.stages.into_iter().filter_map(|said| {
        let stage = stage_from_proto(said.stage)?;
        let percentiles = |said: Option<proto::Percentiles>| said.map(percentiles_from_proto).unwrap_or_default();
        let (lately, total) = (percentiles(said.lately), percentiles(said.total));
        Some(StageLatency { stage, peer: NodeId::new(said.peer), lately, total })
    });
    Ok(Latency { id: node_id("the id in a node's latencies", latency.id)?, stages: stages.collect() })
}

fn percentiles_to_proto(Percentiles { count, p50, p90, p99, p999, max }: &Percentiles) -> proto::Percentiles {
    let nanos = |length: &Duration| u64::try_from(length.as_nanos()).unwrap_or(u64::MAX);
    proto::Percentiles {
        count: *count,
        p50_ns: nanos(p50),
        p90_ns: nanos(p90),
        p99_ns: nanos(p99),
        p999_ns: nanos(p999),
        max_ns: nanos(max),
    }
}

fn percentiles_from_proto(said: proto::Percentiles) -> Percentiles {
    Percentiles {
        count: said.count,
        p50: Duration::from_nanos(said.p50_ns),
        p90: Duration::from_nanos(said.p90_ns),
        p99: Duration::from_nanos(said.p99_ns),
        p999: Duration::from_nanos(said.p999_ns),
        max: Duration::from_nanos(said.max_ns),
    }
}

fn stage_to_proto(stage: Stage) -> proto::Stage {
    match stage {
        Stage::Decode => proto::Stage::Decode,
        Stage::InboxWait => proto::Stage::InboxWait,
        Stage::AppendToDurable => proto::Stage::AppendToDurable,
        Stage::Fsync => proto::Stage::Fsync,
        Stage::SendToAck => proto::Stage::SendToAck,
        Stage::CommitToApply => proto::Stage::CommitToApply,
        Stage::ApplyToReply => proto::Stage::ApplyToReply,
    }
}

fn stage_from_proto(number: i32) -> Option<Stage> {
    Stage::ALL.into_iter().find(|stage| i32::from(stage_to_proto(*stage)) == number)
}

pub fn storage_to_proto(storage: &StoredData) -> proto::Storage {
    let StoredData {
        snapshot,
        backup,
        log_bytes,
        disk_free,
        disk_total,
        data_bytes,
        data_bytes_max,
        certificate_expires_ms,
        progress: OperationProgress { snapshot: writing, backup: reading, install, defragmentation },
        continuous_backup,
        ref leadership,
        ref rejoins,
        history,
        memory_bytes_max,
        ref quorum,
        history_retention,
        ref quotas,
        ref compatibility,
        ref health,
    } = *storage;
    let progress = Some(proto::Progress { snapshot: writing, backup: reading, install, defragmentation });
    let snapshot = snapshot.map(|StoredSnapshot { index, revision, keys, bytes, taken_ms }| proto::StoredSnapshot {
        index: index.0,
        revision: revision.0,
        keys,
        bytes,
        taken_ms,
    });
    let backup = backup.map(|TakenBackup { index, revision, ended_ms }| proto::TakenBackup {
        index: index.0,
        revision: revision.0,
        ended_ms,
    });
    proto::Storage {
        snapshot,
        backup,
        log_bytes,
        disk_free,
        disk_total,
        data_bytes,
        data_bytes_max,
        certificate_expires_ms,
        progress,
        continuous_backup: continuous_backup.map(|ContinuousBackup { since_poll, lag, is_stopped }| {
            proto::ContinuousBackup { since_poll_ms: whole_ms(since_poll), lag_ms: whole_ms(lag), is_stopped }
        }),
        leadership: leadership.as_ref().map(leadership_to_proto),
        memory_bytes_max,
        rejoins: rejoins.iter().map(rejoin_to_proto).collect(),
        quorum: quorum.as_ref().map(quorum_to_proto),
        history_retention: history_retention.map(retention_to_proto),
        quotas: quotas.as_ref().map(quotas_to_proto),
        compatibility: compatibility.as_ref().map(compatibility_to_proto),
        health: health.as_ref().map(health_to_proto),
        history: history.map(|HistorySize { plain_bytes, stored_bytes, stored_bytes_max }| proto::HistorySize {
            plain_bytes,
            stored_bytes,
            stored_bytes_max,
        }),
    }
}

pub fn storage_from_proto(said: &proto::Storage) -> StoredData {
    let proto::Storage {
        snapshot,
        backup,
        log_bytes,
        disk_free,
        disk_total,
        data_bytes,
        data_bytes_max,
        certificate_expires_ms,
        progress,
        continuous_backup,
        ref leadership,
        ref rejoins,
        history,
        memory_bytes_max,
        ref quorum,
        history_retention,
        ref quotas,
        ref compatibility,
        ref health,
    } = *said;
    let progress = progress.map_or_else(
        OperationProgress::default,
        |proto::Progress { snapshot, backup, install, defragmentation }| OperationProgress {
            snapshot,
            backup,
            install,
            defragmentation,
        },
    );
    let snapshot = snapshot.map(|proto::StoredSnapshot { index, revision, keys, bytes, taken_ms }| StoredSnapshot {
        index: LogIndex(index),
        revision: Revision(revision),
        keys,
        bytes,
        taken_ms,
    });
    let backup = backup.map(|proto::TakenBackup { index, revision, ended_ms }| TakenBackup {
        index: LogIndex(index),
        revision: Revision(revision),
        ended_ms,
    });
    StoredData {
        snapshot,
        backup,
        log_bytes,
        disk_free,
        disk_total,
        data_bytes,
        data_bytes_max,
        certificate_expires_ms,
        progress,
        continuous_backup: continuous_backup.map(|backup| ContinuousBackup {
            since_poll: Duration::from_millis(backup.since_poll_ms),
            lag: Duration::from_millis(backup.lag_ms),
            is_stopped: backup.is_stopped,
        }),
        leadership: leadership.as_ref().map(leadership_from_proto),
        memory_bytes_max,
        rejoins: rejoins.iter().filter_map(rejoin_from_proto).collect(),
        quorum: quorum.as_ref().map(quorum_from_proto),
        history_retention: history_retention.map(retention_from_proto),
        quotas: quotas.as_ref().map(quotas_from_proto),
        compatibility: compatibility.as_ref().and_then(compatibility_from_proto),
        health: health.as_ref().and_then(health_from_proto),
        history: history.map(|size| HistorySize::new(size.plain_bytes, size.stored_bytes, size.stored_bytes_max)),
    }
}

fn retention_to_proto(retention: HistoryRetention) -> proto::HistoryRetention {
    proto::HistoryRetention {
        oldest_revision: retention.oldest_revision.0,
        oldest_date_ms: retention.oldest_date_ms,
        plain_bytes_max: retention.plain_bytes_max,
        limited_by: retention.limited_by as u32,
        age_max_ms: retention.age_max.map(whole_ms),
        revisions_max: retention.revisions_max,
    }
}

fn retention_from_proto(said: proto::HistoryRetention) -> HistoryRetention {
    HistoryRetention {
        oldest_revision: Revision(said.oldest_revision),
        oldest_date_ms: said.oldest_date_ms,
        plain_bytes_max: said.plain_bytes_max,
        limited_by: HistoryLimitKind::ALL.get(said.limited_by as usize).copied().unwrap_or_default(),
        age_max: said.age_max_ms.map(Duration::from_millis),
        revisions_max: said.revisions_max,
    }
}

fn quotas_to_proto(summary: &QuotaSummary) -> proto::QuotaSummary {
    let usage = |QuotaInfo { prefix, quota, used }: &QuotaInfo| proto::QuotaUsage {
        prefix: prefix.clone(),
        bytes: used.bytes,
        bytes_max: quota.bytes,
        keys: used.keys,
        keys_max: quota.keys,
    };
    let fullest = summary.fullest.iter().map(usage).collect();
    proto::QuotaSummary { count: summary.count, nearly_full: summary.nearly_full, fullest }
}

fn quotas_from_proto(said: &proto::QuotaSummary) -> QuotaSummary {
    let usage = |said: &proto::QuotaUsage| QuotaInfo {
        prefix: said.prefix.clone(),
        quota: Quota { bytes: said.bytes_max, keys: said.keys_max },
        used: Quota { bytes: said.bytes, keys: said.keys },
    };
    QuotaSummary { count: said.count, nearly_full: said.nearly_full, fullest: said.fullest.iter().map(usage).collect() }
}

impl From<Release> for proto::Release {
    fn from(Release { major, minor, patch }: Release) -> proto::Release {
        proto::Release { major, minor, patch }
    }
}

impl From<proto::Release> for Release {
    fn from(proto::Release { major, minor, patch }: proto::Release) -> Release {
        Release { major, minor, patch }
    }
}

fn health_to_proto(health: &HealthReport) -> proto::Health {
    let problems = health.problems.iter().map(|problem| proto::Problem {
        code: problem.code.clone(),
        severity: problem.severity as u32,
        member: problem.member.map_or(0, NodeId::get),
        message: problem.message.clone(),
        next_step: problem.next_step.clone(),
    });
    proto::Health { node: health.node.get(), problems: problems.collect() }
}

fn health_from_proto(health: &proto::Health) -> Option<HealthReport> {
    let problems = health.problems.iter().map(|problem| ProblemReport {
        code: problem.code.clone(),
        severity: Severity::ALL.get(problem.severity as usize).copied().unwrap_or(Severity::Critical),
        member: NodeId::new(problem.member),
        message: problem.message.clone(),
        next_step: problem.next_step.clone(),
    });
    Some(HealthReport { node: NodeId::new(health.node)?, problems: problems.collect() })
}

fn compatibility_to_proto(Compatibility { oldest_reader, holds }: &Compatibility) -> proto::Compatibility {
    let hold =
        |&(node, release): &(NodeId, Release)| proto::MemberHold { node: node.get(), release: Some(release.into()) };
    proto::Compatibility { oldest_reader: Some((*oldest_reader).into()), holds: holds.iter().map(hold).collect() }
}

fn compatibility_from_proto(said: &proto::Compatibility) -> Option<Compatibility> {
    let hold = |hold: &proto::MemberHold| Some((NodeId::new(hold.node)?, hold.release?.into()));
    Some(Compatibility {
        oldest_reader: said.oldest_reader?.into(),
        holds: said.holds.iter().filter_map(hold).collect(),
    })
}

fn rejoin_to_proto(rejoin: &Rejoin) -> proto::Rejoin {
    proto::Rejoin { node: rejoin.node.get(), age_ms: whole_ms(rejoin.age) }
}

fn rejoin_from_proto(said: &proto::Rejoin) -> Option<Rejoin> {
    Some(Rejoin::new(NodeId::new(said.node)?, Duration::from_millis(said.age_ms)))
}

fn quorum_to_proto(facts: &QuorumFacts) -> proto::QuorumFacts {
    let numbers = |ids: &[NodeId]| ids.iter().map(|id| id.get()).collect();
    let member_directory = |(node, directory): (&NodeId, &InstanceId)| proto::MemberDirectory {
        node: node.get(),
        directory: instance_to_proto(Some(*directory)),
    };
    proto::QuorumFacts {
        last_term: facts.last_term.0,
        voters: numbers(&facts.voters),
        outgoing_voters: numbers(&facts.outgoing_voters),
        rejoining_voters: numbers(&facts.rejoining_voters),
        has_history_conflict: facts.has_history_conflict,
        runs_as_etcd: facts.runs_as_etcd,
        directory: instance_to_proto(facts.directory),
        member_directories: facts.member_directories.iter().map(member_directory).collect(),
    }
}

fn quorum_from_proto(said: &proto::QuorumFacts) -> QuorumFacts {
    let ids = |numbers: &[u32]| numbers.iter().copied().filter_map(NodeId::new).collect();
    let directory = |bytes: &[u8]| instance_from_proto(bytes).ok().flatten();
    let member_directory = |said: &proto::MemberDirectory| NodeId::new(said.node).zip(directory(&said.directory));
    QuorumFacts {
        last_term: Term(said.last_term),
        voters: ids(&said.voters),
        outgoing_voters: ids(&said.outgoing_voters),
        rejoining_voters: ids(&said.rejoining_voters),
        has_history_conflict: said.has_history_conflict,
        runs_as_etcd: said.runs_as_etcd,
        directory: directory(&said.directory),
        member_directories: said.member_directories.iter().filter_map(member_directory).collect(),
    }
}

fn leadership_to_proto(leadership: &PlacementStatus) -> proto::PlacementStatus {
    let hand_over = |last: &HandOver| proto::HandOver {
        to: last.to.get(),
        age_ms: whole_ms(last.age),
        reason: last.reason.clone(),
    };
    proto::PlacementStatus {
        priority: leadership.priority,
        are_priorities_suspended: leadership.are_priorities_suspended,
        back_off_ms: whole_ms(leadership.back_off),
        last_hand_over: leadership.last_hand_over.as_ref().map(hand_over),
    }
}

fn leadership_from_proto(said: &proto::PlacementStatus) -> PlacementStatus {
    let hand_over = |last: &proto::HandOver| {
        Some(HandOver::new(NodeId::new(last.to)?, Duration::from_millis(last.age_ms), last.reason.clone()))
    };
    PlacementStatus {
        priority: said.priority,
        are_priorities_suspended: said.are_priorities_suspended,
        back_off: Duration::from_millis(said.back_off_ms),
        last_hand_over: said.last_hand_over.as_ref().and_then(hand_over),
    }
}

pub fn report_to_proto(report: &Report) -> proto::Report {
    let facts = report.facts.iter().map(|(name, value)| proto::Fact { name: name.clone(), value: value.clone() });
    proto::Report { facts: facts.collect(), log: report.log.clone() }
}

pub fn report_from_proto(said: proto::Report) -> Report {
    Report { facts: said.facts.into_iter().map(|fact| (fact.name, fact.value)).collect(), log: said.log }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_this_version_does_not_know_is_left_out() {
        let known = proto::StageLatency { stage: proto::Stage::Fsync.into(), ..proto::StageLatency::default() };
        let unknown = [0, -1, 8, i32::MAX].map(|stage| proto::StageLatency { stage, ..known });
        let said = proto::Latency { id: 7, stages: unknown.into_iter().chain([known]).collect() };
        let latency = latency_from_proto(said).unwrap();
        let (peer, lately, total) = (None, Percentiles::default(), Percentiles::default());
        assert_eq!(latency.stages, [StageLatency { stage: Stage::Fsync, peer, lately, total }]);
        assert!(latency_from_proto(proto::Latency::default()).is_err(), "no node has the id 0");
    }
}
