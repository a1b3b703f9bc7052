//! Finds the user of a request in HTTP: from the header `Authorization`, or else from the connection's certificate.
//!
//! A connection remembers its last login until the cluster's users change. So only its first request waits for the password.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_api::access::{AccessMode, Caller, Identity};
use raftkv_api::{Answer, Credentials, Error, ErrorCode, Handling, Outcome, Request};
use raftkv_interthread::users::{UnmatchedCertificate, check_users_confirmed};
use raftkv_net::RequestContext;

use super::request::HttpRequest;
use super::response::HttpError;
use super::routes::{Handled, HttpStep, ask};
use super::rules::{ListenerRules, Services};
use super::{gateway, token};

#[derive(Clone, Default)]
pub struct HttpUser {
    user: RequestUser,
    login: LoginState,
}

/// The user of the current request.
#[derive(Clone)]
enum RequestUser {
    /// The connection may have shown a certificate that names no user.
    Anonymous(Option<UnmatchedCertificate>),
    /// `expires_s` is in Unix seconds, if the identity comes from a signed token.
    Named { identity: Arc<Identity>, expires_s: Option<u64> },
}

impl Default for RequestUser {
    fn default() -> RequestUser {
        RequestUser::Anonymous(None)
    }
}

/// Whether the next request may keep the user of this one.
///
/// | state | event | next state |
/// |---|---|---|
/// | any | a request with another [`LoginKey`], or after the token's expiry | `LoggingIn` with a header, otherwise `Known` |
/// | `Known`, `AwaitsRules` | a request with a header that this node's rules ignore, while it may lack newer rules | `AwaitsRules` |
/// | `LoggingIn` | the login succeeds, or has no effect | `Known` |
/// | `AwaitsRules` | the login has no effect | `Known` |
/// | any other | a login succeeds | `Unknown` |
/// | any | a request for a public path, or a malformed header | `Unknown` |
#[derive(Clone, Default)]
enum LoginState {
    #[default]
    Unknown,
    Known(LoginKey),
    /// `expires_s` belongs to the token in the header.
    LoggingIn {
        key: LoginKey,
        expires_s: Option<u64>,
    },
    /// The header is ignored. A login follows if the leader turns out to have newer rules.
    AwaitsRules {
        key: LoginKey,
        expires_s: Option<u64>,
    },
}

/// The facts on which the user of a request depends.
#[derive(Clone)]
struct LoginKey {
    header: Option<String>,
    /// The number of changes of the cluster's users.
    changes: u64,
}

/// The header of a request that needs a login first.
pub enum HeaderLogin {
    Needed(Result<Credentials, Error>),
    /// Logins have no effect by the rules of this node, but it may lack the latest ones.
    IfInEffect(Credentials),
}

/// The page has its own form. With the scheme Basic, the browser would show another one over it.
pub fn challenge(is_from_page: bool) -> &'static str {
    if is_from_page { r#"Bearer realm="raftkv""# } else { r#"Basic realm="raftkv", charset="UTF-8""# }
}

pub fn is_basic(header: &str) -> bool {
    header.trim().split_once(' ').is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))
}

/// See [`ListenerRules::refuses_named_certificates`]. Beside gRPC, `/v1/` gives such a client no further access, and so takes it.
#[inline]
pub fn check_certificate(
    request: &HttpRequest,
    rules: &ListenerRules,
    context: &RequestContext<'_>,
) -> Result<(), HttpError> {
    if !rules.refuses_named_certificates || context.shared().served.access_mode() != AccessMode::On {
        return Ok(());
    }
    let is_restricted = gateway::method_of(&request.path).is_some()
        || (rules.services == Services::Http && request.path.starts_with("/v1/"));
    if is_restricted && context.unmatched_certificate().is_some() {
        return Err(HttpError::bad(
            "while authentication is on, this path takes no certificate with a CommonName; use gRPC, or a token and a \
             certificate without that name",
        ));
    }
    Ok(())
}

pub fn credentials_of(header: &str) -> Result<Credentials, Error> {
    let malformed = || {
        let message =
            "the header Authorization needs Basic with name:password in base64 and UTF-8, or Bearer with a token";
        Error::new(ErrorCode::LoginFailed, message)
    };
    let (scheme, rest) = header.trim().split_once(' ').ok_or_else(malformed)?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Ok(Credentials::token(rest.trim()));
    }
    let pair = STANDARD.decode(rest.trim()).ok().filter(|_| is_basic(header)).ok_or_else(malformed)?;
    let colon = pair.iter().position(|byte| *byte == b':').filter(|_| pair.len() > 1).ok_or_else(malformed)?;
    Ok(Credentials::password(str::from_utf8(&pair[..colon]).map_err(|_| malformed())?, &pair[colon + 1..]))
}

