//! The requests of multiplexed connections that consensus has, and the calls that wait for each answer. Pure.
//!
//! Each request has a *ticket*, whose id is its [`ReplyAddress`]. So consensus keeps no order between two requests, and any number of
//! polls of one connection can wait. Within a batch, consecutive equal gets share a ticket, and so do the writes of a run.

use std::collections::BTreeMap;

use raftkv_api::{Answer, ReadBy, Request, WriteRun};
use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, ConnectionId, LoopId, Origin, ReplyAddress, Requester, TicketId};
use smallvec::{SmallVec, smallvec};

use super::runs;
use crate::dispatcher::outgoing::OutgoingQueue;
use crate::dispatcher::runs::Joined;
use crate::slots::Slots;
use crate::{Admission, CallTag, Recipients};

/// A connection, and the tag of one of its requests.
pub(super) type CallAddress = (ConnectionId, CallTag);
type Calls = SmallVec<[CallAddress; 1]>;

struct SentRequest {
    calls: Calls,
    kind: RequestKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    Poll,
    Write,
    /// Each call has one write of the run.
    Run,
}

pub(super) struct PendingCalls {
    loop_id: LoopId,
    open: Slots<TicketId, SentRequest>,
    /// The ticket of the waiting poll of each call.
    polls: BTreeMap<(ConnectionId, u32), TicketId>,
    /// The get and the run that further calls of this batch may join.
    get: Option<(Request, Calls, Charge)>,
    run: Option<(Box<WriteRun>, Calls, Charge)>,
    /// The times since which the first calls of `get` and `run` have waited for the scheduler, or zero.
    get_queued_at: Moment,
    run_queued_at: Moment,
    /// The client of `get` and `run`. Only its own requests join them.
    requester: Requester,
}

impl PendingCalls {
    pub fn new(loop_id: LoopId) -> PendingCalls {
        PendingCalls {
            loop_id,
            open: Slots::new(0),
            polls: BTreeMap::new(),
            get: None,
            run: None,
            get_queued_at: Moment::ZERO,
            run_queued_at: Moment::ZERO,
            requester: Requester::ANONYMOUS,
        }
    }

    /// The next requests come from `requester`.
    #[inline]
    pub fn set_requester(&mut self, requester: Requester, outgoing: &mut OutgoingQueue) {
        if requester != self.requester {
            self.end_batch(outgoing);
            self.requester = requester;
        }
    }

    /// `level`: the feature level that all members can read.
    #[inline]
    pub fn add_write(
        &mut self,
        write: Request,
        call: CallAddress,
        charge: Charge,
        level: u32,
        outgoing: &mut OutgoingQueue,
    ) {
        let open_run = self.run.as_mut().filter(|(.., shared)| shared.lane == charge.lane).map(|(run, ..)| &mut **run);
        let joined = if level >= runs::MULTIPLEXED_LEVEL { runs::join(open_run, write) } else { Err(write) };
        match joined {
            Ok(Joined::Open { .. }) => {
                let (_, calls, shared) = self.run.as_mut().expect("the write has joined it");
                calls.push(call);
                shared.merge(charge);
            }
            Ok(Joined::New(run)) => {
                self.issue_run(outgoing);
                self.run = Some((run, smallvec![call], charge));
                self.run_queued_at = outgoing.queued_at();
            }
            Err(write) => {
                self.issue(write, smallvec![call], RequestKind::Write, charge, outgoing);
            }
        }
    }

    /// All calls have arrived before consensus gets their shared request, so its answer is new enough for each of them.
    pub fn add_get(&mut self, get: Request, call: CallAddress, charge: Charge, outgoing: &mut OutgoingQueue) {
        match &mut self.get {
            Some((open, calls, shared)) if *open == get => {
                calls.push(call);
                shared.merge(charge);
            }
            _ => {
                self.issue_get(outgoing);
                self.get = Some((get, smallvec![call], charge));
                self.get_queued_at = outgoing.queued_at();
            }
        }
    }

    pub fn add_read(&mut self, read: Request, call: CallAddress, charge: Charge, outgoing: &mut OutgoingQueue) {
        self.issue(read, smallvec![call], RequestKind::Read, charge, outgoing);
    }

