//! The clients' ends of their connections: simulated sockets, with TLS in some runs.
//!
//! A client sends bytes, gets [`SocketInput`]s, and never waits for its socket. Chance decides how it closes a connection.

use std::io::{self, ErrorKind, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Index, IndexMut};

use bytes::Buf;
use raftkv_net::network::{Interest, Network as _, Poller, Socket, Token};
use raftkv_tls::{TlsMode, TlsSession};
use simulated_sockets::PollId;

use super::greedy::{GREEDY_ADDRESS, GREEDY_CLIENT};
use crate::agents::{FIRST_AGENT, FIRST_ETCD_AGENT};
use crate::network::{HTTP_PORT, Network, NetworkEvent, OWN_PORT};
use crate::prelude::*;

/// The input of a client.
#[derive(Debug)]
pub enum SocketInput {
    Bytes(Bytes),
    Closed,
}

/// All connections that the clients have opened, by their numbers.
pub struct Connections {
    all: Vec<Conn>,
    by_address: BTreeMap<SocketAddr, u32>,
    poller: Box<dyn Poller>,
    pub poll_id: PollId,
    chunk: Vec<u8>,
}

/// A connection between a client and a node.
pub struct Conn {
    pub client: usize,
    pub at: usize,
    /// The number by which the log names the user of the last login. No answer shows it to the client.
    pub caller: Caller,
    /// The process in the node's slot at the time of the dial. `None`: the connection was lost in silence.
    dialed: Option<ProcessId>,
    end: Option<ClientEnd>,
    /// When and how the client has closed the connection. The socket stays until its output is written.
    closed: Option<(Time, Close)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Close {
    Whole,
    Reset,
    /// The client ends its output, and drops its input until the node closes too.
    Half,
}

struct ClientEnd {
    socket: Socket,
    tls: Option<Box<TlsSession>>,
    unsent: BytesMut,
    /// The client reads nothing at present.
    is_stalled: bool,
}

impl ClientEnd {
    /// The next read reports an error.
    fn flush(&mut self) {
        while let Ok(written @ 1..) = self.write() {
            self.unsent.advance(written);
        }
    }

    fn write(&mut self) -> io::Result<usize> {
        match &mut self.tls {
            _ if self.unsent.is_empty() => Ok(0),
            Some(tls) => tls.write(&mut self.socket, &[IoSlice::new(&self.unsent)]),
            None => self.socket.write(&self.unsent),
        }
    }

    /// Empties the socket. The error is `WouldBlock` unless the connection has ended.
    fn read_all(&mut self, chunk: &mut [u8], input: &mut BytesMut) -> io::Error {
        loop {
            let before = self.tls.as_ref().map(|tls| tls.received_bytes());
            let read = match &mut self.tls {
                Some(tls) => tls.read(&mut self.socket, chunk),
                None => self.socket.read(chunk),
            };
            match read {
                Ok(0) => return ErrorKind::UnexpectedEof.into(),
                Ok(length) => input.extend_from_slice(&chunk[..length]),
                Err(error)
                    if error.kind() == ErrorKind::WouldBlock
                        && before != self.tls.as_ref().map(|tls| tls.received_bytes()) => {}
                Err(error) => return error,
            }
        }
    }
}

impl Conn {
    pub fn reaches(&self, process: ProcessId) -> bool {
        self.end.is_some() && self.dialed == Some(process)
    }

    fn flush(&mut self) {
        let Some(end) = &mut self.end else { return };
        end.flush();
        match self.closed.filter(|_| end.unsent.is_empty()) {
            None => {}
            Some((_, Close::Half)) => _ = end.socket.end_output(),
            Some((_, Close::Whole)) => self.end = None,
            Some((_, Close::Reset)) => self.end.take().into_iter().for_each(|end| end.socket.discard_output_at_close()),
        }
    }
}

impl Connections {
    pub fn new(network: &Network) -> Connections {
        let poll_id = network.kernel.lock().next_poll();
        let (poller, _) = network.client_host(Ipv4Addr::LOCALHOST.into()).poller(Token(usize::MAX)).unwrap();
        Connections { all: Vec::new(), by_address: BTreeMap::new(), poller, poll_id, chunk: vec![0; 64 * 1024] }
    }

    pub fn with_address(&self, address: SocketAddr) -> Option<u32> {
        self.by_address.get(&address).copied()
    }
}

impl Index<u32> for Connections {
    type Output = Conn;

    fn index(&self, conn: u32) -> &Conn {
        &self.all[conn as usize]
    }
}

impl IndexMut<u32> for Connections {
    fn index_mut(&mut self, conn: u32) -> &mut Conn {
        &mut self.all[conn as usize]
    }
}

impl World {
    /// Connects a client to the node in place `at`. The numbers after those of the clients belong to the operator, to new
    /// nodes and to agents.
    pub fn open_connection(&mut self, client: usize, at: usize) -> u32 {
        self.open_connection_as(client, at, self.root_certificate())
    }

    /// In a run with users, all clients but the limited users have a certificate, and most have that of root.
    pub fn root_certificate(&self) -> Option<&'static str> {
        self.plan.has(Feature::Users).then_some(raftkv_auth::ROOT)
    }

    /// These clients wait until authentication is on, because a session or a lease without an owner would not be theirs afterwards.
    pub fn has_its_users(&self) -> bool {
        !self.faults_are_on || !self.plan.has(Feature::Users) || self.checks.model.latest.users.is_on
    }

