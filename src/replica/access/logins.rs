//! Answers logins. `raftkv_auth::logins` paces the checks of passwords.
//!
//! A login first waits like a read, so that it sees each acknowledged change of its user. A node that can't confirm a read uses its
//! own state, because an operator needs the status most when the cluster has no leader. That state may accept an old password. Such a
//! login gives no access to newer data: each read and write is judged again. That state may also lack a new password. So its refusal is
//! `no_leader`, and the client tries again.

use std::sync::Arc;

use raftkv_api::access::{AccessMode, Caller, Credentials, Identity, Secret};
use raftkv_api::{CapacityLimit, Error, ErrorCode, Outcome, Reply};
use raftkv_auth::logins::{Attempt, JobResult, Verdict};
use raftkv_auth::{ROOT, secrets};
use raftkv_base::{Moment, Role};
use raftkv_shared::reads::UsersState;

use crate::requests::in_progress::Waiter;
use crate::requests::reply;
use crate::{Effects, Replica};

/// Redis's clients send this name if their program gives only a password.
const DEFAULT_USER: &str = "default";

#[derive(Debug)]
pub(super) struct LoginWaiter {
    waiter: Waiter,
    /// The name that the client has sent, if a user has it. Any other name may be a password in the wrong field.
    user: Option<String>,
    rules: Rules,
}

/// Whether the node has each acknowledged change of the users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    Confirmed,
    Unconfirmed,
}

fn wrong() -> Error {
    Error::new(ErrorCode::LoginFailed, "the name, the password or the token is wrong")
}

/// Empty credentials end the login of a connection.
fn is_logout(Credentials { user, secret, .. }: &Credentials) -> bool {
    user.is_empty() && secret.expose().is_empty()
}

impl Replica {
    pub fn can_confirm_login(&self) -> bool {
        let view = self.raft.view();
        let has_link = view.role == Role::Leader || view.leader.is_some_and(|leader| !self.has_no_link(leader));
        has_link
            && !self.awaits_data()
            && !self.lacks_snapshot()
            && self.raft.diverged().is_none()
            && self.why_no_member().is_none()
    }

    pub(super) fn publish_users_state(&self) {
        let state = if self.access.is_replaying() || self.awaits_data() || self.raft.diverged().is_some() {
            UsersState::Incomplete
        } else if self.can_confirm_login() {
            UsersState::Confirmable
        } else {
            UsersState::Unconfirmable
        };
        self.served.users_state.set(state);
    }

    /// The result of a login without effect. It has no caller, but names the user that the connection has by its certificate.
    fn identity_without_login(&self, caller: Caller) -> Identity {
        let access = self.served.access();
        let certified = access.rights_of(caller).and_then(|rights| access.identify_certificate(&rights.user));
        let user = certified.filter(|identity| identity.caller == caller).map(|identity| identity.user);
        Identity { user: user.unwrap_or_default(), ..Identity::default() }
    }

    /// This node's state may lack the user. The client must not conclude that it has no home.
    pub fn log_in_unconfirmed(
        &mut self,
        now: Moment,
        waiter: Waiter,
        credentials: &Credentials,
        effects: &mut Effects,
    ) {
        if self.access.mode == AccessMode::Off && !self.knows_user_of(credentials) && !is_logout(credentials) {
            return reply::answer(waiter, self.no_leader(now), &mut effects.net);
        }
        self.log_in_by(Rules::Unconfirmed, now, waiter, credentials, effects);
    }

    fn knows_user_of(&self, Credentials { user, secret, .. }: &Credentials) -> bool {
        let access = self.served.access();
        access.has_user(user) || access.identify_token(secret.expose()).is_some()
    }

    pub fn log_in(&mut self, now: Moment, waiter: Waiter, credentials: &Credentials, effects: &mut Effects) {
        self.log_in_by(Rules::Confirmed, now, waiter, credentials, effects);
    }

