//! Makes retries of writes safe, with a session.
//!
//! The client opens a session before its first write, and numbers each write. The cluster applies each numbered write
//! at most once. So the client may send a write again after an attempt with an unknown outcome.
//!
//! Each write also *confirms* all earlier numbers: it tells the cluster that the client will not send those writes
//! again. The cluster refuses a write with a confirmed number. So a delayed, abandoned write can't take effect after a
//! later write of the same session.
//!
//! A keep-alive gets no number, because the session would need a durable write for it. It is safe to apply twice, so the
//! client repeats it like a numbered write.
//!
//! | answer | to the first attempt | after an attempt with an unknown outcome |
//! |---|---|---|
//! | a result, or an error of the transaction itself | is returned | is returned |
//! | `session_expired` | the client opens another session | [`Error::OutcomeUnknown`] |
//! | any other error, at the deadline | is returned | [`Error::OutcomeUnknown`] |

use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{ErrorCode, Instruction, Outcome, Request, RoutineResult, WriteId};
use raftkv_base::SessionId;
use raftkv_base::guard::{Guard, mutant};

use super::retry::Failure;
use super::{Client, Deadline, Error};

/// After a channel has refused to open a session, the client writes without a session for this long.
const REOPEN_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum SessionState {
    /// The next write opens a session.
    #[default]
    Closed,
    Open {
        id: SessionId,
        last_number: u64,
    },
    /// A custom [`Channel`](crate::Channel) has no sessions. The client asks for a session again at `retry_at`.
    Refused {
        retry_at: Instant,
    },
    /// The caller has chosen [`Client::without_session`].
    Disabled,
}

impl SessionState {
    /// The ids for the next writes, which will be in flight together. Each id confirms only the writes before the whole
    /// group. Returns `None` if no session is open.
    pub(super) fn next_ids(self) -> Option<impl Iterator<Item = WriteId>> {
        let SessionState::Open { id, last_number } = self else { return None };
        Some((last_number + 1..).map(move |number| WriteId { session: id, number, confirmed: last_number }))
    }

    /// Marks the first `count` ids of [`SessionState::next_ids`] as used.
    pub(super) fn consume_ids(&mut self, count: usize) {
        if let SessionState::Open { last_number, .. } = self {
            *last_number += count as u64;
        }
    }
}

/// The state that one write keeps from attempt to attempt.
#[derive(Default)]
struct PendingWrite {
    /// The write with its number in the client's session. All attempts send the same number.
    numbered: Option<Request>,
    /// The error of the first attempt whose outcome is unknown.
    unknown_outcome: Option<Error>,
}

impl Client {
    /// Makes the client write without a session. Its first write then saves one round trip and one durable write, but every
    /// lost answer ends in [`Error::OutcomeUnknown`]. The client still repeats keep-alives.
    pub fn without_session(mut self) -> Client {
        self.session = SessionState::Disabled;
        self
    }

    /// Opens a session for [`Request::Once`]. A program needs this method only if it must repeat a write after the
    /// program restarts. For all other writes, the client opens a session by itself.
    pub fn open_session(&mut self) -> Result<SessionId, Error> {
        match self.call(&Request::OpenSession)? {
            Outcome::Session { id, .. } => Ok(id),
            other => Err(self.on_mismatched_answer(&Request::OpenSession, &other)),
        }
    }

