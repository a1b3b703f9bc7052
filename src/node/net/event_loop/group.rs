//! Passes connections and messages between the event loops of one port. If the operator has asked for several loops,
//! they form a *group*.
//!
//! By default, a port has one loop, which does all the work, and no group. In a group, each loop has its own thread and
//! one role:
//!
//! | role | work |
//! |---|---|
//! | first | accepts connections, and keeps the links to peers |
//! | handshakes (only with TLS) | does the TLS handshakes at a low priority, so that a burst delays no client |
//! | clients | serves clients; a new connection goes to the loop that has the fewest connections |
//!
//! A connection moves between the loops in this order:
//!
//! ```text
//! first --> (handshakes) --> clients --> first, if the first frame is a peer's hello
//! ```
//!
//! A *hello* is the first message of a peer. A connection moves only while it has no open request. Each loop is a
//! [`Net`](crate::Net). The loops share the limit on connections, and the budgets for requests
//! (`shared_budget`) and for buffers (`memory/ledger.rs`).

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

/// The handles through which the other loops reach one loop.
pub struct GroupMember {
    pub role: LoopRole,
    pub mailbox: Mailbox,
    pub counters: Arc<NetCounters>,
}

/// The group, as one of its loops sees it.
pub struct LoopGroup {
    /// All loops of the group, ordered by their [`LoopRole`]. So the first loop has index 0.
    members: Arc<[GroupMember]>,
    own_index: usize,

    /// Each loop for clients has its own read lock on the applied state, so the loops don't contend when they read.
    /// This key selects the lock of this loop. `prepare_thread` moves the key to the loop's thread.
    shard: Option<ShardKey>,
    /// The first loop begins no further search for an idle connection before this time.
    next_search: Instant,
}

/// A message between two loops of a group.
#[derive(Debug)]
pub enum GroupMessage {
    /// A new connection from which no loop has read a request yet.
    Client(Box<OpenConnection>),
    /// A peer's connection and its hello. The first loop receives this message.
    Peer(Box<OpenConnection>, Box<Hello>),
    /// The port was full, and a connection has closed. This message wakes the first loop, so that it accepts again.
    ConnectionFreed,
    /// A full HTTP port searches for the connection that has been idle longest, in order to close it. This message
    /// passes from each loop to the next. It carries the best candidate so far: the time at which the connection became
    /// idle, and the index of its loop.
    FindIdle(Option<(Moment, usize)>),
    /// Ends the search: the receiver has the longest idle connection, and must close it.
    CloseIdle,
}

impl LoopGroup {
    pub fn new(members: Arc<[GroupMember]>, own_index: usize, shared: &SharedState) -> LoopGroup {
        let shard = (members[own_index].role == LoopRole::Clients).then(|| shared.served.add_reader());
        LoopGroup { members, own_index, shard, next_search: raftkv_clock::instant() }
    }

    pub fn role(&self) -> LoopRole {
        self.members[self.own_index].role
    }

    fn send(&self, index: usize, message: GroupMessage) {
        self.members[index].mailbox.send(LoopMessage::FromGroup(message));
    }

    /// Sets up the calling thread for this loop. The loop calls it before its first turn.
    pub fn prepare_thread(&mut self) {
        if let Some(shard) = self.shard.take() {
            shard.use_on_this_thread();
        }
        if self.role() == LoopRole::Handshakes {
            raftkv_threads::yield_to_others();
        }
    }

    /// Sends a connection to a loop with this `role`, and chooses the loop with the fewest connections. The sender
    /// raises that loop's connection count at once, so that a burst of connections spreads over all loops.
    pub fn send_client(&self, role: LoopRole, connection: OpenConnection) {
        let candidates = self.members.iter().enumerate().filter(|(_, member)| member.role == role);
        let load = |(_, member): &(usize, &GroupMember)| member.counters.open.load(Ordering::Relaxed);
        let (index, member) = candidates.min_by_key(load).expect("the group has a loop with this role");
        member.counters.open.fetch_add(1, Ordering::Relaxed);
        self.send(index, GroupMessage::Client(Box::new(connection)));
    }

    /// Passes a newly accepted connection from the first loop to another loop. Only a connection with a deadline for
    /// its handshake goes to the loop for handshakes. While TLS is optional, a client has no such deadline and may stay
    /// silent. Its connection then goes straight to a loop for clients, which can do a handshake too.
    pub fn send_accepted(&self, connection: OpenConnection) {
        let needs_handshake = connection.transport.deadline().is_some();
        self.send_client(if needs_handshake { LoopRole::Handshakes } else { LoopRole::Clients }, connection);
    }

    /// Sends a peer's connection to the first loop, which checks all hellos.
    pub fn send_peer(&self, connection: OpenConnection, hello: Box<Hello>) {
        self.send(0, GroupMessage::Peer(Box::new(connection), hello));
    }

    pub fn next_search(&self) -> Instant {
        self.next_search
    }

    /// Makes the other loops search for the longest idle connection. The first loop may repeat the search at
    /// `next_search`.
    pub fn begin_idle_search(&mut self, next_search: Instant) {
        self.next_search = next_search;
        self.send(1, GroupMessage::FindIdle(None));
    }

    /// Adds this loop's candidate to the search, and passes the search to the next loop. `own` is the time at which
    /// this loop's candidate became idle. The last loop sends `CloseIdle` to the loop that has the best candidate.
    pub fn continue_idle_search(&self, longest: Option<(Moment, usize)>, own: Option<Moment>) {
        let longest = longest.into_iter().chain(own.map(|since| (since, self.own_index))).min();
        if self.own_index + 1 < self.members.len() {
            self.send(self.own_index + 1, GroupMessage::FindIdle(longest));
        } else if let Some((_, index)) = longest {
            self.send(index, GroupMessage::CloseIdle);
        }
    }
}
