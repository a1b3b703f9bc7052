//! The state of one open connection: its socket, its role, and its position in the loop's lists.
//!
//! The *role* says who is at the other end, and holds the buffers for that kind of connection. This file also reads and
//! writes the socket. The code that reacts to the bytes is in [`crate::clients`] and [`crate::peers`]. A connection
//! belongs to one event loop at a time.
//!
//! A *peer* is another node. Its first message on a connection is a *hello*.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_api::access::Caller;
use raftkv_base::{InstanceId, Moment, NodeId, Step};
use raftkv_interthread::events::Requester;
use raftkv_metrics::Unwritten;
use raftkv_wire::input;
use smallvec::SmallVec;

use crate::clients::lingering::LingerState;
use crate::clients::multiplexed::MultiplexedClient;
use crate::clients::reserve::Affordability;
use crate::connections::backpressure::ClientMemory;
use crate::connections::deadlines::OutputDeadline;
use crate::connections::transport::Transport;
use crate::listening::ConnectionPool;
use crate::memory::socket_buffers::UNLIMITED_WRITE_BYTES;
use crate::{ConnectionProtocol, OrderedClient, OutputPool, PendingInput, SharedOutput, UnreadReply};

#[derive(Debug)]
pub struct OpenConnection {
    pub transport: Transport,
    pub remote: SocketAddr,
    pub role: ConnectionRole,
    pub pool: ConnectionPool,
    /// The socket may hold input. Socket events are edge-triggered: the kernel reports input only once. So the flag
    /// stays set until a read has emptied the socket.
    pub readable: bool,
    /// The socket may accept output. An event sets this flag, and a write to a full socket clears it.
    pub writable: bool,
    /// A socket event has reported the end of the input, or an error. No further event will come, so the loop must keep
    /// reading until a read shows the end.
    pub input_ended: bool,
    /// The connection is on the *ready list*: it may have input or other work.
    /// This flag, `is_on_write_list` and `is_deferred` are each set if and only if their list has the connection.
    pub(super) is_on_ready_list: bool,
    /// The connection is on the *write list*: it may have output.
    pub(super) is_on_write_list: bool,
    /// The loop was too busy to serve this client, so the client waits in a fair queue.
    pub(super) is_deferred: bool,
    /// The estimated cost of serving the connection once. The fair queue orders the deferred clients by this cost.
    pub(super) service_cost: u64,

    pub affordability: Affordability,
    pub memory: ClientMemory,
    /// The output that comes before the bytes in the role's buffer.
    pub shared_output: SharedOutput,
    /// The bytes that the client has sent since the connection began.
    pub(super) read_bytes: u64,
    /// The time of this connection's earliest entry in the heap of deadlines.
    /// Unless the connection is on a list, this time is not later than [`OpenConnection::next_check`].
    pub(super) scheduled_check: Option<Instant>,
    /// `Some` if the connection is in the *reserve*: the few extra connections that a full port accepts, so that peers
    /// can still connect. The loop closes the connection at this time, unless a peer's hello has come. A client in the
    /// reserve gets the error `busy`, unless another client has left meanwhile.
    pub reserve_deadline: Option<Instant>,

    /// The sequence number of a partly received request, and the time at which the loop first saw that request.
    pub(super) incomplete_request: Option<(u64, Instant)>,
    pub(super) output_deadline: OutputDeadline,
    /// The replies that wait in the output. The metrics record their delay when the output is written.
    pub unwritten: Unwritten,
    /// A read request whose reply is not written yet. If the client reads slowly, the log of slow requests reports
    /// this request.
    pub unread: Option<UnreadReply>,
}

/// The use of a connection, with the buffers for that use.
///
/// | role | event | next role |
/// |---|---|---|
/// | `Arriving` | it reaches a loop for clients | `Ordered` or `Multiplexed` |
/// | `Ordered` | the first frame is a peer's hello | `Introduced` |
/// | `Introduced` | the hello is accepted | `Peer` |
/// | `Ordered`, `Multiplexed`, `Introduced`, `Peer` | the node ends the connection, and the other side must get the last output | `Lingering` |
///
/// A connection that this node has opened is `Dialed` until it closes.
#[derive(Debug)]
pub enum ConnectionRole {
    /// A new connection on its way to a loop for clients. `listener` is the index of the listener that has accepted the
    /// connection, and `since` is the time of the accept. Only the TLS handshake may run in this role.
    Arriving { since: Moment, listener: usize },
    /// A client of the node's own port, which speaks the line protocol, the frame protocol or Redis's RESP. A peer
    /// starts with this role too, until its first frame has come.
    Ordered(Box<OrderedClient>),
    /// A client of the HTTP port.
    Multiplexed(Box<MultiplexedClient>),
    /// The other side has sent a peer's hello, which is not checked yet. `input` has the bytes after the hello.
    Introduced { input: BytesMut },
    /// A peer connected to this node. Its messages go to consensus.
    Peer(PeerInput),
    /// This node connected to `peer`. The connection carries this node's messages. The peer only answers the
    /// handshake. If the peer ends the link, it may also send the reason.
    Dialed { peer: NodeId, input: BytesMut },
    /// The connection is about to close. The loop writes the remaining output and drops all input, until the other side
    /// ends its output too.
    Lingering { output: BytesMut, reason: CloseReason, state: LingerState, until: Instant },
}

