//! The members of a cluster, and how a client changes them.

use std::sync::Arc;

use raftkv_base::url::Url;
use raftkv_base::{InstanceId, LogIndex, MemberProfile, NodeId};

/// A change of the members. The leader makes one change at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberChange {
    /// Takes in the node that runs at `address` with an empty directory. It gets the data as a learner, and becomes a voter
    /// when it keeps up.
    Add {
        id: NodeId,
        address: Arc<str>,
    },
    /// The node itself asks to be added. `instance` names its data directory.
    #[doc(hidden)]
    Join {
        id: NodeId,
        address: Arc<str>,
        instance: InstanceId,
    },
    Remove {
        id: NodeId,
    },
    /// `new` becomes a voter in the moment in which `old` leaves. If `new` is no member yet, it needs an address.
    Replace {
        old: NodeId,
        new: NodeId,
        address: Option<Arc<str>>,
    },
    /// Makes a learner a voter.
    Promote {
        id: NodeId,
    },
    /// Makes a voter a learner, which stays one.
    Demote {
        id: NodeId,
    },
    /// The node runs at another address from now on.
    Move {
        id: NodeId,
        address: Arc<str>,
    },
    /// Adds a member that starts later, and then finds its id by its peer URLs.
    #[doc(hidden)]
    AddByUrls {
        id: NodeId,
        peer_urls: Arc<[Url]>,
        stays_learner: bool,
    },
    #[doc(hidden)]
    SetPeerUrls {
        id: NodeId,
        peer_urls: Arc<[Url]>,
    },
}

/// The members of the cluster, as the leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberList {
    /// In ascending order of their ids.
    pub members: Vec<MemberStatus>,
    /// Whether a change is not complete yet.
    pub is_changing: bool,
    /// The last committed log entry.
    pub commit: LogIndex,
}

/// A member, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    pub id: NodeId,
    pub address: Arc<str>,
    pub role: MemberRole,
    /// The voter that leaves when this node becomes one.
    pub replaces: Option<NodeId>,
    /// The last log entry that the leader knows to be on the member's disk.
    pub matched: LogIndex,
    /// Why the member does not work as it should. Empty: it does.
    pub problem: String,
    /// The code of `problem`.
    #[doc(hidden)]
    pub problem_code: String,
    /// A command waits until this member can be stopped.
    #[doc(hidden)]
    pub waits_to_stop: bool,
    #[doc(hidden)]
    pub profile: Option<MemberProfile>,
}

/// The role of a member in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberRole {
    /// Counts in majorities.
    Voter,
    /// Gets the log, but does not count.
    Learner,
    /// A learner that becomes a voter when it keeps up.
    Joining,
    /// A voter that a change in progress removes.
    Leaving,
}

impl MemberRole {
    /// The word on lines and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            MemberRole::Voter => "voter",
            MemberRole::Learner => "learner",
            MemberRole::Joining => "joining",
            MemberRole::Leaving => "leaving",
        }
    }
}

impl MemberStatus {
    /// A member without a problem.
    #[doc(hidden)]
    pub fn new(id: NodeId, address: Arc<str>, role: MemberRole) -> MemberStatus {
        MemberStatus {
            id,
            address,
            role,
            replaces: None,
            matched: LogIndex::ZERO,
            problem: String::new(),
            problem_code: String::new(),
            waits_to_stop: false,
            profile: None,
        }
    }
}

impl MemberChange {
    /// A word for the change, and the member that it concerns.
    #[doc(hidden)]
    pub fn kind_and_node(&self) -> (&'static str, NodeId) {
        match *self {
            MemberChange::Add { id, .. } | MemberChange::AddByUrls { id, .. } => ("add", id),
            MemberChange::Join { id, .. } => ("join", id),
            MemberChange::Move { id, .. } | MemberChange::SetPeerUrls { id, .. } => ("move", id),
            MemberChange::Replace { old, .. } => ("replace", old),
            MemberChange::Remove { id, .. } => ("remove", id),
            MemberChange::Promote { id, .. } => ("promote", id),
            MemberChange::Demote { id, .. } => ("demote", id),
        }
    }

    /// The peer URLs that a member gets.
    #[doc(hidden)]
    pub fn peer_urls(&self) -> Option<&[Url]> {
        match self {
            MemberChange::AddByUrls { peer_urls, .. } | MemberChange::SetPeerUrls { peer_urls, .. } => Some(peer_urls),
            _ => None,
        }
    }

    /// The address that a member gets.
    #[doc(hidden)]
    pub fn address(&self) -> Option<&str> {
        match self {
            MemberChange::Add { address, .. }
            | MemberChange::Join { address, .. }
            | MemberChange::Move { address, .. } => Some(address),
            MemberChange::Replace { address, .. } => address.as_deref(),
            MemberChange::AddByUrls { peer_urls, .. } | MemberChange::SetPeerUrls { peer_urls, .. } => {
                peer_urls.first().map(|url| url.address.as_str())
            }
            MemberChange::Remove { .. } | MemberChange::Promote { .. } | MemberChange::Demote { .. } => None,
        }
    }
}
