//! Answers of nodes for this crate's tests.

use std::time::Duration;

use raftkv_api::Status;
use raftkv_base::{LogIndex, NodeId, Revision, Role, Term};

pub fn id(number: u32) -> NodeId {
    NodeId::new(number).unwrap()
}

/// An empty node without peers.
pub fn status(number: u32) -> Status {
    Status {
        id: id(number),
        cluster: "raftkv".into(),
        role: Role::Follower,
        term: Term(1),
        leader: None,
        commit: LogIndex::ZERO,
        applied: LogIndex::ZERO,
        last: LogIndex::ZERO,
        revision: Revision::ZERO,
        keys: 0,
        digest: 0,
        peers: Vec::new(),
        version: "1".into(),
        problems: Vec::new(),
        scrub: Default::default(),
        uptime: Duration::ZERO,
        holds_lease: false,
    }
}
