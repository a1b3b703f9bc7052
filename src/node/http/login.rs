//! Finds the user of a request in HTTP: from the header `Authorization`, or else from the connection's certificate.
//!
//! A connection remembers its last login until the cluster's users change. So only its first request waits for the password.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_api::access::{AccessMode, Caller, Identity};
use raftkv_api::{Credentials, Error, ErrorCode, Handling, Outcome, ReplyResult, Request};
use raftkv_interthread::users::starting::ask_for_access_status;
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
    /// The open request is that of [`HttpUser::after_prefixes`]. Only a client whose certificate names no user waits for that request.
    awaits_home: bool,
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

/// Whether the next request may keep the user of this one. It may in `Known` and `AwaitsRules`, if its [`LoginKey`] is the same and the
/// token has not expired. Any other request starts again, as [`HttpUser::begin`] says, so no state can pass on a wrong user.
///
/// | a request that starts again has | its state | after a login with effect | after a login without effect |
/// |---|---|---|---|
/// | no header, or one that this node surely ignores | `Known` | `Unknown` | `Known` |
/// | a header | `LoggingIn` | `Known` | `Known` |
/// | a header that this node ignores, while it may lack newer rules | `AwaitsRules` | `Unknown` | `Known`, as without a header |
/// | a public path, or a malformed header that has an effect | `Unknown` | `Unknown` | `Unknown` |
#[derive(Clone, Default)]
enum LoginState {
    /// The next request finds its user anew.
    #[default]
    Unknown,
    /// The user belongs to this key.
    Known(LoginKey),
    /// The header is being checked, and becomes `Known` with the answer. `expires_s` belongs to the token in the header.
    LoggingIn { key: LoginKey, expires_s: Option<u64> },
    /// The user is that of a request without a header, because this node's rules ignore logins. A login still follows if the leader
    /// turns out to have newer rules.
    AwaitsRules { changes: u64, expires_s: Option<u64> },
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

    /// Takes the user of a new request. Returns the credentials if they need a login first. The first row that fits decides:
    ///
    /// | case | the user |
    /// |---|---|
    /// | the cluster has never had users, and this node is sure of that or the path is public | none |
    /// | a public path | the node itself |
    /// | a header, and logins have an effect | that of the header, after a login |
    /// | a header, and this node may not know yet that logins have an effect | that of the certificate, unless the leader knows better |
    /// | any other | that of the certificate |
    pub fn begin(
        &mut self,
        request: &HttpRequest,
        rules: &ListenerRules,
        context: &mut RequestContext<'_>,
    ) -> Option<HeaderLogin> {
        let changes = context.shared().served.access_changes();
        let has_never_had_users = changes == 0;
        // Only a leader whose lease still runs is sure that it has the latest rules.
        let has_latest_rules = context.port.now < context.shared().served.until();
        if has_never_had_users && (has_latest_rules || rules.is_public(request)) {
            self.begin_without_users();
            return None;
        }
        if rules.is_public(request) {
            self.begin_as_node();
            return None;
        }
        // A proxy may add a header of its own, which does no harm while logins have no effect.
        let ignores_logins = context.shared().served.access().ignores_logins();
        match request.header("authorization") {
            Some(header) if !ignores_logins => self.begin_with_header(header, changes, context),
            Some(header) if !has_latest_rules => self.begin_with_ignored_header(header, changes, context),
            Some(_) | None => {
                self.begin_without_header(changes, context);
                None
            }
        }
    }

    /// Drops the identity of an earlier request. Even without users, a probe or root gets one while the node demands a login.
    fn begin_without_users(&mut self) {
        if self.identity().is_some() {
            *self = HttpUser::default();
        }
    }

    /// A public path, such as a probe, asks with the rights of the node.
    fn begin_as_node(&mut self) {
        let identity = Arc::new(Identity { caller: Caller::NODE, ..Identity::default() });
        *self = HttpUser {
            user: RequestUser::Named { identity, expires_s: None },
            login: LoginState::Unknown,
            awaits_home: false,
        };
    }

    fn begin_without_header(&mut self, changes: u64, context: &mut RequestContext<'_>) {
        if !self.is_known(None, changes) {
            self.reset_to_certificate(context);
            self.login = LoginState::Known(LoginKey { header: None, changes });
        }
    }

    /// Asks for a login, unless the last request has logged in with the same header.
    fn begin_with_header(
        &mut self,
        header: &str,
        changes: u64,
        context: &mut RequestContext<'_>,
    ) -> Option<HeaderLogin> {
        if self.is_known(Some(header), changes) {
            return None;
        }
        self.reset_to_certificate(context);
        Some(HeaderLogin::Needed(self.begin_login(header, changes)))
    }

    fn begin_login(&mut self, header: &str, changes: u64) -> Result<Credentials, Error> {
        let mut credentials = credentials_of(header)?;
        let key = LoginKey { header: Some(header.to_string()), changes };
        self.login = LoginState::LoggingIn { key, expires_s: token::mark_if_signed(&mut credentials) };
        Ok(credentials)
    }

    /// Prepares a login, for the case that the leader's rules demand one. A malformed header stays ignored.
    fn begin_with_ignored_header(
        &mut self,
        header: &str,
        changes: u64,
        context: &mut RequestContext<'_>,
    ) -> Option<HeaderLogin> {
        self.begin_without_header(changes, context);
        let mut credentials = credentials_of(header).ok()?;
        self.login = LoginState::AwaitsRules { changes, expires_s: token::mark_if_signed(&mut credentials) };
        Some(HeaderLogin::IfInEffect(credentials))
    }

