//! Waits until the node's state is new enough for a handler, and reads the state in slices.

use std::time::Duration;

use raftkv_api::access::Privilege;
use raftkv_api::{ErrorCode, KeyRange, Outcome, Request, SetId, WatchPoll};
use raftkv_base::{Moment, Revision, Role};
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::host::CallHost;
use crate::retries::retry_time;
use crate::status::CallError;
use crate::step::{Answer, Context, Continuation, HandlerStep, StepResult, WakeOn, wait};

/// How long a call waits for a node that lacks its data, or works on a long command. A long election timeout extends it.
const STATE_AWAITED_MAX: Duration = Duration::from_secs(10);
/// The most memory that one call gathers for its answer: the references to about four million keys.
const GATHERED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A call may gather this much even while the port is short of memory.
const GATHERED_BYTES_SMALL: usize = 256 * 1024;

/// Asks for the current revision. All such reads of a turn share one request.
pub(crate) fn confirmation(then: impl Continuation<Answer>) -> StepResult {
    Ok(HandlerStep::AskAsNode(Request::for_revision(), Box::new(then)))
}

/// The revision in the answer to a [`confirmation`]. It includes every write that was acknowledged before the question.
pub(crate) fn confirmed_revision(answer: Answer) -> Result<Revision, CallError> {
    match answer? {
        Outcome::Value { revision, .. } => Ok(revision),
        _ => Err(CallError::unexpected()),
    }
}

pub(crate) fn confirm(then: impl Continuation<Revision>) -> StepResult {
    confirmation(|answer, cx| then(confirmed_revision(answer)?, cx))
}

/// Goes on when this node has applied the write with `revision`. Its serializable reads then show the write, also without a
/// majority. The leader's commit notice comes before the result of a forwarded write, so a follower rarely has to ask.
pub(crate) fn when_applied(revision: Revision, cx: &mut Context<'_>, then: impl Continuation<()>) -> StepResult {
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
    confirmation(move |answer, cx| match answer {
        Err(error) if !is_applied(cx.node) => Err(CallError::from(error).after_write()),
        // A node that gets a snapshot forwards the confirmation. Its serializable reads wait for the noted revision.
        _ => resume(cx),
    })
}

/// Work on the node's own state, in slices. Consensus waits during each slice.
pub(crate) trait SlicedRead: Sized + Send + 'static {
    /// The rules of each slice's state must grant these rights.
    fn needs(&self) -> ReadNeeds;

    /// Does a bounded part of the work, and adds its cost to `visits`. Returns whether the work is complete.
    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError>;

    fn gathered_bytes(&self) -> usize {
        0
    }

    /// Runs the slices on a state that has the revision `needed`, and passes the result on.
    fn run(
        self,
        needed: Revision,
        cx: &mut Context<'_>,
        then: impl Continuation<Result<Self, CallError>>,
    ) -> StepResult {
        Slices { reading: self, needed, stalled_since: None, has_confirmed_rules: false }.resume(cx, then)
    }
}

struct Slices<R> {
    reading: R,
    needed: Revision,
    stalled_since: Option<Moment>,
    has_confirmed_rules: bool,
}

impl<R: SlicedRead> Slices<R> {
    fn resume(mut self, cx: &mut Context<'_>, then: impl Continuation<Result<R, CallError>>) -> StepResult {
        // If the first user comes after this look, the read is refused, and runs again with its real needs.
        let needs = if cx.has_users() { self.reading.needs() } else { ReadNeeds::Privilege("read", Privilege::Node) };
        let mut visits = 0;
        let read =
            cx.read(&needs, |view| (view.revision() >= self.needed).then(|| self.reading.read_some(view, &mut visits)));
        cx.node.count_visits(cx.call.caller(), visits);
        let result = match read.map(Option::flatten) {
            Ok(Some(result)) => result,
            Ok(None) => return self.await_state(cx, then),
            Err(refusal) if self.has_confirmed_rules => Err(refusal),
            // A grant makes no revision, so a state with the needed revision can still lack it.
            Err(_) => {
                self.has_confirmed_rules = true;
                return confirmation(|_, cx| self.resume(cx, then));
            }
        };
        self.stalled_since = None;
        cx.call.gathered_bytes = self.reading.gathered_bytes();
        match result.and_then(|is_complete| check_memory(cx).map(|()| is_complete)) {
            Ok(true) => then(Ok(self.reading), cx),
            Ok(false) => wait(WakeOn::Turn, |cx| self.resume(cx, then)),
            Err(status) => then(Err(status), cx),
        }
    }

