//! Each request is judged by rules that are at least as new as the last acknowledged write before it.
//!
//! The model judges a write in the log like any other write. This file judges the answers without an entry: logins, reads, and early
//! denials. `since` is always the value of `Transactions::acknowledged` when the request began.

use raftkv_api::access::{Credentials, Secret};

use crate::client::greedy::GREEDY_USER;
use crate::model::users::Users;
use crate::prelude::*;

/// Stands for each sender with all rights.
pub const UNLIMITED: Caller = Caller::NODE;

pub fn is_denial(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::PermissionDenied | ErrorCode::LoginRequired)
}

/// A token or a password that root has asked for.
#[derive(Clone, Debug)]
pub struct Issued {
    pub user: &'static str,
    /// Its digest or its hash. Root never gives out one twice.
    pub secret: Secret,
    pub login: Credentials,
}

#[derive(Default)]
pub struct Logins {
    pub issued: Vec<Issued>,
    /// The secret and the home of each caller that a limited user has ever had.
    callers: BTreeMap<Caller, (Option<Secret>, Bytes)>,
}

impl Logins {
    pub fn on_users(&mut self, users: &Users) {
        for (_, user) in users.users.iter().filter(|(name, user)| !user.is_root() && *name != GREEDY_USER) {
            for credential in user.credentials.values() {
                self.callers.entry(credential.caller).or_insert_with(|| (credential.secret.clone(), user.home.clone()));
            }
        }
    }

    /// The checkers tell only the limited users apart.
    pub fn sender_of(&self, caller: Caller) -> Caller {
        if self.callers.contains_key(&caller) { caller } else { UNLIMITED }
    }

    /// The last caller that `secret` has had, with its home.
    pub fn caller_of(&self, secret: &Secret) -> Option<(Caller, Bytes)> {
        let (caller, (_, home)) = self.callers.iter().rfind(|(_, (own, _))| own.as_ref() == Some(secret))?;
        Some((*caller, home.clone()))
    }

    /// Returns the caller's home. A node without a leader may accept an ended credential, whose later requests are judged again.
    pub fn on_accepted(&self, secret: &Secret, caller: Caller) -> Result<Bytes, Violation> {
        let known = self.callers.get(&caller).filter(|(own, _)| own.as_ref() == Some(secret));
        ensure("a login gives the user of its credential", known.is_some(), || {
            format!("the login has got {caller:?}")
        })?;
        Ok(known.expect("it was just checked").1.clone())
    }
}

const GRANTED: &str = "an acknowledged right is not refused";

/// A new home ends a login that is being checked, so only a credential that has kept its caller must succeed.
pub fn on_login_failed(model: &Model, since: LogIndex, secret: &Secret) -> Verdict {
    let caller_in = |users: &Users| {
        let mut credentials = users.users.values().flat_map(|user| user.credentials.values());
        credentials.find(|credential| credential.secret.as_ref() == Some(secret)).map(|credential| credential.caller)
    };
    let first = caller_in(&model.after(since).users);
    ensure(GRANTED, first.is_none() || first != caller_in(&model.latest.users), || {
        format!("a login has failed, although {first:?} is valid from entry {since} on")
    })
}

pub fn on_denied(model: &Model, since: LogIndex, caller: Caller, request: &Request) -> Verdict {
    let mut states = model.states_since(since).iter().chain(model.denials_since(since));
    ensure(GRANTED, states.any(|state| !state.allows(caller, request)), || {
        format!("{request:?} of {caller:?} is denied, and all rules from entry {since} on allow it")
    })
}

/// The answer shows the state at `revision`. So rules that have seen this revision must allow the request.
pub fn on_allowed(model: &Model, since: LogIndex, caller: Caller, request: &Request, revision: Revision) -> Verdict {
    if caller == UNLIMITED {
        return Ok(());
    }
    let is_allowed =
        model.states_since(since).iter().any(|state| state.revision >= revision && state.allows(caller, request));
    ensure("no answer uses a right that its user lacks", is_allowed, || {
        format!("no rules from entry {since} on allow {request:?} of {caller:?} at revision {revision}")
    })
}
