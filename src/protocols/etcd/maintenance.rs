//! The short methods of the service Maintenance, and gRPC's probe. As in etcd, they need no leader.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::Privilege;
use raftkv_api::{KeyRange, Order, Outcome, Request, StoredData};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{Moment, Revision};
use raftkv_interthread::quota::QuotaUsage;
use raftkv_kv::{RangeWalk, Version, View};

use crate::access::{ReadNeeds, require_root};
use crate::messages::etcdserverpb::alarm_request::AlarmAction;
use crate::messages::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentResponse, HashKvRequest, HashKvResponse,
    HashResponse, StatusResponse,
};
use crate::messages::grpc_health_v1::health_check_response::ServingStatus;
use crate::messages::grpc_health_v1::{HealthCheckRequest, HealthCheckResponse};
use crate::methods::request;
use crate::state::SlicedRead;
use crate::status::{CallError, Code};
use crate::step::{Answer, Context, Continuation, HandlerStep, StepResult, WakeOn, ask, revision_of, wait};

/// The version of etcd that the node reports. Kubernetes turns features on by it, and kubeadm refuses an old one.
pub const ETCD_VERSION: &str = "3.6.0";
/// A slice of a hash ends after this many bytes of values.
const HASHED_BYTES_MAX: usize = 1024 * 1024;
/// How long a call waits for the end of the alarm that it has disarmed.
const DISARM_TIME_MAX: Duration = Duration::from_secs(1);

/// A node that can't report its storage still reports the rest.
fn with_storage(then: impl Continuation<StoredData>) -> StepResult {
    let on_answer = |answer: Answer, cx: &mut Context<'_>| match answer {
        Ok(Outcome::Storage(stored)) => then(*stored, cx),
        _ => then(StoredData::default(), cx),
    };
    Ok(HandlerStep::AskAsNode(Request::Storage, Box::new(on_answer)))
}

fn active_alarms(cx: &Context<'_>) -> impl Iterator<Item = AlarmType> + use<> {
    [(cx.node.is_full(), AlarmType::Nospace), (cx.node.is_diverged(), AlarmType::Corrupt)]
        .into_iter()
        .filter_map(|(is_active, alarm)| is_active.then_some(alarm))
}

/// Only a user who may monitor learns the size of the data.
///
/// Installers take any entry of `errors` for a failed member. So that list has only etcd's entries, and none of the node's problems.
pub(crate) fn status(cx: &mut Context<'_>) -> StepResult {
    let may_monitor = cx.enforce(&ReadNeeds::Privilege("read the figures of the storage", Privilege::Monitor)).is_ok();
    let report = move |stored: StoredData| {
        ask(Request::Status, move |answer, cx| {
            let Outcome::Status(status) = answer? else { return Err(CallError::unexpected()) };
            let leaderless = status.leader.is_none().then(|| "etcdserver: no leader".to_string());
            let alarms =
                active_alarms(cx).map(|alarm| format!("memberID:{} alarm:{} ", status.id, alarm.as_str_name()));
            let quota = cx.node.quota().usage().filter(|_| may_monitor);
            let usage =
                quota.unwrap_or(QuotaUsage { used_bytes: stored.data_bytes, limit_bytes: stored.data_bytes_max });
            // etcd's database is never empty, so its clients rely on these fields.
            let size = usage.used_bytes.max(1).cast_signed();
            let for_gateway = StatusResponse {
                header: cx.header(status.revision.max(cx.node.known_revision()).max(Revision(1))),
                version: ETCD_VERSION.to_string(),
                db_size: size,
                leader: status.leader.as_ref().map_or(0, |leader| leader.id.get().into()),
                raft_index: status.commit.0,
                raft_term: status.term.0,
                raft_applied_index: status.applied.0,
                errors: leaderless.into_iter().chain(alarms).collect(),
                db_size_in_use: size,
                is_learner: cx.node.members().is_listed_as_learner(status.id),
                ..StatusResponse::default()
            };
            // The released gateway lacks the other fields.
            if cx.is_gateway() && quota.is_none() {
                return cx.finish(&for_gateway);
            }
            let storage_version = ETCD_VERSION.to_string();
            let db_size_quota = usage.limit_bytes.cast_signed();
            cx.finish(&StatusResponse { storage_version, db_size_quota, ..for_gateway })
        })
    };
    if may_monitor { with_storage(move |stored, _| report(stored)) } else { report(StoredData::default()) }
}

/// An alarm follows the state of the node, so no client can raise it. Only the alarm of a quota can be disarmed.
pub(crate) fn alarm(cx: &mut Context<'_>) -> StepResult {
    let asked: AlarmRequest = request(cx)?;
    if asked.action != AlarmAction::Get as i32 {
        require_root("change the alarms", cx)?;
    }
    if asked.action == AlarmAction::Activate as i32 {
        let message = "raftkv raises and clears its alarms by itself; raftkv status shows the problems of all nodes";
        return Err(CallError::new(Code::Unimplemented, message));
    }
    let is_disarm = asked.action == AlarmAction::Deactivate as i32 && asked.alarm == AlarmType::Nospace as i32;
    if is_disarm && cx.node.is_full() && cx.node.quota().usage().is_some() {
        cx.node.quota().request_disarm();
        let alarm = AlarmMember { member_id: asked.member_id, alarm: asked.alarm };
        return await_disarm(alarm, cx.node.now() + DISARM_TIME_MAX, cx);
    }
    let alarms = active_alarms(cx)
        .filter(|_| asked.action == AlarmAction::Get as i32)
        .map(|alarm| AlarmMember { member_id: cx.node.header().member_id, alarm: alarm.into() })
        .collect();
    cx.finish(&AlarmResponse { header: cx.header(cx.local_revision()), alarms })
}

