//! The service Election. `queue` has the keys and the wait.

use raftkv_api::{Instruction, KeyRange, Order, RecordMaker};
use raftkv_base::Revision;
use raftkv_base::limits::POLL_WAIT_MAX;
use raftkv_kv::View;

use crate::access::{ReadNeeds, ask_verdict, needs_verdict};
use crate::answer::LeasedRecord;
use crate::messages::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use crate::methods::request;
use crate::queue::{Contender, QueueEntry, find, has_held, keys_of};
use crate::range::read::RangeRead;
use crate::range::require_key;
use crate::state::{await_change, confirm, read_once};
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, StepResult, WakeOn, run, wait};
use crate::txn::expiry_of_lease;

fn not_leader() -> CallError {
    CallError::new(Code::Unknown, "election: not leader")
}

fn place_of(leader: Option<LeaderKey>, cx: &Context<'_>) -> Result<QueueEntry, CallError> {
    let mut leader = leader.ok_or_else(|| CallError::new(Code::Unknown, "\"leader\" field must be provided"))?;
    require_key(&leader.key)?;
    cx.home().enter_key(&mut leader.key);
    Ok(QueueEntry { key: leader.key, created: Revision(leader.rev.cast_unsigned()), lease: leader.lease })
}

pub(crate) fn campaign(cx: &mut Context<'_>) -> StepResult {
    let CampaignRequest { name, lease, value } = request(cx)?;
    Contender::join(name.clone(), lease, value, cx, |won, cx| {
        let (QueueEntry { mut key, created, lease }, revision) = won.ok_or_else(not_leader)?;
        cx.home().leave_key(&mut key);
        let leader = LeaderKey { name, key, rev: created.0.cast_signed(), lease };
        cx.finish(&CampaignResponse { header: cx.header(revision), leader: Some(leader) })
    })
}

pub(crate) fn proclaim(cx: &mut Context<'_>) -> StepResult {
    let ProclaimRequest { leader, value } = request(cx)?;
    let place = place_of(leader, cx)?;
    let put = Instruction::Put { key: place.key.clone(), value, end: expiry_of_lease(place.lease) };
    run(place.if_held(put), |result, cx| {
        if !has_held(&result) {
            return Err(not_leader());
        }
        cx.finish(&ProclaimResponse { header: cx.header(result.revision) })
    })
}

pub(crate) fn resign(cx: &mut Context<'_>) -> StepResult {
    let ResignRequest { leader } = request(cx)?;
    run(place_of(leader, cx)?.leave(), |result, cx| cx.finish(&ResignResponse { header: cx.header(result.revision) }))
}

fn first_of(keys: &KeyRange) -> RangeRead {
    RangeRead::by_creation(keys.clone(), Order::Ascending, None)
}

fn answer(leader: &LeasedRecord, revision: Revision, cx: &Context<'_>) -> LeaderResponse {
    LeaderResponse { header: cx.header(revision), kv: Some(leader.to_message(cx.home())) }
}

/// Goes on with the keys of the election that the request names, and with a confirmed revision.
fn find_election(cx: &mut Context<'_>, then: impl Continuation<(KeyRange, Revision)>) -> StepResult {
    let LeaderRequest { mut name } = request(cx)?;
    cx.home().enter_key(&mut name);
    let keys = keys_of(&name);
    if needs_verdict(|| ReadNeeds::Range(keys.clone()), cx) {
        return ask_verdict(keys.clone(), |needed, cx| then((keys, needed), cx));
    }
    confirm(|needed, cx| then((keys, needed), cx))
}

pub(crate) fn leader(cx: &mut Context<'_>) -> StepResult {
    find_election(cx, |(keys, needed), cx| {
        find(first_of(&keys), needed, cx, |(leader, revision), cx| {
            let leader = leader.ok_or_else(|| CallError::new(Code::Unknown, "election: no leader"))?;
            cx.finish(&answer(&leader, revision, cx))
        })
    })
}

pub(crate) fn observe(cx: &mut Context<'_>) -> StepResult {
    find_election(cx, |(keys, needed), cx| find_leader(keys, needed, cx))
}

fn find_leader(keys: KeyRange, needed: Revision, cx: &mut Context<'_>) -> StepResult {
    find(first_of(&keys), needed, cx, |(leader, revision), cx| match leader {
        Some(leader) => announce(keys, leader, revision, cx),
        None => {
            await_change(keys.clone(), revision.next(), POLL_WAIT_MAX, move |_, cx| find_leader(keys, revision, cx))
        }
    })
}

fn announce(keys: KeyRange, leader: LeasedRecord, revision: Revision, cx: &mut Context<'_>) -> StepResult {
    cx.send(&answer(&leader, revision, cx));
    wait(WakeOn::Turn, move |_| follow(keys, leader, revision.next()))
}

/// The next change of the leader's key.
enum LeaderEvent {
    /// The key has not changed before this revision.
    None(Revision),
    Value(LeasedRecord, Revision),
    /// The key is gone, or the history does not tell.
    End(Revision),
}

/// Sends each new value of `leader` from the revision `from` on.
fn follow(keys: KeyRange, leader: LeasedRecord, from: Revision) -> StepResult {
    let key = leader.record.clone();
    await_change(KeyRange::key(key.key()), from, POLL_WAIT_MAX, move |signal, cx| {
        let next = signal.quiet_before;
        let look = move |view: View<'_>| {
            if next < view.first_watchable() {
                return LeaderEvent::End(view.revision());
            }
            // Without an answer, this node's own history must tell. The node that refused the poll may have lost `next`.
            let known = signal.revision.unwrap_or(view.revision());
            if next > known {
                return LeaderEvent::None(next);
            }
            let current = view.version_at(key.key(), view.revision(), &mut 0);
            if current.is_some_and(|version| version.record.mod_revision() < next) {
                return LeaderEvent::None(known.next());
            }
            match view.version_at(key.key(), next, &mut 0) {
                None => LeaderEvent::End(next),
                Some(version) if version.record.mod_revision() < next => LeaderEvent::None(next.next()),
                Some(version) => {
                    let Ok(record) = view.plain(version, &mut 0) else { return LeaderEvent::End(view.revision()) };
                    let record = record.into_record(&mut RecordMaker::default());
                    LeaderEvent::Value(LeasedRecord { record, lease: view.lease_of_version(version) }, next)
                }
            }
        };
        read_once(signal.revision.unwrap_or(from.prev()), ReadNeeds::Range(keys.clone()), cx, look, |news, cx| {
            match news {
                LeaderEvent::None(from) => follow(keys, leader, from),
                LeaderEvent::Value(leader, revision) => announce(keys, leader, revision, cx),
                LeaderEvent::End(revision) => find_leader(keys, revision, cx),
            }
        })
    })
}
