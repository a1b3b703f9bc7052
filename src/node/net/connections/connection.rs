//! One socket with its buffers and deadlines. This file holds the state of a connection. The code that reacts to events
//! is in [`crate::event_loop`], [`crate::clients`] and [`crate::peers`]. Net thread.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_api::access::Caller;
use raftkv_base::{ClusterId, Moment, NodeId, Step};
use raftkv_interthread::events::Requester;
use raftkv_metrics::Unwritten;
use raftkv_wire::input;

use crate::clients::lingering::LingerState;
use crate::clients::multiplexed::MultiplexedClient;
use crate::connections::deadlines::OutputDeadline;
use crate::connections::transport::Transport;
use crate::listening::ConnectionPool;
use crate::peers::duplicates::ProcessIdentity;
use crate::{OrderedClient, UnreadAnswer};

#[derive(Debug)]
pub struct OpenConnection {
    pub transport: Transport,
    pub remote: SocketAddr,
    pub role: ConnectionRole,
    pub pool: ConnectionPool,
    /// An event sets this flag. It stays set until a read has emptied the socket, since the poll is edge-triggered.
    pub readable: bool,
    /// An event sets this flag. It stays set until the socket accepts no more bytes.
    pub writable: bool,
    /// An event has reported the end of the input, or of the connection. No other event will follow.
    pub input_ended: bool,
    /// The connection is on the ready list of its work queue.
    pub(super) is_on_ready_list: bool,
    /// The connection is on the touched list of its work queue.
    pub(super) is_on_write_list: bool,
    /// The connection is in the fair queue of deferred clients.
    pub(super) is_deferred: bool,
    /// The estimated cost of its next service from that queue.
    pub(super) service_cost: u64,

    /// This client waits until the buffers of all connections hold fewer bytes than this.
    pub(super) waits_below_bytes: Option<usize>,
    /// This connection's share of `MemoryBudget::buffered_bytes`.
    pub(super) counted_bytes: usize,
    /// The earliest entry of this connection among the loop's deadlines.
    pub(super) scheduled_check: Option<Instant>,
    /// Set if this connection uses the reserve for peers, because clients had taken all other connections. The loop
    /// closes it at this time if no peer's handshake has come. A client gets `busy` here, unless another client has
    /// left meanwhile.
    pub reserve_deadline: Option<Instant>,

    /// The number of the incomplete frame or line, and the time at which the loop first saw it.
    pub(super) incomplete_request: Option<(u64, Instant)>,
    pub(super) output_deadline: OutputDeadline,
    pub unwritten: Unwritten,
    pub unread: Option<UnreadAnswer>,
}

#[derive(Debug)]
pub enum ConnectionRole {
    /// A connection on its way to a loop of clients, accepted at the time `since` by the listener with this index. Only its
    /// handshake may run.
    Arriving { since: Moment, listener: usize },
    /// A client of the node's own port. A peer starts with this role too, until its first frame has come.
    Ordered(Box<OrderedClient>),
    /// A client of the HTTP port.
    Multiplexed(Box<MultiplexedClient>),
    /// The other side has sent a peer's hello, which awaits its check. `input` has the bytes after the hello.
    Introduced { input: BytesMut },
    /// A peer connected to this node. Its messages go to consensus.
    Peer(PeerInput),
    /// This node connected to `peer`. The connection carries this node's messages. The peer sends only its answer to
    /// the handshake, and perhaps a reason when it ends the link.
    Dialed { peer: NodeId, input: BytesMut },
    /// The connection is about to close. The loop writes the remaining output and drops all input, until the other side
    /// ends its output too.
    Lingering { output: BytesMut, reason: CloseReason, state: LingerState, until: Instant },
}

#[derive(Debug)]
pub struct PeerInput {
    pub from: NodeId,
    /// The cluster id from the peer's handshake.
    pub cluster: Option<ClusterId>,
    pub process: ProcessIdentity,
    pub attempt: Option<raftkv_wire::HelloId>,
    pub heard_at: Instant,
    pub input: BytesMut,
    /// The answer to the peer's handshake.
    pub output: BytesMut,
}

impl OpenConnection {
    pub fn new(transport: Transport, remote: SocketAddr, role: ConnectionRole) -> OpenConnection {
        OpenConnection {
            transport,
            remote,
            role,
            pool: ConnectionPool::Clients,
            readable: true,
            writable: true,
            input_ended: false,
            is_on_ready_list: false,
            is_on_write_list: false,
            is_deferred: false,
            service_cost: 0,

            waits_below_bytes: None,
            counted_bytes: 0,
            scheduled_check: None,
            reserve_deadline: None,

            incomplete_request: None,
            output_deadline: OutputDeadline::default(),
            unwritten: Unwritten::default(),
            unread: None,
        }
    }

    #[inline]
    pub fn ordered(&mut self) -> Option<&mut OrderedClient> {
        if let ConnectionRole::Ordered(client) = &mut self.role { Some(client) } else { None }
    }

    #[inline]
    pub fn multiplexed(&mut self) -> Option<&mut MultiplexedClient> {
        if let ConnectionRole::Multiplexed(client) = &mut self.role { Some(client) } else { None }
    }

