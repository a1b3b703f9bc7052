//! The path of one call: sends the request, reads the answer, and decides whether a retry is safe.
//!
//! 1. [`Client::call`] checks the request. A write gets a number in the client's session (`session.rs`).
//! 2. `with_retries` repeats steps 3 to 5 until the call's deadline (`retry.rs`).
//! 3. `attempt` connects to a node, unless the client is connected (`connecting.rs`).
//! 4. `exchange` sends the request, and waits for the answer.
//! 5. A refusal or a broken connection becomes a [`Failure`], which tells the retry loop whether to try again.

use std::io::{self, ErrorKind};
use std::time::Duration;

use raftkv_api as api;
use raftkv_api::{Applied, ErrorCode, Outcome, Request};
use raftkv_base::guard::{Guard, mutant};

use super::retry::{Failure, RetryPacing, retry};
use super::{Client, Deadline, Error};

impl Client {
    /// Sends any request, and repeats it as long as this is safe and may help.
    pub fn call(&mut self, request: &Request) -> Result<Outcome, Error> {
        request.check().map_err(Error::Refused)?;
        if let Request::Login(credentials) = request {
            // A login holds only for one connection. The client keeps the credentials to log in on later connections.
            self.set_credentials((**credentials).clone());
        }
        if request.describe().fits_session() || request.is_numbered() {
            return self.write_at_most_once(request);
        }
        if let (Request::Changes(poll), Some(wait)) = (request, request.describe().wait()) {
            return self.long_poll(|wait| Request::Changes(Box::new(poll.clone().waiting(wait))), wait);
        }
        self.with_retries(|client, deadline| client.attempt(request, deadline))
    }

    /// Sends a *poll*: a request with which a watcher waits for changes. The node may hold the poll for the time
    /// `wait`. `make_poll` builds the request for a given wait.
    ///
    /// Only the first attempt waits. If that attempt fails, the retries ask for an immediate answer, so the client's
    /// whole timeout remains for finding a working node.
    pub(super) fn long_poll(
        &mut self,
        make_poll: impl Fn(Duration) -> Request,
        wait: Duration,
    ) -> Result<Outcome, Error> {
        self.connect()?;
        let settings = self.settings.clone();
        match self.attempt(&make_poll(wait), settings.deadline_in(wait + settings.dial_timeout)) {
            Ok(outcome) => Ok(outcome),
            Err(Failure::Final(error)) => Err(error),
            Err(Failure::Retry(_) | Failure::TryOtherNode(_)) => self.call(&make_poll(Duration::ZERO)),
        }
    }

