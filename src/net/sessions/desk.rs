//! Takes the requests of all sessions of a port, and finds the askers of each answer. Pure: the caller brings the clock.
//!
//! Each request to consensus has a *ticket*. Its id takes the place of a connection in the [`Origin`], so consensus keeps no order
//! between two requests, and any number of polls of one connection can wait.
//!
//! | request | way |
//! |---|---|
//! | a short read under a lease | answered at once |
//! | another short read, in a loop of a group | waits for the confirmation of this turn, and is then answered here |
//! | a get that equals the one before it in this turn | shares its ticket |
//! | a small write | joins the run of this turn, whichever connection it comes from |
//! | any other | its own ticket |

use core::net::{IpAddr, Ipv4Addr};
use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::access::{Caller, Identity};
use raftkv_api::{Answer, Error, ErrorCode, Outcome, ReadBy, Reply, Request, SIMPLE_BYTES_MAX, WriteRun};
use raftkv_base::Moment;
use raftkv_base::limits::ETCD_LEVEL;
use raftkv_metrics::NetCounters;
use raftkv_shared::events::{ConnectionId, FlightId, FromNet, LoopId, Origin, ReplyAddress, Requester, TicketId};
use raftkv_shared::reads::{Served, UnmatchedCertificate};
use smallvec::{SmallVec, smallvec};

use crate::clients::user::has_secret;
use crate::event_loop::slots::Slots;
use crate::flights::{UnreadAnswer, is_large};
use crate::{Admission, Confirmation, ReadRounds, Tag};

fn ticket_of(origin: &Origin) -> Option<ConnectionId> {
    let ReplyAddress::Ticket(_, TicketId { slot, generation }) = origin.address else { return None };
    Some(ConnectionId { slot, generation })
}

fn address_of(owner: LoopId, ConnectionId { slot, generation }: ConnectionId) -> ReplyAddress {
    ReplyAddress::Ticket(owner, TicketId { slot, generation })
}

fn first_asker(tickets: &Slots<Ticket>, origin: &Origin) -> Option<ConnectionId> {
    tickets.get(ticket_of(origin)?)?.askers.first().map(|(connection, _)| *connection)
}

type Askers = SmallVec<[(ConnectionId, Tag); 1]>;

struct Ticket {
    askers: Askers,
    kind: TicketKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TicketKind {
    Read,
    Poll,
    Write,
    /// Each asker has one write of the run.
    Run,
}

struct HeldRead {
    request: Request,
    requester: Requester,
    asker: (ConnectionId, Tag),
}

pub struct Desk {
    served: Arc<Served>,
    counters: Arc<NetCounters>,
    admission: Admission,
    tickets: Slots<Ticket>,
    /// The ticket of the waiting poll of each call.
    polls: BTreeMap<(ConnectionId, u32), ReplyAddress>,
    /// The last user that the certificate of each connection has logged in.
    certified: BTreeMap<ConnectionId, Caller>,
    get: Option<(Request, Askers)>,
    run: (WriteRun, Askers),
    /// The client of the open get and the open run. Only its own requests join them.
    requester: Requester,
    /// `None`: consensus answers all reads without a lease.
    rounds: Option<ReadRounds<HeldRead>>,
    owner: LoopId,
    events: Vec<FromNet>,
    has_stopped: bool,
}

/// What a session may know about its port.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// The start of this turn.
    pub now: Moment,
    /// The client lacks the required certificate.
    pub is_stranger: bool,
    /// The memory of all connections of the port.
    pub buffered_bytes: usize,
    /// The number of connections that are [`super::Standing::Endless`]. It is 0 for one of them, which has its place already.
    pub endless_connections: usize,
    /// The node is about to stop. Clients should send their next requests elsewhere.
    pub is_draining: bool,
}

/// The desk, as one session sees it.
pub struct Visit<'a> {
    pub port: Circumstances,
    /// A password or a token has arrived. The loop then warns if the connection lacks TLS.
    pub has_seen_secret: bool,
    /// A read by lease with a large answer.
    pub(crate) unread: Option<Box<UnreadAnswer>>,
    desk: &'a mut Desk,
    connection: ConnectionId,
    clock: &'a dyn Fn() -> Moment,
    remote: Remote<'a>,
}