    fn log_in_by(
        &mut self,
        rules: Rules,
        now: Moment,
        waiter: Waiter,
        credentials: &Credentials,
        effects: &mut Effects,
    ) {
        let Credentials { user, secret, .. } = credentials;
        if is_logout(credentials) || (self.access.mode == AccessMode::Off && !self.knows_user_of(credentials)) {
            let result = Ok(Outcome::LoggedIn(Arc::new(self.identity_without_login(waiter.caller()))));
            return reply::answer(waiter, Reply { result, leader: self.leader() }, &mut effects.net);
        }
        let access = self.served.access();
        let login = LoginWaiter { waiter, user: (access.has_user(user) || user == ROOT).then(|| user.clone()), rules };
        if user.is_empty() || secrets::token_digest(secret.expose()).is_some() {
            let fits = |identity: &Identity| ["", DEFAULT_USER, &identity.user].contains(&user.as_str());
            let identity = access.identify_token(secret.expose()).filter(fits);
            drop(access);
            return self.answer_login(login, identity.ok_or_else(wrong), effects);
        }
        let address = waiter.origin().expect("a login is never forwarded").requester.address();
        let attempt =
            Attempt { address, user: user.clone(), password: secret.clone(), stored: access.password_of(user) };
        drop(access);
        self.access.logins.add(now, attempt, login, now + self.request_timeout);
    }

    pub fn hash_password(&mut self, now: Moment, waiter: Waiter, password: Secret) {
        let login = LoginWaiter { waiter, user: None, rules: Rules::Confirmed };
        self.access.logins.add_new_password(password, login, now + self.request_timeout);
    }

    pub fn on_password_result(&mut self, result: JobResult) {
        self.access.logins.on_result(result);
    }

    #[inline]
    pub fn answer_logins(&mut self, now: Moment, effects: &mut Effects) {
        if !self.access.logins.is_idle() {
            self.pass_on_logins(now, effects);
        }
    }

    fn pass_on_logins(&mut self, now: Moment, effects: &mut Effects) {
        if let Some(job) = self.access.logins.take_job(now) {
            effects.password_job = Some(job);
        }
        for (login, verdict) in self.access.logins.take_answers() {
            let result = match verdict {
                Verdict::Right(caller) => self.served.access().identity_of(caller).ok_or_else(|| {
                    Error::new(ErrorCode::Busy, "the user has changed during the check of its password; try again")
                }),
                Verdict::Wrong => Err(wrong()),
                Verdict::Busy => {
                    self.served.refusals.count(CapacityLimit::Logins);
                    let message =
                        "too many passwords wait for their check, so this one was not checked; try again in a moment";
                    Err(Error::new(ErrorCode::Busy, message))
                }
                Verdict::Hashed(hash) => {
                    let reply = Reply { result: Ok(Outcome::Hashed(hash)), leader: self.leader() };
                    reply::answer(login.waiter, reply, &mut effects.net);
                    continue;
                }
            };
            self.answer_login(login, result, effects);
        }
    }

    pub fn give_up_logins(&mut self, now: Moment, effects: &mut Effects) {
        self.access.logins.give_up();
        self.pass_on_logins(now, effects);
    }

    fn answer_login(&mut self, login: LoginWaiter, result: Result<Identity, Error>, effects: &mut Effects) {
        if result.is_ok() {
            self.served.access_counters.count_login();
        }
        let result = match result {
            Err(error) if error.code == ErrorCode::LoginFailed && login.rules == Rules::Unconfirmed => {
                let message = format!(
                    "node {} can't confirm this login yet, because it may lack the latest users; try again, or ask another node",
                    self.id
                );
                Err(Error::new(ErrorCode::NoLeader, message))
            }
            result => result,
        };
        self.access.audit_login(login.waiter, login.user.as_deref(), &result);
        let result = result.map(|identity| Outcome::LoggedIn(Arc::new(identity)));
        reply::answer(login.waiter, Reply { result, leader: self.leader() }, &mut effects.net);
    }
}
