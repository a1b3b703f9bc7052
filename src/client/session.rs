//! Safe retries of writes.
//!
//! The client opens a session before its first write, and numbers each write. The cluster applies a number once. So the
//! client may send a write again after an attempt with an unknown outcome. Each write confirms all earlier numbers, so a
//! write that the client has given up can't take effect after a later write of the same session.
//!
//! | answer | to the first attempt | after an attempt with an unknown outcome |
//! |---|---|---|
//! | a result, or an error of the transaction itself | is returned | is returned |
//! | `session_expired` | the client opens another session | [`Error::OutcomeUnknown`] |
//! | any other error, at the end of the time | is returned | [`Error::OutcomeUnknown`] |

use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{ErrorCode, Outcome, Request, WriteId};
use raftkv_base::SessionId;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::TRANSACTIONS_LEVEL;

use super::retry::Failure;
use super::{Client, Deadline, Error};

/// After a cluster has refused a session, the client writes without one for this long.
const OPEN_AGAIN: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum OwnSession {
    #[default]
    Closed,
    Open {
        id: SessionId,
        last_number: u64,
    },
    /// The cluster has older members.
    Refused {
        retry_at: Instant,
    },
    /// See [`Client::without_session`].
    Unwanted,
}

impl OwnSession {
    /// The ids for writes that are in flight together. They confirm only earlier writes. Empty: no session is open.
    pub(super) fn next_ids(self) -> impl Iterator<Item = WriteId> {
        let open = if let OwnSession::Open { id, last_number } = self { Some((id, last_number)) } else { None };
        open.into_iter().flat_map(|(session, confirmed)| {
            (confirmed + 1..).map(move |number| WriteId { session, number, confirmed })
        })
    }

    /// This many of the next ids are taken.
    pub(super) fn use_up(&mut self, ids: usize) {
        if let OwnSession::Open { last_number, .. } = self {
            *last_number += ids as u64;
        }
    }
}

/// A write between its attempts.
#[derive(Default)]
struct Attempts {
    /// The write with its number in the client's own session.
    numbered: Option<Request>,
    /// The error of the first attempt whose outcome is unknown.
    unknown: Option<Error>,
}

impl Client {
    /// Makes the client write without a session. Its first write then saves one round trip, but every lost answer ends
    /// in [`Error::OutcomeUnknown`].
    pub fn without_session(mut self) -> Client {
        self.session = OwnSession::Unwanted;
        self
    }

    /// Opens a session for [`Request::Once`]. Only programs that repeat a write after their own restart need this. The
    /// client has a session of its own for all other writes.
    pub fn open_session(&mut self) -> Result<SessionId, Error> {
        match self.call(&Request::OpenSession)? {
            Outcome::Session { id, .. } => Ok(id),
            other => Err(self.unexpected(&Request::OpenSession, &other)),
        }
    }

    /// Sends a write until it has an answer. `write` either fits a session, or has its number already.
    pub(super) fn write_once(&mut self, write: &Request) -> Result<Outcome, Error> {
        let mut attempts = Attempts::default();
        let result = self.with_retries(|client, deadline| client.attempt_once(write, &mut attempts, deadline));
        match (result, attempts.unknown) {
            (Err(error), Some(unknown)) if !is_result(&error) && holds(Guard::ResendStaysUnknown) => Err(unknown),
            (result, _) => result,
        }
    }

    fn attempt_once(
        &mut self,
        write: &Request,
        attempts: &mut Attempts,
        deadline: Deadline<'_>,
    ) -> Result<Outcome, Failure> {
        if write.describe().fits_session() && attempts.numbered.is_none() {
            let Some(id) = self.next_id(deadline)? else { return self.attempt(write, deadline) };
            attempts.numbered = Some(write.clone().numbered(Some(id)));
        }
        match self.attempt(attempts.numbered.as_ref().unwrap_or(write), deadline) {
            // The session refuses all writes of a run alike. An earlier attempt may have been applied.
            Ok(Outcome::Run(results)) if results.iter().any(is_session_expired) => {
                let error = results.into_iter().find(is_session_expired).and_then(Result::err);
                Err(Failure::Final(Error::Refused(error.expect("it was just found"))))
            }
            Err(Failure::Final(error @ Error::OutcomeUnknown { .. })) => {
                self.leave();
                attempts.unknown.get_or_insert_with(|| error.clone());
                Err(Failure::Again(error))
            }
            // The caller tries a shorter run at once.
            Err(Failure::Again(error))
                if matches!(write, Request::Run(_)) && error.is(ErrorCode::NoSpace) && attempts.unknown.is_none() =>
            {
                Err(Failure::Final(error))
            }
            // A cluster with sessions may be too old for this write. Another session would not help.
            Err(failure)
                if write.describe().level() > TRANSACTIONS_LEVEL && !failure.error().is(ErrorCode::SessionExpired) =>
            {
                Err(failure)
            }
            Err(failure) if attempts.numbered.is_some() && ends_session(failure.error()) => {
                (self.session, attempts.numbered) = (OwnSession::Closed, None);
                let error = failure.error().clone();
                // A new session would not know the earlier attempt.
                Err(if attempts.unknown.is_some() { Failure::Final(error) } else { Failure::Again(error) })
            }
            other => other,
        }
    }

    /// The id for the next write. `None`: the write must go without a session.
    fn next_id(&mut self, deadline: Deadline<'_>) -> Result<Option<WriteId>, Failure> {
        match self.session {
            OwnSession::Closed => self.session = self.open_own(deadline)?,
            OwnSession::Refused { retry_at } if retry_at <= Instant::now() => self.session = self.open_own(deadline)?,
            _ => {}
        }
        let OwnSession::Open { id, last_number } = &mut self.session else { return Ok(None) };
        *last_number += 1;
        Ok(Some(WriteId { session: *id, number: *last_number, confirmed: *last_number - 1 }))
    }

    fn open_own(&mut self, deadline: Deadline<'_>) -> Result<OwnSession, Failure> {
        match self.attempt(&Request::OpenSession, deadline) {
            Ok(Outcome::Session { id, .. }) => Ok(OwnSession::Open { id, last_number: 0 }),
            Err(failure) if ends_session(failure.error()) => {
                Ok(OwnSession::Refused { retry_at: Instant::now() + OPEN_AGAIN })
            }
            Err(failure) if failure.error().is_login_refusal() => Err(failure),
            // No node answers in this way, but a user's own `Channel` without sessions may.
            Ok(_) | Err(Failure::Final(Error::Refused(_))) => Ok(OwnSession::Closed),
            Err(failure) => Err(failure),
        }
    }
}

/// Whether the error is the result that the session keeps for the write. It then holds for all attempts.
fn is_result(error: &Error) -> bool {
    use ErrorCode::{
        LeaseExpired, NotANumber, Overflow, ResultTooLarge, TooManyKeys, TooManyLeases, TransactionTooLarge,
    };
    [NotANumber, Overflow, ResultTooLarge, TooManyKeys, TransactionTooLarge, LeaseExpired, TooManyLeases]
        .into_iter()
        .any(|code| error.is(code))
}

fn is_session_expired(result: &Result<Outcome, api::Error>) -> bool {
    result.as_ref().is_err_and(|error| error.code == ErrorCode::SessionExpired)
}

/// The last two codes come from clusters with an older version.
fn ends_session(error: &Error) -> bool {
    error.is(ErrorCode::SessionExpired) || error.is(ErrorCode::BadFrame) || error.is(ErrorCode::UpgradeNeeded)
}