    pub fn open_connection_as(&mut self, client: usize, at: usize, certificate: Option<&'static str>) -> u32 {
        let conn = self.conns.all.len() as u32;
        let source = if client == GREEDY_CLIENT { GREEDY_ADDRESS } else { Ipv4Addr::LOCALHOST.into() };
        let port = if client < FIRST_AGENT + FIRST_ETCD_AGENT { OWN_PORT } else { HTTP_PORT };
        let address = SocketAddr::new(self.network.dialing.ip_of(&self.nodes[at].address()), port);
        let socket = self.network.client_host(source).connect(address).unwrap();
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.conns.poller.register(socket.descriptor(), Token(conn as usize), interest).unwrap();
        let local = self.network.kernel.lock().local_address(socket.descriptor()).unwrap();
        self.conns.by_address.insert(local, conn);
        self.network.vouch_for(local, certificate);
        let end =
            ClientEnd { socket, tls: self.begin_tls(at, certificate), unsent: BytesMut::new(), is_stalled: false };
        let dialed = Some(self.process_in(at));
        self.conns.all.push(Conn { client, at, caller: Caller::ANONYMOUS, dialed, end: Some(end), closed: None });
        conn
    }

    fn begin_tls(&mut self, at: usize, certificate: Option<&'static str>) -> Option<Box<TlsSession>> {
        let certificate = if self.plan.ports.tls? == TlsMode::Login { certificate } else { Some("client") };
        self.tally.count(Fault::ClientEncrypted);
        Some(Box::new(self.network.authority.as_mut()?.dial(certificate, self.nodes[at].id)))
    }

    pub fn send_to_server(&mut self, conn: u32, bytes: &[u8]) {
        if let Some(end) = &mut self.conns[conn].end {
            end.unsent.extend_from_slice(bytes);
            end.flush();
        }
    }

    pub fn send_frame(&mut self, conn: u32, number: u64, request: &Request, if_not_leading: IfNotLeading) {
        let mut frame = BytesMut::new();
        raftkv_wire::encode_request(number, request, if_not_leading, &mut frame);
        self.send_to_server(conn, &frame);
    }

    /// The client gets no further input from this connection.
    pub fn close_to_server(&mut self, conn: u32) {
        let close = self.random.pick(&[Close::Whole, Close::Reset, Close::Half]);
        self.conns[conn].closed.get_or_insert((self.now, close));
        self.conns[conn].flush();
    }

    pub fn close_all_connections(&mut self) {
        (0..self.conns.all.len() as u32).for_each(|conn| self.close_to_server(conn));
    }

    pub fn serve_client_sockets(&mut self) -> Verdict {
        let mut events = Vec::new();
        self.conns.poller.wait(&mut events, None).unwrap();
        for conn in events.iter().map(|event| event.token.0 as u32) {
            self.maybe_stall_client(conn);
            self.serve_client_socket(conn)?;
        }
        Ok(())
    }

    /// The checkers of the other clients judge the times of their answers.
    fn maybe_stall_client(&mut self, conn: u32) {
        let Conn { client, end: Some(end), .. } = &mut self.conns[conn] else { return };
        let may_stall = (*client < self.plan.clients || *client == GREEDY_CLIENT) && self.plan.drill.is_none();
        if may_stall && self.faults_are_on && !end.is_stalled && self.random.one_in(64) {
            end.is_stalled = true;
            self.tally.count(Fault::ClientStalled);
            let lasts = self.random.skewed(10 * MILLI, SECOND);
            self.schedule(lasts, Event::Network(NetworkEvent::ClientReads(conn)));
        }
    }

    pub fn end_client_stall(&mut self, conn: u32) -> Verdict {
        self.conns[conn].end.iter_mut().for_each(|end| end.is_stalled = false);
        self.serve_client_socket(conn)
    }

    fn serve_client_socket(&mut self, conn: u32) -> Verdict {
        let open = &mut self.conns.all[conn as usize];
        let Some(end) = open.end.as_mut().filter(|end| !end.is_stalled) else { return Ok(()) };
        let mut input = BytesMut::new();
        let error = end.read_all(&mut self.conns.chunk, &mut input);
        let has_ended = error.kind() != ErrorKind::WouldBlock;
        if has_ended {
            // Another node may have taken the address.
            let is_refused = error.kind() == ErrorKind::PermissionDenied && !self.plan.has(Feature::Moves);
            ensure("TLS fails for no client", !is_refused, || format!("client {}: {error}", open.client))?;
            open.end = None;
        }
        open.flush();
        let inputs =
            [(!input.is_empty()).then(|| SocketInput::Bytes(input.freeze())), has_ended.then_some(SocketInput::Closed)];
        for received in inputs.into_iter().flatten() {
            if self.conns[conn].closed.is_none() {
                self.on_input_for_client(conn, received)?;
            }
        }
        Ok(())
    }

    /// Resets some connections of the clients of a node, and loses others in silence.
    pub fn break_client_connections(&mut self, at: usize) {
        let mut kernel = self.network.kernel.lock();
        for conn in self.conns.all.iter_mut().filter(|conn| conn.at == at && conn.client != super::monitor::MONITOR) {
            let Some(end) = conn.end.as_ref().filter(|_| self.random.one_in(2)) else { continue };
            self.tally.count(Fault::ClientConnectionBroken);
            conn.dialed = None;
            let socket = end.socket.descriptor();
            if self.random.one_in(2) { kernel.reset(socket) } else { kernel.lose(socket) }
        }
    }

    /// A client that has closed its connection before `time`, although the node still keeps it open.
    pub fn leaked_connection(&self, at: usize, time: Time) -> Option<usize> {
        let kernel = self.network.kernel.lock();
        let open = kernel.remote_addresses(self.process_in(at)).filter_map(|address| self.conns.with_address(address));
        let mut conns = open.map(|conn| &self.conns[conn]);
        conns.find(|conn| conn.closed.is_some_and(|(closed_at, _)| closed_at <= time)).map(|conn| conn.client)
    }
}
