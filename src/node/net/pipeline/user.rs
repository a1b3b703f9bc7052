//! Tracks which user is logged in on an ordered connection (lines, frames or RESP). The connection's requests run with
//! the rights of this user.
//!
//! A login or the client's certificate sets the user. A login takes precedence over the certificate:
//!
//! | present user | event | next user |
//! |---|---|---|
//! | any | a login succeeds | the user of the login |
//! | any | a login succeeds but names no user, as an empty login does | the certificate's user, or else anonymous |
//! | anonymous | a login fails in a cluster with users | [`Caller::FAILED`] |
//! | not from a login | the cluster's users change | the user that the certificate names now |
//! | from the certificate, after an empty login | the user's home changes | [`Caller::FAILED`], because the login has named the old home |
//!
//! The user changes only while no other request is open. So a login waits until all earlier requests have their
//! replies, and the connection decodes no later request until the login is answered.
//!
//! A user may have a *home*: a key prefix. The node adds the prefix to each key in the user's requests, and removes the
//! prefix from the keys in the replies. The connection's event loop runs this code. The code does no I/O and reads no
//! clock.

use std::sync::Arc;

use raftkv_api::access::{AccessMode, Caller, Home, Identity};
use raftkv_api::{Error, Outcome, Reply, ReplyResult, Request};
use raftkv_interthread::SharedState;
use raftkv_redis::UserState;

/// Whether `request` carries a password or a token. An empty login carries no secret, because it only logs the
/// connection out.
#[inline]
pub fn has_secret(request: &Request) -> bool {
    match request {
        Request::Login(credentials) => !credentials.secret.expose().is_empty(),
        Request::HashPassword(_) => true,
        _ => false,
    }
}

fn failed_user() -> Arc<Identity> {
    Arc::new(Identity { caller: Caller::FAILED, ..Identity::default() })
}

#[derive(Debug, Default)]
pub struct ConnectionUser {
    state: UserState,
    /// Whether `state` has changed since the last call of `take_change`. The protocol gets each new state through that
    /// method.
    has_changed: bool,
    /// The user that the client's certificate names. The identity is anonymous if the cluster has no such user.
    certificate_user: Arc<Identity>,
    /// The cluster counts the changes of its users. This is the count at the last update of `certificate_user`.
    seen_access_changes: u64,
    /// Whether the present user comes from a login, and not from the certificate.
    has_login: bool,
    /// The home that the answer to an empty login has named. The client relies on it.
    named_home: Option<Home>,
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

    /// Prefixes the keys of a request with the user's home. Call this method for each request before it enters the
    /// request queue.
    #[inline]
    pub fn enter_home(&self, request: Request) -> Result<Request, Error> {
        if self.home().is_none() { Ok(request) } else { self.home().enter(request) }
    }

    /// Removes the prefix of the user's home from the keys in a reply.
    #[inline]
    pub fn leave_home(&self, reply: &mut Reply) {
        if !self.home().is_none() {
            reply.result.iter_mut().for_each(|outcome| self.home().leave(outcome));
        }
    }

    /// Whether the cluster's users have changed since the last complete [`ConnectionUser::refresh`].
    #[inline]
    pub fn is_outdated(&self, shared: &SharedState) -> bool {
        self.seen_access_changes != shared.served.access_changes()
    }

    /// Applies a change of the cluster's users. The connection's user must not change while requests are open
    /// (`has_requests`). In that case, this method postpones the change of the user: `is_outdated` stays true, and a
    /// later call completes the change.
    pub fn refresh(&mut self, shared: &SharedState, certificate_name: Option<&str>, has_requests: bool) {
        let changes = shared.served.access_changes();
        self.state.has_users = shared.served.has_had_users();
        self.state.is_enforced = shared.served.access_mode() == AccessMode::On;
        self.state.redis_prefix = shared.served.access().redis_prefix().clone();
        self.state.has_certificate = certificate_name.is_some();
        self.has_changed = true;
        let certificate_user =
            certificate_name.and_then(|name| shared.served.identify_certificate(name)).unwrap_or_default();
        if certificate_user != *self.certificate_user {
            if has_requests && !self.has_login {
                return;
            }
            self.certificate_user = Arc::new(certificate_user);
        }
        self.seen_access_changes = changes;
        if !self.has_login {
            self.state.identity = self.user_without_login();
        }
    }

    fn user_without_login(&self) -> Arc<Identity> {
        if self.named_home.as_ref().is_some_and(|named| *named != self.certificate_user.home) {
            return failed_user();
        }
        Arc::clone(&self.certificate_user)
    }

    /// Applies the reply to a login, by the table at the top of this file.
    pub fn on_login(&mut self, reply: &ReplyResult) {
        let identity = match reply {
            Ok(Outcome::LoggedIn(identity)) => {
                self.named_home = (identity.caller.is_anonymous() && !self.has_login).then(|| identity.home.clone());
                Some(identity).filter(|identity| !identity.caller.is_anonymous()).cloned()
            }
            _ if self.state.has_users && self.caller().is_anonymous() => Some(failed_user()),
            _ => return,
        };
        self.has_login = identity.is_some();
        self.state.identity = identity.unwrap_or_else(|| self.user_without_login());
        self.has_changed = true;
    }
}

#[cfg(any(test, feature = "mutants"))]
impl ConnectionUser {
    /// A stale identity would keep the rights of a former login or certificate.
    pub fn check_invariants(&self) {
        if self.has_login {
            assert!(!self.caller().is_anonymous(), "an anonymous connection counts as logged in: {self:?}");
        } else {
            assert_eq!(self.state.identity, self.user_without_login(), "the user of a connection without a login");
        }
    }
}