impl HttpUser {
    fn identity(&self) -> Option<&Arc<Identity>> {
        match &self.user {
            RequestUser::Anonymous(_) => None,
            RequestUser::Named { identity, .. } => Some(identity),
        }
    }

    pub fn caller(&self) -> Caller {
        self.identity().map_or(Caller::ANONYMOUS, |identity| identity.caller)
    }

    /// Takes the user of a new request. Returns the credentials if they need a login first.
    pub fn begin(
        &mut self,
        request: &HttpRequest,
        rules: &ListenerRules,
        context: &mut RequestContext<'_>,
    ) -> Option<HeaderLogin> {
        let changes = context.shared().served.access_changes();
        let has_lease = context.port.now < context.shared().served.until();
        if changes == 0 && (has_lease || rules.is_public(request)) {
            self.begin_without_users();
            return None;
        }
        if rules.is_public(request) {
            self.begin_as_node();
            return None;
        }
        let header = request.header("authorization");
        if !context.shared().served.access().ignores_logins() {
            return self.find_user(header, changes, context).map(HeaderLogin::Needed);
        }
        // A proxy may add a header of its own, which does no harm while logins have no effect. But only a leader with a lease is sure
        // that it has the latest rules.
        self.find_user(None, changes, context);
        if has_lease { None } else { self.keep_for_newer_rules(header?, changes).map(HeaderLogin::IfInEffect) }
    }

    /// The cluster has never had a user. A probe or root may still have got one while the node's gate was closed.
    fn begin_without_users(&mut self) {
        if self.identity().is_some() {
            *self = HttpUser::default();
        }
    }

    /// A public path, such as a probe, asks with the rights of the node.
    fn begin_as_node(&mut self) {
        let identity = Arc::new(Identity { caller: Caller::NODE, ..Identity::default() });
        *self = HttpUser { user: RequestUser::Named { identity, expires_s: None }, login: LoginState::Unknown };
    }

    /// Keeps the last request's user if possible. Otherwise starts with the certificate's user, and returns the credentials in `header`.
    fn find_user(
        &mut self,
        header: Option<&str>,
        changes: u64,
        context: &mut RequestContext<'_>,
    ) -> Option<Result<Credentials, Error>> {
        if self.is_known(header, changes) {
            return None;
        }
        self.user = match context.certified_user() {
            Some(identity) => RequestUser::Named { identity: Arc::new(identity), expires_s: None },
            None => RequestUser::Anonymous(context.unmatched_certificate()),
        };
        let key = LoginKey { header: header.map(str::to_string), changes };
        let Some(header) = header else {
            self.login = LoginState::Known(key);
            return None;
        };
        Some(self.begin_login(key, header))
    }

    /// Prepares a login, for the case that the leader's rules demand one. `None`: the header holds no credentials.
    fn keep_for_newer_rules(&mut self, header: &str, changes: u64) -> Option<Credentials> {
        let mut credentials = credentials_of(header).ok()?;
        let expires_s = token::mark_if_signed(&mut credentials);
        self.login = LoginState::AwaitsRules { key: LoginKey { header: None, changes }, expires_s };
        Some(credentials)
    }

    /// Whether the last request's user holds for a request with this header.
    fn is_known(&self, header: Option<&str>, changes: u64) -> bool {
        let (LoginState::Known(key) | LoginState::AwaitsRules { key, .. }) = &self.login else { return false };
        key.header.as_deref() == header && key.changes == changes && self.check_expiry().is_ok()
    }

    fn begin_login(&mut self, key: LoginKey, header: &str) -> Result<Credentials, Error> {
        self.login = LoginState::Unknown;
        let mut credentials = credentials_of(header)?;
        self.login = LoginState::LoggingIn { key, expires_s: token::mark_if_signed(&mut credentials) };
        Ok(credentials)
    }

    fn check_expiry(&self) -> Result<(), Error> {
        match self.user {
            RequestUser::Named { expires_s: Some(expires_s), .. } => token::check_expiry(expires_s),
            _ => Ok(()),
        }
    }

    /// Moves a request into the user's home. Each poll of a watch passes here too, so a watch ends with its token.
    pub fn enter(&self, request: Request) -> Result<Request, Error> {
        let Some(identity) = self.identity() else { return Ok(request) };
        self.check_expiry()?;
        if identity.home.is_none() { Ok(request) } else { identity.home.enter(request) }
    }

