//! The queue of a lock or an election, and the service Lock.
//!
//! The keys are those of etcd's own recipe, so `etcdctl lock` and these calls exclude each other. Each waiter puts the key
//! `NAME/LEASE`, and waits until the key that was created last before its own is gone. So a release wakes one waiter.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{
    Attribute, Comparison, Instruction, InstructionResult, KeyRange, Order, Record, Request, RoutineCondition,
    RoutineResult,
};
use raftkv_base::Revision;
use raftkv_base::limits::POLL_WAIT_MAX;

use crate::access::ReadNeeds;
use crate::answer::LeasedRecord;
use crate::lease::grant_any;
use crate::messages::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::methods::request;
use crate::range::read::RangeRead;
use crate::range::require_key;
use crate::state::{SlicedRead, await_change, confirm, read_once};
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, StepResult, Then, WakeOn, ask, routine_result, run, wait};
use crate::txn::expiry_of_lease;

/// The time to live of the lease for a caller that names none, as in etcd.
const DEFAULT_TTL: Duration = Duration::from_secs(60);

/// A key in a queue.
#[derive(Clone)]
pub(crate) struct QueueEntry {
    pub key: Bytes,
    pub created: Revision,
    pub lease: i64,
}

impl QueueEntry {
    /// Runs `write` if the key still exists with the same create revision.
    pub fn if_held(&self, write: Instruction) -> Instruction {
        Instruction::when(vec![is_created_at(&self.key, self.created)], vec![write])
    }

    pub fn leave(&self) -> Instruction {
        self.if_held(Instruction::Delete(self.key.clone()))
    }
}

fn is_created_at(key: &[u8], revision: Revision) -> RoutineCondition {
    let attribute = Attribute::Created(revision.0.cast_signed());
    RoutineCondition::Each { range: KeyRange::key(key), how: Comparison::Equal, attribute }
}

pub(crate) fn has_held(result: &RoutineResult) -> bool {
    matches!(result.returned, InstructionResult::Branch { held: true, .. })
}

