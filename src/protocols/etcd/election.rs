//! Implements etcd's service Election. Runs on an event loop of the HTTP port.
//!
//! An election is a lock whose holder publishes a value, so it uses the queue of contenders from the module `queue`. In
//! this file, the *leader* is the client whose key is first in that queue. This leader has nothing to do with the
//! leader of Raft.

use raftkv_api::{Instruction, KeyRange, Order, RecordMaker};
use raftkv_base::Revision;
use raftkv_base::limits::POLL_WAIT_MAX;
use raftkv_kv::View;

use crate::access::{ReadNeeds, authorize_by_consensus, needs_consensus_check};
use crate::answer::LeasedRecord;
use crate::messages::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use crate::methods::take_request;
use crate::queue::{Contender, QueueEntry, condition_has_held, find_entry, queue_keys};
use crate::range::read::RangeRead;
use crate::range::require_key;
use crate::state::{Signal, await_change, confirm_revision, read_once};
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, StepResult, WakeOn, run_routine, wait};
use crate::txn::expiry_of_lease;

fn not_leader() -> CallError {
    CallError::new(Code::Unknown, "election: not leader")
}

/// The entry in the queue that a client names in Proclaim or Resign.
fn entry_of(leader: Option<LeaderKey>, cx: &Context<'_>) -> Result<QueueEntry, CallError> {
    let mut leader = leader.ok_or_else(|| CallError::new(Code::Unknown, "\"leader\" field must be provided"))?;
    require_key(&leader.key)?;
    cx.home().enter_key(&mut leader.key);
    Ok(QueueEntry { key: leader.key, created: Revision(leader.rev.cast_unsigned()), lease: leader.lease })
}

/// The method Campaign. It waits until the client is the leader.
pub(crate) fn campaign(cx: &mut Context<'_>) -> StepResult {
    let CampaignRequest { name, lease, value } = take_request(cx)?;
    Contender::join(name.clone(), lease, value, cx, |won, cx| {
        let (QueueEntry { mut key, created, lease }, revision) = won.ok_or_else(not_leader)?;
        cx.home().leave_key(&mut key);
        let leader = LeaderKey { name, key, rev: created.0.cast_signed(), lease };
        cx.finish(&CampaignResponse { header: cx.header(revision), leader: Some(leader) })
    })
}

/// Replaces the leader's value, without a new election.
pub(crate) fn proclaim(cx: &mut Context<'_>) -> StepResult {
    let ProclaimRequest { leader, value } = take_request(cx)?;
    let entry = entry_of(leader, cx)?;
    let put = Instruction::Put { key: entry.key.clone(), value, expiry: expiry_of_lease(entry.lease) };
    run_routine(entry.if_held(put), |result, cx| {
        if !condition_has_held(&result) {
            return Err(not_leader());
        }
        cx.finish(&ProclaimResponse { header: cx.header(result.revision) })
    })
}

pub(crate) fn resign(cx: &mut Context<'_>) -> StepResult {
    let ResignRequest { leader } = take_request(cx)?;
    run_routine(entry_of(leader, cx)?.delete_if_held(), |result, cx| {
        cx.finish(&ResignResponse { header: cx.header(result.revision) })
    })
}

fn oldest_key_of(keys: &KeyRange) -> RangeRead {
    RangeRead::by_creation(keys.clone(), Order::Ascending, None)
}

fn leader_response(leader: &LeasedRecord, revision: Revision, cx: &Context<'_>) -> LeaderResponse {
    LeaderResponse { header: cx.header(revision), kv: Some(leader.to_message(cx.home())) }
}

/// Decodes a `LeaderRequest`. Calls `then` with the key range of the election, and with a revision that is new enough
/// for a linearizable read.
fn find_election(cx: &mut Context<'_>, then: impl Continuation<(KeyRange, Revision)>) -> StepResult {
    let LeaderRequest { mut name } = take_request(cx)?;
    cx.home().enter_key(&mut name);
    let keys = queue_keys(&name);
    if needs_consensus_check(|| ReadNeeds::Range(keys.clone()), cx) {
        return authorize_by_consensus(keys.clone(), |needed, cx| then((keys, needed), cx));
    }
    confirm_revision(|needed, cx| then((keys, needed), cx))
}

pub(crate) fn leader(cx: &mut Context<'_>) -> StepResult {
    find_election(cx, |(keys, needed), cx| respond_with_leader(&keys, needed, cx))
}

