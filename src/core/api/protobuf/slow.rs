//! Slow requests, timelines, and the notes of peers about them. A newer node may know more kinds of spans, causes and
//! incidents. The decoders skip those, because these messages only explain.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment, NodeId, Revision};

use super::convert::{instance_from_proto, instance_to_proto, node_id};
use super::fitness::{fitness_report_from_proto, fitness_report_to_proto};
use super::frame::BadFrame;
use super::generated as proto;
use super::generated::peer_note::Note;
use super::members::{profile_from_proto, profile_to_proto};
use crate::monitoring::incident::{
    HistoryCursor, HistoryReport, Incident, IncidentKind, PeerNote, SnapshotPhase, StorageCapacity,
};
use crate::{Batch, Cause, ClientShare, PeakShare, SlowList, SlowRequest, Span, SpanKind, Timeline};

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn number_of(node: Option<NodeId>) -> u32 {
    node.map_or(0, NodeId::get)
}

pub fn timeline_to_proto(timeline: &Timeline) -> proto::Timeline {
    let span = |span: &Span| proto::Span {
        node: span.node.get(),
        kind: span.kind as u32,
        peer: number_of(span.peer),
        start_ns: nanos(span.start),
        took_ns: nanos(span.took),
    };
    proto::Timeline {
        took_ns: nanos(timeline.took),
        spans: timeline.spans.iter().map(span).collect(),
        majority_by: number_of(timeline.majority_by),
        batch: timeline.batch.map(|Batch { writes, bytes }| proto::Batch { writes, bytes }),
    }
}

pub fn timeline_from_proto(timeline: proto::Timeline) -> Timeline {
    let span = |span: proto::Span| {
        Some(Span {
            node: NodeId::new(span.node)?,
            kind: SpanKind::ALL.into_iter().find(|kind| *kind as u32 == span.kind)?,
            peer: NodeId::new(span.peer),
            start: Duration::from_nanos(span.start_ns),
            took: Duration::from_nanos(span.took_ns),
        })
    };
    Timeline {
        took: Duration::from_nanos(timeline.took_ns),
        spans: timeline.spans.into_iter().filter_map(span).collect(),
        majority_by: NodeId::new(timeline.majority_by),
        batch: timeline.batch.map(|proto::Batch { writes, bytes }| Batch { writes, bytes }),
    }
}

pub fn list_to_proto(list: &SlowList) -> proto::SlowList {
    let request = |slow: &SlowRequest| proto::SlowRequest {
        number: slow.number,
        arrived_ms: slow.arrived_ms,
        client: slow.client.clone(),
        user: slow.user.clone(),
        command: slow.command.clone(),
        key: slow.key.clone(),
        is_key_cut: slow.is_key_cut,
        requests: slow.requests,
        timeline: Some(timeline_to_proto(&slow.timeline)),
        cause: slow.cause as u32,
        cause_node: number_of(slow.cause_node),
        sentence: slow.sentence.clone(),
        is_settled: slow.is_settled,
    };
    let requests = list.requests.iter().map(request).collect();
    let shares = list.shares.iter().map(share_to_proto).collect();
    let peak = |peak: &PeakShare| proto::PeakShare { share: Some(share_to_proto(&peak.share)), peak_ms: peak.peak_ms };
    let peak_shares = list.peak_shares.iter().map(peak).collect();
    proto::SlowList { id: list.id.get(), threshold_ns: list.threshold.map(nanos), requests, shares, peak_shares }
}

fn share_to_proto(share: &ClientShare) -> proto::ClientShare {
    proto::ClientShare {
        user: share.user.clone(),
        address: share.address.clone(),
        permille: share.permille,
        cost_bytes_per_second: share.cost_bytes_per_second,
        protocol: share.protocol.clone(),
        usual_request: share.usual_request.clone(),
    }
}

fn share_from_proto(share: proto::ClientShare) -> ClientShare {
    ClientShare {
        user: share.user,
        address: share.address,
        permille: share.permille,
        cost_bytes_per_second: share.cost_bytes_per_second,
        protocol: share.protocol,
        usual_request: share.usual_request,
    }
}

