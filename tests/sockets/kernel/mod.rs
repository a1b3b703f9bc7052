//! The sockets of all machines, and the calls that change them. `delivery` carries their segments, and `faults` disturbs them.

mod delivery;
mod faults;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::RawFd;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use raftkv_base::Random;
use raftkv_net::network::{SocketEvent, Token};

use crate::endpoint::{Endpoint, Owner, Segment, State};
use crate::polls::Polls;
use crate::{PollId, ProcessId, Time};

/// The lock exists only because an event loop must be `Send`.
pub type SharedKernel = Arc<Mutex<Kernel>>;

type DrawDelay = Box<dyn Fn(&mut Random, usize, usize) -> Time + Send>;

pub struct Settings {
    /// Draws the time of a segment from one machine to another.
    pub delay: DrawDelay,
    /// The bandwidth of each path, which its connections share.
    pub bytes_per_second: u64,
    /// The size of the send buffer and of the receive buffer of a new connection.
    pub buffer_bytes: usize,
    /// One segment in so many is split at a random byte, and its parts arrive separately.
    pub segments_per_split: u64,
}

/// The way from one machine to another.
#[derive(Clone, Default)]
struct Path {
    is_blocked: bool,
    /// `None`: the usual bandwidth.
    bytes_per_second: Option<u64>,
    busy_until: Time,
}

struct Listener {
    process: ProcessId,
    owner: Owner,
    address: SocketAddr,
    backlog: VecDeque<(RawFd, SocketAddr)>,
}

pub struct Kernel {
    pub settings: Settings,
    now: Time,
    pub(crate) random: Random,
    pub(crate) polls: Polls,
    /// By their descriptors, which the model never uses twice. Listeners and wakers have descriptors too.
    endpoints: Vec<Option<Box<Endpoint>>>,
    listeners: BTreeMap<RawFd, Listener>,
    /// The machine on which a process has last listened at each address.
    machines: BTreeMap<IpAddr, usize>,
    has_power: Vec<bool>,
    /// By sender and receiver.
    paths: Vec<Vec<Path>>,
    timers: BinaryHeap<Reverse<(Time, RawFd)>>,
}

impl Kernel {
    pub fn new(machines: usize, settings: Settings, random: Random) -> SharedKernel {
        Arc::new(Mutex::new(Kernel {
            settings,
            now: 0,
            random,
            polls: Polls::default(),
            endpoints: Vec::new(),
            listeners: BTreeMap::new(),
            machines: BTreeMap::new(),
            has_power: vec![true; machines],
            paths: vec![vec![Path::default(); machines]; machines],
            timers: BinaryHeap::new(),
        }))
    }

    /// The id that the next poll gets.
    pub fn next_poll(&self) -> PollId {
        self.polls.next_id()
    }

    /// Takes one of the polls that have got an event.
    pub fn next_woken(&mut self) -> Option<PollId> {
        self.polls.next_woken()
    }

    /// Whether the socket holds input for which no event will come.
    pub fn has_reported_input(&self, socket: RawFd) -> bool {
        self.get(socket).is_some_and(|end| !end.input.is_empty()) && !self.polls.has_event_for(socket)
    }

    /// The remote addresses of the open sockets of `process`.
    pub fn remote_addresses(&self, process: ProcessId) -> impl Iterator<Item = SocketAddr> {
        let open =
            self.endpoints.iter().flatten().filter(move |end| end.process == process && end.owner == Owner::Running);
        open.map(|end| end.remote)
    }

    /// The bytes in the buffers of all sockets of `process`.
    pub fn socket_bytes(&self, process: ProcessId) -> usize {
        let own = self.endpoints.iter().flatten().filter(|end| end.process == process);
        own.map(|end| end.input.len() + end.output.bytes).sum()
    }

    /// The address by which the other side knows the socket.
    pub fn local_address(&self, socket: RawFd) -> Option<SocketAddr> {
        Some(self.get(socket)?.local)
    }

    fn get(&self, socket: RawFd) -> Option<&Endpoint> {
        self.endpoints[socket as usize].as_deref()
    }

    fn get_mut(&mut self, socket: RawFd) -> Option<&mut Endpoint> {
        self.endpoints[socket as usize].as_deref_mut()
    }

    fn existing(&mut self, socket: RawFd) -> &mut Endpoint {
        self.get_mut(socket).expect("the caller has just seen the socket")
    }