    /// Forgets the last login, and takes the user that the connection's certificate names, if any.
    fn reset_to_certificate(&mut self, context: &mut RequestContext<'_>) {
        let user = match context.certified_user() {
            Some(identity) => RequestUser::Named { identity: Arc::new(identity), expires_s: None },
            None => RequestUser::Anonymous(context.unmatched_certificate()),
        };
        *self = HttpUser { user, login: LoginState::Unknown, awaits_home: false };
    }

    /// Whether the last request's user holds for a request with this header.
    fn is_known(&self, header: Option<&str>, changes: u64) -> bool {
        let known = match &self.login {
            LoginState::Known(key) => (key.header.as_deref(), key.changes),
            LoginState::AwaitsRules { changes, .. } => (None, *changes),
            LoginState::Unknown | LoginState::LoggingIn { .. } => return false,
        };
        known == (header, changes) && self.check_expiry().is_ok()
    }

    fn check_expiry(&self) -> Result<(), Error> {
        match self.user {
            RequestUser::Named { expires_s: Some(expires_s), .. } => token::check_expiry(expires_s),
            _ => Ok(()),
        }
    }

    /// Makes the request in `handled` wait for the home of the certificate's user, which a starting node may lack.
    pub fn after_prefixes(&mut self, handled: Handled) -> Handled {
        self.awaits_home = matches!(self.user, RequestUser::Anonymous(Some(_)))
            && matches!(&handled, Ok(HttpStep::Ask(first, _)) if first.describe().depends_on_home());
        if !self.awaits_home {
            return handled;
        }
        ask(ask_for_access_status(), |answer, _| answer.map_err(Into::into).and(handled))
    }

    #[cold]
    fn on_prefixes(&mut self, answer: &mut ReplyResult) {
        let RequestUser::Anonymous(Some(certificate)) = &self.user else { return };
        match certificate.identify_after(answer) {
            Ok(Some(identity)) => self.user = RequestUser::Named { identity: Arc::new(identity), expires_s: None },
            Ok(None) => {}
            Err(refusal) => *answer = Err(refusal),
        }
    }

    /// Moves a request into the user's home. Each poll of a watch passes here too, so a watch ends with its token.
    pub fn enter(&self, request: Request) -> Result<Request, Error> {
        let Some(identity) = self.identity() else { return Ok(request) };
        self.check_expiry()?;
        if identity.home.is_none() { Ok(request) } else { identity.home.enter(request) }
    }

    /// Each answer of the node passes here, also that to a login.
    pub fn on_reply(&mut self, answer: &mut ReplyResult) {
        if std::mem::take(&mut self.awaits_home) {
            return self.on_prefixes(answer);
        }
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
        self.login = match std::mem::take(&mut self.login) {
            LoginState::LoggingIn { key, .. } => LoginState::Known(key),
            LoginState::AwaitsRules { changes, .. } => LoginState::Known(LoginKey { header: None, changes }),
            other => other,
        };
    }

    fn on_login(&mut self, identity: Arc<Identity>) {
        let (login, expires_s) = match std::mem::take(&mut self.login) {
            LoginState::LoggingIn { key, expires_s } => (LoginState::Known(key), expires_s),
            // The header was not kept, so the next request can't be compared with it.
            LoginState::AwaitsRules { expires_s, .. } => (LoginState::Unknown, expires_s),
            // The request itself was a login. Its user must not pass to the next request.
            LoginState::Known(_) | LoginState::Unknown => (LoginState::Unknown, None),
        };
        *self = HttpUser { user: RequestUser::Named { identity, expires_s }, login, awaits_home: false };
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
        HeaderLogin::IfInEffect(credentials) => ask(ask_for_access_status(), |answer, site| {
            // This comes first. Otherwise the node could apply a missing change after the look at its users, and confirm that look.
            let confirmed = check_users_confirmed(&site.shared, answer);
            if !site.shared.served.access().ignores_logins() {
                return log_in(credentials, handled);
            }
            confirmed?;
            handled
        }),
    }
}

fn log_in(credentials: Credentials, then: Handled) -> Handled {
    ask(Request::Login(Box::new(credentials)), |answer, _| answer.map_err(Into::into).and(then))
}

#[cfg(feature = "mutants")]
impl HttpUser {
    pub fn check_invariants(&self) {
        let has_unmatched_certificate = matches!(self.user, RequestUser::Anonymous(Some(_)));
        assert!(has_unmatched_certificate || !self.awaits_home, "{:?} waits for a home", self.caller());
        let is_from_token = matches!(self.user, RequestUser::Named { expires_s: Some(_), .. });
        let may_be_from_token =
            matches!(self.login, LoginState::Unknown | LoginState::Known(LoginKey { header: Some(_), .. }));
        assert!(may_be_from_token || !is_from_token, "{:?} would pass to a request without its token", self.caller());
    }

    pub fn check_between_requests(&self) {
        self.check_invariants();
        assert!(!self.awaits_home, "the next answer would be taken for the prefixes");
    }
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
            user.begin_login(&format!("Bearer rkvs_{:016x}{until_s:016x}", 7), 1).unwrap();
            user.on_reply(&mut Ok(Outcome::LoggedIn(Arc::new(Identity { caller: Caller(7), ..Identity::default() }))));
            let mut answer = Ok(Outcome::Changes { revision: Default::default(), page: Default::default() });
            user.on_reply(&mut answer);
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
