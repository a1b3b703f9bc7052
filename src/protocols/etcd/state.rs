//! Lets the handlers of etcd's methods wait for the node's state, and read it. A long read runs in short *slices*, and
//! releases the state's lock between them. Runs on an event loop of the HTTP port.
//!
//! | function | waits until |
//! |---|---|
//! | [`confirm_revision`] | consensus has named a revision that is new enough for a linearizable read |
//! | [`await_applied`] | this node has applied a write of the call |
//! | [`SlicedRead::run`], [`read_once`] | this node has applied a revision, and the read of that state is complete |
//! | [`await_change`] | a key in a range changes |

use std::time::Duration;

use raftkv_api::access::Privilege;
use raftkv_api::{ErrorCode, KeyRange, Outcome, Request, SetId, WatchPoll};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{Moment, Revision, Role, lowered};
use raftkv_interthread::open_lists::ListPart;
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::host::CallHost;
use crate::list_memory::{count_gathered, lack_of_memory, park};
use crate::retries::retry_time;
use crate::status::CallError;
use crate::step::{Context, Continuation, HandlerStep, ReplyResult, StepResult, WakeOn, wait};

/// How long a read waits for a state that is unreadable or too old. A long election timeout extends this time.
const STATE_AWAITED_MAX: Duration = Duration::from_secs(10);
/// How long a list waits for the memory that other lists hold.
const MEMORY_AWAITED_MAX: Duration = Duration::from_secs(30);
/// The length of a small list's slice while other lists hold that memory. Whole slices would add up over many lists.
const SHORT_SLICE_VISITS: usize = 256;

/// The number of versions and changes after which a slice releases the lock of the state.
#[inline(always)]
pub(crate) fn slice_visits_max() -> usize {
    lowered!("slice_visits_max", SCAN_VISITS_MAX)
}

/// Asks consensus for the current revision, by a linearizable read without a key. This *confirmation* also makes a
/// follower catch up with the leader. All confirmations in one turn of the loop share one request.
pub(crate) fn request_confirmation(then: impl Continuation<ReplyResult>) -> StepResult {
    Ok(HandlerStep::AskAsNode(Request::for_revision(), Box::new(then)))
}

/// Extracts the revision from the answer to [`request_confirmation`]. That revision includes every write that was
/// acknowledged before the request.
pub(crate) fn confirmed_revision(answer: ReplyResult) -> Result<Revision, CallError> {
    match answer? {
        Outcome::Value { revision, .. } => Ok(revision),
        _ => Err(CallError::unexpected()),
    }
}

/// Calls `then` with a confirmed revision. An error ends the call.
pub(crate) fn confirm_revision(then: impl Continuation<Revision>) -> StepResult {
    request_confirmation(|answer, cx| then(confirmed_revision(answer)?, cx))
}

/// Calls `then` when this node has applied the call's write. `revision` is the revision of that write.
///
/// A call acknowledges its write only after this wait. So a later serializable read on this node shows the write, even
/// if the node has lost its majority meanwhile. A follower rarely has to wait, because the leader sends the new commit
/// index before the write's result.
pub(crate) fn await_applied(revision: Revision, cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
    let is_applied = move |node: &dyn CallHost| {
        node.known_revision() >= revision || node.intact_revision().is_some_and(|own| own >= revision)
    };
    let resume = move |cx: &mut Context<'_>| {
        cx.node.note_revision(revision);
        then((), cx)
    };
    if is_applied(cx.node) {
        return resume(cx);
    }
    request_confirmation(move |answer, cx| match answer {
        Err(error) if !is_applied(cx.node) => Err(CallError::from(error).after_write()),
        // While this node receives a snapshot, the leader answers the confirmation. This node may then still lack the
        // write. The call may respond anyway: `resume` notes the revision, and serializable reads wait for that
        // revision.
        _ => resume(cx),
    })
}

/// A read of the node's own state that may be too long for one turn of the loop. Each *slice* holds the read lock of
/// the state, so consensus waits for it. Between two slices, consensus applies writes, and the loop serves other calls.
pub(crate) trait SlicedRead: Sized + Send + 'static {
    /// Whether the read's memory grows with its slices.
    const IS_LIST: bool = false;

    /// The rights that the read needs. The node checks them before each slice, because the rules may change in between.
    fn needs(&self) -> ReadNeeds;

    /// Reads one slice, and adds the number of visited keys or versions to `visits`. Returns whether the read is
    /// complete.
    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError>;

    /// The memory that the read holds so far.
    fn gathered_bytes(&self) -> usize {
        0
    }

    /// See [`ListPart::kept_bytes_max`]. It includes the gathered memory.
    fn kept_bytes_max(&self) -> usize {
        self.gathered_bytes()
    }

    /// See [`ListPart::free_some`].
    fn free_some(&mut self, _count: &mut usize) {}

    /// Waits until this node has applied the revision `needed`, and runs all slices. Then it calls `then` with the
    /// complete read, or with its error.
    fn run(
        self,
        needed: Revision,
        cx: &mut Context<'_>,
        then: impl Continuation<Result<Self, CallError>>,
    ) -> StepResult {
        if Self::IS_LIST {
            cx.call.list.restart();
        }
        SliceRunner { read: self, needed, stalled_since: None, has_confirmed_rules: false }.resume(cx, then)
    }
}