/// The other side of a connection.
#[derive(Clone, Copy)]
pub struct Remote<'a> {
    pub address: IpAddr,
    /// Gives the common name of its verified certificate.
    pub certificate_name: &'a dyn Fn() -> Option<String>,
}

impl Remote<'_> {
    /// A client on loopback without a certificate.
    pub const LOCAL: Remote<'static> = Remote { address: IpAddr::V4(Ipv4Addr::LOCALHOST), certificate_name: &|| None };
}

impl Desk {
    pub fn new(served: Arc<Served>, counters: Arc<NetCounters>, requests_max: usize) -> Desk {
        Desk::of_loop(LoopId::FIRST_OF_HTTP, served, counters, requests_max)
    }

    pub fn of_loop(owner: LoopId, served: Arc<Served>, counters: Arc<NetCounters>, requests_max: usize) -> Desk {
        Desk {
            rounds: None,
            owner,
            admission: Admission::with_counts(requests_max, served.refusals.clone()),
            served,
            counters,
            tickets: Slots::new(0),
            polls: BTreeMap::new(),
            certified: BTreeMap::new(),
            get: None,
            run: Default::default(),
            requester: Requester::ANONYMOUS,
            events: Vec::new(),
            has_stopped: false,
        }
    }

    /// The desk answers short reads itself, also without a lease.
    pub fn with_rounds(self) -> Desk {
        Desk { rounds: Some(ReadRounds::new(self.owner)), ..self }
    }

    pub(crate) fn admission(&mut self) -> &mut Admission {
        &mut self.admission
    }

