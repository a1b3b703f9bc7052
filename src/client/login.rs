//! Opens each new connection: logs in if the client has credentials, and then sends a request. This request is the
//! *greeting*.
//!
//! | answer to the login | the client |
//! |---|---|
//! | success | sends its greeting |
//! | `login_failed` or `busy`, while the secret's file has changed | logs in with the new secret |
//! | `login_failed` | ends the call; a client that has been accepted before first asks one other node |
//! | `bad_frame`: the node is too old to have users | goes to each other node once |
//! | any other refusal, or no answer | goes to another node, and tries again later |
//!
//! After many wrong passwords, a node *throttles* logins: it answers late, or with `busy`. Many clients with a revoked password keep
//! that state up, and each of them rarely hears a refusal. So the client remembers each node's refusal until a login succeeds.
//!
//! The client sends no request for keys before the login has succeeded. A user may have a *home*: a prefix that the
//! node adds to each of the user's keys. Without the login, the node would not add the prefix, and a request would read
//! or write the wrong keys.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{Credentials, ErrorCode, IfNotLeading, Outcome, Reply, Request, Status};

use super::channel::ask;
use super::error_policy::LOGIN_GRACE;
use super::home::KnownHomes;
use super::session::SessionState;
use super::{Channel, Client, Deadline, Error};

/// A node confirms a login with its leader, and may hash the password. So the time limit for a login is the dial
/// timeout multiplied by this factor.
pub(super) const LOGIN_TIME_FACTOR: u32 = 3;
/// After a failed login, calls fail for this long without asking a node. The nodes limit the failed logins of each user,
/// and a program that calls in a loop would quickly reach that limit.
const FAILURE_CACHE_TIME: Duration = Duration::from_secs(1);
/// The same time while the nodes throttle logins, unless the secret changes. Each repeated attempt would take the turn of a client that
/// has no answer yet. A lasting command ends within this time.
const THROTTLED_FAILURE_CACHE_TIME: Duration = LOGIN_GRACE.saturating_add(FAILURE_CACHE_TIME);

/// The place from which a client reads its credentials again after a refused login.
pub trait CredentialsSource: Debug + Send + Sync {
    /// Returns other credentials than the `refused` ones, if the source has any. An error becomes a part of the refusal.
    fn replace(&self, refused: &Credentials) -> Result<Option<Credentials>, String>;
}

/// The client's credentials.
#[derive(Clone, Debug)]
pub(super) struct Login {
    /// The client's clones, watchers and leases share the state, and so all get a new secret together.
    state: Arc<Mutex<LoginState>>,
    homes: Arc<Mutex<KnownHomes>>,
    source: Option<Arc<dyn CredentialsSource>>,
    /// The time and the error of the last failed login.
    failure: Option<(Instant, Error)>,
}

/// Each successful login begins a new state.
#[derive(Debug)]
struct LoginState {
    /// Each new connection sends these.
    credentials: Credentials,
    /// The last `login_failed` of each address, with the refused credentials.
    refusals: BTreeMap<String, (Credentials, api::Error)>,
    /// A node has left the password unchecked.
    is_delayed: bool,
}

impl LoginState {
    fn new(credentials: Credentials) -> LoginState {
        LoginState { credentials, refusals: BTreeMap::new(), is_delayed: false }
    }
}

impl Login {
    fn new(credentials: Credentials, source: Option<Arc<dyn CredentialsSource>>) -> Login {
        Login {
            state: Arc::new(Mutex::new(LoginState::new(credentials))),
            homes: Arc::default(),
            source,
            failure: None,
        }
    }

    /// Each change of the state is a single step, so a panic leaves it valid.
    fn state(&self) -> MutexGuard<'_, LoginState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn homes(&self) -> MutexGuard<'_, KnownHomes> {
        self.homes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The credentials of the source, if they are readable and differ from `used`.
    fn replacement(&self, used: &Credentials) -> Option<Credentials> {
        self.source.as_ref()?.replace(used).ok()?
    }

    /// A token needs no user, and no node throttles it.
    pub(super) fn may_be_throttled(&self) -> bool {
        !self.state().credentials.user.is_empty()
    }

    pub(super) fn is_delayed(&self) -> bool {
        self.state().is_delayed
    }

    pub(super) fn on_delay(&self) {
        self.state().is_delayed = true;
    }

    /// The earlier refusal of the node at `address`, unless the source has another secret by now.
    pub(super) fn refusal_at(&self, address: &str) -> Option<Error> {
        let (refused, error) = self.state().refusals.get(address).cloned()?;
        self.replacement(&refused).is_none().then_some(Error::Refused(error))
    }

    pub(super) fn recent_failure(&self) -> Option<Error> {
        let (at, error) = self.failure.as_ref()?;
        let used = self.state().credentials.clone();
        let age = raftkv_clock::instant() - *at;
        let is_recent = age < FAILURE_CACHE_TIME
            || (age < THROTTLED_FAILURE_CACHE_TIME && self.is_delayed() && self.replacement(&used).is_none());
        is_recent.then(|| error.clone())
    }

    pub(super) fn on_failure(&mut self, error: &Error) {
        self.failure = Some((raftkv_clock::instant(), error.clone()));
    }
}

/// Whether `code` says that the client's credentials are wrong or missing.
pub(super) fn is_login_refusal(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::LoginFailed | ErrorCode::LoginRequired)
}