/// The answer lists the alarm only if it has ended. A full disk keeps it raised, and so do further refused puts.
fn await_disarm(alarm: AlarmMember, deadline: Moment, cx: &mut Context<'_>) -> StepResult {
    let has_ended = !cx.node.is_full();
    if has_ended || cx.node.now() >= deadline {
        let alarms = Vec::from_iter(has_ended.then_some(alarm));
        return cx.finish(&AlarmResponse { header: cx.header(cx.local_revision()), alarms });
    }
    wait(WakeOn::Pause, move |cx| await_disarm(alarm, deadline, cx))
}

pub(crate) fn defragment(cx: &mut Context<'_>) -> StepResult {
    require_root("defragment", cx)?;
    cx.finish(&DefragmentResponse { header: cx.header(cx.local_revision()) })
}

/// A checksum of all keys at one revision.
struct Hashing {
    at: Option<Revision>,
    /// The current revision and the last compaction, at the first slice.
    begun: Option<(Revision, Option<Revision>)>,
    rest: KeyRange,
    hasher: crc32fast::Hasher,
}

impl Hashing {
    fn at(at: Option<Revision>) -> Hashing {
        Hashing { at, begun: None, rest: KeyRange::default(), hasher: crc32fast::Hasher::new() }
    }
}

impl SlicedRead for Hashing {
    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Privilege("hash all keys", Privilege::Root)
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        let at = *self.at.get_or_insert(view.revision());
        self.begun.get_or_insert((view.revision(), view.compacted()));
        view.check_uncompacted(at)?;
        let (hasher, mut bytes) = (&mut self.hasher, 0);
        let add = |version: Version<'_>, visits: &mut usize| -> Result<bool, CallError> {
            if bytes >= HASHED_BYTES_MAX {
                return Ok(false);
            }
            let record = view.plain(version, visits)?;
            let parts = record.parts();
            bytes += parts.value.len();
            let [key_bytes, value_bytes] = [parts.key, parts.value].map(|bytes| bytes.len() as u64);
            for number in [key_bytes, value_bytes, parts.create_revision.0, parts.mod_revision.0, parts.version] {
                hasher.update(&number.to_be_bytes());
            }
            hasher.update(parts.key);
            hasher.update(parts.value);
            Ok(true)
        };
        let walk = RangeWalk { range: &self.rest, order: Order::Ascending, earliest: at };
        let Some(next) = view.walk(walk, |_| at, visits, add)? else { return Ok(true) };
        // A slice of a few large values takes as long as any other.
        *visits = SCAN_VISITS_MAX.max(*visits);
        self.rest.start = Bytes::copy_from_slice(next);
        Ok(false)
    }
}

pub(crate) fn hash(cx: &mut Context<'_>) -> StepResult {
    Hashing::at(None).run(Revision::ZERO, cx, |hashing, cx| {
        let Hashing { at, hasher, .. } = hashing?;
        cx.finish(&HashResponse { header: cx.header(at.unwrap_or_default()), hash: hasher.finalize() })
    })
}

pub(crate) fn hash_kv(cx: &mut Context<'_>) -> StepResult {
    let HashKvRequest { revision } = request(cx)?;
    Hashing::at(revision_of(revision)).run(Revision::ZERO, cx, |hashing, cx| {
        let Hashing { at, begun, hasher, .. } = hashing?;
        let (current, compacted) = begun.unwrap_or_default();
        cx.finish(&HashKvResponse {
            header: cx.header(current),
            hash: hasher.finalize(),
            compact_revision: compacted.map_or(-1, |revision| revision.0.cast_signed()),
            hash_revision: at.unwrap_or_default().0.cast_signed(),
        })
    })
}

/// The answer shows that the consensus thread runs. A node without a leader counts as healthy, or Kubernetes would restart it.
pub(crate) fn check_health(cx: &mut Context<'_>) -> StepResult {
    let HealthCheckRequest { service } = request(cx)?;
    if !service.is_empty() {
        return Err(CallError::new(Code::NotFound, "unknown service"));
    }
    let on_answer = |answer: Answer, cx: &mut Context<'_>| {
        answer?;
        cx.finish(&HealthCheckResponse { status: ServingStatus::Serving.into() })
    };
    Ok(HandlerStep::AskAsNode(Request::Status, Box::new(on_answer)))
}

/// The status changes only when the node stops, which ends the call.
pub(crate) fn watch_health(cx: &mut Context<'_>) -> StepResult {
    fn idle(cx: &mut Context<'_>) -> StepResult {
        cx.call.inbox.clear();
        wait(WakeOn::Sweep, idle)
    }
    let HealthCheckRequest { service } = request(cx)?;
    let status = if service.is_empty() { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
    cx.send(&HealthCheckResponse { status: status.into() });
    idle(cx)
}
