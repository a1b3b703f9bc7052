//! Logs in on each new connection of a client with credentials.
//!
//! | answer to the login | the client |
//! |---|---|
//! | success | sends its greeting |
//! | `login_failed` | ends the call, and tries no other node |
//! | `bad_frame`: the node has no users | goes to each other node once |
//! | any other refusal | goes to another node, and tries again later |
//!
//! No request goes out on a connection whose login has not succeeded, because the request would miss the user's home.

use std::io;
use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{Credentials, ErrorCode, IfNotLeading, Outcome, Reply, Request};

use super::call::{another_answer, unreachable_at};
use super::rate::ask;
use super::session::OwnSession;
use super::{Channel, Client, Deadline, Error};

/// A node confirms a login with its leader, and may hash the password. So a login gets this many times the dial timeout.
const LOGIN_TIME_FACTOR: u32 = 3;
/// Calls fail at once for this long after a failed login. Otherwise a loop of calls would use up the user's guesses.
const FAILURE_KEPT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct OwnLogin {
    request: Request,
    failure: Option<(Instant, Error)>,
}

impl OwnLogin {
    pub(super) fn recent_failure(&self) -> Option<Error> {
        self.failure.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_KEPT).map(|(_, error)| error.clone())
    }

    pub(super) fn on_failure(&mut self, error: &Error) {
        self.failure = Some((Instant::now(), error.clone()));
    }
}

/// Whether the cluster does not know who this client is. Every node would say the same.
pub(super) fn is_login_refusal(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::LoginFailed | ErrorCode::LoginRequired)
}

impl Client {
    /// Makes the client log in on each connection. Its watchers, images, leases and locks log in, too.
    ///
    /// Wrong credentials end a call with [`ErrorCode::LoginFailed`]. Without TLS, the credentials travel as plain text.
    pub fn with_credentials(mut self, credentials: Credentials) -> Client {
        self.set_credentials(credentials);
        self
    }

    /// Like [`Client::with_credentials`], for a client in use. Earlier watchers, images, leases and locks keep their user.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.login = Some(OwnLogin { request: Request::Login(Box::new(credentials)), failure: None });
        self.link = None;
        // A session belongs to its user.
        if let OwnSession::Open { .. } = self.session {
            self.session = OwnSession::Closed;
        }
    }

    /// Connects to `address`, logs in, sends a first request and waits for its answer. A refused login is an error.
    ///
    /// Repeats the request on this connection while the user has passed its rate.
    pub(super) fn greet(
        &self,
        address: &str,
        request: &Request,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Reply), Error> {
        let (mut channel, answer) = self.greet_once(address, request, deadline)?;
        let ask_again =
            || ask(channel.as_mut(), request, IfNotLeading::Forward, deadline.at_most(self.settings.dial_timeout));
        let answer = self.outwait_rate(answer, deadline, ask_again);
        Ok((channel, answer.map_err(|error| failed_greeting(address, &error, deadline))?))
    }

    fn greet_once(
        &self,
        address: &str,
        request: &Request,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Reply), Error> {
        let step_timeout = self.settings.dial_timeout;
        let Some(login) = &self.login else { return self.open(address, request, step_timeout, deadline) };
        login.request.check().map_err(Error::Refused)?;
        let (mut channel, answer) = self.open(address, &login.request, step_timeout * LOGIN_TIME_FACTOR, deadline)?;
        match answer.result {
            Ok(Outcome::LoggedIn(_)) => {}
            Ok(other) => return Err(another_answer(address, &other)),
            Err(refusal) if refusal.code == ErrorCode::BadFrame => return Err(has_no_users(address)),
            Err(refusal) => return Err(Error::Refused(refusal)),
        }
        let deadline = deadline.at_most(step_timeout);
        let answer = ask(channel.as_mut(), request, IfNotLeading::Forward, deadline);
        Ok((channel, answer.map_err(|error| failed_greeting(address, &error, deadline))?))
    }

    /// Sends a request that names no key, and that the node answers by itself and at once.
    ///
    /// An older node can't check a login. Neither can a node that has no leader and doesn't know the user. Both answer anonymous clients.
    pub(super) fn ask_about_node(
        &self,
        address: &str,
        request: &Request,
        deadline: Deadline<'_>,
    ) -> Result<Outcome, Error> {
        let (_, answer) = match self.greet(address, request, deadline) {
            Err(error) if error.is(ErrorCode::NoLeader) || error.is(ErrorCode::BadFrame) => {
                let (channel, answer) = self.open(address, request, self.settings.dial_timeout, deadline)?;
                // The credentials may be right.
                if answer.result.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::LoginRequired) {
                    return Err(error);
                }
                (channel, answer)
            }
            greeted => greeted?,
        };
        answer.result.map_err(Error::Refused)
    }

    fn open(
        &self,
        address: &str,
        request: &Request,
        step_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Reply), Error> {
        let opened = self.dialer.greet(address, request, step_timeout, deadline);
        opened.map_err(|error| failed_greeting(address, &error, deadline))
    }
}

fn failed_greeting(address: &str, error: &io::Error, deadline: Deadline<'_>) -> Error {
    match error.kind() {
        _ if deadline.is_interrupted() => Error::Interrupted,
        io::ErrorKind::InvalidData => Error::BadAnswer { address: address.to_string(), why: error.to_string() },
        _ => unreachable_at(address, error),
    }
}

fn has_no_users(address: &str) -> Error {
    let message =
        format!("{address} runs an older version of raftkv, which has no users; update it, or connect without a login");
    Error::Refused(api::Error::new(ErrorCode::BadFrame, message))
}