impl Client {
    /// Makes the client log in on each connection. Its watchers, images, leases and locks log in, too.
    ///
    /// Wrong credentials end a call with [`ErrorCode::LoginFailed`]. Without TLS, the credentials travel as plain text. A node
    /// that demands TLS never gets them: the call ends with [`ErrorCode::TlsRequired`] before.
    ///
    /// ```no_run
    /// # mod raftkv { pub use {raftkv_api as api, raftkv_client as client}; }
    /// use raftkv::client::{Client, ClientSettings, Credentials};
    ///
    /// let token = std::fs::read_to_string("shop.token").unwrap();
    /// let client = Client::new(vec!["localhost:5001".to_string()], ClientSettings::default());
    /// let mut client = client.with_credentials(Credentials::token(token.trim()));
    /// client.put("cart", "empty").unwrap();
    /// ```
    pub fn with_credentials(mut self, credentials: Credentials) -> Client {
        self.set_credentials(credentials);
        self
    }

    /// Like [`Client::with_credentials`], but after a refused login, the client asks `source` for new credentials.
    #[doc(hidden)]
    pub fn with_renewable_credentials(mut self, first: Credentials, source: Arc<dyn CredentialsSource>) -> Client {
        self.login = Some(Login::new(first, Some(source)));
        self
    }