pub fn list_from_proto(list: proto::SlowList) -> Result<SlowList, BadFrame> {
    let request = |slow: proto::SlowRequest| SlowRequest {
        number: slow.number,
        arrived_ms: slow.arrived_ms,
        client: slow.client,
        user: slow.user,
        command: slow.command,
        key: slow.key,
        is_key_cut: slow.is_key_cut,
        requests: slow.requests,
        timeline: slow.timeline.map(timeline_from_proto).unwrap_or_default(),
        cause: Cause::ALL.get(slow.cause as usize).copied().unwrap_or_default(),
        cause_node: NodeId::new(slow.cause_node),
        sentence: slow.sentence,
        is_settled: slow.is_settled,
    };
    let peak = |peak: proto::PeakShare| Some(PeakShare::new(share_from_proto(peak.share?), peak.peak_ms));
    Ok(SlowList {
        id: node_id("the id in a list of slow requests", list.id)?,
        threshold: list.threshold_ns.map(Duration::from_nanos),
        requests: list.requests.into_iter().map(request).collect(),
        shares: list.shares.into_iter().map(share_from_proto).collect(),
        peak_shares: list.peak_shares.into_iter().filter_map(peak).collect(),
    })
}

fn history_report_to_proto(report: &HistoryReport) -> proto::HistoryReport {
    proto::HistoryReport {
        capacity_bytes: report.capacity.bytes,
        is_limited_by_disk: report.capacity.is_limited_by_disk,
        oldest: report.oldest.0,
        plain_bytes: report.plain_bytes,
        stored_bytes: report.stored_bytes,
        wanted_oldest: report.wanted_oldest.0,
    }
}

fn history_report_from_proto(sent: Moment, report: proto::HistoryReport) -> HistoryReport {
    HistoryReport {
        sent,
        capacity: StorageCapacity { bytes: report.capacity_bytes, is_limited_by_disk: report.is_limited_by_disk },
        oldest: Revision(report.oldest),
        plain_bytes: report.plain_bytes,
        stored_bytes: report.stored_bytes,
        wanted_oldest: Revision(report.wanted_oldest),
    }
}

fn history_fetch_to_proto(sent: Moment, cursor: HistoryCursor, block: Option<Vec<u8>>) -> Note {
    let fetch = proto::HistoryFetch { after: cursor.after.0, skipped: cursor.skipped, block: block.map(Into::into) };
    Note::Incidents(proto::Incidents { sent_ns: sent.0, history_fetch: Some(fetch), ..Default::default() })
}

fn history_fetch_from_proto(sent: Moment, fetch: proto::HistoryFetch) -> PeerNote {
    let cursor = HistoryCursor { after: Revision(fetch.after), skipped: fetch.skipped };
    match fetch.block {
        Some(block) => PeerNote::HistoryBlock { sent, cursor, block: block.into() },
        None => PeerNote::HistoryWanted { sent, cursor },
    }
}

pub fn note_to_proto(note: &PeerNote) -> proto::PeerNote {
    let incident = |&Incident { kind, from, to, figure }: &Incident| proto::Incident {
        kind: kind as u32,
        from_ns: from.0,
        to_ns: to.0,
        figure,
    };
    let note = match note {
        PeerNote::Incidents { sent, incidents } => {
            let incidents = incidents.iter().map(incident).collect();
            Note::Incidents(proto::Incidents { sent_ns: sent.0, incidents, ..Default::default() })
        }
        PeerNote::SpaceAlarm { sent, wanted_bytes } => {
            let wanted_bytes = Some(*wanted_bytes);
            Note::Incidents(proto::Incidents { sent_ns: sent.0, wanted_bytes, ..Default::default() })
        }
        PeerNote::DataLimit { sent, bytes } => {
            Note::Incidents(proto::Incidents { sent_ns: sent.0, data_bytes_max: Some(*bytes), ..Default::default() })
        }
        PeerNote::FitnessReport(report) => Note::Incidents(proto::Incidents {
            sent_ns: report.sent.0,
            fitness_report: Some(fitness_report_to_proto(report)),
            ..Default::default()
        }),
        PeerNote::HistoryReport(report) => Note::Incidents(proto::Incidents {
            sent_ns: report.sent.0,
            history_report: Some(history_report_to_proto(report)),
            ..Default::default()
        }),
        PeerNote::HistoryWanted { sent, cursor } => history_fetch_to_proto(*sent, *cursor, None),
        PeerNote::HistoryBlock { sent, cursor, block } => history_fetch_to_proto(*sent, *cursor, Some(block.clone())),
        PeerNote::Profile(profile) => Note::Profile(profile_to_proto(profile)),
        PeerNote::Rejoin(instance) => Note::Rejoin(instance_to_proto(Some(*instance))),
        PeerNote::Trace { id } => Note::Trace(*id),
        PeerNote::Snapshot { sent, phase } => {
            let snapshot = Some(proto::SnapshotPhase {
                is_writing: *phase == SnapshotPhase::Writing,
                waiting_after: if let SnapshotPhase::Waiting { newest } = phase { Some(newest.0) } else { None },
            });
            Note::Incidents(proto::Incidents { sent_ns: sent.0, snapshot, ..Default::default() })
        }
        PeerNote::Traced { id, timeline } => {
            Note::Traced(proto::Traced { id: *id, timeline: Some(timeline_to_proto(timeline)) })
        }
    };
    proto::PeerNote { note: Some(note) }
}