/// Drives a [`SlicedRead`]. Each wait ends with the next attempt at a slice.
///
/// | result of an attempt | next step |
/// |---|---|
/// | the read is complete, or has failed | calls the continuation |
/// | the read needs a further slice | waits for the next turn |
/// | other lists hold the memory | waits in pauses or sweeps; fails after [`MEMORY_AWAITED_MAX`] |
/// | the rules refuse the read | asks for a confirmation; fails at the second refusal |
/// | the state is unreadable or too old | asks for a confirmation, and later waits in pauses; fails after [`STATE_AWAITED_MAX`] |
struct SliceRunner<R> {
    read: R,
    needed: Revision,
    /// The read has waited for the state or for memory since this time.
    stalled_since: Option<Moment>,
    /// Whether the access rules have already refused the read once. The node has then caught up, so the next refusal is
    /// final.
    has_confirmed_rules: bool,
}

impl<R: SlicedRead> ListPart for SliceRunner<R> {
    fn kept_bytes_max(&self) -> usize {
        self.read.kept_bytes_max()
    }

    fn free_some(&mut self, count: &mut usize) {
        self.read.free_some(count);
    }
}

impl<R: SlicedRead> SliceRunner<R> {
    fn resume(mut self, cx: &mut Context<'_>, then: impl Continuation<Result<R, CallError>>) -> StepResult {
        let mut skipped_visits = SCAN_VISITS_MAX - slice_visits_max();
        if R::IS_LIST {
            if cx.call.list.is_small() {
                if cx.node.open_lists().is_share_full() {
                    skipped_visits = SCAN_VISITS_MAX - lowered!("slice_visits_max", SHORT_SLICE_VISITS);
                }
            } else if !cx.call.list.try_grow() {
                return self.await_memory(cx, then);
            }
        }
        // A cluster without users checks no rights, so the read passes a cheap placeholder instead of its real needs.
        // The placeholder demands a privilege that no client has. So if the first user is added right after this check,
        // the node refuses the slice. The next attempt then uses the real needs.
        let needs = if cx.has_users() { self.read.needs() } else { ReadNeeds::Privilege("read", Privilege::Node) };
        let mut visits = skipped_visits;
        let attempt =
            cx.read(&needs, |view| (view.revision() >= self.needed).then(|| self.read.read_some(view, &mut visits)));
        cx.node.count_visits(cx.call.caller(), visits - skipped_visits);
        let result = match attempt.map(Option::flatten) {
            Ok(Some(result)) => result,
            Ok(None) => return self.await_state(cx, then),
            // A state that is too old for the read has old rules too. A node that lags far passes confirmations to its leader, so
            // they don't make it catch up.
            Err(_) if cx.node.intact_revision().is_some_and(|own| own < self.needed) => {
                return self.await_state(cx, then);
            }
            Err(refusal) if self.has_confirmed_rules => Err(refusal),
            // Granting a right does not advance the revision. So this node may have the needed revision, and still lack
            // the grant. Catch up, and try again.
            Err(_) => {
                self.has_confirmed_rules = true;
                return self.resume_after_confirmation(cx, then);
            }
        };
        self.stalled_since = None;
        match result.and_then(|is_complete| count_gathered(self.read.gathered_bytes(), cx).map(|()| is_complete)) {
            Ok(true) => then(Ok(self.read), cx),
            Ok(false) => {
                cx.call.list.reserve_growth();
                wait(WakeOn::NextTurn, self.suspend(cx, then))
            }
            Err(status) => then(Err(status), cx),
        }
    }

    /// Parks the read for a wait, and returns the function that resumes it.
    fn suspend<C: Continuation<Result<R, CallError>>>(
        self,
        cx: &mut Context<'_>,
        then: C,
    ) -> impl FnOnce(&mut Context<'_>) -> StepResult + Send + use<R, C> {
        let parked = park(self, cx);
        move |cx: &mut Context<'_>| match parked.take(cx) {
            Ok(runner) => runner.resume(cx, then),
            Err(status) => then(Err(status), cx),
        }
    }

    fn resume_after_confirmation(
        self,
        cx: &mut Context<'_>,
        then: impl Continuation<Result<R, CallError>>,
    ) -> StepResult {
        let resume = self.suspend(cx, then);
        request_confirmation(|_, cx| resume(cx))
    }

    fn await_memory(mut self, cx: &mut Context<'_>, then: impl Continuation<Result<R, CallError>>) -> StepResult {
        let now = cx.node.now();
        if now.since(*self.stalled_since.get_or_insert(now)) >= MEMORY_AWAITED_MAX {
            return then(Err(lack_of_memory("other large reads hold the node's memory for lists", cx)), cx);
        }
        wait(cx.call.list.next_attempt(), self.suspend(cx, then))
    }

    /// Waits until the state is readable and new enough. The first wait is for a confirmation. A confirmation makes a
    /// follower fetch the leader's commit index at once. Otherwise the follower would learn that index only with the
    /// next append. A confirmation also waits until the node has finished applying a long command.
    fn await_state(mut self, cx: &mut Context<'_>, then: impl Continuation<Result<R, CallError>>) -> StepResult {
        let now = cx.node.now();
        let Some(since) = self.stalled_since else {
            self.stalled_since = Some(now);
            return self.resume_after_confirmation(cx, then);
        };
        if now.since(since) >= STATE_AWAITED_MAX.max(retry_time(cx.node)) {
            let cause = format!("this node lacks the data of revision {}; ask another node", self.needed);
            return then(Err(CallError::from_code(ErrorCode::Timeout, cause)), cx);
        }
        wait(WakeOn::Pause, self.suspend(cx, then))
    }
}

