//! Answers a query for the members of the cluster. The file `peers/query.rs` has the asking side.
//!
//! The query is a special form of the *hello*, the message that begins a handshake between peers. The asking process
//! has already passed the TLS checks for peers. It gets the report, but does not become a peer: its connection then
//! closes.

use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::{LogIndex, Member, Revision};
use raftkv_interthread::events::{ConnectionId, KnownMembers};
use raftkv_wire::ClusterReport;

use super::link::Link;
use super::{LinkIo, Links};

impl Links {
    pub(super) fn report_members(&self, io: &mut impl LinkIo, id: ConnectionId) {
        let KnownMembers { members, index, .. } = &self.me.known;
        let is_connected =
            |voter: &&Member| voter.id == self.me.id || self.links.get(&voter.id).is_some_and(Link::is_up);
        let report = ClusterReport {
            members: (*index > LogIndex::ZERO).then(|| Arc::clone(members)),
            index: *index,
            reaches_majority: 2 * members.voters.iter().filter(is_connected).count() > members.voters.len(),
            follows_restore: self.shared.served.intact_revision().is_some_and(Revision::follows_restore),
            level: self.shared.served.level(),
        };
        let mut output = BytesMut::new();
        raftkv_wire::encode_hello_reply(&self.me.welcome(), &mut output);
        raftkv_wire::encode_cluster_report(&report, &mut output);
        io.end_with(id, output, CloseReason::Finished);
    }
}
