//! Tells the loops of clients whether this node may call a credential unknown. Only consensus writes it. Pure.
//!
//! Clients give up for good after "wrong password" or "log in". So a node that may lack a user answers `no_leader` instead.
//!
//! | file | content |
//! |---|---|
//! | `login_gate` | keeps clients out until authentication is on, if the node's options demand logins |
//! | `starting` | holds the requests whose keys depend on prefixes that a starting node may lack |
//! | `unverified_peers` | the rule for authentication while peers show no certificate |

pub mod login_gate;
pub mod starting;
pub mod unverified_peers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use raftkv_api::access::{AccessMode, AccessReport, Identity};
use raftkv_api::{Error, ErrorCode, ReplyResult};

use super::SharedState;

/// How well a node knows the cluster's users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsersState {
    /// The node replays its log, or waits for its data. The leader may answer its reads, so they prove nothing about its own state.
    Incomplete,
    /// The node has caught up, but can't reach a leader now.
    Unconfirmable,
    /// The node can catch up by a confirmed read.
    Confirmable,
}

#[derive(Debug, Default)]
pub struct PublishedUsersState(AtomicU8);

impl PublishedUsersState {
    /// The inbox of a reader orders this store before the replies of the turn.
    pub fn set(&self, state: UsersState) {
        if self.get() != state {
            self.0.store(state as u8, Ordering::Relaxed);
        }
    }

    fn get(&self) -> UsersState {
        use UsersState::*;
        [Incomplete, Unconfirmable, Confirmable][usize::from(self.0.load(Ordering::Relaxed))]
    }
}

pub fn may_lack_users() -> Error {
    let message =
        "this node may lack the latest users, so it can't check the login yet; try again, or ask another node";
    Error::new(ErrorCode::NoLeader, message)
}

/// Takes the `reply` to [`starting::ask_for_access_status`]. Succeeds if the node has each change of the users that was acknowledged before
/// that read. The leader may have answered in this node's place, so only the count of changes proves that.
pub fn check_users_confirmed(shared: &SharedState, reply: ReplyResult) -> Result<(), Error> {
    let outcome =
        reply.map_err(|error| if error.code == ErrorCode::LoginRequired { may_lack_users() } else { error })?;
    let has_all_changes = matches!(
        starting::report_in(&outcome),
        Some(AccessReport::Status(status)) if status.changes <= shared.served.access().changes()
    );
    let is_complete = shared.status.users_state.get() != UsersState::Incomplete;
    if has_all_changes && is_complete { Ok(()) } else { Err(may_lack_users()) }
}

/// The verified certificate of a client for which the node has found no user.
#[derive(Clone)]
pub struct UnmatchedCertificate {
    common_name: String,
    shared: Arc<SharedState>,
}

impl UnmatchedCertificate {
    pub fn new(common_name: String, shared: &Arc<SharedState>) -> UnmatchedCertificate {
        UnmatchedCertificate { common_name, shared: Arc::clone(shared) }
    }

    /// Looks for the user again, after the `answer` to [`starting::ask_for_access_status`].
    pub fn identify_after(&self, answer: &ReplyResult) -> Result<Option<Identity>, Error> {
        starting::check_prefixes_known(&self.shared, answer)?;
        Ok(self.shared.served.identify_certificate(&self.common_name))
    }

    /// The error that replaces `login_required`, unless the certificate certainly has no user. Consensus catches up before it
    /// refuses such a client, if it can.
    pub fn doubt(&self) -> Option<Error> {
        let is_certain = self.shared.status.users_state.get() == UsersState::Confirmable
            && self.shared.served.access_mode() == AccessMode::On
            && !self.shared.served.access().has_user(&self.common_name);
        let message = "this node may lack the latest users, and has found none for the certificate; try again, ask another node, \
                       or log in";
        (!is_certain).then(|| Error::new(ErrorCode::NoLeader, message))
    }

    pub fn revise(&self, error: &mut Error) {
        if error.code == ErrorCode::LoginRequired
            && let Some(doubt) = self.doubt()
        {
            *error = doubt;
        }
    }
}