    /// Like [`Client::with_credentials`], for a client in use. Existing watchers, images, leases and locks keep the old
    /// credentials.
    ///
    /// After its user's home has changed, a client fails with [`ErrorCode::BadArguments`]. This method makes it use the new home.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.login = Some(Login::new(credentials, None));
        self.node = None;
        // A session belongs to the user who opened it, so the new user can't continue it.
        if let SessionState::Open { .. } = self.session {
            self.session = SessionState::Closed;
        }
    }

    /// Connects to `address`, logs in, and asks the node for its status.
    pub(super) fn greet_for_status(
        &self,
        address: &str,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Box<Status>), Error> {
        let (channel, answer) = self.greet(address, &Request::Status, deadline)?;
        match answer.result.map_err(Error::Refused)? {
            Outcome::Status(status) => Ok((channel, status)),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }

    /// Connects to `address`, logs in, sends a first request and waits for its answer. A refused login is an error.
    ///
    /// Repeats the request on this connection while the answer is `rate_limited`.
    pub(super) fn greet(
        &self,
        address: &str,
        request: &Request,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Reply), Error> {
        let (mut channel, answer) = self.greet_once(address, request, deadline)?;
        let ask_again =
            || ask(channel.as_mut(), request, IfNotLeading::Forward, deadline.at_most(self.settings.dial_timeout));
        let answer = self.retry_while_rate_limited(answer, deadline, ask_again);
        Ok((channel, answer.map_err(|error| greeting_error(address, &error, deadline))?))
    }

    fn greet_once(
        &self,
        address: &str,
        request: &Request,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Reply), Error> {
        let step_timeout = self.settings.dial_timeout;
        let Some(login) = &self.login else { return self.dial_and_ask(address, request, step_timeout, deadline) };
        let mut channel = self.log_in(address, login, deadline)?;
        let deadline = deadline.at_most(step_timeout);
        let answer = ask(channel.as_mut(), request, IfNotLeading::Forward, deadline);
        Ok((channel, answer.map_err(|error| greeting_error(address, &error, deadline))?))
    }

    /// Connects to `address`, and logs in. After a refusal, it tries the present credentials of the login's source.
    fn log_in(&self, address: &str, login: &Login, deadline: Deadline<'_>) -> Result<Box<dyn Channel>, Error> {
        let used = login.state().credentials.clone();
        // The refusal of an outdated password may never come in time. The new password may not be valid yet.
        if login.is_delayed()
            && let Some(renewed) = login.replacement(&used)
        {
            match self.log_in_with(address, login, &renewed, deadline) {
                Err(error) if error.is(ErrorCode::LoginFailed) => login.state().is_delayed = false,
                result => return result,
            }
        }
        match (self.log_in_with(address, login, &used, deadline), &login.source) {
            // After many wrong secrets, a node answers `busy`, and no longer says that this one is wrong.
            (Err(Error::Refused(refusal)), Some(source))
                if matches!(refusal.code, ErrorCode::LoginFailed | ErrorCode::Busy) =>
            {
                let with_reason =
                    |why| Error::Refused(api::Error::new(refusal.code, format!("{}; {why}", refusal.message)));
                let Some(renewed) = source.replace(&used).map_err(with_reason)? else {
                    return Err(Error::Refused(refusal));
                };
                self.log_in_with(address, login, &renewed, deadline)
            }
            (result, _) => result,
        }
    }

    fn log_in_with(
        &self,
        address: &str,
        login: &Login,
        credentials: &Credentials,
        deadline: Deadline<'_>,
    ) -> Result<Box<dyn Channel>, Error> {
        let request = Request::Login(Box::new(credentials.clone()));
        request.check().map_err(Error::Refused)?;
        let step_timeout = self.settings.dial_timeout * LOGIN_TIME_FACTOR;
        let (channel, answer) = self.dial_and_ask(address, &request, step_timeout, deadline)?;
        match answer.result {
            Ok(Outcome::LoggedIn(identity)) => {
                login.homes().on_login(address, identity.home.clone());
                *login.state() = LoginState::new(credentials.clone());
                Ok(channel)
            }
            Ok(other) => Err(Error::mismatched_answer(address, &other)),
            Err(refusal) => {
                if refusal.code == ErrorCode::LoginFailed {
                    login.state().refusals.insert(address.to_string(), (credentials.clone(), refusal.clone()));
                }
                Err(Error::Refused(refusal))
            }
        }
    }

    /// The login at `address` has timed out. Returns a better error if the node answers another request, and so the network works.
    pub(super) fn explain_late_login(&self, address: &str, deadline: Deadline<'_>) -> Option<Error> {
        // The node may be frozen, and the other nodes need the time.
        let deadline = deadline.at_most(deadline.time_left() / 8);
        self.dial_and_ask(address, &Request::Status, self.settings.dial_timeout, deadline).ok()?;
        let why = "the node answers, but has not checked the password in time; it throttles logins after many wrong passwords";
        if self.checked_cluster.is_none() {
            // Scripts rely on the exit status of a command that never gets a connection.
            return Some(Error::unusable_node(address, why.to_string()));
        }
        Some(Error::Refused(api::Error::new(ErrorCode::Busy, why)))
    }

    /// Sends a request about the node itself, such as [`Request::Status`], on a new connection. The request must name no
    /// key, and the node must answer it at once.
    ///
    /// A leaderless node that does not know the user can't check a login. An operator still needs the status of such a
    /// node, so the client repeats the request without a login.
    pub(super) fn ask_about_node(
        &self,
        address: &str,
        request: &Request,
        deadline: Deadline<'_>,
    ) -> Result<Outcome, Error> {
        let login_error = match self.greet(address, request, deadline) {
            Ok((_, answer)) => return answer.result.map_err(Error::Refused),
            Err(error) if error.is(ErrorCode::NoLeader) => error,
            Err(error) => return Err(error),
        };
        let (_, answer) = self.dial_and_ask(address, request, self.settings.dial_timeout, deadline)?;
        match answer.result {
            // `login_required` would blame the credentials, which may be right. `login_error` names the real cause.
            Err(refusal) if refusal.code == ErrorCode::LoginRequired => Err(login_error),
            result => result.map_err(Error::Refused),
        }
    }

    /// Connects to `address`, sends `request` as the first request, and waits for its answer.
    fn dial_and_ask(
        &self,
        address: &str,
        request: &Request,
        step_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Reply), Error> {
        let opened = self.dialer.greet(address, request, step_timeout, deadline);
        opened.map_err(|error| greeting_error(address, &error, deadline))
    }
}

fn greeting_error(address: &str, error: &io::Error, deadline: Deadline<'_>) -> Error {
    match error.kind() {
        _ if deadline.is_interrupted() => Error::Interrupted,
        io::ErrorKind::InvalidData => Error::BadAnswer { address: address.to_string(), why: error.to_string() },
        _ => Error::unreachable_at(address, error),
    }
}
