//! Asserts that the links agree with the table of connections between two turns. Only the unit tests and the simulator compile this
//! file.
//!
//! A check must change nothing, read no clock and log nothing, so that each seed keeps its trace.

use raftkv_base::limits::{FRAME_BYTES_MAX, HELLO_BYTES_MAX};
use raftkv_interthread::events::ConnectionId;

use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection, PeerInput};
use crate::connections::work_queues::QueueKind;
use crate::peers::Peers;

impl Peers {
    /// Panics if an invariant is violated. Call it after each turn that has not stopped the loop.
    pub fn check_invariants(&self, table: &ConnectionTable) {
        self.links.check_invariants(self.host.moment_of(table.now()));
        self.credit.check_invariants(table);
        self.check_connections_exist(table);
        let mut writing_links = 0;
        for (id, connection) in table.iter() {
            match &connection.role {
                ConnectionRole::Peer(peer) => self.check_inbound(id, connection, peer),
                ConnectionRole::Dialed { peer, input } => {
                    assert!(input.len() <= 2 * HELLO_BYTES_MAX, "node {peer} has sent back {} bytes", input.len());
                    self.links.check_dialed(*peer, id, connection.transport.is_encrypted());
                    let link = self.links.get(*peer).expect("`check_dialed` has found the link");
                    assert!(
                        connection.writable || link.is_connecting() || link.is_stalled(),
                        "the socket to node {peer} is full, and its link has no deadline"
                    );
                    writing_links += usize::from(connection.writable && link.queued_bytes() > 0);
                }
                _ => {}
            }
        }
        let listed = table.ready_count(QueueKind::Peers) + table.to_write_count(QueueKind::Peers);
        assert!(writing_links <= listed, "{writing_links} links can write, and the peers' lists have {listed} entries");
        self.check_deadline(table);
    }

    /// Panics if the loop would sleep on a peer's unread input. Call it after each turn, unless the loop has begun to stop. Such a loop
    /// reads from no peer.
    pub fn check_input_is_scheduled(&self, table: &ConnectionTable) {
        let mut readable_links = 0;
        for (id, connection) in table.iter().filter(|(_, connection)| connection.readable) {
            match &connection.role {
                ConnectionRole::Peer(peer) => assert!(
                    self.credit.is_waiting(id) || connection.is_listed(),
                    "{id:?} from node {} has unread input, and is on no list",
                    peer.from
                ),
                ConnectionRole::Dialed { .. } => readable_links += 1,
                _ => {}
            }
        }
        let ready = table.ready_count(QueueKind::Peers);
        assert!(readable_links <= ready, "{readable_links} links have unread input, and {ready} peers are ready");
    }

    fn check_connections_exist(&self, table: &ConnectionTable) {
        let role_of = |id| table.get(id).map(|connection| &connection.role);
        for (to, id) in self.links.dialed_connections() {
            let role = role_of(id);
            let is_dialed = matches!(role, Some(ConnectionRole::Dialed { peer, .. }) if *peer == to);
            assert!(is_dialed, "the link to node {to} has {id:?}, whose role is {role:?}");
        }
        for (from, id) in self.links.inbound_connections() {
            let role = role_of(id);
            let is_inbound = matches!(role, Some(ConnectionRole::Peer(peer)) if peer.from == from);
            assert!(is_inbound, "the link from node {from} has {id:?}, whose role is {role:?}");
        }
    }

    fn check_inbound(&self, id: ConnectionId, connection: &OpenConnection, peer: &PeerInput) {
        let from = peer.from;
        self.links.check_inbound(from, peer.instance, id);
        let frame_bytes = raftkv_wire::input::announced_bytes(&peer.input, FRAME_BYTES_MAX);
        assert!(
            frame_bytes == 0 || peer.input.len() < frame_bytes,
            "a complete frame of {frame_bytes} bytes from node {from} is not delivered"
        );
        assert!(
            !connection.may_write_more() || connection.is_listed(),
            "{id:?} can write {} bytes to node {from}, and is on no list",
            peer.output.len()
        );
    }

    /// The loop must wake for the links, and for the connections that wait for credit.
    fn check_deadline(&self, table: &ConnectionTable) {
        let deadline = self.deadline(table.now());
        let of_links = self.links.deadline().map(|moment| self.host.instant_of(moment));
        for due in of_links.into_iter().chain(self.credit.deadline(table.now())) {
            assert!(deadline.is_some_and(|at| at <= due), "the peers are due at {due:?}, and wake at {deadline:?}");
        }
    }
}