/// The state of a connection on which a peer sends to this node.
#[derive(Debug)]
pub struct PeerInput {
    pub from: NodeId,
    pub instance: InstanceId,
    pub input: BytesMut,
    /// The reply to the peer's handshake.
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

            affordability: Affordability::Undecided,
            memory: ClientMemory::default(),
            shared_output: SharedOutput::default(),
            read_bytes: 0,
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

    /// The client to which the loop charges its work for this connection.
    pub fn requester(&self) -> Requester {
        let caller = match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.caller(),
            ConnectionRole::Multiplexed(client) => client.caller,
            _ => Caller::ANONYMOUS,
        };
        Requester::new(caller, self.remote.ip())
    }

    /// The time since which a connection of the HTTP port has been idle. A full port closes an idle connection to admit
    /// a new client. Returns `None` if this connection must stay open.
    pub fn idle_since(&self) -> Option<Moment> {
        match &self.role {
            _ if self.readable => None,
            ConnectionRole::Arriving { since, .. } => Some(*since),
            ConnectionRole::Multiplexed(client) => client.idle_since(),
            _ => None,
        }
    }

    pub fn has_sent_bytes(&self) -> bool {
        self.read_bytes > 0
    }

    /// Whether the connection counts towards the limit on clients' connections.
    pub fn counts_as_client(&self) -> bool {
        !self.is_peer()
    }

    /// Whether the socket of a client may have input that the client's protocol can take now.
    pub fn has_wanted_input(&self) -> bool {
        self.readable && self.wants_input()
    }

    #[inline]
    pub fn wants_input(&self) -> bool {
        match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.wants_input(),
            ConnectionRole::Multiplexed(client) => client.wants_input(),
            _ => false,
        }
    }

    /// Whether the other side is a peer. A peer with an unchecked hello does not count yet.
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

    /// The part of [`OpenConnection::buffered_bytes`] that only the client's reading can free.
    pub fn reply_bytes(&self) -> usize {
        match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.requests.reply_bytes() + self.transport.unsent_bytes(),
            ConnectionRole::Multiplexed(client) => client.reply_bytes() + self.transport.unsent_bytes(),
            ConnectionRole::Lingering { .. } => self.buffered_bytes(),
            _ => 0,
        }
    }

    pub fn pending_input(&self) -> PendingInput {
        match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.pending_input(),
            ConnectionRole::Multiplexed(client) => client.pending_input(),
            _ => PendingInput::default(),
        }
    }

    pub fn is_watcher(&self) -> bool {
        match &self.role {
            ConnectionRole::Ordered(client) => client.has_polled,
            ConnectionRole::Multiplexed(client) => client.is_long_lived,
            _ => false,
        }
    }

    /// Moves a client's output into `pool`.
    pub fn share_output(&mut self, pool: &OutputPool) {
        match &mut self.role {
            ConnectionRole::Ordered(client) => {
                self.shared_output.take_from(client.pipeline.requests.output(), pool);
                client.pipeline.requests.shared_output_bytes = self.shared_output.len();
            }
            ConnectionRole::Multiplexed(client) => client.share_output(&mut self.shared_output, pool),
            ConnectionRole::Lingering { output, .. } => self.shared_output.take_from(output, pool),
            _ => {}
        }
    }

    /// Returns a short final output for a watcher that reads too slowly. The connection must end after this call.
    pub fn cut_watch(&mut self) -> Option<BytesMut> {
        let ConnectionRole::Ordered(client) = &mut self.role else { return None };
        let mut unsent = std::mem::take(&mut self.shared_output).copy_front(usize::MAX);
        unsent.extend_from_slice(client.pipeline.requests.output());
        *client.pipeline.requests.output() = unsent;
        let ConnectionProtocol::Lines(lines) = &client.pipeline.protocol else { return None };
        // TLS may have encrypted the first bytes of the output already, so those bytes must stay.
        lines.cut_watch(client.pipeline.requests.output(), self.transport.unsent_bytes())
    }

    /// Whether the node should wait for this connection before it stops. An early close would drop the unwritten
    /// output. If the socket has unread input, a close also resets the connection. The reset can destroy replies that
    /// the other side has not read yet.
    pub fn delays_stop(&self) -> bool {
        self.has_output() || matches!(self.role, ConnectionRole::Lingering { reason: CloseReason::Stopping, .. })
    }

    pub fn has_output(&self) -> bool {
        match &self.role {
            ConnectionRole::Ordered(client) => client.pipeline.requests.has_output(),
            ConnectionRole::Multiplexed(client) => !client.output.is_empty(),
            ConnectionRole::Peer(peer) => !peer.output.is_empty(),
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } | ConnectionRole::Dialed { .. } => {
                false
            }
            ConnectionRole::Lingering { output, .. } => !output.is_empty(),
        }
    }

    /// Reads once into `chunk`, and returns the number of bytes. 0 is the end of the input, and `None` means that no
    /// data is available now. With TLS, the connection may stay readable even after `None`.
    ///
    /// A read that does not fill the chunk has emptied the socket (see epoll(7) on edge-triggered streams). So the loop
    /// needs no second read to see `WouldBlock`, and most requests cost only one system call here.
    pub fn read(&mut self, chunk: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            // During the TLS handshake, a write fails with `WouldBlock` and clears `writable`. This read may complete
            // the handshake, but no socket event would then report that writes work. So set `writable` again.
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

    /// Passes the bytes of one read to the client's protocol. An empty slice means that the client has ended its input.
    #[inline]
    pub fn on_client_input(&mut self, bytes: &[u8]) {
        self.readable &= !bytes.is_empty();
        self.read_bytes += bytes.len() as u64;
        match &mut self.role {
            ConnectionRole::Ordered(client) if bytes.is_empty() => client.pipeline.input.end(),
            ConnectionRole::Ordered(client) => {
                Step::BytesIn.pass(format_args!("{} bytes from {}", bytes.len(), self.remote));
                client.pipeline.on_bytes(bytes);
            }
            ConnectionRole::Multiplexed(client) => client.on_input(bytes, &mut self.transport.socket),
            _ => {}
        }
    }

    /// Writes output until the buffer is empty, the socket is full or `bytes_max` bytes are written. Returns the number
    /// of written bytes. A dialed connection has no output here, because the module `peers` queues and writes its
    /// messages.
    pub fn flush(&mut self, bytes_max: usize) -> io::Result<usize> {
        let output = match &mut self.role {
            ConnectionRole::Ordered(client) => client.pipeline.requests.output(),
            ConnectionRole::Multiplexed(client) => &mut client.output,
            ConnectionRole::Peer(peer) => &mut peer.output,
            ConnectionRole::Lingering { output, .. } => output,
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } | ConnectionRole::Dialed { .. } => {
                return Ok(0);
            }
        };
        let mut total = 0;
        while self.writable && !output.is_empty() && total < bytes_max {
            let mut part_bytes = bytes_max - total;
            if output.len() > UNLIMITED_WRITE_BYTES || !self.shared_output.is_empty() {
                part_bytes = part_bytes.min(self.transport.socket.write_bytes_max());
            }
            let result = if self.shared_output.is_empty() {
                let part = io::IoSlice::new(&output[..output.len().min(part_bytes)]);
                self.transport.write(&[part]).inspect(|written| input::consume(output, *written))
            } else {
                write_shared(&mut self.transport, &mut self.shared_output, part_bytes)
            };
            match result {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    Step::BytesOut.pass(format_args!("{written} bytes to {}", self.remote));
                    total += written;
                    self.output_deadline.written += written as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable = false,
                Err(error) => return Err(error),
            }
        }
        if let ConnectionRole::Ordered(client) = &mut self.role {
            client.pipeline.requests.shared_output_bytes = self.shared_output.len();
        }
        Ok(total)
    }
}

/// Writes at most `bytes_max` bytes of `output`, and removes them from it.
#[cold]
fn write_shared(transport: &mut Transport, output: &mut SharedOutput, bytes_max: usize) -> io::Result<usize> {
    let mut bytes_left = bytes_max;
    let parts = output.slices().map_while(|slice| {
        let part = &slice[..slice.len().min(bytes_left)];
        bytes_left -= part.len();
        (!part.is_empty()).then(|| io::IoSlice::new(part))
    });
    let written = transport.write(&SmallVec::<_, 16>::from_iter(parts.take(16)))?;
    output.advance(written);
    Ok(written)
}
