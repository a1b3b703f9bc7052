//! The client: one call at a time, over one connection at a time, with retries where they are safe.

use std::io::{self, ErrorKind};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{Applied, ErrorCode, Found, IntoBytes, Leader, Operation, Outcome, ReadBy, Reply, Request, Status};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Random, Revision};

use super::addresses::Addresses;
use super::connecting::CurrentNode;
use super::connection::Tcp;
use super::error::why;
use super::login::OwnLogin;
use super::retry::{Failure, RetryPacing, retry};
use super::session::OwnSession;
use super::tracing::Trace;
use super::{Deadline, Dialer, Error, Page, Pages, Tried};

/// Callers write `Duration::MAX` for "no timeout". Such a time can't be added to the system's clock.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// Time limit for one call, including connecting and retries.
    pub timeout: Duration,
    /// Time limit for connecting to one address. The first answer of the node there has the same limit again. With
    /// credentials, both limits are three times as long.
    pub dial_timeout: Duration,
    /// The nodes that may answer reads. With `Any`, the client stays with the node that it has reached. This node
    /// answers reads itself, even if it does not lead.
    pub read_by: ReadBy,
    /// Seed of the random pauses between attempts. Clients with different seeds don't retry at the same moments.
    pub seed: u64,
    /// Another thread or a signal handler can set this flag to `true`, to end the current call. The client never sets
    /// it back to `false`.
    pub interrupt: Option<Arc<AtomicBool>>,
}

impl Default for ClientSettings {
    fn default() -> ClientSettings {
        ClientSettings {
            timeout: Duration::from_secs(5),
            dial_timeout: Duration::from_secs(1),
            read_by: ReadBy::Leader,
            seed: 0,
            interrupt: None,
        }
    }
}

impl ClientSettings {
    /// The deadline for a call that begins now.
    pub(super) fn deadline(&self) -> Deadline<'_> {
        Deadline { until: Instant::now() + self.timeout, interrupt: self.interrupt.as_deref() }
    }
}

/// A client of one cluster. The [module](crate) describes when the client repeats a request.
#[derive(Debug)]
pub struct Client {
    pub(super) settings: ClientSettings,
    pub(super) dialer: Arc<dyn Dialer>,
    pub(super) addresses: Addresses,
    pub(super) link: Option<CurrentNode>,
    /// The cluster that was the only one behind the caller's addresses.
    pub(super) checked_cluster: Option<String>,
    random: Random,
    pub(super) session: OwnSession,
    pub(super) login: Option<OwnLogin>,
    pub(super) trace: Option<Trace>,
}

// After a panic in the middle of a call, the next call opens a new connection. Callers rely on these two traits.
impl UnwindSafe for Client {}
impl RefUnwindSafe for Client {}

/// Whether it matters to the caller if the request took effect without an answer. An unused session does no harm.
fn has_effect(request: &Request) -> bool {
    request.is_write() && *request != Request::OpenSession
}

fn needs_login(answer: &Result<Outcome, Failure>) -> bool {
    match answer {
        Ok(Outcome::Run(results)) => {
            results.iter().all(|result| result.as_ref().is_err_and(|error| error.code == ErrorCode::LoginRequired))
        }
        Ok(_) => false,
        Err(failure) => failure.error().is(ErrorCode::LoginRequired),
    }
}

impl Client {
    /// Creates a client for the nodes at `addresses`, each in the form `HOST:PORT`. It connects during the first call.
    pub fn new(addresses: Vec<String>, settings: ClientSettings) -> Client {
        Client::over(Tcp, addresses, settings)
    }

    /// Creates a client that connects through `dialer` instead of TCP. See [`Dialer`].
    pub fn over(dialer: impl Dialer + 'static, addresses: Vec<String>, mut settings: ClientSettings) -> Client {
        settings.timeout = settings.timeout.min(TIMEOUT_MAX);
        settings.dial_timeout = settings.dial_timeout.min(TIMEOUT_MAX);
        let random = Random::new(settings.seed);
        Client {
            settings,
            dialer: Arc::new(dialer),
            addresses: Addresses::new(addresses),
            link: None,
            checked_cluster: None,
            login: None,
            random,
            session: OwnSession::Closed,
            trace: None,
        }
    }

    /// A client that knows only one address, and connects in the same way.
    pub(super) fn only(&self, address: &str) -> Client {
        self.sibling_at(vec![address.to_string()], self.settings.clone())
    }

    /// A client of other addresses that connects in the same way.
    #[doc(hidden)]
    pub fn sibling_at(&self, addresses: Vec<String>, settings: ClientSettings) -> Client {
        Client { addresses: Addresses::new(addresses), ..self.sibling(settings) }
    }

    /// A client of the same nodes, with the same credentials. It has a connection and a session of its own.
    #[doc(hidden)]
    pub fn sibling(&self, settings: ClientSettings) -> Client {
        let (dialer, addresses, random) =
            (Arc::clone(&self.dialer), self.addresses.clone(), Random::new(settings.seed));
        Client {
            settings,
            dialer,
            addresses,
            link: None,
            checked_cluster: self.checked_cluster.clone(),
            login: self.login.clone(),
            random,
            session: OwnSession::Closed,
            trace: None,
        }
    }