    /// Each answer of the node passes here, also that to a login.
    pub fn on_answer(&mut self, answer: &mut Answer) {
        // A poll can wait beyond the expiry. Other answers pass, because an error would misreport an applied write.
        if matches!(answer, Ok(Outcome::Changes { .. }))
            && let Err(expired) = self.check_expiry()
        {
            *answer = Err(expired);
        }
        match (answer, &self.user) {
            (Ok(Outcome::LoggedIn(identity)), _) if identity.caller.is_anonymous() => {
                self.on_login_without_effect(identity)
            }
            (Ok(Outcome::LoggedIn(identity)), _) => self.on_login(Arc::clone(identity)),
            (Err(error), RequestUser::Anonymous(Some(certificate))) => certificate.revise(error),
            (Ok(outcome), RequestUser::Named { identity, .. }) if !identity.home.is_none() => {
                identity.home.leave(outcome)
            }
            _ => {}
        }
    }

    /// The answer gets the user that the request has anyway.
    fn on_login_without_effect(&mut self, answered: &mut Arc<Identity>) {
        *answered = self.identity().cloned().unwrap_or_default();
        if let LoginState::LoggingIn { key, .. } | LoginState::AwaitsRules { key, .. } = &self.login {
            self.login = LoginState::Known(key.clone());
        }
    }

    fn on_login(&mut self, identity: Arc<Identity>) {
        let (login, expires_s) = match std::mem::take(&mut self.login) {
            LoginState::LoggingIn { key, expires_s } => (LoginState::Known(key), expires_s),
            LoginState::AwaitsRules { expires_s, .. } => (LoginState::Unknown, expires_s),
            LoginState::Known(_) | LoginState::Unknown => (LoginState::Unknown, None),
        };
        *self = HttpUser { user: RequestUser::Named { identity, expires_s }, login };
    }
}

/// Puts a login before the first request to the node in `handled`. A request that asks the node nothing needs no user, and etcd's gateway
/// has its own tokens.
pub fn after_login(login: HeaderLogin, handled: Handled) -> Handled {
    let Ok(HttpStep::Ask(first, _)) = &handled else { return handled };
    match login {
        HeaderLogin::Needed(credentials) => log_in(credentials?, handled),
        // The node answers these by its own rules, also without a leader.
        HeaderLogin::IfInEffect(_)
            if first.describe().handling == Handling::AboutNode || matches!(first, Request::Login(_)) =>
        {
            handled
        }
        HeaderLogin::IfInEffect(credentials) => ask(Request::for_revision(), |answer, site| {
            if !site.shared.served.access().ignores_logins() {
                return log_in(credentials, handled);
            }
            check_users_confirmed(&site.shared, answer)?;
            handled
        }),
    }
}

fn log_in(credentials: Credentials, then: Handled) -> Handled {
    ask(Request::Login(Box::new(credentials)), |answer, _| answer.map_err(Into::into).and(then))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_loses_its_user_when_the_token_expires() {
        let user = |until_s| HttpUser {
            user: RequestUser::Named { identity: Arc::default(), expires_s: Some(until_s) },
            ..HttpUser::default()
        };
        assert_eq!(user(u64::MAX).enter(Request::Status), Ok(Request::Status));
        assert_eq!(user(1).enter(Request::Status).unwrap_err().code, ErrorCode::LoginFailed);
    }

    #[test]
    fn a_watch_gets_no_changes_after_its_token_has_expired() {
        for (until_s, code) in [(u64::MAX, None), (1, Some(ErrorCode::LoginFailed))] {
            let mut user = HttpUser::default();
            user.begin_login(LoginKey { header: None, changes: 1 }, &format!("Bearer rkvs_{:016x}{until_s:016x}", 7))
                .unwrap();
            user.on_answer(&mut Ok(Outcome::LoggedIn(Arc::new(Identity { caller: Caller(7), ..Identity::default() }))));
            let mut answer = Ok(Outcome::Changes { revision: Default::default(), page: Default::default() });
            user.on_answer(&mut answer);
            assert_eq!(answer.err().map(|error| error.code), code);
        }
    }

    #[test]
    fn a_header_gives_its_credentials_in_any_letter_case() {
        let basic = |pair: &str| STANDARD.encode(pair);
        assert_eq!(
            credentials_of(&format!("bASIC  {} ", basic("jürgen:a:b c"))),
            Ok(Credentials::password("jürgen", "a:b c"))
        );
        assert_eq!(credentials_of("BEARER rkv_1"), Ok(Credentials::token("rkv_1")));
        for wrong in [
            "Basic",
            "Basic !",
            "Digest YTpi",
            &format!("Basic {}", basic("no colon")),
            &format!("Basic {}", basic(":")),
        ] {
            assert_eq!(credentials_of(wrong).unwrap_err().code, ErrorCode::LoginFailed, "{wrong}");
        }
    }
}
