//! Remembers which HTTP and gRPC calls wait for which reply from consensus.
//!
//! Each request gets its own *handle*, which becomes its [`ReplyAddress`]. Consensus keeps an order only among requests
//! with the same address. So the calls of a connection stay independent. For example, any number of its *polls* can
//! wait at the same time. A poll is a request of a watch, and waits for a change.
//!
//! Several calls can share one request. Consecutive equal gets share one get, and small writes are joined into one
//! *write group*. A shared request is *joinable* until it is sent. `end_batch` sends all requests that are still joinable.
//!
//! The event loops of the HTTP port run this code. The code does no I/O and reads no clock.

use std::collections::BTreeMap;

use raftkv_api::{ReadBy, ReplyResult, Request, WriteGroup};
use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, ConnectionId, LoopId, Origin, ReplyAddress, RequestHandle, Requester};
use smallvec::SmallVec;

use super::write_groups;
use crate::dispatcher::outgoing::OutgoingQueue;
use crate::dispatcher::write_groups::Joined;
use crate::slots::Slots;
use crate::{Admission, CallTag, Recipients};

/// Names one request of a call: its connection, and its tag within that connection.
pub(super) type CallAddress = (ConnectionId, CallTag);
type Calls = SmallVec<CallAddress, 1>;

/// A request that has been sent, and the calls that wait for its reply.
struct SentRequest {
    calls: Calls,
    kind: RequestKind,
}

/// A get or a write group that has not been sent yet, so further calls may join it.
struct JoinableRequest<R> {
    request: R,
    calls: Calls,
    /// The sum of the calls' charges. Each call occupies a part of the scheduler's admission window, its *charge*.
    charge: Charge,
    /// The time at which the first call entered the fair queue. The time is zero if that call has not waited.
    queued_at: Moment,
}

impl<R> JoinableRequest<R> {
    #[inline]
    fn new(request: R, call: CallAddress, charge: Charge, outgoing: &OutgoingQueue) -> JoinableRequest<R> {
        JoinableRequest { request, calls: [call].into(), charge, queued_at: outgoing.queued_at() }
    }

    #[inline]
    fn add_call(&mut self, call: CallAddress, charge: Charge) {
        self.calls.push(call);
        self.charge.merge(charge);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    Poll,
    Write,
    /// A write group. The n-th call owns the n-th write.
    WriteGroup,
}

pub(super) struct PendingCalls {
    loop_id: LoopId,
    sent: Slots<RequestHandle, SentRequest>,
    /// The handle of each waiting poll, by its connection and the number of its call.
    /// Each entry belongs to an open connection, and names a poll in `sent`.
    polls: BTreeMap<(ConnectionId, u32), RequestHandle>,
    get: Option<JoinableRequest<Request>>,
    group: Option<JoinableRequest<Box<WriteGroup>>>,
    /// The client that has made the calls in `get` and `group`. A request has one requester, so only calls of the same
    /// client may join these two requests.
    requester: Requester,
}

impl PendingCalls {
    pub fn new(loop_id: LoopId) -> PendingCalls {
        PendingCalls {
            loop_id,
            sent: Slots::new(0),
            polls: BTreeMap::new(),
            get: None,
            group: None,
            requester: Requester::ANONYMOUS,
        }
    }

    /// Sets the client of the following calls. If the client changes, sends the joinable requests of the previous
    /// client.
    #[inline]
    pub fn set_requester(&mut self, requester: Requester, outgoing: &mut OutgoingQueue) {
        if requester != self.requester {
            self.end_batch(outgoing);
            self.requester = requester;
        }
    }

    /// Adds a write to the joinable write group, or sends the write alone if it can't be part of a group.
    #[inline]
    pub fn add_write(&mut self, write: Request, call: CallAddress, charge: Charge, outgoing: &mut OutgoingQueue) {
        let open_group =
            self.group.as_mut().filter(|group| group.charge.class == charge.class).map(|group| &mut *group.request);
        match write_groups::join(open_group, write) {
            Ok(Joined::Open { .. }) => {
                self.group.as_mut().expect("the write has joined this group").add_call(call, charge)
            }
            Ok(Joined::New(group)) => {
                self.issue_group(outgoing);
                self.group = Some(JoinableRequest::new(group, call, charge, outgoing));
            }
            Err(write) => {
                self.issue(write, [call].into(), RequestKind::Write, charge, outgoing);
            }
        }
    }

    /// Adds a get. If the get equals the joinable get, the two calls share one request. The shared request has not been
    /// sent yet, so its reply is new enough for both calls.
    pub fn add_get(&mut self, get: Request, call: CallAddress, charge: Charge, outgoing: &mut OutgoingQueue) {
        match &mut self.get {
            Some(open) if open.request == get && open.calls.len() < u16::MAX.into() => open.add_call(call, charge),
            _ => {
                self.issue_get(outgoing);
                self.get = Some(JoinableRequest::new(get, call, charge, outgoing));
            }
        }
    }

    /// Sends a read as a separate request. No other call can join this request.
    pub fn add_read(&mut self, read: Request, call: CallAddress, charge: Charge, outgoing: &mut OutgoingQueue) {
        self.issue(read, [call].into(), RequestKind::Read, charge, outgoing);
    }

    /// Sends a poll that may wait for a change.
    pub fn add_poll(&mut self, poll: Request, (connection, tag): CallAddress, outgoing: &mut OutgoingQueue) {
        let handle = self.issue(poll, [(connection, tag)].into(), RequestKind::Poll, Charge::NONE, outgoing);
        self.polls.insert((connection, tag.call), handle);
    }