fn respond_with_leader(keys: &KeyRange, needed: Revision, cx: &mut Context<'_>) -> StepResult {
    find_entry(oldest_key_of(keys), needed, cx, |(leader, revision), cx| {
        let leader = leader.ok_or_else(|| CallError::new(Code::Unknown, "election: no leader"))?;
        cx.finish(&leader_response(&leader, revision, cx))
    })
}

/// The method Observe. It sends each value of each leader, until the client leaves.
///
/// | step | waits for | next step |
/// |---|---|---|
/// | `find_leader` | a read of the queue | `announce`; `await_candidate` if the queue is empty |
/// | `await_candidate` | a change in the queue | `find_leader` |
/// | `announce` | the client to read the value | `watch_leader` |
/// | `watch_leader` | a change of the leader's key | `check_leader` |
/// | `check_leader` | a read of that key's history | `announce`; `watch_leader` without a change; `find_leader` if the key is gone |
pub(crate) fn observe(cx: &mut Context<'_>) -> StepResult {
    find_election(cx, |(keys, needed), cx| find_leader(keys, needed, cx))
}

fn find_leader(keys: KeyRange, needed: Revision, cx: &mut Context<'_>) -> StepResult {
    find_entry(oldest_key_of(&keys), needed, cx, |(leader, revision), cx| match leader {
        Some(leader) => announce(keys, leader, revision, cx),
        None => await_candidate(keys, revision),
    })
}

fn await_candidate(keys: KeyRange, empty_at: Revision) -> StepResult {
    await_change(keys.clone(), empty_at.next(), POLL_WAIT_MAX, move |_, cx| find_leader(keys, empty_at, cx))
}

fn announce(keys: KeyRange, leader: LeasedRecord, revision: Revision, cx: &mut Context<'_>) -> StepResult {
    cx.send(&leader_response(&leader, revision, cx));
    wait(WakeOn::NextTurn, move |_| watch_leader(keys, leader, revision.next()))
}

fn watch_leader(keys: KeyRange, leader: LeasedRecord, from: Revision) -> StepResult {
    await_change(KeyRange::key(leader.record.key()), from, POLL_WAIT_MAX, move |signal, cx| {
        check_leader(keys, leader, from, signal, cx)
    })
}

fn check_leader(
    keys: KeyRange,
    leader: LeasedRecord,
    from: Revision,
    signal: Signal,
    cx: &mut Context<'_>,
) -> StepResult {
    let record = leader.record.clone();
    let read = move |view: View<'_>| next_event(record.key(), signal, view);
    let needed = signal.revision.unwrap_or(from.prev());
    read_once(needed, ReadNeeds::Range(keys.clone()), cx, read, |event, cx| match event {
        LeaderEvent::UnchangedBefore(from) => watch_leader(keys, leader, from),
        LeaderEvent::NewValue(leader, revision) => announce(keys, leader, revision, cx),
        LeaderEvent::Gone(revision) => find_leader(keys, revision, cx),
    })
}

/// The next change of the leader's key.
enum LeaderEvent {
    UnchangedBefore(Revision),
    NewValue(LeasedRecord, Revision),
    /// The leader's key was deleted at this revision, or the history no longer shows that key's changes. The call looks
    /// for the leader anew.
    Gone(Revision),
}

/// Finds the next change of the leader's `key`. `signal` is the result of the wait for a change, and names the first
/// revision in which the key may have changed.
fn next_event(key: &[u8], signal: Signal, view: View<'_>) -> LeaderEvent {
    let next = signal.quiet_before;
    if next < view.first_watchable() {
        return LeaderEvent::Gone(view.revision());
    }
    // If the wait for a change has failed, `signal` has no revision. The request may have gone to another node whose
    // history no longer has `next`. So the call searches this node's own history.
    let known = signal.revision.unwrap_or(view.revision());
    if next > known {
        return LeaderEvent::UnchangedBefore(next);
    }
    let current = view.version_at(key, view.revision(), &mut 0);
    if current.is_some_and(|version| version.record.mod_revision() < next) {
        return LeaderEvent::UnchangedBefore(known.next());
    }
    match view.version_at(key, next, &mut 0) {
        None => LeaderEvent::Gone(next),
        Some(version) if version.record.mod_revision() < next => LeaderEvent::UnchangedBefore(next.next()),
        Some(version) => {
            let Ok(record) = view.plain(version, &mut 0) else { return LeaderEvent::Gone(view.revision()) };
            let record = record.into_record(&mut RecordMaker::default());
            LeaderEvent::NewValue(LeasedRecord { record, lease: view.lease_of_version(version) }, next)
        }
    }
}
