//! The HTTP thread: its poll, its connections, and the limits that they share.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token, Waker};
use raftkv_base::limits::{
    ACCEPT_RETRY, HTTP_BUFFERED_BYTES_MAX, LINGER_DEADLINE, READ_CHUNK_BYTES, TURN_ACCEPTS_MAX, TURN_HANDSHAKES_MAX,
};
use raftkv_server::net::{Accepted, ConnectionId, Gate, Listener, LocalAccess, Slots};
use raftkv_tls::Anonymous;

use super::connection::{AfterStep, HttpConnection, Services};
use super::routes::Site;

const LISTENER: Token = Token(usize::MAX);
const STOP: Token = Token(usize::MAX - 1);
/// This bit marks the token of a connection's link to the node.
const UPSTREAM: usize = 1 << 31;
/// The loop looks at all deadlines this often.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// A connection takes this many steps before the next one has its turn.
const TURN_STEPS_MAX: usize = 4;

pub struct HttpSettings {
    pub listener: TcpListener,
    /// See [`Site::names`].
    pub names: Vec<String>,
    pub connections_max: usize,
    pub request_timeout: Duration,
}

pub struct HttpServer {
    stop: Waker,
    thread: JoinHandle<()>,
}

impl HttpServer {
    pub fn start(settings: HttpSettings, access: LocalAccess) -> io::Result<HttpServer> {
        let HttpSettings { listener, names, connections_max, request_timeout } = settings;
        let (poll, now) = (Poll::new()?, Instant::now());
        let registry = poll.registry().try_clone()?;
        let (stop, listener) = (Waker::new(&registry, STOP)?, Listener::new(listener, &registry, LISTENER)?);
        let LocalAccess { counters, stages, tls, roster, served, .. } = access.clone();
        let gate = Gate::new(tls.clone(), Anonymous::Admitted, connections_max);
        let site = Site {
            names,
            certificates: tls.map(|tls| tls.certificates),
            counters,
            stages,
            roster,
            served,
            gathered_bytes: Default::default(),
            ready_at: None,
            is_full_of_watches: false,
        };
        let services = Services {
            site,
            access,
            registry,
            chunk: vec![0; READ_CHUNK_BYTES],
            node_timeout: 2 * request_timeout,
            now,
            held_bytes: 0,
            promised_bytes: 0,
            is_first_for_room: true,
        };
        let run = move || {
            let (connections, ready) = (Slots::with_capacity(connections_max), BTreeSet::new());
            let server = HttpLoop {
                poll,
                listener,
                gate,
                services,
                connections,
                room: connections_max,
                streams: BTreeSet::new(),
                streams_max: connections_max - connections_max / 8,
                ready,
                handshakes: VecDeque::new(),
                awaiting_room: VecDeque::new(),
                sweep_at: now,
                stop_at: None,
            };
            if let Err(error) = server.run() {
                log::error!("http: the port is closed, because its poll has failed: {error}");
            }
        };
        Ok(HttpServer { stop, thread: std::thread::Builder::new().name("http".into()).spawn(run)? })
    }

    /// Writes the last answers of a node that has ended.
    pub fn stop(self) {
        if self.stop.wake().is_ok() && self.thread.join().is_err() {
            log::error!("the HTTP thread has panicked");
        }
    }
}

struct HttpLoop {
    poll: Poll,
    listener: Listener,
    gate: Gate,
    services: Services,
    /// Each connection with its share of [`Services::held_bytes`].
    connections: Slots<(HttpConnection, usize)>,
    /// The number of free slots.
    room: usize,
    streams: BTreeSet<ConnectionId>,
    streams_max: usize,
    ready: BTreeSet<ConnectionId>,
    /// The ready connections that wait for a step of their handshake.
    handshakes: VecDeque<ConnectionId>,
    /// The connections whose writes wait for room for their answers, the oldest first. Some may have gone on since.
    awaiting_room: VecDeque<ConnectionId>,
    sweep_at: Instant,
    stop_at: Option<Instant>,
}

impl HttpLoop {
    fn run(mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(256);
        while self.stop_at.is_none_or(|at| self.services.now < at && self.all().any(|(_, open, _)| open.owes_answer()))
        {
            let wait = self.next_turn().saturating_duration_since(Instant::now());
            match self.poll.poll(&mut events, Some(wait)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                other => other?,
            }
            self.services.now = Instant::now();
            events.iter().for_each(|event| self.on_event(event));
            self.recheck_certificates();
            self.sweep();
            self.serve_ready();
            self.serve_awaiting_room();
            self.accept();
        }
        Ok(())
    }

    fn all(&self) -> impl Iterator<Item = (ConnectionId, &HttpConnection, usize)> {
        self.connections
            .ids()
            .into_iter()
            .filter_map(|id| self.connections.get(id).map(|(open, bytes)| (id, open, *bytes)))
    }

    fn next_turn(&self) -> Instant {
        let now = self.services.now;
        let has_work =
            !self.ready.is_empty() || !self.handshakes.is_empty() || self.listener.may_accept(now, self.room > 0);
        if has_work { now } else { self.gate.deadline(now).map_or(self.sweep_at, |at| at.min(self.sweep_at)) }
    }