    /// Stores a value under a key. Returns the revision of this write.
    pub fn put(&mut self, key: impl IntoBytes, value: impl IntoBytes) -> Result<Revision, Error> {
        let request = Request::Write(Operation::Put { key: key.into_bytes(), value: value.into_bytes() });
        match self.call(&request)? {
            Outcome::Put { revision } => Ok(revision),
            other => Err(self.unexpected(&request, &other)),
        }
    }

    /// Reads the value of a key. Returns `None` if the key is absent.
    pub fn get(&mut self, key: impl IntoBytes) -> Result<Option<Found>, Error> {
        let request = Request::Get { key: key.into_bytes(), revision: None };
        match self.call(&request)? {
            Outcome::Value { found, .. } => Ok(found),
            other => Err(self.unexpected(&request, &other)),
        }
    }

    /// Deletes a key. Returns whether the key existed.
    pub fn delete(&mut self, key: impl IntoBytes) -> Result<bool, Error> {
        let request = Request::Write(Operation::Delete { key: key.into_bytes() });
        match self.call(&request)? {
            Outcome::Deleted { existed, .. } => Ok(existed),
            other => Err(self.unexpected(&request, &other)),
        }
    }

    /// Lists the keys that start with `prefix` and come after the key `after`, in ascending order. Returns at most
    /// `limit` keys. With 0 it returns all keys, or the error `result_too_large` if they don't fit a frame.
    pub fn list(&mut self, prefix: impl IntoBytes, after: Option<Bytes>, limit: usize) -> Result<Page, Error> {
        let request = Request::List { prefix: prefix.into_bytes(), after, limit, revision: None };
        match self.call(&request)? {
            Outcome::Keys { revision, keys, more } => Ok(Page { revision, keys, more }),
            other => Err(self.unexpected(&request, &other)),
        }
    }

