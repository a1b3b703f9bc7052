//! Answers short reads on the event loop, directly from the applied state and without the consensus thread.
//!
//! A *short read*, such as a get or a small listing, holds the lock of the state only briefly.
//!
//! Such a read must not return stale data, so it needs a [`Confirmation`] that began after its arrival. Consensus gives one
//! confirmation to a whole *read round* (see `read_rounds`). A leader lease gives it at once. The code is pure: the caller samples the
//! clock.
//!
//! A check of the lease has three steps. [`SharedState`] explains why they are safe.
//!
//! 1. Take the lock of the state, and read.
//! 2. Sample the clock.
//! 3. Use the result only if the lease was still valid at that time.

use raftkv_api::access::Caller;
use raftkv_api::{Leader, Reply, Request, Subject};
use raftkv_base::limits::TURN_SCANS_MAX;
use raftkv_base::{Moment, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::reply_cost_bytes;
use raftkv_interthread::reads::{CallerView, Unconfirmed};

use crate::dispatcher::read_rounds::Confirmation;
use crate::limits::{TURN_CLIENT_BYTES_MAX, TURN_READ_COST_BYTES};

/// A batch ends after this many keys. The batch holds the lock of the state, so consensus can't apply entries
/// meanwhile.
pub const BATCH_KEYS_MAX: usize = 64;

/// Step 3: returns the result of the read if the lease was still valid at `now`.
#[inline]
fn confirm<T>(shared: &SharedState, read: Unconfirmed<T>, now: Moment) -> Option<T> {
    #[cfg(feature = "mutants")]
    let now = crate::mutants::confirmation_time(now);
    let confirmed = shared.served.confirm(read, now);
    #[cfg(feature = "mutants")]
    crate::inspection::report(crate::inspection::LoopStep::ReadByLease { is_confirmed: confirmed.is_some() });
    confirmed
}

/// Confirms all reads that have arrived, if this node holds a lease.
#[inline]
pub(super) fn confirm_by_lease(shared: &SharedState, clock: &dyn Fn() -> Moment) -> Option<Confirmation> {
    let given = |view: &CallerView<'_>| {
        Some(Confirmation::Given { revision: view.revision(), leader: view.leader.cloned(), by_leader: true })
    };
    let confirmation = shared.served.read(Caller::NODE, given)?;
    #[cfg(feature = "mutants")]
    let clock = || crate::mutants::lease_time(clock);
    confirm(shared, confirmation, clock())
}

/// Takes all three steps for one request. Returns `None` if consensus must answer it.
#[inline]
pub(super) fn read_one(
    shared: &SharedState,
    caller: Caller,
    request: &Request,
    clock: &dyn Fn() -> Moment,
) -> Option<Reply> {
    if !request.describe().is_short_read() {
        return None;
    }
    let reply = shared.served.read(caller, |view| view.reply(request, None))?;
    confirm(shared, reply, clock())
}

/// Answers the reads at the front of `reads`, which the `confirmation` covers. Appends
/// the replies to `replies`, which must be empty. `replies` stays empty if consensus must answer the first read.
pub(super) fn read_confirmed<'a>(
    shared: &SharedState,
    caller: Caller,
    confirmation: &Confirmation,
    reads: impl IntoIterator<Item = &'a Request>,
    replies: &mut Vec<Reply>,
) {
    match confirmation {
        Confirmation::Given { revision, leader, .. } => {
            let leader = leader.as_ref();
            shared.served.read_confirmed(caller, *revision, |view| read_some(view, leader, reads, replies));
        }
        Confirmation::Failed(refusal) => replies.extend(reads.into_iter().map(|_| Reply::clone(refusal))),
        Confirmation::Declined => {}
    }
}

/// Answers the reads at the front of `reads`, until the batch is full. Returns `None` if consensus must answer the
/// first read.
fn read_some<'a>(
    view: &CallerView<'_>,
    leader: Option<&Leader>,
    reads: impl IntoIterator<Item = &'a Request>,
    replies: &mut Vec<Reply>,
) -> Option<()> {
    let mut keys = 0;
    for request in reads {
        let Some(reply) = view.reply(request, leader) else { break };
        keys += decompression_bytes(request, &reply) / TURN_READ_COST_BYTES;
        replies.push(reply);
        // Reading one range can take as long as reading a whole batch of single keys. So a range ends the batch.
        let reads_range = request.describe().scans() || matches!(request.describe().subject, Subject::List { .. });
        keys += if reads_range { BATCH_KEYS_MAX } else { parts(request) };
        if keys >= lowered!(BATCH_KEYS_MAX) {
            break;
        }
    }
    (!replies.is_empty()).then_some(())
}

/// Estimates the work for reading a past value, which the store must rebuild from its delta chain.
fn decompression_bytes(request: &Request, reply: &Reply) -> usize {
    const WORK_PER_BYTE: usize = 4;
    if request.describe().gets_past_value { WORK_PER_BYTE * reply_cost_bytes(reply) } else { 0 }
}

/// The number of parts of a transaction or routine. Any other read has one part.
fn parts(request: &Request) -> usize {
    request.describe().demands().map_or(1, |demands| demands.parts)
}

/// The work of one read, in bytes. It counts against the work budget of the event loop's turn.
pub(super) fn work_bytes(request: &Request, reply: &Reply) -> usize {
    if request.describe().scans() {
        reply_cost_bytes(reply).max(TURN_CLIENT_BYTES_MAX / TURN_SCANS_MAX)
    } else {
        TURN_READ_COST_BYTES * parts(request) + decompression_bytes(request, reply)
    }
}