    /// Runs a writing routine with a number in the client's session, so that a lost answer does not end the call. [`Client::call`]
    /// gives a routine no number, because a session can't keep the result of every routine.
    #[doc(hidden)]
    pub fn run_in_session(&mut self, root: Instruction) -> Result<RoutineResult, Error> {
        let request = Request::from(root);
        request.check().map_err(Error::Refused)?;
        match self.write_at_most_once(&request)? {
            Outcome::Routine(result) => Ok(*result),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Sends `write` until a node answers it. The write gets a number in the client's session, unless the caller has
    /// numbered it already.
    pub(super) fn write_at_most_once(&mut self, write: &Request) -> Result<Outcome, Error> {
        let mut pending = PendingWrite::default();
        let result = self.with_retries(|client, deadline| client.attempt_write(write, &mut pending, deadline));
        match (result, pending.unknown_outcome) {
            // The last attempt has failed, but an earlier attempt may have been applied. Returning the last error would
            // tell the caller that the write had no effect.
            (Err(error), Some(unknown)) if !is_result_of_write(&error) && !mutant(Guard::ResendStaysUnknown) => {
                Err(unknown)
            }
            (result, _) => result,
        }
    }

    fn attempt_write(
        &mut self,
        write: &Request,
        pending: &mut PendingWrite,
        deadline: Deadline<'_>,
    ) -> Result<Outcome, Failure> {
        let needs_number = takes_number(write) || matches!(write, Request::Routine(_));
        if needs_number && pending.numbered.is_none() {
            let Some(id) = self.next_write_id(deadline)? else {
                // Without a session, an unknown outcome is final.
                return self.attempt(write, deadline);
            };
            pending.numbered = Some(write.clone().numbered(Some(id)));
        }
        if pending.unknown_outcome.is_some() && is_large(write) {
            // The greeting names the leader, so the attempt can move there before it sends the write.
            self.ensure_connected(deadline)?;
        }
        let outcome = match self.attempt(pending.numbered.as_ref().unwrap_or(write), deadline) {
            Ok(outcome) => outcome,
            Err(failure) => return Err(self.on_failed_write(write, pending, failure)),
        };
        // A write group is a request with several writes, and a node may refuse each of them. An expired session fails the whole
        // group, so that the caller opens another one.
        let expiry = errors_in_group(&outcome).find(|error| error.is(ErrorCode::SessionExpired));
        match (expiry, &pending.unknown_outcome) {
            (Some(error), _) => Err(Failure::Final(error)),
            (None, Some(_)) => Ok(with_unknown_refusals(outcome)),
            (None, None) => Ok(outcome),
        }
    }

    /// Decides whether to repeat a numbered write whose attempt has failed.
    fn on_failed_write(&mut self, write: &Request, pending: &mut PendingWrite, failure: Failure) -> Failure {
        let may_be_applied = pending.unknown_outcome.is_some();
        match failure {
            // The write has a number in the session, or is a keep-alive. So a second attempt is safe.
            Failure::Final(error @ Error::OutcomeUnknown { .. }) => {
                if is_large(write) {
                    self.disconnect();
                } else {
                    self.leave_node();
                }
                pending.unknown_outcome.get_or_insert_with(|| error.clone());
                Failure::Retry(error)
            }
            // The cluster lacks the space for the whole write group. `ScriptWriter` tries a shorter group at once.
            Failure::Retry(error)
                if matches!(write, Request::WriteGroup(_)) && error.is(ErrorCode::NoSpace) && !may_be_applied =>
            {
                Failure::Final(error)
            }
            failure if pending.numbered.is_some() && failure.error().is(ErrorCode::SessionExpired) => {
                self.session = SessionState::Closed;
                pending.numbered = None;
                let error = failure.error().clone();
                // A new session would not recognize the earlier attempt, and could apply the write a second time.
                if may_be_applied { Failure::Final(error) } else { Failure::Retry(error) }
            }
            failure => failure,
        }
    }

    /// The id for the next write. Opens a session if necessary. Returns `None` if the write must go without a session.
    fn next_write_id(&mut self, deadline: Deadline<'_>) -> Result<Option<WriteId>, Failure> {
        let should_open = match self.session {
            SessionState::Closed => true,
            SessionState::Refused { retry_at } => retry_at <= raftkv_clock::instant(),
            SessionState::Open { .. } | SessionState::Disabled => false,
        };
        if should_open {
            self.session = self.try_open_session(deadline)?;
        }
        let id = self.session.next_ids().and_then(|mut ids| ids.next());
        self.session.consume_ids(1);
        Ok(id)
    }

    fn try_open_session(&mut self, deadline: Deadline<'_>) -> Result<SessionState, Failure> {
        match self.attempt(&Request::OpenSession, deadline) {
            Ok(Outcome::Session { id, .. }) => Ok(SessionState::Open { id, last_number: 0 }),
            Err(failure) if failure.error().is(ErrorCode::BadFrame) => {
                Ok(SessionState::Refused { retry_at: raftkv_clock::instant() + REOPEN_INTERVAL })
            }
            Err(failure) if failure.error().is_login_refusal() => Err(failure),
            // A node never gives these answers. Only a custom `Channel` may give them. The write then
            // goes without a session.
            Ok(_) | Err(Failure::Final(Error::Refused(_))) => Ok(SessionState::Closed),
            Err(failure) => Err(failure),
        }
    }
}

/// The retry of a large write returns to the same leader, if another node still names it. Through a follower, the write would cross the
/// links between the nodes again, and their bandwidth may be the reason for the retry.
fn is_large(write: &Request) -> bool {
    write.describe().memory_bytes() >= api::protobuf::LARGE_WRITE_BYTES_MIN
}

/// Whether the client gives `write` a number in its session.
pub(super) fn takes_number(write: &Request) -> bool {
    write.describe().fits_session() && !write.is_unnumbered_keep_alive()
}

/// Whether the cluster has produced `error` by applying the write. The session stores such an error like any result,
/// and returns the same error to every attempt. So the error also settles the outcome of the earlier attempts.
fn is_result_of_write(error: &Error) -> bool {
    use ErrorCode::{
        LeaseExpired, NotANumber, Overflow, ResultTooLarge, TooManyKeys, TooManyLeases, TransactionTooLarge,
    };
    [NotANumber, Overflow, ResultTooLarge, TooManyKeys, TransactionTooLarge, LeaseExpired, TooManyLeases]
        .into_iter()
        .any(|code| error.is(code))
}

/// The refusal of a write in a repeated write group says nothing about the earlier attempt, so the outcome of that write stays unknown.
fn with_unknown_refusals(mut outcome: Outcome) -> Outcome {
    let Outcome::WriteGroup(results) = &mut outcome else { return outcome };
    for refusal in results.iter_mut().filter_map(|result| result.as_mut().err()) {
        if !is_result_of_write(&Error::Refused(refusal.clone())) {
            let why = format!("the first answer was lost, so the write may have been applied; its retry got {refusal}");
            *refusal = raftkv_api::Error::new(ErrorCode::OutcomeUnknown, why);
        }
    }
    outcome
}

fn errors_in_group(outcome: &Outcome) -> impl Iterator<Item = Error> {
    let results = if let Outcome::WriteGroup(results) = outcome { &results[..] } else { &[] };
    results.iter().filter_map(|result| result.as_ref().err().cloned()).map(Error::Refused)
}
