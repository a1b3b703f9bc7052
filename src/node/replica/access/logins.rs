//! Answers logins. `raftkv_auth::logins` paces the checks of passwords.
//!
//! A login first waits like a read, so that it sees each acknowledged change of its user. A node that can't confirm a read uses its
//! own state, because an operator needs the status most when the cluster has no leader. That state may accept an old password. Such a
//! login gives no access to newer data: each read and write is judged again. That state may also lack a new password. So its refusal is
//! `no_leader`, and the client tries again.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::{AccessMode, Caller, Credentials, Identity, Secret};
use raftkv_api::{CapacityLimit, Error, ErrorCode, Outcome, Reply};
use raftkv_auth::logins::{JobResult, LoginAttempt, Logins, PasswordVerdict};
use raftkv_auth::{Access, ROOT, secrets};
use raftkv_base::Moment;
use raftkv_interthread::users::starting::is_logout;

use crate::access::AccessSettings;
use crate::access::auditing::Auditor;
use crate::cluster::availability::no_leader_reply;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::state_machine::StateMachine;

/// Redis's clients send this name if their program gives only a password.
const DEFAULT_USER: &str = "default";

#[derive(Debug)]
struct QueuedLogin {
    recipient: Recipient,
    /// The name that the client has sent, if a user has it. Any other name may be a password in the wrong field.
    user: Option<String>,
    rules: RulesFreshness,
}

/// Whether the node has each acknowledged change of the users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RulesFreshness {
    Confirmed,
    Unconfirmed,
}

fn wrong() -> Error {
    Error::new(ErrorCode::LoginFailed, "the name, the password or the token is wrong")
}

/// While authentication is off, every client may list the users. So this message reveals nothing.
fn unknown_user() -> Error {
    let message = "no user has this name or token; authentication is off, so raftkv user list works without a login";
    Error::new(ErrorCode::LoginFailed, message)
}

/// A client with a mistyped or omitted name would work outside its home. Without users, no name can be right.
fn may_ignore_unknown_user(access: &Access, credentials: &Credentials) -> bool {
    access.user_count() == 0 || (credentials.is_optional && access.ignores_logins())
}

#[derive(Debug)]
pub struct Authenticator {
    logins: Logins<QueuedLogin>,
    /// The number of requests in `logins`.
    #[cfg(any(test, feature = "mutants"))]
    request_count: usize,
    /// A copy from the applied state.
    mode: AccessMode,
    request_timeout: Duration,
}

impl Authenticator {
    pub fn new(request_timeout: Duration) -> Authenticator {
        Authenticator {
            logins: Logins::new(Secret::default(), None),
            #[cfg(any(test, feature = "mutants"))]
            request_count: 0,
            mode: AccessMode::Off,
            request_timeout,
        }
    }

    pub fn configure(&mut self, settings: &AccessSettings) {
        self.logins = Logins::new(settings.secret.clone(), settings.rescue_password.as_ref());
    }

    pub fn has_rescue(&self) -> bool {
        self.logins.has_rescue()
    }

    pub fn on_rules_changed(&mut self, access: &Access) {
        self.mode = access.mode();
        self.logins.retain(|caller| access.rights_of(caller).is_some());
    }

    #[inline]
    pub fn is_idle(&self) -> bool {
        self.logins.is_idle()
    }

    pub fn tick(&mut self, now: Moment) {
        self.logins.tick(now);
    }

    /// Logs in by rules that may be out of date. `None`: the reply follows after the check of the password.
    pub fn log_in_unconfirmed(
        &mut self,
        turn: &TurnContext,
        auditor: &mut Auditor,
        recipient: Recipient,
        credentials: &Credentials,
    ) -> Option<Reply> {
        // This node's state may lack the user. The client must not conclude that it has no home.
        if self.mode == AccessMode::Off && !knows_user_of(&turn.state, credentials) && !is_logout(credentials) {
            return Some(no_leader_reply(turn));
        }
        let login = QueuedLogin { recipient, user: None, rules: RulesFreshness::Unconfirmed };
        self.begin_login(turn, auditor, login, credentials)
    }

    /// Logs in after a confirmed read. `None`: the reply follows after the check of the password.
    pub fn log_in(
        &mut self,
        turn: &TurnContext,
        auditor: &mut Auditor,
        recipient: Recipient,
        credentials: &Credentials,
    ) -> Option<Reply> {
        let login = QueuedLogin { recipient, user: None, rules: RulesFreshness::Confirmed };
        self.begin_login(turn, auditor, login, credentials)
    }

    fn begin_login(
        &mut self,
        turn: &TurnContext,
        auditor: &mut Auditor,
        mut login: QueuedLogin,
        credentials: &Credentials,
    ) -> Option<Reply> {
        let Credentials { user, secret, .. } = credentials;
        if let Some(now_s) = credentials.signed_received_s {
            return Some(finish_login(turn, auditor, login, identify_signed(&turn.state, secret, now_s)));
        }
        if is_logout(credentials) {
            return Some(reply_without_login(turn, login.recipient));
        }
        if self.mode == AccessMode::Off && !knows_user_of(&turn.state, credentials) {
            if may_ignore_unknown_user(&turn.state.shared().served.access(), credentials) {
                return Some(reply_without_login(turn, login.recipient));
            }
            return Some(finish_login(turn, auditor, login, Err(unknown_user())));
        }
        let access = turn.state.shared().served.access();
        login.user = (access.has_user(user) || user == ROOT).then(|| user.clone());
        if user.is_empty() || secrets::token_digest(secret.expose()).is_some() {
            let fits = |identity: &Identity| ["", DEFAULT_USER, &identity.user].contains(&user.as_str());
            let identity = access.identify_token(secret.expose()).filter(fits);
            drop(access);
            return Some(finish_login(turn, auditor, login, identity.ok_or_else(wrong)));
        }
        let address = login.recipient.origin().expect("a login is never forwarded").requester.address();
        let attempt =
            LoginAttempt { address, user: user.clone(), password: secret.clone(), stored: access.password_of(user) };
        drop(access);
        self.logins.add(turn.now, attempt, login, turn.now + self.request_timeout);
        #[cfg(any(test, feature = "mutants"))]
        {
            self.request_count += 1;
        }
        None
    }