    /// `clock` must sample the node's clock anew at each call.
    pub fn visit<'a>(
        &'a mut self,
        connection: ConnectionId,
        port: Circumstances,
        clock: &'a dyn Fn() -> Moment,
        remote: Remote<'a>,
    ) -> Visit<'a> {
        Visit { port, has_seen_secret: false, unread: None, desk: self, connection, clock, remote }
    }

    pub fn waiting_polls(&self) -> usize {
        self.admission.waiting_polls
    }

    /// The events for consensus since the last call.
    pub fn take_events(&mut self) -> std::vec::Drain<'_, FromNet> {
        self.issue_gathered();
        self.events.drain(..)
    }

    /// Like [`Desk::take_events`], with the connection of the first asker of each request.
    pub fn take_events_with_askers(&mut self) -> impl Iterator<Item = (FromNet, Option<ConnectionId>)> {
        self.issue_gathered();
        self.events.drain(..).map(|event| {
            let asker =
                if let FromNet::Request { origin, .. } = &event { first_asker(&self.tickets, origin) } else { None };
            (event, asker)
        })
    }

    pub fn first_asker(&self, origin: &Origin) -> Option<ConnectionId> {
        first_asker(&self.tickets, origin)
    }

    /// Passes the answer to each asker of the ticket.
    pub fn on_reply(&mut self, origin: Origin, reply: Reply, mut pass: impl FnMut(ConnectionId, Tag, Answer)) {
        if matches!(origin.address, ReplyAddress::Confirmation(_)) {
            return self.on_confirmation(&origin, reply, pass);
        }
        let Some(Ticket { mut askers, kind }) = ticket_of(&origin).and_then(|id| self.tickets.remove(id)) else {
            return;
        };
        self.counters.count_reply(&reply, askers.len() as u32);
        self.admission.give_back(askers.len());
        if kind == TicketKind::Poll {
            let call = (askers[0].0, askers[0].1.call);
            self.admission.waiting_polls -= 1;
            if self.polls.get(&call) == Some(&origin.address) {
                self.polls.remove(&call);
            }
        }
        let answer = match reply.result {
            Ok(Outcome::Run(results)) if kind == TicketKind::Run && results.len() == askers.len() => {
                return askers.into_iter().zip(results).for_each(|((id, tag), result)| pass(id, tag, result));
            }
            Ok(_) if kind == TicketKind::Run => Err(Error::unexpected_answer()),
            answer => answer,
        };
        let (last_id, last_tag) = askers.pop().expect("a ticket has an asker");
        askers.into_iter().for_each(|(id, tag)| pass(id, tag, answer.clone()));
        pass(last_id, last_tag, answer);
    }

    /// Ends the waits of a closed connection.
    pub fn on_close(&mut self, connection: ConnectionId) {
        self.certified.remove(&connection);
        let polls = self.polls.extract_if((connection, 0)..=(connection, u32::MAX), |_, _| true);
        self.events.extend(polls.map(|(_, ticket)| FromNet::EndWait { address: ticket }));
    }

    /// Consensus has ended. Answers all open requests, and refuses further ones.
    pub fn stop(&mut self, mut pass: impl FnMut(ConnectionId, Tag, Answer)) {
        self.take_events();
        self.has_stopped = true;
        let refusal = Confirmation::Failed(Reply { result: Err(stopped()), leader: None });
        for held in self.rounds.as_mut().map(ReadRounds::take_all).unwrap_or_default() {
            self.answer_held(held, &refusal, &mut pass);
        }
        for id in self.tickets.ids() {
            let is_write =
                self.tickets.get(id).is_some_and(|open| matches!(open.kind, TicketKind::Write | TicketKind::Run));
            let error = if is_write { Error::new(ErrorCode::OutcomeUnknown, STOPPED) } else { stopped() };
            self.on_reply(
                Origin::new(address_of(self.owner, id), 0),
                Reply { result: Err(error), leader: None },
                &mut pass,
            );
        }
    }

    fn issue(&mut self, request: Request, askers: Askers, kind: TicketKind) -> ReplyAddress {
        let requests = askers.len() as u32;
        let id = self.tickets.insert(Ticket { askers, kind });
        let address = address_of(self.owner, id);
        let origin = Origin {
            address,
            sequence: 0,
            requests,
            admitted: requests,
            requester: self.requester,
            flight: FlightId::NONE,
        };
        let if_not_leading = ReadBy::Any.if_not_leading(&request);
        self.events.push(FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO });
        address
    }

    /// While the cluster has no users, all clients count as one. So they all share their tickets.
    fn turn_to(&mut self, caller: Caller, address: IpAddr) {
        let requester =
            if self.served.access_changes() == 0 { Requester::local(caller) } else { Requester::new(caller, address) };
        if requester != self.requester {
            self.issue_get();
            self.issue_run();
            self.requester = requester;
        }
    }

    fn issue_gathered(&mut self) {
        self.issue_get();
        self.issue_run();
        self.events.extend(self.rounds.as_mut().and_then(ReadRounds::close_round));
    }

    fn on_confirmation(&mut self, origin: &Origin, reply: Reply, mut pass: impl FnMut(ConnectionId, Tag, Answer)) {
        let Some(mut rounds) = self.rounds.take() else { return };
        rounds.on_reply(origin, reply);
        while let Some((round, confirmation)) = rounds.take_answered() {
            round.into_iter().for_each(|held| self.answer_held(held, &confirmation, &mut pass));
        }
        self.rounds = Some(rounds);
    }

    fn answer_held(
        &mut self,
        held: HeldRead,
        confirmation: &Confirmation,
        mut pass: impl FnMut(ConnectionId, Tag, Answer),
    ) {
        let HeldRead { request, requester, asker } = held;
        let reply = match confirmation {
            Confirmation::Given { revision, .. } => {
                self.served.read_confirmed(requester.caller, *revision, |view| view.answer(&request, None))
            }
            Confirmation::Failed(refusal) => Some(refusal.clone()),
            Confirmation::Declined => None,
        };
        if let Some(reply) = reply {
            self.counters.count_reply(&reply, 1);
            self.admission.give_back(1);
            pass(asker.0, asker.1, reply.result);
        } else {
            self.turn_to(requester.caller, requester.address());
            self.issue(request, smallvec![asker], TicketKind::Read);
        }
    }

    fn issue_get(&mut self) {
        if let Some((request, askers)) = self.get.take() {
            self.issue(request, askers, TicketKind::Read);
        }
    }

    fn issue_run(&mut self) {
        if !self.run.0.is_empty() {
            let (run, askers) = std::mem::take(&mut self.run);
            self.issue(Request::Run(Box::new(run)), askers, TicketKind::Run);
        }
    }

    /// All askers have asked before consensus gets the request, so its answer is new enough for each of them.
    fn share_get(&mut self, request: Request, asker: (ConnectionId, Tag)) {
        match &mut self.get {
            Some((shared, askers)) if *shared == request => askers.push(asker),
            _ => {
                self.issue_get();
                self.get = Some((request, smallvec![asker]));
            }
        }
    }

    /// Returns the request if it needs a ticket of its own. An older leader can't read a run that holds a newer command.
    fn join_run(&mut self, write: Request, asker: (ConnectionId, Tag)) -> Result<(), Request> {
        let is_small = write.describe().memory_bytes() <= SIMPLE_BYTES_MAX;
        if !is_small || self.served.level() < ETCD_LEVEL {
            return Err(write);
        }
        if let Err(write) = self.run.0.push(write) {
            if !WriteRun::accepts(&write) {
                return Err(write);
            }
            self.issue_run();
            self.run.0.push(write)?;
        }
        self.run.1.push(asker);
        Ok(())
    }
}