    /// If this call has a waiting poll, makes the watch engine answer the poll now.
    pub fn end_wait(&mut self, connection: ConnectionId, call: u32, outgoing: &mut OutgoingQueue) {
        if let Some(handle) = self.polls.remove(&(connection, call)) {
            outgoing.end_wait(ReplyAddress::Multiplexed(self.loop_id, handle));
        }
    }

    pub fn end_all_waits(&mut self, connection: ConnectionId, outgoing: &mut OutgoingQueue) {
        while let Some((&(_, call), _)) = self.polls.range((connection, 0)..=(connection, u32::MAX)).next() {
            self.end_wait(connection, call, outgoing);
        }
    }

    /// Sends the joinable get and the joinable write group.
    #[inline]
    pub fn end_batch(&mut self, outgoing: &mut OutgoingQueue) {
        if self.get.is_some() || self.group.is_some() {
            self.issue_get(outgoing);
            self.issue_group(outgoing);
        }
    }

    fn issue_get(&mut self, outgoing: &mut OutgoingQueue) {
        if let Some(JoinableRequest { request: get, calls, charge, queued_at }) = self.get.take() {
            outgoing.with_queued_at(queued_at, |outgoing| self.issue(get, calls, RequestKind::Read, charge, outgoing));
        }
    }

    fn issue_group(&mut self, outgoing: &mut OutgoingQueue) {
        if let Some(JoinableRequest { request: group, calls, charge, queued_at }) = self.group.take() {
            outgoing.with_queued_at(queued_at, |outgoing| {
                self.issue(Request::WriteGroup(group), calls, RequestKind::WriteGroup, charge, outgoing)
            });
        }
    }

    /// Gives a request its handle, and adds it to the outgoing events.
    fn issue(
        &mut self,
        request: Request,
        calls: Calls,
        kind: RequestKind,
        charge: Charge,
        outgoing: &mut OutgoingQueue,
    ) -> RequestHandle {
        let requests = calls.len().try_into().expect("the calls that share a request are limited");
        let (client, _) = calls[0];
        let handle = self.sent.insert(SentRequest { calls, kind });
        let address = ReplyAddress::Multiplexed(self.loop_id, handle);
        let origin = Origin { requests, requester: self.requester, charge, ..Origin::new(address, 0) };
        let if_not_leading = ReadBy::Any.if_not_leading(&request);
        outgoing.push_request(client, origin, request, if_not_leading);
        handle
    }

    /// The calls that wait for the reply to this request. Returns `None` if the request has been answered already.
    pub fn calls(&self, handle: RequestHandle) -> Option<&[CallAddress]> {
        self.sent.get(handle).map(|sent| &sent.calls[..])
    }

    pub fn is_write(&self, handle: RequestHandle) -> bool {
        self.sent.get(handle).is_some_and(|sent| matches!(sent.kind, RequestKind::Write | RequestKind::WriteGroup))
    }

    /// The handles of all requests without a reply.
    pub fn ids(&self) -> Vec<RequestHandle> {
        self.sent.ids()
    }

    /// Passes a reply to all calls that wait for it. Each call of a write group gets the result of its own write.
    pub fn reply(
        &mut self,
        handle: RequestHandle,
        mut reply: ReplyResult,
        admission: &mut Admission,
        recipients: &mut impl Recipients,
    ) {
        let Some(SentRequest { mut calls, kind }) = self.sent.remove(handle) else { return };
        if kind == RequestKind::WriteGroup
            && let Some(results) = write_groups::split(&mut reply, calls.len())
        {
            for ((id, tag), result) in calls.into_iter().zip(results) {
                recipients.on_reply(id, tag, result);
            }
            return;
        }
        // The last call gets the reply itself, so a single call needs no clone.
        let (last_id, last_tag) = calls.pop().expect("each request has at least one call");
        if kind == RequestKind::Poll {
            admission.end_wait();
            // After `end_wait`, the call may have begun a new poll. The entry of that new poll must stay.
            if self.polls.get(&(last_id, last_tag.call)) == Some(&handle) {
                self.polls.remove(&(last_id, last_tag.call));
            }
        }
        calls.into_iter().for_each(|(id, tag)| recipients.on_reply(id, tag, reply.clone()));
        recipients.on_reply(last_id, last_tag, reply);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl PendingCalls {
    pub fn polls(&self) -> usize {
        self.sent.entries().filter(|(_, sent)| sent.kind == RequestKind::Poll).count()
    }

    pub fn has_calls(&self, id: ConnectionId) -> bool {
        self.sent.entries().flat_map(|(_, sent)| sent.calls.iter()).any(|(connection, _)| *connection == id)
    }

    /// `sent_count` is the number of this loop's multiplexed requests without a reply.
    pub fn check_invariants(&self, sent_count: usize, is_open: impl Fn(ConnectionId) -> bool) {
        self.sent.check_invariants();
        assert_eq!(
            (self.get.is_some(), self.group.is_some()),
            (false, false),
            "whether a get and a write group are unsent"
        );
        assert_eq!(self.sent.entries().count(), sent_count, "the requests for which calls wait");
        for (handle, SentRequest { calls, kind }) in self.sent.entries() {
            let may_share = matches!(kind, RequestKind::Read | RequestKind::WriteGroup);
            assert!(calls.len() == 1 || (may_share && calls.len() > 1), "{handle:?} has the calls {calls:?}");
        }
        for (&(id, call), handle) in &self.polls {
            assert!(is_open(id), "the poll of call {call} waits for the closed connection {id:?}");
            let poll = self.sent.get(*handle).filter(|sent| sent.kind == RequestKind::Poll);
            assert_eq!(
                poll.map(|poll| (poll.calls[0].0, poll.calls[0].1.call)),
                Some((id, call)),
                "the owner of the poll {handle:?}"
            );
        }
    }
}
