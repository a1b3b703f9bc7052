//! The one thread that drives all connections: it connects, sends requests, reads answers and keeps the time. It shares
//! the machine with the nodes, so it must cost little: it handles connections with events, and looks at all of them
//! only every 10 ms.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use raftkv_api::{Applied, Credentials, ReadBy};

use crate::arrivals::{Arrivals, Schedule};
use crate::history::{Asked, End, Witness};
use crate::link::{Answered, Link, Protocol, Sent, Verdict};
use crate::plan::Mixer;
use crate::report::{Report, Second};
use crate::timer::Timer;

/// Time between two sweeps over all connections. A sweep dials again, ends pauses and finds timeouts.
const SWEEP: Duration = Duration::from_millis(10);
/// A connection pauses for this long after a refusal, and before it dials again after a failure.
const PAUSE: Duration = Duration::from_millis(20);
/// After a connection to an address failed, no connection follows a leader to that address for this long.
const AVOID: Duration = Duration::from_secs(1);
/// Time for the answers to requests that are in flight at the end.
const DRAIN: Duration = Duration::from_secs(10);
/// The codes of raftkv and Redis for a login that no further attempt can repair.
const WRONG_LOGIN_CODES: [&str; 3] = ["login_failed", "WRONGPASS", "ERR"];
const TIMER: Token = Token(usize::MAX);

#[derive(Clone, Debug)]
pub struct Settings {
    /// All nodes. Without a `leader`, connection n starts at address n. Connections that fail try all addresses in
    /// turn.
    pub addresses: Vec<String>,
    /// All connections start at this address. If the protocol names the leader, they also move to a new one.
    pub leader: Option<String>,
    pub connections: usize,
    /// Requests in flight on one connection, at most.
    pub depth: usize,
    /// Operations per second, over all connections; `None`: closed loop.
    pub rate: Option<f64>,
    pub protocol: Protocol,
    /// `None`: no TLS.
    pub certificates: Option<raftkv_tls::Certificates>,
    /// A connection is closed if one of its requests waits longer.
    pub timeout: Duration,
}

/// When to stop sending requests.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    /// After both times. Requests that were due during the warm-up are not measured.
    Time {
        warmup: Duration,
        measured: Duration,
    },
    Count(u64),
}

struct Slot {
    link: Option<Link>,
    address: String,
    /// Index into `addresses` of the next address to dial.
    next: usize,
    dial_at: Instant,
    /// After a refusal, no request is sent before this time.
    resume_at: Instant,
    /// The new leader's address. The connection sends nothing more, and moves there after its last answer.
    moves_to: Option<String>,
    /// More bytes may be readable although no event reports them, because the poll is edge-triggered.
    unread: bool,
}

impl Slot {
    fn take_next_address(&mut self, addresses: &[String]) -> String {
        let address = addresses[self.next % addresses.len()].clone();
        self.next += 1;
        address
    }
}

pub struct Driver<'a> {
    settings: Settings,
    read_by: ReadBy,
    source: Option<IpAddr>,
    credentials: Option<Credentials>,
    /// A wrong login ends the run with this error. Further attempts would make the nodes delay the user's real logins.
    login_error: Option<io::Error>,
    stop: Option<&'a AtomicBool>,
    mixer: &'a mut Mixer,
    report: &'a mut Report,
    witness: Option<&'a mut dyn Witness>,
    poll: Poll,
    timer: Timer,
    slots: Vec<Slot>,
    resolved: BTreeMap<String, SocketAddr>,
    avoided: BTreeMap<String, Instant>,
    answers: Vec<Answered>,
    buffer: Vec<u8>,
    start: Instant,
    until: Until,
    issued: u64,
    /// `None`: closed loop.
    schedule: Option<Schedule>,
    /// In an open loop, the search for a connection with capacity continues here.
    cursor: usize,
    draining: Option<Instant>,
}