pub(crate) fn keys_of(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// Goes on with the first or last key of a queue among those created `before`, and with the revision of that read.
pub(crate) fn find(
    read: RangeRead,
    needed: Revision,
    cx: &mut Context<'_>,
    then: impl Continuation<(Option<LeasedRecord>, Revision)>,
) -> StepResult {
    let fresh = read.restarted();
    read.run(needed, cx, move |read, cx| match read {
        Ok(mut read) => then((read.take_pairs().pop_front(), read.store_revision()), cx),
        Err(status) if status.is_compacted() => wait(WakeOn::Pause, move |cx| find(fresh, needed, cx, then)),
        Err(status) => Err(status),
    })
}

/// A caller that waits until its key is the first in the queue.
pub(crate) struct Contender {
    keys: KeyRange,
    value: Bytes,
    place: QueueEntry,
    /// The revision at which this call has put the key.
    put_at: Revision,
    /// Gets the place and the revision at which it leads. `None`: its lease has ended before.
    then: Then<Option<(QueueEntry, Revision)>>,
}

impl Contender {
    /// The place has its whole key, with the caller's home.
    pub fn join(
        mut name: Bytes,
        lease: i64,
        value: Bytes,
        cx: &Context<'_>,
        then: impl Continuation<Option<(QueueEntry, Revision)>>,
    ) -> StepResult {
        cx.home().enter_key(&mut name);
        let with_lease = move |lease: i64, cx: &Context<'_>| {
            let sign = if lease < 0 { "-" } else { "" };
            let key = [&name[..], format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into();
            let place = QueueEntry { key, created: Revision::ZERO, lease };
            Contender { keys: keys_of(&name), value, place, put_at: Revision::ZERO, then: Box::new(then) }.put_key(cx)
        };
        if lease == 0 { grant_any(DEFAULT_TTL, |(_, lease), cx| with_lease(lease, cx)) } else { with_lease(lease, cx) }
    }

    /// A caller that asks again with the same lease keeps its place. It puts the key again, so that the late cancel of an earlier
    /// call can't take the lock away.
    fn put_key(mut self, cx: &Context<'_>) -> StepResult {
        let key = self.place.key.clone();
        let put =
            Instruction::Put { key: key.clone(), value: self.value.clone(), end: expiry_of_lease(self.place.lease) };
        let may_read_queue = (!cx.caller().is_anonymous()).then(|| Instruction::RequireRead(self.keys.clone()));
        // Nothing may wait between the result and `if_canceled`, or a deadline would leave the key behind.
        ask(Instruction::all([put].into_iter().chain(may_read_queue).collect()).into(), |answer, cx| {
            let result = routine_result(answer)?;
            self.put_at = result.revision;
            // A holder that asks again must keep its lock. So the call withdraws only a new key, until it has to wait.
            cx.call.if_canceled = Some(Box::new(self.withdrawal(result.revision)));
            let look = move |view: raftkv_kv::View<'_>| view.get(&key).map(Record::create_revision);
            read_once(result.revision, self.needs(), cx, look, move |created, cx| {
                self.on_placed(created, result.revision, cx)
            })
        })
    }

    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Range(self.keys.clone())
    }

    /// Deletes the key if it has this create revision, and if no later call has put it.
    fn withdrawal(&self, created: Revision) -> Request {
        let key = &self.place.key;
        let is_own = RoutineCondition::Unchanged { key: key.clone(), since: self.put_at };
        Instruction::when(vec![is_created_at(key, created), is_own], vec![Instruction::Delete(key.clone())]).into()
    }

    fn on_placed(mut self, created: Option<Revision>, revision: Revision, cx: &mut Context<'_>) -> StepResult {
        let Some(created) = created else { return (self.then)(None, cx) };
        self.place.created = created;
        self.find_predecessor(revision.max(created), cx)
    }

    fn find_predecessor(self, needed: Revision, cx: &mut Context<'_>) -> StepResult {
        let read = RangeRead::by_creation(self.keys.clone(), Order::Descending, Some(self.place.created));
        find(read, needed, cx, |(predecessor, revision), cx| match predecessor {
            Some(LeasedRecord { record, .. }) => {
                cx.call.if_canceled = Some(Box::new(self.withdrawal(self.place.created)));
                self.await_end_of(record, revision)
            }
            None => confirm(|confirmed, cx| self.check_place(confirmed, cx)),
        })
    }

    /// `predecessor` has existed at `revision`.
    fn await_end_of(self, predecessor: Record, revision: Revision) -> StepResult {
        await_change(KeyRange::key(predecessor.key()), revision.next(), POLL_WAIT_MAX, move |_, cx| {
            let look = move |view: raftkv_kv::View<'_>| {
                let is_same = |now: &&Record| now.create_revision() == predecessor.create_revision();
                (view.get(predecessor.key()).filter(is_same).cloned(), view.revision())
            };
            read_once(revision, self.needs(), cx, look, |(predecessor, revision), cx| match predecessor {
                Some(predecessor) => self.await_end_of(predecessor, revision),
                None => self.find_predecessor(revision, cx),
            })
        })
    }

    fn check_place(self, confirmed: Revision, cx: &mut Context<'_>) -> StepResult {
        let QueueEntry { key, created, .. } = self.place.clone();
        let look = move |view: raftkv_kv::View<'_>| {
            view.get(&key).filter(|record| record.create_revision() == created).map(|_| view.revision())
        };
        read_once(confirmed, self.needs(), cx, look, |revision, cx| {
            (self.then)(revision.map(|revision| (self.place, revision)), cx)
        })
    }
}

pub(crate) fn lock(cx: &mut Context<'_>) -> StepResult {
    let LockRequest { name, lease } = request(cx)?;
    Contender::join(name, lease, Bytes::new(), cx, |won, cx| {
        let (mut place, revision) = won.ok_or_else(|| CallError::new(Code::Unknown, "mutex: session is expired"))?;
        cx.home().leave_key(&mut place.key);
        cx.finish(&LockResponse { header: cx.header(revision), key: place.key })
    })
}

pub(crate) fn unlock(cx: &mut Context<'_>) -> StepResult {
    let UnlockRequest { mut key } = request(cx)?;
    require_key(&key)?;
    cx.home().enter_key(&mut key);
    run(Instruction::Delete(key), |result, cx| cx.finish(&UnlockResponse { header: cx.header(result.revision) }))
}