    /// The socket for a call. The destructors of a killed or hung process still run, but their calls must have no effect.
    pub(crate) fn open(&mut self, socket: RawFd) -> io::Result<&mut Endpoint> {
        self.get_mut(socket).filter(|end| end.owner == Owner::Running).ok_or(ErrorKind::NotConnected.into())
    }

    pub(crate) fn new_descriptor(&mut self) -> RawFd {
        self.endpoints.push(None);
        self.endpoints.len() as RawFd - 1
    }

    fn remove(&mut self, socket: RawFd) {
        self.endpoints[socket as usize] = None;
        self.polls.deregister(socket);
    }

    pub(crate) fn listen(&mut self, process: ProcessId, address: SocketAddr) -> RawFd {
        let socket = self.new_descriptor();
        self.machines.insert(address.ip(), process.at);
        self.listeners.insert(socket, Listener { process, owner: Owner::Running, address, backlog: VecDeque::new() });
        socket
    }

    pub(crate) fn accept(&mut self, listener: RawFd) -> io::Result<(RawFd, SocketAddr)> {
        let next = self.listeners.get_mut(&listener).and_then(|listener| listener.backlog.pop_front());
        next.ok_or(ErrorKind::WouldBlock.into())
    }

    pub(crate) fn connect(&mut self, process: ProcessId, source: IpAddr, remote: SocketAddr) -> RawFd {
        let socket = self.new_descriptor();
        let local = SocketAddr::new(source, socket as u16);
        let machine = self.machines.get(&remote.ip()).copied().unwrap_or(process.at);
        let endpoint = Endpoint::dialed(process, local, (remote, machine), self.settings.buffer_bytes);
        self.endpoints[socket as usize] = Some(Box::new(endpoint));
        self.send(socket, Segment::Syn);
        socket
    }

    pub(crate) fn read(&mut self, socket: RawFd, into: &mut [u8]) -> io::Result<usize> {
        let input = self.open(socket)?.readable()?;
        let length = input.len().min(into.len());
        input.copy_to_slice(&mut into[..length]);
        self.resume_other_end(socket);
        Ok(length)
    }

    pub(crate) fn write(&mut self, socket: RawFd, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let length = self.open(socket)?.writable_bytes(slices.iter().map(|slice| slice.len()).sum())?;
        let mut bytes = BytesMut::with_capacity(length);
        for slice in slices {
            bytes.extend_from_slice(&slice[..slice.len().min(length - bytes.len())]);
        }
        self.send_data(socket, bytes.freeze());
        Ok(length)
    }

    pub(crate) fn end_output(&mut self, socket: RawFd) -> io::Result<()> {
        let end = self.open(socket)?;
        if end.state != State::Established {
            return Err(ErrorKind::NotConnected.into());
        }
        if !std::mem::replace(&mut end.output.has_ended, true) {
            self.send(socket, Segment::Fin);
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, socket: RawFd) {
        self.polls.deregister(socket);
        let Ok(end) = self.open(socket) else { return };
        end.owner = Owner::Nobody;
        let must_reset = end.resets_at_close || !end.input.is_empty() || end.state == State::Connecting;
        if end.state == State::Broken || end.other_end.is_none() {
            self.remove(socket);
        } else if must_reset {
            end.discard_output();
            self.send(socket, Segment::Reset);
        } else if !end.output.has_ended {
            self.send(socket, Segment::Fin);
        } else if end.output.segments.is_empty() {
            self.remove(socket);
        }
    }

    pub(crate) fn close_listener(&mut self, socket: RawFd) {
        self.polls.deregister(socket);
        let Some(listener) = self.listeners.get_mut(&socket).filter(|listener| listener.owner == Owner::Running) else {
            return;
        };
        for (unaccepted, _) in std::mem::take(&mut listener.backlog) {
            if let Ok(end) = self.open(unaccepted) {
                end.resets_at_close = true;
            }
            self.close(unaccepted);
        }
        self.listeners.remove(&socket);
    }

    /// `None`: the socket is not ready. A waker always is.
    pub(crate) fn event(&mut self, socket: RawFd, token: Token) -> Option<SocketEvent> {
        let event = match self.get_mut(socket) {
            Some(end) => end.event(token),
            None => {
                let is_readable = self.listeners.get(&socket).is_none_or(|listener| !listener.backlog.is_empty());
                SocketEvent { token, is_readable, is_writable: false, has_ended: false, has_error: false }
            }
        };
        (event.is_readable || event.is_writable).then_some(event)
    }
}
