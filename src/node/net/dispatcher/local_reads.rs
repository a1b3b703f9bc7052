//! Answers short reads from the applied state, under a lease or after a confirmation. Pure: the caller samples the clock.
//!
//! A read by lease has three steps, which [`SharedState`] justifies:
//!
//! 1. Take the lock once, and read. No answer leaves yet.
//! 2. Sample the clock, once.
//! 3. Keep the answers if the lease has covered them. Otherwise withdraw them, and the requests go to consensus.
//!
//! A multiplexed connection takes these steps for each read. An ordered connection takes them for a batch, which begins with its oldest
//! open request:
//!
//! | the oldest request | the batch | its answers |
//! |---|---|---|
//! | is a simple get that is still in the input | the simple gets at the front of the input | go straight into the output |
//! | is a short read that has a slot | the short reads at the front of `pending` | become replies in their slots |

use raftkv_api::access::Caller;
use raftkv_api::{Leader, Reply, Request, Subject};
use raftkv_base::Moment;
use raftkv_base::limits::TURN_SCANS_MAX;
use raftkv_interthread::SharedState;
use raftkv_interthread::events::reply_cost_bytes;
use raftkv_interthread::reads::{CallerView, Unconfirmed};

use crate::dispatcher::read_rounds::Confirmation;
use crate::limits::{TURN_CLIENT_BYTES_MAX, TURN_READ_COST_BYTES};
use crate::pipeline::simple_gets::AnsweredGets;
use crate::{PendingRequest, RequestPipeline};

/// A batch ends after this many keys, because consensus can't apply entries meanwhile.
pub const BATCH_KEYS_MAX: usize = 64;

/// Reads that have their answers.
#[derive(Debug)]
pub struct ReadBatch {
    pub(super) gets: AnsweredGets,
    /// The answers to the first pending requests.
    pub(super) replies: Vec<Reply>,
}

/// The work that a confirmed batch has done.
#[derive(Debug, Default)]
pub struct ConfirmedReads {
    /// The reads that needed no slot.
    pub gets: usize,
    /// The reads whose slots hold a reply now.
    pub replies: usize,
    /// Their share of the turn, without the output.
    pub work_bytes: usize,
}

/// Step 1 for the simple gets at the front of the input.
#[inline]
pub(super) fn read_gets(shared: &SharedState, pipeline: &mut RequestPipeline) -> Option<Unconfirmed<ReadBatch>> {
    let caller = pipeline.caller();
    let gets = pipeline.simple_gets()?;
    shared
        .served
        .read(caller, |view| Some(ReadBatch { gets: gets.answer(view, &shared.read_samples)?, replies: Vec::new() }))
}

/// Step 1 for the short reads at the front of `pending`.
pub(super) fn read_pending(
    shared: &SharedState,
    caller: Caller,
    pending: &[PendingRequest],
) -> Option<Unconfirmed<ReadBatch>> {
    let may_read = |read: &&PendingRequest| read.may_read_locally && read.request.describe().is_short_read();
    pending.first().filter(may_read)?;
    shared.served.read(caller, |view| {
        let mut replies = Vec::new();
        read_some(view, view.leader, pending.iter().take_while(may_read).map(|read| &read.request), &mut replies)?;
        Some(ReadBatch { gets: AnsweredGets::default(), replies })
    })
}

/// Step 3.
#[inline]
pub(super) fn confirm<T>(shared: &SharedState, read: Unconfirmed<T>, now: Moment) -> Option<T> {
    #[cfg(feature = "mutants")]
    let now = crate::mutants::confirmation_time(now);
    shared.served.confirm(read, now)
}

/// All steps for one request.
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
    let reply = shared.served.read(caller, |view| view.answer(request, None))?;
    confirm(shared, reply, clock())
}

/// Fills the empty `replies` with the answers to the first `reads` of a round. It stays empty if consensus must answer the first one.
pub(super) fn read_confirmed<'a>(
    shared: &SharedState,
    caller: Caller,
    confirmation: &Confirmation,
    leader: Option<&Leader>,
    reads: impl IntoIterator<Item = &'a Request>,
    replies: &mut Vec<Reply>,
) {
    match confirmation {
        Confirmation::Given { revision, .. } => {
            shared.served.read_confirmed(caller, *revision, |view| read_some(view, leader, reads, replies));
        }
        Confirmation::Failed(refusal) => replies.extend(reads.into_iter().map(|_| refusal.clone())),
        Confirmation::Declined => {}
    }
}

/// Answers the first short reads, as many as fit one batch. `None`: consensus must answer the first one.
fn read_some<'a>(
    view: &CallerView<'_>,
    leader: Option<&Leader>,
    reads: impl IntoIterator<Item = &'a Request>,
    replies: &mut Vec<Reply>,
) -> Option<()> {
    let mut keys = 0;
    for request in reads {
        let Some(reply) = view.answer(request, leader) else { break };
        keys += decompression_bytes(request, &reply) / TURN_READ_COST_BYTES;
        replies.push(reply);
        let reads_range = request.describe().scans() || matches!(request.describe().subject, Subject::List { .. });
        keys += if reads_range { BATCH_KEYS_MAX } else { parts(request) };
        if keys >= BATCH_KEYS_MAX {
            break;
        }
    }
    (!replies.is_empty()).then_some(())
}

/// An estimate of the work for the chain of deltas behind a past value.
fn decompression_bytes(request: &Request, reply: &Reply) -> usize {
    const WORK_PER_BYTE: usize = 4;
    if request.describe().gets_past_value { WORK_PER_BYTE * reply_cost_bytes(reply) } else { 0 }
}

fn parts(request: &Request) -> usize {
    request.describe().demands().map_or(1, |demands| demands.parts)
}

/// The read's share of a turn.
pub(super) fn work_bytes(request: &Request, reply: &Reply) -> usize {
    if request.describe().scans() {
        reply_cost_bytes(reply).max(TURN_CLIENT_BYTES_MAX / TURN_SCANS_MAX)
    } else {
        TURN_READ_COST_BYTES * parts(request) + decompression_bytes(request, reply)
    }
}