    pub fn add_poll(&mut self, poll: Request, (connection, tag): CallAddress, outgoing: &mut OutgoingQueue) {
        let request_id = self.issue(poll, smallvec![(connection, tag)], RequestKind::Poll, Charge::NONE, outgoing);
        self.polls.insert((connection, tag.call), request_id);
    }

    /// Asks for the answer to the waiting poll of this call, if it has one.
    pub fn end_wait(&mut self, connection: ConnectionId, call: u32, outgoing: &mut OutgoingQueue) {
        if let Some(request_id) = self.polls.remove(&(connection, call)) {
            outgoing.end_wait(ReplyAddress::Ticket(self.loop_id, request_id));
        }
    }

    pub fn end_all_waits(&mut self, connection: ConnectionId, outgoing: &mut OutgoingQueue) {
        while let Some((&(_, call), _)) = self.polls.range((connection, 0)..=(connection, u32::MAX)).next() {
            self.end_wait(connection, call, outgoing);
        }
    }

    #[inline]
    pub fn end_batch(&mut self, outgoing: &mut OutgoingQueue) {
        if self.get.is_some() || self.run.is_some() {
            self.issue_get(outgoing);
            self.issue_run(outgoing);
        }
    }

    fn issue_get(&mut self, outgoing: &mut OutgoingQueue) {
        if let Some((get, calls, charge)) = self.get.take() {
            outgoing.with_queued_at(self.get_queued_at, |outgoing| {
                self.issue(get, calls, RequestKind::Read, charge, outgoing)
            });
        }
    }

    fn issue_run(&mut self, outgoing: &mut OutgoingQueue) {
        if let Some((run, calls, charge)) = self.run.take() {
            outgoing.with_queued_at(self.run_queued_at, |outgoing| {
                self.issue(Request::Run(run), calls, RequestKind::Run, charge, outgoing)
            });
        }
    }

    fn issue(
        &mut self,
        request: Request,
        calls: Calls,
        kind: RequestKind,
        charge: Charge,
        outgoing: &mut OutgoingQueue,
    ) -> TicketId {
        let requests = calls.len() as u32;
        let (client, _) = calls[0];
        let request_id = self.open.insert(SentRequest { calls, kind });
        let address = ReplyAddress::Ticket(self.loop_id, request_id);
        let origin =
            Origin { requests, admitted: requests, requester: self.requester, charge, ..Origin::new(address, 0) };
        let if_not_leading = ReadBy::Any.if_not_leading(&request);
        outgoing.push_request(client, origin, request, if_not_leading);
        request_id
    }

    /// The calls that wait for the answer. `None`: they have it already.
    pub fn calls(&self, request_id: TicketId) -> Option<&[CallAddress]> {
        self.open.get(request_id).map(|request_id| &request_id.calls[..])
    }

    pub fn is_write(&self, request_id: TicketId) -> bool {
        self.open
            .get(request_id)
            .is_some_and(|request_id| matches!(request_id.kind, RequestKind::Write | RequestKind::Run))
    }

    pub fn ids(&self) -> Vec<TicketId> {
        self.open.ids()
    }

    /// Passes the answer to each call of the ticket.
    pub fn answer(
        &mut self,
        request_id: TicketId,
        mut answer: Answer,
        admission: &mut Admission,
        recipients: &mut impl Recipients,
    ) {
        let Some(SentRequest { mut calls, kind }) = self.open.remove(request_id) else { return };
        if kind == RequestKind::Run
            && let Some(results) = runs::split(&mut answer, calls.len())
        {
            return calls
                .into_iter()
                .zip(results)
                .for_each(|((id, tag), result)| recipients.on_answer(id, tag, result));
        }
        let (last_id, last_tag) = calls.pop().expect("a ticket has a call");
        if kind == RequestKind::Poll {
            admission.end_wait();
            if self.polls.get(&(last_id, last_tag.call)) == Some(&request_id) {
                self.polls.remove(&(last_id, last_tag.call));
            }
        }
        calls.into_iter().for_each(|(id, tag)| recipients.on_answer(id, tag, answer.clone()));
        recipients.on_answer(last_id, last_tag, answer);
    }
}
