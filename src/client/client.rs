//! The state of a [`Client`], and its constructors. `call.rs` has the path of a request.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Instant;

use raftkv_api::{Leader, ReadBy};
use raftkv_base::Random;

use super::addresses::Addresses;
use super::connecting::ConnectedNode;
use super::connection::TcpDialer;
use super::home::FirstHome;
use super::login::Login;
use super::session::SessionState;
use super::settings::TIMEOUT_MAX;
use super::tracing::Trace;
use super::{ClientSettings, Dialer};

/// A client of one cluster. The [module](crate) describes when the client repeats a request.
#[derive(Debug)]
pub struct Client {
    pub(super) settings: ClientSettings,
    pub(super) dialer: Arc<dyn Dialer>,
    pub(super) addresses: Addresses,
    /// The client's only connection. It is `None` before the first call, and after a failure.
    pub(super) node: Option<ConnectedNode>,
    /// `one_cluster.rs` checks that all of the caller's addresses lead to the same cluster. After a successful check,
    /// this field holds the name and id of that cluster.
    pub(super) checked_cluster: Option<String>,
    /// The random generator for the pauses between attempts.
    pub(super) random: Random,
    pub(super) session: SessionState,
    /// The client's credentials, if it has any.
    pub(super) login: Option<Login>,
    /// Counts only without `login`.
    pub(super) certificate_home: FirstHome,
    /// The current trace. It is `Some` between [`Client::begin_trace`] and [`Client::end_trace`].
    pub(super) trace: Option<Trace>,
    /// See [`Client::end_calls_by`].
    pub(super) calls_end_at: Option<Instant>,
}

// A client stays usable after a panic in the middle of a call, because the next call opens a new connection. Callers
// rely on these two traits.
impl UnwindSafe for Client {}
impl RefUnwindSafe for Client {}

/// A clone has the same settings and credentials, and its own connection and session. So each thread can use a clone of one client.
/// The clones tell each other about changes of the cluster's members. Cloning sends no request.
impl Clone for Client {
    fn clone(&self) -> Client {
        let clone = self.sibling(self.settings.clone());
        if let SessionState::Disabled = self.session { clone.without_session() } else { clone }
    }
}

impl Client {
    /// Creates a client with the default settings for the nodes at `addresses`, such as `["host:5001"]`. It connects during the
    /// first call.
    pub fn from_addresses(addresses: impl IntoIterator<Item = impl Into<String>>) -> Client {
        Client::new(addresses.into_iter().map(Into::into).collect(), ClientSettings::default())
    }

    /// Creates a client for the nodes at `addresses`, each in the form `HOST:PORT`. It connects during the first call.
    pub fn new(addresses: Vec<String>, settings: ClientSettings) -> Client {
        Client::over(TcpDialer, addresses, settings)
    }

    /// Creates a client that connects through `dialer` instead of TCP. See [`Dialer`].
    pub fn over(dialer: impl Dialer + 'static, addresses: Vec<String>, mut settings: ClientSettings) -> Client {
        settings.timeout = settings.timeout.min(TIMEOUT_MAX);
        settings.dial_timeout = settings.dial_timeout.min(TIMEOUT_MAX);
        let random = settings.random();
        Client {
            settings,
            dialer: Arc::new(dialer),
            addresses: Addresses::new(addresses),
            node: None,
            checked_cluster: None,
            login: None,
            certificate_home: FirstHome::default(),
            random,
            session: SessionState::Closed,
            trace: None,
            calls_end_at: None,
        }
    }

    /// Like [`Client::sibling`], but the new client knows only `addresses`.
    #[doc(hidden)]
    pub fn sibling_at(&self, addresses: Vec<String>, settings: ClientSettings) -> Client {
        Client { addresses: Addresses::new(addresses), ..self.sibling(settings) }
    }

    /// Creates a second client with the same addresses, dialer and credentials. The new client has its own connection
    /// and its own session.
    #[doc(hidden)]
    pub fn sibling(&self, settings: ClientSettings) -> Client {
        let random = settings.random();
        Client {
            settings,
            dialer: Arc::clone(&self.dialer),
            addresses: self.addresses.clone(),
            node: None,
            checked_cluster: self.checked_cluster.clone(),
            login: self.login.clone(),
            certificate_home: self.certificate_home.clone(),
            random,
            session: SessionState::Closed,
            trace: None,
            calls_end_at: None,
        }
    }

    /// The last known leader. The client learns the leader from the nodes' answers.
    pub fn leader(&self) -> Option<&Leader> {
        self.addresses.leader()
    }

    /// The caller's addresses, and then those of the members that the client has learned.
    pub fn addresses(&self) -> &[String] {
        self.addresses.known()
    }

    /// Sets which nodes may answer the following reads.
    pub fn set_read_by(&mut self, read_by: ReadBy) {
        self.settings.read_by = read_by;
    }

    /// Gives the following calls one deadline in addition to the timeout of each. A command can so share its time among several calls.
    #[doc(hidden)]
    pub fn end_calls_by(&mut self, deadline: Instant) {
        self.calls_end_at = Some(deadline);
    }

    pub fn settings(&self) -> &ClientSettings {
        &self.settings
    }
}
