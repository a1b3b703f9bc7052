//! Shows the simulator's checkers the inside of a loop, which no socket and no channel reveals.
//!
//! In two steps, the simulator also changes the loop's course: it names a client's user, and it rewrites the reply to a peer's handshake.
//! So no node of a user may contain this file. Only the feature `mutants` compiles it.

use std::cell::Cell;
use std::net::SocketAddr;
use std::os::fd::RawFd;

use raftkv_api::CloseReason;
use raftkv_base::NodeId;
use raftkv_interthread::events::{ConnectionId, LoopId, ReplyAddress};
use raftkv_wire::HelloReply;

use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::{Dispatcher, EvictionCause, Net, PendingRequest};

/// A step within a turn.
pub enum LoopStep<'a> {
    /// A client has reached the loop that serves it.
    Accepted {
        remote: SocketAddr,
        socket: RawFd,
        address: ReplyAddress,
    },
    /// The observer may name a user for a socket without TLS, as a certificate would.
    UserAsked(RawFd, &'a mut Option<String>),
    /// The requests go to the scheduler.
    Submitted(LoopId, ConnectionId, &'a [PendingRequest]),
    /// The loop has read under the leader lease, and has then checked the clock.
    ReadByLease {
        is_confirmed: bool,
    },
    /// Consensus has confirmed a read round.
    ReadInRound,
    /// A request of the HTTP port has met the limit on requests in progress.
    CallRefused,
    /// The loop has closed the connection of a client or a peer.
    Closed(CloseReason),
    /// A connection has closed while its requests were in the fair queue.
    ClosedWhileWaiting,
    /// The loop ends this client, or its stalled uploads, to free their memory.
    Evicted(SocketAddr, EvictionCause),
    /// Consensus has sent a new list of members.
    MembersSet,
    /// The node has chosen to close its working link to this peer, at this address.
    LinkDropped(NodeId, &'a str),
    Dialed(NodeId, &'a str),
    /// The observer may change the reply to that of an older program.
    HelloReplied(&'a mut HelloReply),
}

thread_local! {
    static OBSERVER: Cell<fn(LoopStep<'_>)> = const { Cell::new(|_| {}) };
}

/// `observer` sees the steps of all loops on this thread.
pub fn observe_with(observer: fn(LoopStep<'_>)) {
    OBSERVER.set(observer);
}

pub(crate) fn report(step: LoopStep<'_>) {
    OBSERVER.get()(step);
}

pub(crate) fn user_of(socket: RawFd) -> Option<String> {
    let mut name = None;
    report(LoopStep::UserAsked(socket, &mut name));
    name
}

/// A connection between two turns.
pub struct ConnectionView {
    pub descriptor: RawFd,
    /// The loop will not read before the socket's next event.
    pub awaits_input: bool,
    /// The buffers of a client of the node's own port.
    pub client_bytes: usize,
}

impl Net {
    pub(super) fn report_accepted(&self, connection: &OpenConnection) {
        let address = ReplyAddress::Connection(self.id, self.table.next_id());
        report(LoopStep::Accepted {
            remote: connection.remote,
            socket: connection.transport.socket.descriptor(),
            address,
        });
    }

    pub fn dispatcher(&mut self) -> &mut Dispatcher {
        self.clients.dispatcher()
    }

    pub fn connections(&self) -> impl Iterator<Item = ConnectionView> {
        self.table.iter().map(|(_, connection)| ConnectionView {
            descriptor: connection.transport.socket.descriptor(),
            awaits_input: !connection.readable,
            client_bytes: match &connection.role {
                ConnectionRole::Ordered(client) => client.pipeline.buffered_bytes(),
                _ => 0,
            },
        })
    }

    /// The buffers of this loop's connections, without the shared output.
    pub fn buffered_bytes(&self) -> usize {
        self.table.backpressure.buffered_bytes
    }

    /// The longest queue for a peer.
    pub fn link_queue_bytes(&self) -> usize {
        self.peers.links.longest_queue_bytes()
    }
}