const STOPPED: &str = "this node is stopping; ask another one";

fn stopped() -> Error {
    Error::new(ErrorCode::ShuttingDown, STOPPED)
}

impl Visit<'_> {
    pub fn served(&self) -> &Served {
        &self.desk.served
    }

    /// The user of the connection's certificate, if it has one.
    pub fn certified_user(&mut self) -> Option<Identity> {
        let name = (self.remote.certificate_name)()?;
        let identity = self.served().access().identify_certificate(&name)?;
        if self.desk.certified.insert(self.connection, identity.caller) != Some(identity.caller) {
            self.desk.events.push(FromNet::Certified(Requester::new(identity.caller, self.remote.address)));
        }
        Some(identity)
    }

    /// The connection's certificate, for a request without a user.
    pub fn unmatched_certificate(&self) -> Option<UnmatchedCertificate> {
        Some(UnmatchedCertificate::new((self.remote.certificate_name)()?, &self.desk.served))
    }

    /// `request` has passed [`Request::check`]. Returns the answer if it is there at once. Otherwise
    /// [`super::ClientSession::on_answer`] gets it.
    pub fn ask(&mut self, tag: Tag, caller: Caller, request: Request) -> Option<Answer> {
        if self.desk.has_stopped {
            return Some(Err(stopped()));
        }
        self.desk.served.read_samples.on_request(&request);
        if let Some(reply) = self.read_by_lease(caller, &request) {
            self.desk.counters.count_request(&request);
            self.desk.counters.count_reply(&reply, 1);
            if is_large(&reply) {
                self.unread = UnreadAnswer::of(&request, caller).map(Box::new);
            }
            return Some(reply.result);
        }
        let (desk, asker) = (&mut *self.desk, (self.connection, tag));
        if !desk.admission.try_take(&request) {
            let message = format!("{} requests are in progress; try again later", desk.admission.requests_max());
            return Some(Err(Error::new(ErrorCode::Busy, message)));
        }
        desk.counters.count_request(&request);
        desk.turn_to(caller, self.remote.address);
        if request.is_write() {
            if let Err(request) = desk.join_run(request, asker) {
                desk.issue(request, smallvec![asker], TicketKind::Write);
            }
        } else if let Some(rounds) = &mut desk.rounds
            && request.describe().is_short_read()
            && desk.served.may_read_unseen(caller, &request)
        {
            rounds.add(HeldRead { request, requester: desk.requester, asker });
        } else if matches!(request, Request::Get { .. }) {
            desk.share_get(request, asker);
        } else if request.describe().wait().is_some() {
            let ticket = desk.issue(request, smallvec![asker], TicketKind::Poll);
            desk.polls.insert((self.connection, tag.call), ticket);
            desk.admission.waiting_polls += 1;
        } else {
            self.has_seen_secret |= has_secret(&request);
            desk.issue(request, smallvec![asker], TicketKind::Read);
        }
        None
    }

    /// Makes the node answer the waiting poll of this call now.
    pub fn end_wait(&mut self, call: u32) {
        if let Some(ticket) = self.desk.polls.remove(&(self.connection, call)) {
            self.desk.events.push(FromNet::EndWait { address: ticket });
        }
    }

    fn read_by_lease(&self, caller: Caller, request: &Request) -> Option<Reply> {
        if !request.describe().is_short_read() {
            return None;
        }
        let served = &self.desk.served;
        let reply = served.read(caller, |view| view.answer(request, None))?;
        served.confirm(reply, (self.clock)())
    }
}