    /// Lists up to `limit` keys, page by page; `None` means all keys. Each page is atomic at its own revision. The
    /// whole listing is not atomic.
    pub fn list_all(&mut self, prefix: impl IntoBytes, after: Option<Bytes>, limit: Option<usize>) -> Pages<'_> {
        Pages::new(self, prefix.into_bytes(), after, limit)
    }

    /// The leader that an answer has named last.
    pub fn leader(&self) -> Option<&Leader> {
        self.addresses.leader()
    }

    /// All addresses that the client knows. Those from the caller come first.
    pub fn addresses(&self) -> &[String] {
        self.addresses.known()
    }

    /// Sets which nodes may answer the following reads.
    pub fn set_read_by(&mut self, read_by: ReadBy) {
        self.settings.read_by = read_by;
    }

    pub fn settings(&self) -> &ClientSettings {
        &self.settings
    }

    pub(super) fn learn(&mut self, status: &Status) {
        self.addresses.on_status(status);
    }

    /// Sends any request, and repeats it as long as this is safe and may help.
    pub fn call(&mut self, request: &Request) -> Result<Outcome, Error> {
        request.check().map_err(Error::Refused)?;
        if let Request::Login(credentials) = request {
            // The user must outlive this connection.
            self.set_credentials((**credentials).clone());
        }
        if request.describe().fits_session() || request.is_numbered() {
            return self.write_once(request);
        }
        if let (Request::Changes(poll), Some(wait)) = (request, request.describe().wait()) {
            return self.call_waiting(|wait| Request::Changes(Box::new(poll.clone().waiting(wait))), wait);
        }
        self.with_retries(|client, deadline| client.attempt(request, deadline))
    }

    /// Repeats `attempt` with backoff, within the client's timeout.
    pub(super) fn with_retries<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Client, Deadline<'_>) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        let settings = self.settings.clone();
        let deadline = settings.deadline();
        // Each attempt borrows the whole client, so the pauses draw from a copy of the generator.
        let mut random = self.random.clone();
        let mut nodes_that_refuse = 0;
        let result = retry(deadline, RetryPacing::Backoff(&mut random), || match attempt(self, deadline) {
            Err(Failure::Elsewhere(error)) => {
                nodes_that_refuse += 1;
                let has_asked_all = nodes_that_refuse >= self.addresses.known().len();
                Err(if has_asked_all { Failure::Final(error) } else { Failure::Again(error) })
            }
            other => other,
        });
        self.random = random;
        result
    }

    pub(super) fn attempt(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<Outcome, Failure> {
        self.connected(deadline)?;
        let answer = self.exchange_traced(request, deadline);
        if self.login.is_none() || !needs_login(&answer) {
            return answer;
        }
        // The user was changed or added after the login of this connection. The request has had no effect.
        self.link = None;
        self.connected(deadline)?;
        self.exchange_traced(request, deadline)
    }

    pub(super) fn exchange(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<Outcome, Failure> {
        let mut link = self.link.take().expect("connected() leaves a link or an error");
        let share = self.share(request, deadline);
        let if_not_leading = self.settings.read_by.if_not_leading(request);
        link.channel.queue(request, if_not_leading);
        let sent = link.channel.flush(if request.is_write() { deadline } else { share });
        // On a slow connection, sending a large write may use up its share.
        let deadline = if request.is_write() { self.share(request, deadline) } else { share };
        // A request that was sent only in part never takes effect.
        let may_be_applied = sent.is_ok() && has_effect(request);
        match sent.and_then(|()| link.channel.receive(deadline)) {
            Ok((_, reply)) => {
                self.link = Some(link);
                self.on_reply(request, reply)
            }
            Err(error) => Err(self.on_broken(&link.address, may_be_applied, &error, deadline)),
        }
    }

    /// How long one node may take to answer. If there are other nodes, a read waits for half of the remaining time,
    /// because this node may hang. So does a write in a session. Any other write waits for all of the time, because the
    /// client does not send it to another node.
    pub(super) fn share<'a>(&self, request: &Request, deadline: Deadline<'a>) -> Deadline<'a> {
        let left = deadline.until.saturating_duration_since(Instant::now());
        let alone = self.addresses.known().len() < 2 || left < self.settings.dial_timeout;
        let is_sent_once = has_effect(request) && !request.is_numbered();
        if is_sent_once || alone || request.describe().wait().is_some() { deadline } else { deadline.half() }
    }

    fn on_reply(&mut self, request: &Request, reply: Reply) -> Result<Outcome, Failure> {
        self.addresses.on_leader(reply.leader.as_ref());
        let error = match reply.result {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        if error.code.applied() == Applied::Maybe && request.is_write() {
            let address = self.link.as_ref().map_or_else(String::new, |link| link.address.clone());
            if !has_effect(request) {
                self.leave();
                return Err(Failure::Again(Error::Timeout { address, after: self.settings.timeout }));
            }
            return Err(Failure::Final(Error::OutcomeUnknown { address, why: error.message }));
        }
        // Another node may have room, know the leader, or have a version that knows the request.
        let elsewhere = matches!(
            error.code,
            ErrorCode::Busy
                | ErrorCode::NoLeader
                | ErrorCode::NotLeader
                | ErrorCode::ShuttingDown
                | ErrorCode::Timeout
                | ErrorCode::BadFrame
        );
        // An older node is as good as any other for a write without a session.
        let is_older = error.code == ErrorCode::BadFrame && *request == Request::OpenSession;
        if elsewhere && !is_older && self.addresses.known().len() > 1 {
            self.leave();
        }
        Err(match error.code {
            ErrorCode::BadFrame => Failure::Elsewhere(Error::Refused(error)),
            // Every read sees all revisions that exist, so this revision is a mistake.
            ErrorCode::RevisionFuture if matches!(request, Request::GetAt { .. } | Request::Scan { .. }) => {
                Failure::Final(Error::Refused(error))
            }
            code if code.worth_a_retry() => Failure::Again(Error::Refused(error)),
            _ => Failure::Final(Error::Refused(error)),
        })
    }

    pub(super) fn on_broken(
        &mut self,
        address: &str,
        may_be_applied: bool,
        error: &io::Error,
        deadline: Deadline<'_>,
    ) -> Failure {
        self.addresses.on_failure(address);
        let address = address.to_string();
        if may_be_applied && holds(Guard::UnknownNotResent) {
            let why = match error.kind() {
                ErrorKind::Interrupted => "interrupted before its answer came".to_string(),
                ErrorKind::TimedOut => {
                    format!("no answer within {} ms", self.settings.timeout.as_millis())
                }
                _ => format!("the connection broke: {error}"),
            };
            return Failure::Final(Error::OutcomeUnknown { address, why });
        }
        match error.kind() {
            _ if deadline.is_interrupted() => Failure::Final(Error::Interrupted),
            ErrorKind::InvalidData => Failure::Final(Error::BadAnswer { address, why: error.to_string() }),
            ErrorKind::TimedOut => Failure::Again(Error::Timeout { address, after: self.settings.timeout }),
            _ => Failure::Again(unreachable_at(&address, error)),
        }
    }

    pub(super) fn unexpected(&mut self, request: &Request, outcome: &Outcome) -> Error {
        let address = self.link.take().map_or_else(String::new, |link| link.address);
        match another_answer(&address, outcome) {
            Error::BadAnswer { address, why } if has_effect(request) => Error::OutcomeUnknown { address, why },
            error => error,
        }
    }
}

pub(super) fn another_answer(address: &str, outcome: &Outcome) -> Error {
    let why = format!("its answer belongs to another kind of request: {outcome:?}");
    Error::BadAnswer { address: address.to_string(), why }
}

pub(super) fn unreachable_at(address: &str, error: &io::Error) -> Error {
    Error::Unreachable { tried: vec![Tried { address: address.to_string(), why: why(error) }] }
}