    pub fn hash_password(&mut self, now: Moment, recipient: Recipient, password: Secret) {
        let login = QueuedLogin { recipient, user: None, rules: RulesFreshness::Confirmed };
        self.logins.add_new_password(password, login, now + self.request_timeout);
        #[cfg(any(test, feature = "mutants"))]
        {
            self.request_count += 1;
        }
    }

    pub fn on_password_result(&mut self, result: JobResult) {
        self.logins.on_result(result);
    }

    #[inline]
    pub fn end_turn(&mut self, turn: &TurnContext, auditor: &mut Auditor, effects: &mut Effects) {
        if !self.logins.is_idle() {
            self.dispatch(turn, auditor, effects);
        }
    }

    fn dispatch(&mut self, turn: &TurnContext, auditor: &mut Auditor, effects: &mut Effects) {
        if let Some(job) = self.logins.take_job(turn.now) {
            effects.password_job = Some(job);
        }
        for (login, verdict) in self.logins.take_replies() {
            #[cfg(any(test, feature = "mutants"))]
            {
                self.request_count -= 1;
            }
            let result = match verdict {
                PasswordVerdict::Right(caller) => {
                    turn.state.shared().served.access().identity_of(caller).ok_or_else(|| {
                        Error::new(ErrorCode::Busy, "the user has changed during the check of its password; try again")
                    })
                }
                PasswordVerdict::Wrong => Err(wrong()),
                PasswordVerdict::Busy => {
                    turn.state.shared().refusals.count(CapacityLimit::Logins);
                    let message =
                        "too many passwords wait for their check, so this one was not checked; try again in a moment";
                    Err(Error::new(ErrorCode::Busy, message))
                }
                PasswordVerdict::Hashed(hash) => {
                    let reply = turn.cluster.reply(Ok(Outcome::Hashed(hash)));
                    effects.reply(login.recipient, reply);
                    continue;
                }
            };
            effects.reply(login.recipient, finish_login(turn, auditor, login, result));
        }
    }

    pub fn give_up(&mut self, turn: &TurnContext, auditor: &mut Auditor, effects: &mut Effects) {
        self.logins.give_up();
        self.dispatch(turn, auditor, effects);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, mode: AccessMode) {
        assert_eq!(self.mode, mode, "the logins use another mode than the checks of permissions");
        let count = self.request_count;
        assert_eq!(
            self.is_idle(),
            count == 0,
            "the queue of passwords does not fit the {count} logins without a reply"
        );
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.request_count
    }
}

/// The reply to a login without effect. It has no caller, but names the user and the home that the connection has by its
/// certificate.
fn reply_without_login(turn: &TurnContext, recipient: Recipient) -> Reply {
    let Identity { user, home, .. } = certified_user(&turn.state, recipient.caller()).unwrap_or_default();
    turn.cluster.reply(Ok(Outcome::LoggedIn(Arc::new(Identity { user, home, ..Identity::default() }))))
}

fn certified_user(state: &StateMachine, caller: Caller) -> Option<Identity> {
    let access = state.shared().served.access();
    let certified = access.rights_of(caller).and_then(|rights| access.identify_certificate(&rights.user));
    certified.filter(|identity| identity.caller == caller)
}

fn identify_signed(state: &StateMachine, token: &Secret, now_s: u64) -> Result<Identity, Error> {
    let served = &state.shared().served;
    let rules = served.token_rules();
    match served.access().identify_signed(token.expose(), rules) {
        Some((identity, claim)) if rules.lifetime.admits(claim, now_s, served.level_at_most()) => Ok(identity),
        _ => Err(Error::new(ErrorCode::LoginFailed, "the token is wrong, or has ended; log in again")),
    }
}

fn knows_user_of(state: &StateMachine, Credentials { user, secret, signed_received_s, .. }: &Credentials) -> bool {
    if let Some(now_s) = signed_received_s {
        return identify_signed(state, secret, *now_s).is_ok();
    }
    let access = state.shared().served.access();
    access.has_user(user) || access.identify_token(secret.expose()).is_some()
}

fn finish_login(
    turn: &TurnContext,
    auditor: &mut Auditor,
    login: QueuedLogin,
    result: Result<Identity, Error>,
) -> Reply {
    if result.is_ok() {
        turn.state.shared().access_counters.count_login();
    }
    let result = match result {
        Err(error) if error.code == ErrorCode::LoginFailed && login.rules == RulesFreshness::Unconfirmed => {
            let message = format!(
                "node {} can't confirm this login yet, because it may lack the latest users; try again, or ask another node",
                turn.cluster.id()
            );
            Err(Error::new(ErrorCode::NoLeader, message))
        }
        result => result,
    };
    auditor.on_login(login.recipient, login.user.as_deref(), &result);
    turn.cluster.reply(result.map(|identity| Outcome::LoggedIn(Arc::new(identity))))
}