    fn on_event(&mut self, event: &mio::event::Event) {
        match event.token() {
            LISTENER => self.listener.on_ready(),
            STOP => {
                self.listener.stop(self.poll.registry());
                self.stop_at = Some(self.services.now + LINGER_DEADLINE);
            }
            Token(token) => {
                let id = raftkv_server::net::id_of(Token(token & !UPSTREAM));
                let Some((open, _)) = self.connections.get_mut(id) else { return };
                match token & UPSTREAM {
                    0 => open.client.on_event(event),
                    _ => open.upstream.iter_mut().for_each(|upstream| upstream.socket.on_event(event)),
                }
                self.ready.insert(id);
            }
        }
    }

    fn recheck_certificates(&mut self) {
        for id in self.gate.due_for_check(self.services.now, || self.connections.ids()) {
            if let Some((open, _)) = self.connections.get(id)
                && let Err(error) = open.client.transport.recheck()
            {
                self.gate.report(open.remote, &error);
                self.close(id);
            }
        }
    }

    fn sweep(&mut self) {
        let now = self.services.now;
        if now >= self.sweep_at {
            let overdue: Vec<_> = self.all().filter(|(_, open, _)| open.deadline() <= now).map(|(id, ..)| id).collect();
            self.ready.extend(overdue);
            self.sweep_at = now + SWEEP_INTERVAL;
        }
    }

    fn accept(&mut self) {
        for _ in 0..TURN_ACCEPTS_MAX {
            if !self.listener.may_accept(self.services.now, true) || (self.room == 0 && self.longest_idle().is_none()) {
                return;
            }
            let Accepted::Connection(stream, remote) = self.listener.accept(self.services.now, ACCEPT_RETRY) else {
                return;
            };
            if let Err(error) = self.open(stream, remote) {
                log::debug!("http: {remote} was accepted and lost: {error}");
            }
        }
    }

    fn longest_idle(&self) -> Option<ConnectionId> {
        self.all().filter(|(_, open, _)| open.is_idle()).min_by_key(|(_, open, _)| open.deadline()).map(|(id, ..)| id)
    }

    fn open(&mut self, stream: mio::net::TcpStream, remote: SocketAddr) -> io::Result<()> {
        let transport = self.gate.admit(stream, remote)?;
        if self.room == 0 {
            self.close(self.longest_idle().expect("the loop accepts only with room, or with an idle connection"));
        }
        let token = raftkv_server::net::token_of(self.connections.next_id());
        transport.socket.register(self.poll.registry(), token)?;
        let open = HttpConnection::new(transport, remote, Token(token.0 | UPSTREAM), self.services.now);
        self.ready.insert(self.connections.insert((open, 0)));
        self.room -= 1;
        Ok(())
    }

    /// Handshakes take turns, so that a burst of new connections delays no answer for long.
    fn serve_ready(&mut self) {
        for id in std::mem::take(&mut self.ready) {
            match self.connections.get(id).is_some_and(|(open, _)| open.client.transport.is_handshaking()) {
                true if self.handshakes.contains(&id) => {}
                true => self.handshakes.push_back(id),
                false => self.serve(id),
            }
        }
        for _ in 0..TURN_HANDSHAKES_MAX {
            let Some(id) = self.handshakes.pop_front() else { return };
            self.serve(id);
        }
    }

    fn serve_awaiting_room(&mut self) {
        while let Some(&id) = self.awaiting_room.front() {
            self.serve(id);
            if self.connections.get(id).is_some_and(|(open, _)| open.awaits_room()) {
                return;
            }
            self.awaiting_room.pop_front();
        }
    }

    fn serve(&mut self, id: ConnectionId) {
        let Some((open, counted_bytes)) = self.connections.get_mut(id) else { return };
        self.services.site.is_full_of_watches = self.streams.len() >= self.streams_max;
        self.services.is_first_for_room = self.awaiting_room.front().is_none_or(|first| *first == id);
        let has_awaited_room = open.awaits_room();
        let last = (0..TURN_STEPS_MAX)
            .map(|_| open.step(&mut self.services))
            .find(|step| !matches!(step, Ok(AfterStep::Again)));
        self.services.held_bytes -= std::mem::replace(counted_bytes, open.held_bytes());
        self.services.held_bytes += *counted_bytes;
        self.awaiting_room.extend((open.awaits_room() && !has_awaited_room).then_some(id));
        match open.has_watch {
            true => self.streams.insert(id),
            false => self.streams.remove(&id),
        };
        match last {
            None => drop(self.ready.insert(id)),
            Some(Ok(AfterStep::Wait)) => {}
            Some(Err(error)) if error.kind() == ErrorKind::PermissionDenied => {
                self.gate.report(open.remote, &error);
                self.close(id);
            }
            Some(_) => self.close(id),
        }
        while self.services.held_bytes > HTTP_BUFFERED_BYTES_MAX {
            let (_, id, remote) = self
                .all()
                .map(|(id, open, bytes)| (bytes, id, open.remote))
                .max()
                .expect("a connection holds the bytes");
            self.gate
                .report(remote, &io::Error::other("the buffers of the HTTP port are full, and it has the largest"));
            self.close(id);
        }
    }

    fn close(&mut self, id: ConnectionId) {
        if let Some((open, counted_bytes)) = self.connections.remove(id) {
            self.services.promised_bytes -= open.promised_bytes;
            self.services.held_bytes -= counted_bytes;
            self.room += 1;
            self.streams.remove(&id);
        }
    }
}