impl<'a> Driver<'a> {
    pub fn new(
        settings: Settings,
        mixer: &'a mut Mixer,
        report: &'a mut Report,
        until: Until,
    ) -> io::Result<Driver<'a>> {
        let poll = Poll::new()?;
        let timer = Timer::new(poll.registry(), TIMER)?;
        let start = Instant::now();
        let slot = |at: usize| Slot {
            link: None,
            address: settings
                .leader
                .clone()
                .unwrap_or_else(|| settings.addresses[at % settings.addresses.len()].clone()),
            next: at,
            dial_at: start,
            resume_at: start,
            moves_to: None,
            unread: false,
        };
        let slots = (0..settings.connections).map(slot).collect();
        let schedule = settings.rate.map(|rate| Schedule::new(rate, Arrivals::Even));
        Ok(Driver {
            settings,
            read_by: ReadBy::Leader,
            source: None,
            credentials: None,
            login_error: None,
            stop: None,
            mixer,
            report,
            witness: None,
            poll,
            timer,
            slots,
            resolved: BTreeMap::new(),
            avoided: BTreeMap::new(),
            answers: Vec::new(),
            buffer: Vec::new(),
            start,
            until,
            issued: 0,
            schedule,
            cursor: 0,
            draining: None,
        })
    }

    /// Shows every operation to `witness`, including those of the warm-up.
    pub fn watched_by(mut self, witness: Option<&'a mut dyn Witness>) -> Driver<'a> {
        self.witness = witness;
        self
    }

    /// Sets which nodes may answer reads.
    pub fn reading_by(mut self, read_by: ReadBy) -> Driver<'a> {
        self.read_by = read_by;
        self
    }

    /// Sets the source address of all connections. `None`: the system chooses it.
    pub fn connecting_from(mut self, source: Option<IpAddr>) -> Driver<'a> {
        self.source = source;
        self
    }

    /// Makes each connection log in before its first request.
    pub fn logging_in(mut self, credentials: Option<Credentials>) -> Driver<'a> {
        self.credentials = credentials;
        self
    }

    /// Ends the run early when `stop` is set. The requests in flight still get their answers.
    pub fn stopped_by(mut self, stop: &'a AtomicBool) -> Driver<'a> {
        self.stop = Some(stop);
        self
    }

    /// Sets the arrivals of an open loop, which are even by default.
    pub fn arriving(mut self, arrivals: Arrivals) -> Driver<'a> {
        self.schedule = self.settings.rate.map(|rate| Schedule::new(rate, arrivals));
        self
    }

    /// Runs the load to its end. `each_second` gets the figures of each measured second. Returns the measured time.
    pub fn run(&mut self, mut each_second: impl FnMut(Second)) -> io::Result<Duration> {
        let mut events = Events::with_capacity(1024);
        let mut touched: Vec<usize> = (0..self.slots.len()).collect();
        let (mut sweep_at, mut second_from) = (self.start, self.measured_from());
        loop {
            if let Some(error) = self.login_error.take() {
                return Err(error);
            }
            let now = Instant::now();
            if now >= sweep_at {
                self.sweep(now);
                touched = (0..self.slots.len()).collect();
                sweep_at = now + SWEEP;
            }
            if now >= second_from + Duration::from_secs(1) && self.draining.is_none() {
                each_second(self.report.second(Duration::from_secs(1)));
                second_from += Duration::from_secs(1);
            }
            if self.is_over(now) {
                break;
            }
            let due = self.issue(&mut touched, now);
            let unread = self.slots.iter().any(|slot| slot.unread);
            let wake_at = if unread { now } else { due.unwrap_or(sweep_at).min(sweep_at) };
            let timeout = self.timer.set(wake_at)?;
            match self.poll.poll(&mut events, timeout) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            for event in events.iter().filter(|event| event.token() != TIMER) {
                let at = event.token().0;
                let ended = event.is_read_closed() || event.is_error();
                self.on_event(at, event.is_writable(), event.is_readable() || ended, ended);
                touched.push(at);
            }
            if unread {
                self.read_on(&mut touched);
            }
        }
        let ended = self.draining.unwrap_or_else(Instant::now);
        Ok(ended.saturating_duration_since(self.measured_from()).max(Duration::from_millis(1)))
    }

    fn measured_from(&self) -> Instant {
        match self.until {
            Until::Time { warmup, .. } => self.start + warmup,
            Until::Count(_) => self.start,
        }
    }

    fn is_issuing(&self, now: Instant) -> bool {
        if self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed)) {
            return false;
        }
        match self.until {
            Until::Time { warmup, measured } => now < self.start + warmup + measured,
            Until::Count(count) => self.issued < count,
        }
    }

    /// Whether the run is over. Requests that are still unanswered after `DRAIN` count as failed.
    fn is_over(&mut self, now: Instant) -> bool {
        if self.is_issuing(now) {
            return false;
        }
        let since = *self.draining.get_or_insert(now);
        let waiting = self.slots.iter().any(|slot| slot.link.as_ref().is_some_and(|link| link.waiting() > 0));
        if waiting && now < since + DRAIN {
            return false;
        }
        for at in 0..self.slots.len() {
            self.give_up(at, "unanswered", now);
        }
        true
    }

    /// Sends every request that may be sent now. In an open loop, returns when the next request is due, unless all
    /// connections are full.
    fn issue(&mut self, touched: &mut Vec<usize>, now: Instant) -> Option<Instant> {
        let due = match self.schedule {
            Some(_) => self.issue_due(now, touched),
            None => {
                for at in &*touched {
                    self.fill(*at, now);
                }
                None
            }
        };
        for at in touched.drain(..) {
            self.maybe_move(at, now);
            let flushed = self.slots[at].link.as_mut().map_or(Ok(()), Link::flush);
            if let Err(error) = flushed {
                self.on_broken(at, &error, now);
            }
        }
        due
    }

    fn has_capacity(&self, at: usize, now: Instant) -> bool {
        let slot = &self.slots[at];
        let is_below_depth = slot.link.as_ref().is_some_and(|link| link.has_room(self.settings.depth));
        is_below_depth && slot.moves_to.is_none() && now >= slot.resume_at
    }

    fn fill(&mut self, at: usize, now: Instant) {
        while self.has_capacity(at, now) && self.is_issuing(now) {
            self.send(at, now);
        }
    }

    fn send(&mut self, at: usize, since: Instant) {
        let request = self.mixer.draw();
        let asked = self.witness.as_ref().and_then(|_| Asked::now(&request));
        if let Some(link) = &mut self.slots[at].link {
            link.queue(&request, self.read_by, since, asked);
            self.issued += 1;
        }
    }

    /// An operation is due at its planned moment, even if earlier operations are unanswered. Its latency counts from
    /// that time, so that the backlog of a slow server shows. `None`: no connection has capacity, or the run has ended.
    fn issue_due(&mut self, now: Instant, touched: &mut Vec<usize>) -> Option<Instant> {
        while self.is_issuing(now) {
            let due = self.start + self.schedule.as_ref()?.due();
            if due > now {
                return Some(due);
            }
            let count = self.slots.len();
            let at = (0..count).map(|step| (self.cursor + step) % count).find(|at| self.has_capacity(*at, now))?;
            self.cursor = (at + 1) % count;
            self.send(at, due);
            self.schedule.as_mut()?.advance();
            touched.push(at);
        }
        None
    }

    fn on_event(&mut self, at: usize, writable: bool, readable: bool, ended: bool) {
        let Some(link) = &mut self.slots[at].link else { return };
        if ended {
            link.note_end();
        }
        if writable && let Err(error) = link.on_writable() {
            return self.on_broken(at, &error, Instant::now());
        }
        if readable {
            self.read(at);
        }
    }

    fn read_on(&mut self, touched: &mut Vec<usize>) {
        for at in 0..self.slots.len() {
            if self.slots[at].unread {
                self.read(at);
                touched.push(at);
            }
        }
    }

    fn read(&mut self, at: usize) {
        let Some(link) = &mut self.slots[at].link else { return };
        let read = link.on_readable(&mut self.buffer, &mut self.answers);
        let now = Instant::now();
        let answers = std::mem::take(&mut self.answers);
        for answered in &answers {
            self.on_reply(at, answered, now);
        }
        self.answers = answers;
        self.answers.clear();
        match read {
            Ok(more) => self.slots[at].unread = more,
            Err(error) => self.on_broken(at, &error, now),
        }
    }

    fn on_reply(&mut self, at: usize, answered: &Answered, now: Instant) {
        if answered.sent.is_login {
            return self.on_login(at, &answered.verdict, now);
        }
        let end = match (&answered.verdict, &answered.found) {
            (Verdict::Done, Some(found)) => End::Answered(found.clone()),
            (Verdict::Refused { applied: Applied::No, .. }, _) => End::Failed,
            _ => End::Unknown,
        };
        self.record(at, &answered.sent, end, now);
        match &answered.verdict {
            Verdict::Done if answered.sent.since >= self.measured_from() => {
                self.report.on_done(answered.sent.is_write, now - answered.sent.since);
            }
            Verdict::Done => self.report.on_done_in_warmup(),
            Verdict::Refused { code, applied } => {
                self.report.on_failed(code, *applied);
                self.slots[at].resume_at = now + PAUSE;
                if code == "no_leader" && answered.leader.is_none() {
                    self.seek_leader(at);
                }
            }
        }
        let Some(leader) = &answered.leader else { return };
        let follows = self.settings.leader.is_some() && **leader != *self.slots[at].address;
        if follows && self.avoided.get(&**leader).is_none_or(|until| now >= *until) {
            self.slots[at].moves_to = Some(leader.to_string());
        }
    }

    fn on_login(&mut self, at: usize, verdict: &Verdict, now: Instant) {
        let Verdict::Refused { code, .. } = verdict else { return };
        if WRONG_LOGIN_CODES.contains(&code.as_str()) {
            let message =
                format!("{} refuses the login ({code}); check the user and its secret", self.slots[at].address);
            self.login_error = Some(io::Error::other(message));
        }
        self.give_up(at, code, now);
    }

    /// A removed node never learns of a leader again, so the connection must try the other nodes.
    fn seek_leader(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        if self.settings.leader.is_some() && self.settings.protocol == Protocol::Frames && slot.moves_to.is_none() {
            slot.moves_to = Some(slot.take_next_address(&self.settings.addresses));
        }
    }

    fn record(&mut self, at: usize, sent: &Sent, end: End, now: Instant) {
        if let (Some(witness), Some(asked)) = (&mut self.witness, &sent.asked) {
            witness.record(at, asked, end, now);
        }
    }

    fn maybe_move(&mut self, at: usize, now: Instant) {
        let slot = &mut self.slots[at];
        if slot.moves_to.is_some() && slot.link.as_ref().is_none_or(|link| link.waiting() == 0) {
            slot.address = slot.moves_to.take().expect("is_some() is checked above");
            slot.link = None;
            self.dial(at, now);
        }
    }

    fn on_broken(&mut self, at: usize, error: &io::Error, now: Instant) {
        let cause = match error.kind() {
            io::ErrorKind::InvalidData => "bad_answer",
            io::ErrorKind::ConnectionRefused => "connection_refused",
            _ => "connection_broke",
        };
        self.give_up(at, cause, now);
    }

    /// Counts the requests in flight as failed, and dials another address after a pause. An idle connection that breaks
    /// counts as one failure, since the load is then short of a connection.
    fn give_up(&mut self, at: usize, cause: &str, now: Instant) {
        let Some(link) = self.slots[at].link.take() else { return };
        if self.draining.is_none() && link.waiting() == 0 {
            self.report.on_failed(cause, Applied::No);
        }
        let has_connected = link.has_connected();
        for sent in link.abandon() {
            let applied = if sent.is_write && has_connected { Applied::Maybe } else { Applied::No };
            self.report.on_failed(cause, applied);
            let end = if has_connected { End::Unknown } else { End::Failed };
            self.record(at, &sent, end, now);
        }
        let slot = &mut self.slots[at];
        self.avoided.insert(slot.address.clone(), now + AVOID);
        slot.moves_to = None;
        slot.unread = false;
        slot.address = slot.take_next_address(&self.settings.addresses);
        slot.dial_at = now + PAUSE;
    }

    fn sweep(&mut self, now: Instant) {
        for at in 0..self.slots.len() {
            let slot = &self.slots[at];
            if slot.link.is_none() && now >= slot.dial_at && self.draining.is_none() {
                self.dial(at, now);
            }
            let oldest = self.slots[at].link.as_ref().and_then(Link::oldest);
            if oldest.is_some_and(|since| now.saturating_duration_since(since) > self.settings.timeout) {
                self.give_up(at, "no_answer", now);
            }
        }
    }

    fn dial(&mut self, at: usize, now: Instant) {
        let address = self.slots[at].address.clone();
        let tls = self.settings.certificates.as_ref().map(|certificates| match self.settings.protocol {
            Protocol::Grpc => certificates.reloaded_trust().dial_http2(&address),
            _ => certificates.dial(&address),
        });
        let link = self.resolve(&address).and_then(|resolved| {
            Link::connect(resolved, self.source, self.settings.protocol, tls.transpose()?, self.credentials.as_ref())
        });
        let registered = link.and_then(|mut link| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            self.poll.registry().register(&mut link.stream, Token(at), interest).map(|()| link)
        });
        match registered {
            Ok(link) => self.slots[at].link = Some(link),
            Err(_) => {
                self.report.on_failed("cannot_connect", Applied::No);
                let slot = &mut self.slots[at];
                slot.address = slot.take_next_address(&self.settings.addresses);
                slot.dial_at = now + PAUSE;
            }
        }
    }

    fn resolve(&mut self, address: &str) -> io::Result<SocketAddr> {
        if let Some(resolved) = self.resolved.get(address) {
            return Ok(*resolved);
        }
        let resolved = address.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
        self.resolved.insert(address.to_string(), resolved);
        Ok(resolved)
    }
}
