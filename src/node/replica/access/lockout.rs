//! Keeps a change out of the log if nobody could log in with the role root after it.
//!
//! The leader decides by its applied state. Two changes that each leave a login can remove the last one together, so the leader
//! remembers such changes until it has applied them.

use raftkv_api::access::{AccessChange, AccessMode, Caller};
use raftkv_api::{Error, ErrorCode};
use raftkv_auth::{ROOT, may_lock_out};
use raftkv_base::LogIndex;

use crate::access::AccessSettings;
use crate::context::TurnContext;
use crate::effects::Recipient;
use crate::state_machine::StateMachine;
use crate::writes::proposer::Proposer;

/// Most such changes that wait to be applied. Further ones get `busy`.
const UNAPPLIED_MAX: usize = 1024;

#[derive(Debug)]
struct UnappliedChange {
    change: AccessChange,
    recipient: Recipient,
    /// No later entry holds the change. `None`: it may not be in the log yet.
    index_max: Option<LogIndex>,
}

fn refusal_of(change: &AccessChange) -> Error {
    let cause = match change {
        AccessChange::SetMode(_) => "root has no password and no token",
        _ => "this change removes root's last way to log in",
    };
    let message = format!(
        "{cause}, so nobody could act as root afterwards; first run raftkv user password root or raftkv user token add root \
         LABEL, or log in with root's certificate"
    );
    Error::new(ErrorCode::BadArguments, message)
}

fn gives_root_a_secret(change: &AccessChange) -> bool {
    matches!(change, AccessChange::AddToken { user, .. } | AccessChange::SetPassword { user, hash: Some(_) } if user == ROOT)
}

fn not_applied_yet() -> Error {
    Error::new(ErrorCode::Busy, "the leader has not applied the earlier changes of users yet; try again in a moment")
}

#[derive(Debug, Default)]
pub struct LockoutCheck {
    may_have_certificate_logins: bool,
    /// The list has at most [`UNAPPLIED_MAX`] changes.
    unapplied: Vec<UnappliedChange>,
}

impl LockoutCheck {
    pub fn new(settings: &AccessSettings) -> LockoutCheck {
        LockoutCheck { may_have_certificate_logins: settings.may_have_certificate_logins(), unapplied: Vec::new() }
    }

    /// The caller admits `change` if this succeeds. The program of an embedded cluster needs no login.
    pub fn check(
        &mut self,
        turn: &TurnContext,
        proposer: &Proposer,
        recipient: Recipient,
        change: &AccessChange,
    ) -> Result<(), Error> {
        if !(may_lock_out(change) || gives_root_a_secret(change)) || recipient.caller() == Caller::NODE {
            return Ok(());
        }
        self.forget_applied_changes(turn, proposer);
        if !turn.state.has_applied_own_entry(&turn.cluster) || self.unapplied.len() >= UNAPPLIED_MAX {
            return Err(not_applied_yet());
        }
        if self.locks_out(&turn.state, recipient.caller(), &[change]) {
            return Err(refusal_of(change));
        }
        let together: Vec<_> = self.unapplied.iter().map(|earlier| &earlier.change).chain([change]).collect();
        if self.locks_out(&turn.state, recipient.caller(), &together) {
            return Err(not_applied_yet());
        }
        self.unapplied.push(UnappliedChange { change: change.clone(), recipient, index_max: None });
        Ok(())
    }

    fn locks_out(&self, state: &StateMachine, caller: Caller, changes: &[&AccessChange]) -> bool {
        let access = state.shared().served.access();
        if !access.has_root() || access.keeps_root_login(caller, changes) {
            return false;
        }
        if access.keeps_root_login(caller, &[]) {
            return access.mode() != AccessMode::Off
                || changes.iter().any(|change| matches!(change, AccessChange::SetMode(_)));
        }
        // With TLS, root may have nothing but a certificate from the beginning.
        let expects_login = self.may_have_certificate_logins
            || self.unapplied.iter().any(|earlier| gives_root_a_secret(&earlier.change));
        changes.contains(&&AccessChange::SetMode(AccessMode::On)) && !expects_login
    }

    pub fn forget_applied_changes(&mut self, turn: &TurnContext, proposer: &Proposer) {
        if self.unapplied.is_empty() {
            return;
        }
        let last = turn.cluster.raft().view().last;
        self.unapplied.retain_mut(|earlier| {
            let is_admitted = proposer.has_write_of(earlier.recipient);
            is_admitted || last.min(*earlier.index_max.get_or_insert(last)) > turn.state.applied()
        });
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        let count = self.unapplied.len();
        assert!(count <= UNAPPLIED_MAX, "{count} changes of the users wait, above the limit");
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self) {
        assert!(
            self.unapplied.is_empty(),
            "an idle node remembers {} unapplied changes of the users",
            self.unapplied.len()
        );
    }
}