    /// The client whose share the work for this connection counts against.
    pub fn requester(&self) -> Requester {
        let caller = match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.caller(),
            ConnectionRole::Multiplexed(client) => client.caller,
            _ => Caller::ANONYMOUS,
        };
        Requester::new(caller, self.remote.ip())
    }

    /// `Some`: this connection of the HTTP port may give way to a new one.
    pub fn idle_since(&self) -> Option<Moment> {
        match &self.role {
            _ if self.readable => None,
            ConnectionRole::Arriving { since, .. } => Some(*since),
            ConnectionRole::Multiplexed(client) => client.idle_since(),
            _ => None,
        }
    }

    /// Whether the connection counts towards the limit of its pool.
    pub fn counts_as_client(&self) -> bool {
        !self.is_peer()
    }

    /// Whether the socket of a client may have input that the client's protocol can take now.
    pub fn has_wanted_input(&self) -> bool {
        self.readable
            && match &self.role {
                ConnectionRole::Ordered(client) => client.pipeline.wants_input(),
                ConnectionRole::Multiplexed(client) => client.wants_input(),
                _ => false,
            }
    }

    /// Whether the connection belongs to the peers' work queue.
    pub fn is_peer(&self) -> bool {
        matches!(self.role, ConnectionRole::Peer(_) | ConnectionRole::Dialed { .. })
    }

    /// Whether output is left and the socket accepts more.
    pub fn may_write_more(&self) -> bool {
        self.writable && self.has_output()
    }

    pub fn buffered_bytes(&self) -> usize {
        self.transport.held_bytes()
            + match &self.role {
                ConnectionRole::Ordered(client) => client.pipeline.buffered_bytes(),
                ConnectionRole::Multiplexed(client) => client.buffered_bytes(),
                ConnectionRole::Peer(peer) => peer.input.capacity() + peer.output.capacity(),
                ConnectionRole::Arriving { .. } => 0,
                ConnectionRole::Introduced { input } | ConnectionRole::Dialed { input, .. } => input.capacity(),
                ConnectionRole::Lingering { output, .. } => output.capacity(),
            }
    }

    /// Whether the end of the node could cost the other side an answer. A close with unread input resets the connection.
    pub fn delays_stop(&self) -> bool {
        self.has_output() || matches!(self.role, ConnectionRole::Lingering { reason: CloseReason::Stopping, .. })
    }

    pub fn has_output(&self) -> bool {
        match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.has_output(),
            ConnectionRole::Multiplexed(client) => !client.output.is_empty(),
            ConnectionRole::Peer(peer) => !peer.output.is_empty(),
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } | ConnectionRole::Dialed { .. } => {
                false
            }
            ConnectionRole::Lingering { output, .. } => !output.is_empty(),
        }
    }

    /// Reads once into `chunk`. Returns `None` if it has no data. With TLS, the connection may stay readable even then.
    ///
    /// A read that does not fill the chunk has emptied the socket (epoll(7), on edge-triggered streams). So most
    /// requests cost one system call here, not two. This and fewer wakes of consensus cut the leader's processor time
    /// per read to 0.77 times with 64 clients.
    pub fn read(&mut self, chunk: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            // A write may have waited for the handshake.
            self.writable |= self.transport.is_handshaking();
            match self.transport.read(chunk) {
                Ok(length) => {
                    self.readable =
                        length == chunk.len() || length == 0 || self.input_ended || self.transport.may_have_input();
                    return Ok(Some(length));
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.readable =
                        self.transport.may_have_input() || (self.input_ended && self.transport.is_encrypted());
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Passes the bytes of one read to the protocol of a client. Without bytes, the client has ended its output.
    #[inline]
    pub fn on_client_input(&mut self, bytes: &[u8]) {
        self.readable &= !bytes.is_empty();
        match &mut self.role {
            ConnectionRole::Ordered(client) if bytes.is_empty() => client.pipeline.on_end(),
            ConnectionRole::Ordered(client) => {
                Step::BytesIn.pass(format_args!("{} bytes from {}", bytes.len(), self.remote));
                client.pipeline.on_bytes(bytes);
            }
            ConnectionRole::Multiplexed(client) => client.on_input(bytes, &self.transport.socket),
            _ => {}
        }
    }

    /// Writes output until the buffer is empty, the socket is full or `bytes_max` bytes are written. Returns the number
    /// of written bytes. A connection with `ConnectionRole::Dialed` has no output here: its link has the queue.
    pub fn flush(&mut self, bytes_max: usize) -> io::Result<usize> {
        let output = match &mut self.role {
            ConnectionRole::Ordered(client) => client.pipeline.requests().output(),
            ConnectionRole::Multiplexed(client) => &mut client.output,
            ConnectionRole::Peer(peer) => &mut peer.output,
            ConnectionRole::Lingering { output, .. } => output,
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } | ConnectionRole::Dialed { .. } => {
                return Ok(0);
            }
        };
        let mut total = 0;
        while self.writable && !output.is_empty() && total < bytes_max {
            match self.transport.write(&[io::IoSlice::new(&output[..output.len().min(bytes_max - total)])]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    Step::BytesOut.pass(format_args!("{written} bytes to {}", self.remote));
                    input::consume(output, written);
                    total += written;
                    self.output_deadline.written += written as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable = false,
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }
}