    /// Repeats `attempt` with backoff, within the client's timeout. Gives up earlier if all known nodes have failed with
    /// [`Failure::TryOtherNode`].
    pub(super) fn with_retries<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Client, Deadline<'_>) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        // Each attempt borrows the whole client. So the loop works with copies of the settings and of the random
        // generator.
        let settings = self.settings.clone();
        let mut random = self.random.clone();
        let mut deadline = settings.deadline();
        if let Some(end) = self.calls_end_at {
            deadline.until = deadline.until.min(end);
        }
        let mut refusing_nodes = 0;
        let result = retry(deadline, RetryPacing::Backoff(&mut random), || match attempt(self, deadline) {
            Err(Failure::TryOtherNode(error)) => {
                refusing_nodes += 1;
                let has_asked_all = refusing_nodes >= self.addresses.known().len();
                Err(if has_asked_all { Failure::Final(error) } else { Failure::Retry(error) })
            }
            other => other,
        });
        self.random = random;
        result
    }

    /// Connects if necessary, sends `request`, and waits for the answer.
    pub(super) fn attempt(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<Outcome, Failure> {
        self.ensure_connected_for(request, deadline)?;
        let answer = self.exchange_traced(request, deadline);
        if !self.may_have_user() || !demands_login(&answer) {
            return answer;
        }
        // The client has credentials or a certificate, but the node demands a login. This happens if the user was added or changed after
        // the login on this connection. The node has not run the request, and a new connection logs in again.
        self.node = None;
        self.ensure_connected_for(request, deadline)?;
        self.exchange_traced(request, deadline)
    }

    fn may_have_user(&self) -> bool {
        self.login.is_some() || self.dialer.may_show_certificate()
    }

    /// Sends `request` to the connected node, and waits for the answer. Drops the connection if it breaks.
    pub(super) fn exchange(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<Outcome, Failure> {
        let mut node = self.node.take().expect("the caller has connected");
        let mut answer_deadline = self.deadline_for_one_node(request, deadline);
        node.channel.queue(request, self.settings.read_by.if_not_leading(request));
        let sent = if request.is_write() {
            // Sending a large write on a slow connection may take most of the call's time. So the flush may last until
            // the call's deadline. The time limit for the node's answer starts after the flush.
            let sent = node.channel.flush(deadline);
            answer_deadline = self.deadline_for_one_node(request, deadline);
            sent
        } else {
            node.channel.flush(answer_deadline)
        };
        // A request that was sent only in part never takes effect.
        let applied = if sent.is_ok() && has_effect(request) { Applied::Maybe } else { Applied::No };
        match sent.and_then(|()| node.channel.receive(answer_deadline)) {
            Ok((_, reply)) => {
                self.node = Some(node);
                self.addresses.on_leader(reply.leader.as_ref());
                match reply.result {
                    // The client retries a temporary refusal itself. A caller that has not asked for the reason would take
                    // `Ok` for a success.
                    Ok(Outcome::ChangeRefused(refused))
                        if refused.error.code.worth_a_retry()
                            || !matches!(request, Request::ChangeMembersWithReason { .. }) =>
                    {
                        Err(self.on_error_answer(request, refused.error))
                    }
                    result => result.map_err(|error| self.on_error_answer(request, error)),
                }
            }
            Err(error) => Err(self.on_broken_connection(&node.address, applied, &error, answer_deadline)),
        }
    }

    /// How long the connected node may take to answer `request`. The node may hang, so it usually gets half of the
    /// remaining time. The other half is left for another node. The node gets all of the time in these cases:
    ///
    /// - The request is a write without a session, other than a keep-alive. The client must not send it to another node.
    /// - The client knows no other node, or has too little time left for a new connection.
    /// - The request is a watcher's poll. The node delays the answer to a poll on purpose.
    pub(super) fn deadline_for_one_node<'a>(&self, request: &Request, deadline: Deadline<'a>) -> Deadline<'a> {
        let is_repeatable = !has_effect(request) || request.is_numbered() || request.is_unnumbered_keep_alive();
        let can_try_other_node = self.addresses.known().len() > 1 && deadline.time_left() >= self.settings.dial_timeout;
        let expects_prompt_answer = request.describe().wait().is_none();
        if is_repeatable && can_try_other_node && expects_prompt_answer { deadline.half() } else { deadline }
    }

    /// The connected node has answered `request` with `error`. This method decides whether to retry. It leaves the node
    /// if another node may accept the request.
    fn on_error_answer(&mut self, request: &Request, error: api::Error) -> Failure {
        if error.code.applied() == Applied::Maybe && request.is_write() {
            return self.on_unknown_outcome(request, error);
        }
        if other_node_may_accept(request, error.code) && self.addresses.known().len() > 1 {
            self.leave_node();
        }
        match error.code {
            ErrorCode::BadFrame => Failure::TryOtherNode(Error::Refused(error)),
            // A read is linearizable, so it sees every revision that exists. The caller has named a revision that does
            // not exist, and a retry would only delay the error.
            ErrorCode::RevisionFuture if matches!(request, Request::GetAt { .. } | Request::Scan { .. }) => {
                Failure::Final(Error::Refused(error))
            }
            _ => Failure::retry_if_temporary(Error::Refused(error)),
        }
    }

    /// The node has answered that the outcome of `write` is unknown. This method decides whether to retry.
    fn on_unknown_outcome(&mut self, write: &Request, error: api::Error) -> Failure {
        let address = self.node.as_ref().map_or_else(String::new, |node| node.address.clone());
        if has_effect(write) {
            return Failure::Final(Error::OutcomeUnknown { address, why: error.message });
        }
        // The write only opens a session. An unused session does no harm, so the client may repeat the write at another
        // node.
        self.leave_node();
        Failure::Retry(Error::Timeout { address, after: self.settings.timeout })
    }

    /// Handles a connection to `address` that has failed or timed out. `applied` tells whether the request may have
    /// taken effect.
    pub(super) fn on_broken_connection(
        &mut self,
        address: &str,
        applied: Applied,
        error: &io::Error,
        deadline: Deadline<'_>,
    ) -> Failure {
        self.addresses.on_failure(address);
        if applied == Applied::Maybe && !mutant(Guard::UnknownNotResent) {
            let why = match error.kind() {
                ErrorKind::Interrupted => "interrupted before its answer came".to_string(),
                ErrorKind::TimedOut => format!("no answer within {} ms", self.settings.timeout.as_millis()),
                _ => format!("the connection broke: {error}"),
            };
            return Failure::Final(Error::OutcomeUnknown { address: address.to_string(), why });
        }
        Failure::retry_if_temporary(self.connection_error(address, error, deadline))
    }

    /// Converts the error of an open connection into the error for the caller. The result claims that the request was
    /// not applied. So use this method only if the request has had no effect.
    pub(super) fn connection_error(&self, address: &str, error: &io::Error, deadline: Deadline<'_>) -> Error {
        if deadline.is_interrupted() {
            return Error::Interrupted;
        }
        match error.kind() {
            ErrorKind::InvalidData => Error::BadAnswer { address: address.to_string(), why: error.to_string() },
            ErrorKind::TimedOut => Error::Timeout { address: address.to_string(), after: self.settings.timeout },
            _ => Error::unreachable_at(address, error),
        }
    }

    /// Handles an answer that belongs to another kind of request. Drops the connection, because its further answers
    /// can't be trusted. The outcome of a write is then unknown.
    pub(super) fn on_mismatched_answer(&mut self, request: &Request, outcome: &Outcome) -> Error {
        let address = self.node.take().map_or_else(String::new, |node| node.address);
        match Error::mismatched_answer(&address, outcome) {
            Error::BadAnswer { address, why } if has_effect(request) => Error::OutcomeUnknown { address, why },
            error => error,
        }
    }
}

/// Whether the request has an effect that matters to the caller. Opening a session is a write, but an unused session
/// does no harm.
fn has_effect(request: &Request) -> bool {
    request.is_write() && *request != Request::OpenSession
}

/// Whether the node has refused the whole request with `login_required`. A *write group* is a request with several writes, and
/// has one result for each write.
fn demands_login(answer: &Result<Outcome, Failure>) -> bool {
    match answer {
        Ok(Outcome::WriteGroup(results)) => {
            results.iter().all(|result| result.as_ref().is_err_and(|error| error.code == ErrorCode::LoginRequired))
        }
        Ok(_) => false,
        Err(failure) => failure.error().is(ErrorCode::LoginRequired),
    }
}

/// The connected node has refused `request` with `code`. Returns whether another node may accept the request.
fn other_node_may_accept(request: &Request, code: ErrorCode) -> bool {
    match code {
        // Another node may have free capacity, or may know the leader.
        ErrorCode::Busy | ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::ShuttingDown | ErrorCode::Timeout => {
            true
        }
        // This node is too old for the request, and another node may be newer. `OpenSession` is the exception: a
        // custom channel may refuse it, and the client then writes without a session.
        ErrorCode::BadFrame => *request != Request::OpenSession,
        _ => false,
    }
}