    /// A follower learns of a commit only with the next append. A confirmation makes it ask, and waits for a long command too.
    fn await_state(mut self, cx: &mut Context<'_>, then: impl Continuation<Result<R, CallError>>) -> StepResult {
        let now = cx.node.now();
        let Some(since) = self.stalled_since else {
            self.stalled_since = Some(now);
            return confirmation(|_, cx| self.resume(cx, then));
        };
        if now.since(since) >= STATE_AWAITED_MAX.max(retry_time(cx.node)) {
            let cause = format!("this node lacks the data of revision {}; ask another node", self.needed);
            return then(Err(CallError::of(ErrorCode::Timeout, cause)), cx);
        }
        wait(WakeOn::Pause, |cx| self.resume(cx, then))
    }
}

fn check_memory(cx: &Context<'_>) -> Result<(), CallError> {
    match cx.call.gathered_bytes {
        ..=GATHERED_BYTES_SMALL => Ok(()),
        GATHERED_BYTES_MAX.. => {
            Err(CallError::invalid("the answer has too many keys for one message; ask with a limit"))
        }
        _ if cx.node.has_memory() => Ok(()),
        _ => {
            cx.node.count_refusal(raftkv_api::CapacityLimit::Buffers);
            Err(CallError::of(ErrorCode::Busy, "other large answers take the memory of the HTTP port; try again"))
        }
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

/// Runs `read` once, on a state that has the revision `needed`.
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

/// How a wait for a change has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal {
    /// The range has no change from the first revision of the wait up to, but without, this one.
    pub quiet_before: Revision,
    /// The node's revision at the end of the wait, if the node has told it.
    pub revision: Option<Revision>,
}

/// Waits for a change of `range` from the revision `from` on. It also ends after `time`, or after a message of the client. As in
/// etcd, it outlasts a time without a leader unless the client requires one.
pub(crate) fn await_change(
    range: KeyRange,
    from: Revision,
    time: Duration,
    then: impl Continuation<Signal>,
) -> StepResult {
    await_set(range, None, from, time, then)
}

/// Like [`await_change`]. With a `set`, only the changes in its ranges end the wait. `range` surrounds them.
pub(crate) fn await_set(
    range: KeyRange,
    set: Option<SetId>,
    from: Revision,
    time: Duration,
    then: impl Continuation<Signal>,
) -> StepResult {
    let unknown = Signal { quiet_before: from, revision: None };
    let mut poll = Box::new(WatchPoll::signal(range, from, time.max(Duration::from_millis(1))));
    poll.set = set;
    let on_answer = move |answer: Answer, cx: &mut Context<'_>| match answer {
        Ok(Outcome::Changes { revision, page }) => {
            // A forwarded poll is answered with its changes.
            let quiet_before = page.changes.first().map_or(page.next, |change| change.revision);
            then(Signal { quiet_before, revision: Some(revision) }, cx)
        }
        Ok(_) => Err(CallError::unexpected()),
        Err(error) => match error.code {
            ErrorCode::RevisionCompacted => then(unknown, cx),
            ErrorCode::Busy | ErrorCode::Timeout => wait(WakeOn::Pause, move |cx| then(unknown, cx)),
            ErrorCode::NoLeader if !cx.call.options.requires_leader => {
                await_leader(error.into(), move |(), cx| then(unknown, cx))
            }
            _ => Err(error.into()),
        },
    };
    Ok(HandlerStep::Ask(Request::Changes(poll), Box::new(on_answer)))
}

/// Waits a little for a leader. A removed node never gets one again, so its calls end with `status`.
fn await_leader(status: CallError, then: impl Continuation<()>) -> StepResult {
    let on_answer = |answer: Answer, cx: &mut Context<'_>| match answer {
        Ok(Outcome::Status(own)) if own.role != Role::Uncounted && !cx.node.is_removed() => {
            Ok(HandlerStep::Wait(WakeOn::Sweep, Box::new(then)))
        }
        _ => Err(status),
    };
    Ok(HandlerStep::Ask(Request::Status, Box::new(on_answer)))
}
