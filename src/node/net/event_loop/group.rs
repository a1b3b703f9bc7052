//! The loops of one port, if the operator has asked for several. Without that, a port has one loop and no group.
//!
//! | loop | work |
//! |---|---|
//! | the first | accepts connections, and keeps the links of peers |
//! | for handshakes, only with TLS | does the handshakes at a low priority, so that a storm of them delays no client |
//! | for clients | serve the clients. A new connection goes to the loop with the fewest |
//!
//! ```text
//! first --> (handshakes) --> clients --> first, if the first frame is a peer's hello
//! ```
//!
//! All loops are a [`Net`](crate::Net). They share the limit on connections, and the budgets for requests and buffers (`shared_budget`).
//! A connection moves to another loop only while it has no open request.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use raftkv_base::Moment;
use raftkv_interthread::SharedState;
use raftkv_interthread::reads::ShardKey;
use raftkv_metrics::NetCounters;
use raftkv_wire::Hello;

use crate::connections::connection::OpenConnection;
use crate::{LoopMessage, Mailbox};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopRole {
    First,
    Handshakes,
    Clients,
}

pub struct GroupMember {
    pub role: LoopRole,
    pub mailbox: Mailbox,
    pub counters: Arc<NetCounters>,
}

/// The group, as one of its loops sees it.
pub struct LoopGroup {
    /// In the order of [`LoopRole`].
    members: Arc<[GroupMember]>,
    own_index: usize,

    shard: Option<ShardKey>,
    /// The first loop begins no further search for an idle connection before this time.
    next_search: Instant,
}

/// A message between two loops of a group.
#[derive(Debug)]
pub enum GroupMessage {
    /// A connection whose requests no loop has read.
    Client(Box<OpenConnection>),
    /// A connection that has sent this hello.
    Peer(Box<OpenConnection>, Box<Hello>),
    /// The port was full, and a connection has closed. The message only wakes the first loop.
    ConnectionFreed,
    /// Goes from loop to loop. It has the time since which the longest idle connection so far is idle, and the place of its loop.
    FindIdle(Option<(Moment, usize)>),
    /// The receiver has the longest idle connection.
    CloseIdle,
}

impl LoopGroup {
    pub fn new(members: Arc<[GroupMember]>, own_index: usize, shared: &SharedState) -> LoopGroup {
        let shard = (members[own_index].role == LoopRole::Clients).then(|| shared.served.add_reader());
        LoopGroup { members, own_index, shard, next_search: Instant::now() }
    }

    pub fn role(&self) -> LoopRole {
        self.members[self.own_index].role
    }

    fn send(&self, index: usize, message: GroupMessage) {
        self.members[index].mailbox.send(LoopMessage::FromGroup(message));
    }

    /// The loop calls this on its own thread, before its first turn.
    pub fn prepare_thread(&mut self) {
        if let Some(shard) = self.shard.take() {
            shard.use_on_this_thread();
        }
        if self.role() == LoopRole::Handshakes {
            raftkv_threads::yield_to_others();
        }
    }

    /// The connection counts at its new loop at once, so that a burst of connections spreads over all loops.
    pub fn send_client(&self, role: LoopRole, connection: OpenConnection) {
        let candidates = self.members.iter().enumerate().filter(|(_, member)| member.role == role);
        let load = |(_, member): &(usize, &GroupMember)| member.counters.open.load(Ordering::Relaxed);
        let (index, member) = candidates.min_by_key(load).expect("the group has a loop with this role");
        member.counters.open.fetch_add(1, Ordering::Relaxed);
        self.send(index, GroupMessage::Client(Box::new(connection)));
    }

    /// The first loop has accepted `connection`. While TLS is optional, a connection has no deadline for its first byte. So it
    /// goes straight to a loop of clients, which can do a handshake too.
    pub fn send_accepted(&self, connection: OpenConnection) {
        let needs_handshake = connection.transport.deadline().is_some();
        self.send_client(if needs_handshake { LoopRole::Handshakes } else { LoopRole::Clients }, connection);
    }

    /// The first loop decides about each hello.
    pub fn send_peer(&self, connection: OpenConnection, hello: Box<Hello>) {
        self.send(0, GroupMessage::Peer(Box::new(connection), hello));
    }

    pub fn next_search(&self) -> Instant {
        self.next_search
    }

    /// The first loop asks the others for their longest idle connection, and may do so again at `next_search`.
    pub fn begin_idle_search(&mut self, next_search: Instant) {
        self.next_search = next_search;
        self.send(1, GroupMessage::FindIdle(None));
    }

    /// `own`: the time since which this loop's longest idle connection is idle.
    pub fn continue_idle_search(&self, longest: Option<(Moment, usize)>, own: Option<Moment>) {
        let longest = longest.into_iter().chain(own.map(|since| (since, self.own_index))).min();
        if self.own_index + 1 < self.members.len() {
            self.send(self.own_index + 1, GroupMessage::FindIdle(longest));
        } else if let Some((_, index)) = longest {
            self.send(index, GroupMessage::CloseIdle);
        }
    }
}
