//! Keeps clients out of a node whose options demand logins, while its applied state does not demand them. Pure.
//!
//! The state decides about rights, and an empty state allows everything. The *gate* covers that gap:
//!
//! | [`LoginDemand`] | the gate is closed while authentication is not on, and | a closed gate refuses |
//! |---|---|---|
//! | `Always` | without a further condition | all requests |
//! | `UntilCaughtUp` | the node has not caught up with a leader | the requests about this node, and reads of its own state |
//!
//! Root and the health probes pass a closed gate. The refusal is `no_leader`, so clients try again or ask another node. The gate is
//! no part of the state, and applying never looks at it.

use raftkv_api::access::{Caller, Identity, Privilege};
use raftkv_api::{Error, ErrorCode};
use raftkv_auth::{Access, ROOT};

/// [`Served::access_changes`](crate::reads::Served::access_changes) has this bit while the gate is closed. So no reader takes the
/// fast path of a cluster without users, and connections look their user up again when the gate opens. No count reaches this bit.
pub const CLOSED_GATE_BIT: u64 = 1 << 63;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginDemand {
    /// The node has a root password in its options.
    Always,
    /// The node takes clients without a certificate, and has a new data directory. Its cluster may have users.
    UntilCaughtUp,
}

impl LoginDemand {
    /// Checks `caller` at the closed gate.
    #[cold]
    pub(crate) fn admit(self, access: &Access, caller: Caller) -> Result<(), Error> {
        if is_root(access, caller) {
            return Ok(());
        }
        let cause = match self {
            LoginDemand::Always => "has a root password, and waits until the leader has turned authentication on",
            LoginDemand::UntilCaughtUp => "is new, and has not got the cluster's users from a leader yet",
        };
        let message = format!("this node {cause}; try again, ask another node, or use root's certificate");
        Err(Error::new(ErrorCode::NoLeader, message))
    }
}

fn is_root(access: &Access, caller: Caller) -> bool {
    access.rights_of(caller).is_some_and(|rights| rights.has(Privilege::Root))
}

/// The user of a verified certificate at the closed gate. Root's certificate needs no user in the state, because the operator must
/// be able to inspect and repair a cluster whose gate stays closed.
#[cold]
pub(crate) fn identify_certificate(access: &Access, common_name: &str) -> Option<Identity> {
    let stored = access.identify_certificate(common_name);
    if common_name != ROOT || stored.as_ref().is_some_and(|root| is_root(access, root.caller)) {
        return stored;
    }
    Some(Identity { caller: Caller::RESCUE, user: ROOT.to_string(), ..Identity::default() })
}
