//! The user of one connection. Pure.
//!
//! | user | event | next user |
//! |---|---|---|
//! | any | a login succeeds | the user of the login |
//! | any | a login without effect, or an empty one | the user of the certificate, or none |
//! | none | a login fails | [`Caller::FAILED`] |
//! | of the certificate, or none | the cluster's users change | the user that the certificate has now |
//!
//! The user changes only while no other request is open. So a login waits until all earlier requests have their answers, and the
//! connection takes no later request until the login has its own.

use std::sync::Arc;

use raftkv_api::access::{AccessMode, Caller, Home, Identity};
use raftkv_api::{Answer, Error, Outcome, Reply, Request};
use raftkv_interthread::SharedState;
use raftkv_wire::protocol::UserState;

/// Whether `request` carries a password or a token. An empty login only ends the connection's login.
#[inline]
pub fn has_secret(request: &Request) -> bool {
    match request {
        Request::Login(credentials) => !credentials.secret.expose().is_empty(),
        Request::HashPassword(_) => true,
        _ => false,
    }
}

#[derive(Debug, Default)]
pub struct ConnectionUser {
    state: UserState,
    /// The protocol does not know `state` yet.
    has_changed: bool,
    certificate_user: Arc<Identity>,
    /// The value of `Served::access_changes` for which `certificate_user` holds.
    seen_access_changes: u64,
    has_login: bool,
}

impl ConnectionUser {
    #[inline]
    pub fn caller(&self) -> Caller {
        self.state.identity.caller
    }

    #[inline]
    pub fn home(&self) -> &Home {
        &self.state.identity.home
    }

    pub fn state(&self) -> &UserState {
        &self.state
    }

    /// The state, if it has changed since the last call.
    #[inline]
    pub fn take_change(&mut self) -> Option<&UserState> {
        std::mem::take(&mut self.has_changed).then_some(&self.state)
    }

    /// Each request of the protocol passes this before it gets a slot.
    #[inline]
    pub fn enter_home(&self, request: Request) -> Result<Request, Error> {
        if self.home().is_none() { Ok(request) } else { self.home().enter(request) }
    }

    #[inline]
    pub fn leave_home(&self, reply: &mut Reply) {
        if !self.home().is_none() {
            reply.result.iter_mut().for_each(|outcome| self.home().leave(outcome));
        }
    }

    #[inline]
    pub fn is_outdated(&self, shared: &SharedState) -> bool {
        self.seen_access_changes != shared.served.access_changes()
    }

    /// Follows a change of the cluster's users. A new user waits for a later call while the connection `has_requests`.
    pub fn refresh(&mut self, shared: &SharedState, certificate_name: Option<&str>, has_requests: bool) {
        let changes = shared.served.access_changes();
        self.state.has_users = changes > 0;
        self.state.is_enforced = shared.served.access_mode() == AccessMode::On;
        self.state.redis_prefix = shared.served.access().redis_prefix().clone();
        self.state.has_certificate = certificate_name.is_some();
        self.has_changed = true;
        let certificate_user =
            certificate_name.and_then(|name| shared.served.access().identify_certificate(name)).unwrap_or_default();
        if certificate_user != *self.certificate_user {
            if has_requests && !self.has_login {
                return;
            }
            self.certificate_user = Arc::new(certificate_user);
        }
        self.seen_access_changes = changes;
        if !self.has_login {
            self.state.identity = Arc::clone(&self.certificate_user);
        }
    }

    pub fn on_login(&mut self, answer: &Answer) {
        let identity = match answer {
            Ok(Outcome::LoggedIn(identity)) => {
                Some(identity).filter(|identity| !identity.caller.is_anonymous()).cloned()
            }
            _ if self.state.has_users && self.caller().is_anonymous() => {
                Some(Arc::new(Identity { caller: Caller::FAILED, ..Identity::default() }))
            }
            _ => return,
        };
        self.has_login = identity.is_some();
        self.state.identity = identity.unwrap_or_else(|| Arc::clone(&self.certificate_user));
        self.has_changed = true;
    }
}
