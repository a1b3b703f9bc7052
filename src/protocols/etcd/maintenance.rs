//! Implements etcd's service Maintenance, and gRPC's health check. Runs on an event loop of the HTTP port.
//!
//! As in etcd, these methods describe the node that gets the call, and work without a leader. Maintenance has two
//! further methods: Snapshot is in `snapshot.rs`, and MoveLeader is in `cluster.rs`.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::Privilege;
use raftkv_api::{KeyRange, Order, Outcome, Request, Status, StoredData};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{Moment, Revision};
use raftkv_interthread::quota::QuotaUsage;
use raftkv_kv::{RangeWalk, Version, View};

use crate::access::{ReadNeeds, require_root};
use crate::compaction::{NextStep, finish_compaction};
use crate::messages::etcdserverpb::alarm_request::AlarmAction;
use crate::messages::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentResponse, HashKvRequest, HashKvResponse,
    HashResponse, StatusResponse,
};
use crate::messages::grpc_health_v1::health_check_response::ServingStatus;
use crate::messages::grpc_health_v1::{HealthCheckRequest, HealthCheckResponse};
use crate::methods::take_request;
use crate::state::SlicedRead;
use crate::status::{CallError, Code};
use crate::step::{Context, HandlerStep, ReplyResult, StepResult, WakeOn, ask, revision_of, wait};

/// The version of etcd that the node reports. Kubernetes enables features according to this version, and kubeadm
/// refuses old versions.
pub const ETCD_VERSION: &str = "3.6.0";
/// Hash and HashKV release the state's lock after they have hashed this many bytes of values.
const HASHED_BYTES_MAX: usize = 1024 * 1024;
/// After a call has disarmed an alarm, the call waits at most this long for the alarm to clear.
const DISARM_TIME_MAX: Duration = Duration::from_secs(1);

fn active_alarms(cx: &Context<'_>) -> impl Iterator<Item = AlarmType> + use<> {
    [(cx.node.is_full(), AlarmType::Nospace), (cx.node.is_diverged(), AlarmType::Corrupt)]
        .into_iter()
        .filter_map(|(is_active, alarm)| is_active.then_some(alarm))
}

/// The method Status. It asks the node for the size of its data, and then for its status. Only a user with the right to
/// monitor learns the size. For other users, the call skips the first request.
pub(crate) fn status(cx: &mut Context<'_>) -> StepResult {
    let may_monitor = cx.enforce(&ReadNeeds::Privilege("read the figures of the storage", Privilege::Monitor)).is_ok();
    if may_monitor { Ok(HandlerStep::AskAsNode(Request::Storage, Box::new(on_storage))) } else { ask_status(None) }
}

fn on_storage(answer: ReplyResult, _: &mut Context<'_>) -> StepResult {
    match answer {
        Ok(Outcome::Storage(stored)) => ask_status(Some(*stored)),
        // A node that can't report its storage still reports the rest.
        _ => ask_status(Some(StoredData::default())),
    }
}

/// `stored` is `None` if the user may not see the size of the data.
fn ask_status(stored: Option<StoredData>) -> StepResult {
    ask(Request::Status, move |answer, cx| {
        let Outcome::Status(status) = answer? else { return Err(CallError::unexpected()) };
        cx.finish(&status_response(&status, stored, cx))
    })
}

fn status_response(status: &Status, stored: Option<StoredData>, cx: &Context<'_>) -> StatusResponse {
    let quota = cx.node.quota().usage().filter(|_| stored.is_some());
    let stored = stored.unwrap_or_default();
    let usage = quota.unwrap_or(QuotaUsage { used_bytes: stored.data_bytes, limit_bytes: stored.data_bytes_max });
    // etcd's database is never empty, and its clients rely on a size above 0.
    let size = usage.used_bytes.max(1).cast_signed();
    let response = StatusResponse {
        header: cx.header(status.revision.max(cx.node.known_revision()).max(Revision(1))),
        version: ETCD_VERSION.to_string(),
        db_size: size,
        leader: status.leader.as_ref().map_or(0, |leader| leader.id.get().into()),
        raft_index: status.commit.0,
        raft_term: status.term.0,
        raft_applied_index: status.applied.0,
        errors: status_errors(status, cx),
        db_size_in_use: size,
        is_learner: cx.node.members().is_listed_as_learner(status.id),
        ..StatusResponse::default()
    };
    // In raftkv's released versions, the JSON gateway omits `storage_version` and `db_size_quota`. The gateway adds
    // them only if the node has a quota.
    if cx.is_gateway() && quota.is_none() {
        return response;
    }
    StatusResponse {
        storage_version: ETCD_VERSION.to_string(),
        db_size_quota: usage.limit_bytes.cast_signed(),
        ..response
    }
}

/// Installers treat a member with any error as failed. So this list has only the errors that etcd would report. The
/// list omits the node's other problems.
fn status_errors(status: &Status, cx: &Context<'_>) -> Vec<String> {
    let leaderless = status.leader.is_none().then(|| "etcdserver: no leader".to_string());
    let alarms = active_alarms(cx).map(|alarm| format!("memberID:{} alarm:{} ", status.id, alarm.as_str_name()));
    leaderless.into_iter().chain(alarms).collect()
}