pub fn note_from_proto(note: proto::PeerNote) -> Result<PeerNote, BadFrame> {
    let incident = |proto::Incident { kind, from_ns, to_ns, figure }| {
        let kind = IncidentKind::ALL.into_iter().find(|known| *known as u32 == kind)?;
        Some(Incident { kind, from: Moment(from_ns), to: Moment(to_ns), figure })
    };
    Ok(match note.note.ok_or_else(|| BadFrame::new("a note of a kind that this version does not know"))? {
        Note::Incidents(proto::Incidents { sent_ns, fitness_report: Some(report), .. }) => {
            PeerNote::FitnessReport(Box::new(fitness_report_from_proto(Moment(sent_ns), report)))
        }
        Note::Incidents(proto::Incidents { sent_ns, history_report: Some(report), .. }) => {
            PeerNote::HistoryReport(Box::new(history_report_from_proto(Moment(sent_ns), report)))
        }
        Note::Incidents(proto::Incidents { sent_ns, history_fetch: Some(fetch), .. }) => {
            history_fetch_from_proto(Moment(sent_ns), fetch)
        }
        Note::Incidents(proto::Incidents { sent_ns, wanted_bytes: Some(wanted_bytes), .. }) => {
            PeerNote::SpaceAlarm { sent: Moment(sent_ns), wanted_bytes }
        }
        Note::Incidents(proto::Incidents { sent_ns, data_bytes_max: Some(bytes), .. }) => {
            PeerNote::DataLimit { sent: Moment(sent_ns), bytes }
        }
        Note::Incidents(proto::Incidents { sent_ns, incidents, snapshot: None, .. }) => PeerNote::Incidents {
            sent: Moment(sent_ns),
            incidents: incidents.into_iter().filter_map(incident).collect(),
        },
        Note::Profile(profile) => PeerNote::Profile(Box::new(profile_from_proto(profile)?)),
        Note::Rejoin(instance) => PeerNote::Rejoin(
            instance_from_proto(&instance)?.ok_or_else(|| BadFrame::new("a rejoin without a directory"))?,
        ),
        Note::Trace(id) => PeerNote::Trace { id },
        Note::Incidents(proto::Incidents { sent_ns, snapshot: Some(snapshot), .. }) => {
            let phase = match snapshot.waiting_after {
                _ if snapshot.is_writing => SnapshotPhase::Writing,
                Some(newest) => SnapshotPhase::Waiting { newest: LogIndex(newest) },
                None => SnapshotPhase::Idle,
            };
            PeerNote::Snapshot { sent: Moment(sent_ns), phase }
        }
        Note::Traced(proto::Traced { id, timeline }) => {
            PeerNote::Traced { id, timeline: Box::new(timeline.map(timeline_from_proto).unwrap_or_default()) }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_without_turns_reads_a_snapshot_phase_as_a_note_without_incidents() {
        let mut sent = note_to_proto(&PeerNote::Snapshot { sent: Moment(7), phase: SnapshotPhase::Writing });
        let Some(Note::Incidents(known)) = &mut sent.note else {
            panic!("such a version closes the link for {sent:?}")
        };
        known.snapshot = None;
        assert_eq!(note_from_proto(sent).unwrap(), PeerNote::Incidents { sent: Moment(7), incidents: Vec::new() });
    }
}