/// A read that needs only one slice.
pub(crate) struct SingleRead<F, T> {
    needs: ReadNeeds,
    read: Option<F>,
    result: Option<T>,
}

impl<T: Send + 'static, F: FnOnce(View<'_>) -> T + Send + 'static> SlicedRead for SingleRead<F, T> {
    fn needs(&self) -> ReadNeeds {
        self.needs.clone()
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        *visits += 1;
        self.result = self.read.take().map(|read| read(view));
        Ok(true)
    }
}

/// Waits until this node has applied the revision `needed`, calls `read` once, and passes its result to `then`.
pub(crate) fn read_once<T: Send + 'static>(
    needed: Revision,
    needs: ReadNeeds,
    cx: &mut Context<'_>,
    read: impl FnOnce(View<'_>) -> T + Send + 'static,
    then: impl Continuation<T>,
) -> StepResult {
    let read_once = SingleRead { needs, read: Some(read), result: None };
    read_once.run(needed, cx, |read_once, cx| then(read_once?.result.expect("the read is complete"), cx))
}

/// The result of a wait for a change. The wait may also have ended without a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal {
    /// The first revision in which a watched key may have changed. The earlier revisions of the wait have changed no
    /// watched key.
    pub quiet_before: Revision,
    /// The node's revision at the end of the wait. The call waits by sending a request, the *poll*. This field is
    /// `None` if the poll has failed.
    pub revision: Option<Revision>,
}

/// Waits until a key in `range` changes at the revision `from` or later. The wait also ends after `time`, or when the
/// client sends a message. As in etcd, the loss of the leader ends the call only if the client requires a leader.
pub(crate) fn await_change(
    range: KeyRange,
    from: Revision,
    time: Duration,
    then: impl Continuation<Signal>,
) -> StepResult {
    await_set_change(range, None, from, time, then)
}

/// Like [`await_change`]. `set` names a group of key ranges in the node's watch index. If `set` is given, only a change
/// in these ranges ends the wait. `range` must cover all these ranges.
pub(crate) fn await_set_change(
    range: KeyRange,
    set: Option<SetId>,
    from: Revision,
    time: Duration,
    then: impl Continuation<Signal>,
) -> StepResult {
    let mut poll = Box::new(WatchPoll::signal(range, from, time.max(Duration::from_millis(1))));
    poll.set = set;
    Ok(HandlerStep::Ask(Request::Changes(poll), Box::new(move |answer, cx| on_poll_answer(answer, from, cx, then))))
}

/// Most errors of a poll don't end the call. The handler gets a `Signal` without a revision instead, and reads the
/// state itself.
fn on_poll_answer(
    answer: ReplyResult,
    from: Revision,
    cx: &mut Context<'_>,
    then: impl Continuation<Signal>,
) -> StepResult {
    let empty = Signal { quiet_before: from, revision: None };
    match answer {
        Ok(Outcome::Changes { revision, page }) => {
            // The page normally has no events. It has events if this node has forwarded the poll to the leader.
            let quiet_before = page.changes.first().map_or(page.next, |change| change.revision);
            then(Signal { quiet_before, revision: Some(revision) }, cx)
        }
        Ok(_) => Err(CallError::unexpected()),
        Err(error) => match error.code {
            ErrorCode::RevisionCompacted => then(empty, cx),
            ErrorCode::Busy | ErrorCode::Timeout => wait(WakeOn::Pause, move |cx| then(empty, cx)),
            ErrorCode::NoLeader if !cx.call.options.requires_leader => {
                await_leader(error.into(), move |(), cx| then(empty, cx))
            }
            _ => Err(error.into()),
        },
    }
}

/// Waits for up to about half a second, so that the cluster can elect a leader. A removed node never gets a leader
/// again, so its call ends with `status` instead.
fn await_leader(status: CallError, then: impl Continuation<()>) -> StepResult {
    let on_status = |answer: ReplyResult, cx: &mut Context<'_>| match answer {
        Ok(Outcome::Status(own)) if own.role != Role::Uncounted && !cx.node.is_removed() => {
            Ok(HandlerStep::Wait(WakeOn::Sweep, Box::new(then)))
        }
        _ => Err(status),
    };
    Ok(HandlerStep::Ask(Request::Status, Box::new(on_status)))
}