/// The method Alarm. The node raises and clears its alarms by itself, so no client can raise an alarm. A client can
/// disarm only the alarm for an exceeded quota.
pub(crate) fn alarm(cx: &mut Context<'_>) -> StepResult {
    let request: AlarmRequest = take_request(cx)?;
    if request.action != AlarmAction::Get as i32 {
        require_root("change the alarms", cx)?;
    }
    if request.action == AlarmAction::Activate as i32 {
        let message = "raftkv raises and clears its alarms by itself; raftkv status shows the problems of all nodes";
        return Err(CallError::new(Code::Unimplemented, message));
    }
    let is_disarm = request.action == AlarmAction::Deactivate as i32 && request.alarm == AlarmType::Nospace as i32;
    if is_disarm && cx.node.is_full() && cx.node.quota().usage().is_some() {
        cx.node.quota().request_disarm();
        let alarm = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        return await_disarm(alarm, cx.node.now() + DISARM_TIME_MAX, cx);
    }
    let alarms = active_alarms(cx)
        .filter(|_| request.action == AlarmAction::Get as i32)
        .map(|alarm| AlarmMember { member_id: cx.node.header().member_id, alarm: alarm.into() })
        .collect();
    cx.finish(&AlarmResponse { header: cx.header(cx.local_revision()), alarms })
}

/// Waits for the alarm to clear. The response lists only the alarms that the call has disarmed. So the list is empty if
/// the alarm is still active at the `deadline`. The alarm stays active while the disk is full, or if the node refuses
/// further puts.
fn await_disarm(alarm: AlarmMember, deadline: Moment, cx: &mut Context<'_>) -> StepResult {
    let has_cleared = !cx.node.is_full();
    if has_cleared || cx.node.now() >= deadline {
        let alarms = Vec::from_iter(has_cleared.then_some(alarm));
        return cx.finish(&AlarmResponse { header: cx.header(cx.local_revision()), alarms });
    }
    wait(WakeOn::Pause, move |cx| await_disarm(alarm, deadline, cx))
}

/// The method Defragment. The node replaces its files by one snapshot, if that frees space. As in etcd, the call ends when the
/// space is free. Unlike in etcd, the node serves other calls meanwhile.
///
/// The call also finishes the last compaction. A full disk may have no space for that write, so the node frees its disk first.
/// The write can outdate further files, so the node then frees its disk again.
pub(crate) fn defragment(cx: &mut Context<'_>) -> StepResult {
    require_root("defragment", cx)?;
    free_disk(cx, |cx| finish_compaction(cx, |cx| free_disk(cx, respond_to_defragment), respond_to_defragment))
}

fn free_disk(cx: &mut Context<'_>, next: NextStep) -> StepResult {
    let call = cx.node.defragment_calls().add();
    await_free_disk(call, cx, next)
}

fn await_free_disk(call: u64, cx: &mut Context<'_>, next: NextStep) -> StepResult {
    let Some(result) = cx.node.defragment_calls().result_of(call) else {
        return wait(WakeOn::Pause, move |cx| await_free_disk(call, cx, next));
    };
    result?;
    next(cx)
}

fn respond_to_defragment(cx: &mut Context<'_>) -> StepResult {
    cx.finish(&DefragmentResponse { header: cx.header(cx.local_revision()) })
}

/// Computes a checksum of all keys and values at one revision. The work runs in short *slices*, and releases the
/// state's lock between them.
struct Hashing {
    /// The revision to hash. If the client names no revision, the first slice stores the current revision here.
    at: Option<Revision>,
    /// The store's revision and its last compaction, at the first slice.
    at_start: Option<(Revision, Option<Revision>)>,
    /// The keys that are not hashed yet.
    rest: KeyRange,
    hasher: crc32fast::Hasher,
}

impl Hashing {
    fn at(at: Option<Revision>) -> Hashing {
        Hashing { at, at_start: None, rest: KeyRange::default(), hasher: crc32fast::Hasher::new() }
    }
}

impl SlicedRead for Hashing {
    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Privilege("hash all keys", Privilege::Root)
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        let at = *self.at.get_or_insert(view.revision());
        self.at_start.get_or_insert((view.revision(), view.compacted()));
        view.check_uncompacted(at)?;
        let hasher = &mut self.hasher;
        let mut bytes = 0;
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
        // Charge the user for a full slice. Hashing a few large values takes as long as visiting many small keys.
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
    let HashKvRequest { revision } = take_request(cx)?;
    Hashing::at(revision_of(revision)).run(Revision::ZERO, cx, |hashing, cx| {
        let Hashing { at, at_start, hasher, .. } = hashing?;
        let (current, compacted) = at_start.unwrap_or_default();
        cx.finish(&HashKvResponse {
            header: cx.header(current),
            hash: hasher.finalize(),
            compact_revision: compacted.map_or(-1, |revision| revision.0.cast_signed()),
            hash_revision: at.unwrap_or_default().0.cast_signed(),
        })
    })
}

/// gRPC's health check. It succeeds if the consensus thread answers. A node without a leader counts as healthy, because
/// Kubernetes would otherwise restart it.
pub(crate) fn check_health(cx: &mut Context<'_>) -> StepResult {
    let HealthCheckRequest { service } = take_request(cx)?;
    if !service.is_empty() {
        return Err(CallError::new(Code::NotFound, "unknown service"));
    }
    let on_reply = |answer: ReplyResult, cx: &mut Context<'_>| {
        answer?;
        cx.finish(&HealthCheckResponse { status: ServingStatus::Serving.into() })
    };
    Ok(HandlerStep::AskAsNode(Request::Status, Box::new(on_reply)))
}

/// Sends the health status once, and then keeps the stream open. The status changes only when the node stops, which
/// ends the call.
pub(crate) fn watch_health(cx: &mut Context<'_>) -> StepResult {
    fn idle(cx: &mut Context<'_>) -> StepResult {
        cx.call.inbox.clear();
        wait(WakeOn::Sweep, idle)
    }
    let HealthCheckRequest { service } = take_request(cx)?;
    let status = if service.is_empty() { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
    cx.send(&HealthCheckResponse { status: status.into() });
    idle(cx)
}
