//! Follows each request from its arrival to its reply, and asserts the rules that span several components. Only the unit tests and the
//! simulator compile this file. No decision of the replica depends on it.
//!
//! | rule | asserted when |
//! |---|---|
//! | Each request gets exactly one reply. | a reply is built, and after each turn |
//! | A read or a verdict needs a confirmation that began after its arrival, and that was made for it. | it is served |
//! | The state has applied the index of that confirmation. | it is served |
//! | A forwarded write is repeated only after the other node has refused it. | it goes on |
//! | A forwarded request is not repeated after a later request of its connection may have taken effect. | it goes on |
//! | The writes of a connection enter the log in their order, each once. | a write goes on, or enters the log |
//!
//! A request *goes on* when the router passes it to a component or to the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{ErrorCode, Reply, Request};
use raftkv_base::{LogIndex, Moment, NodeId};
use raftkv_interthread::events::ReplyAddress;
use raftkv_raft::{ReadId, ReadReady};

use crate::cluster::ClusterState;
use crate::control_flow::route::Route;
use crate::effects::{Effects, Recipient};

/// The source of requests that keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ConnectionKey {
    Own(ReplyAddress),
    /// A new leader holds the requests that depend on the prefix for Redis, and lets the peer's other requests pass.
    Peer {
        from: NodeId,
        depends_on_prefix: bool,
    },
}

/// The connection of a request, and the request's position on that connection. Returns `None` for the write of a script.
fn position_of(recipient: Recipient) -> Option<(ConnectionKey, u64)> {
    match recipient {
        Recipient::Client(origin, _) => Some((ConnectionKey::Own(origin.address), origin.sequence)),
        Recipient::Peer { from, id, redis_mark, .. } => {
            Some((ConnectionKey::Peer { from, depends_on_prefix: redis_mark.depends_on_prefix() }, id))
        }
        Recipient::Script { .. } => None,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    /// It enters the log in the order of its connection. Scripts and keep-alives may enter the log later.
    Write,
    InterleavedRead,
    Read,
    Other,
}

/// The last attempt to let another node serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ForwardState {
    /// This node has not forwarded the request, or has taken it over since.
    Local,
    /// The other node may have served the request.
    Sent,
    /// The other node has said that it did nothing.
    Returned,
    /// A later request of the connection may have taken effect.
    Overtaken,
}

#[derive(Debug)]
struct OpenRequest {
    /// The number of open requests with this position. Only tests reuse a position.
    copies: usize,
    /// False once the position has had several requests. The rules of order then skip it.
    is_unique: bool,
    kind: RequestKind,
    arrival: u64,
    /// The last confirmation that had begun before the arrival.
    earlier_confirmation: ReadId,
    /// The confirmations that this node has begun for the request.
    confirmations: Vec<ReadId>,
    /// The lowest read index of those `confirmations` that have succeeded.
    confirmed_index: Option<LogIndex>,
    /// The commit index at the arrival, if the request has proven the lead itself.
    proven_index: Option<LogIndex>,
    forward: ForwardState,
    is_logged: bool,
}

#[derive(Debug, Default)]
struct Connection {
    /// The requests without a reply, by position. The ledger removes a connection that has no such request.
    requests: BTreeMap<u64, OpenRequest>,
    /// The position and the arrival of the last write that has entered the log.
    last_logged: (u64, u64),
}

impl Connection {
    /// A connection may send a request again after its reply. So only a request that has also arrived later counts as later.
    fn check_write_order(&self, position: u64, recipient: Recipient) {
        let Some(request) = self.requests.get(&position).filter(|request| request.is_unique) else { return };
        let (logged_position, logged_arrival) = self.last_logged;
        let keeps_order = matches!(request.kind, RequestKind::Write | RequestKind::InterleavedRead);
        let is_overtaken = keeps_order && position < logged_position && request.arrival < logged_arrival;
        raftkv_base::assert_rule!(
            !is_overtaken,
            "{recipient:?} goes on, but the later write {logged_position} of its connection is in the log"
        );
        raftkv_base::assert_rule!(!request.is_logged, "{recipient:?} goes on, but it is in the log already");
    }
}

/// What the ledger needs to know of a reply.
#[derive(Clone, Copy, Debug)]
pub struct BuiltReply {
    recipient: Recipient,
    error: Option<ErrorCode>,
}

impl BuiltReply {
    pub fn new(recipient: Recipient, reply: &Reply) -> BuiltReply {
        BuiltReply { recipient, error: reply.result.as_ref().err().map(|error| error.code) }
    }
}

#[derive(Debug, Default)]
pub struct RequestLedger {
    connections: BTreeMap<ConnectionKey, Connection>,
    arrivals: u64,
    /// The time of the last tick, which has ended all waits that were due.
    ticked_at: Moment,
    /// The sum of the process's pauses. They postpone the deadlines of reads.
    paused: Duration,
}

impl RequestLedger {
    fn request_mut(&mut self, recipient: Recipient) -> Option<&mut OpenRequest> {
        let (key, position) = position_of(recipient)?;
        self.connections.get_mut(&key)?.requests.get_mut(&position)
    }

    fn request(&self, recipient: Recipient) -> Option<&OpenRequest> {
        let (key, position) = position_of(recipient)?;
        self.connections.get(&key)?.requests.get(&position)
    }

    /// The number of requests without a reply.
    pub fn open_count(&self) -> usize {
        let requests = self.connections.values().flat_map(|connection| connection.requests.values());
        requests.map(|request| request.copies).sum()
    }

    pub fn on_tick(&mut self, now: Moment) {
        self.ticked_at = now;
    }

    pub fn ticked_at(&self) -> Moment {
        self.ticked_at
    }

    pub fn on_pause(&mut self, pause: Duration) {
        self.paused += pause;
    }

    pub fn paused(&self) -> Duration {
        self.paused
    }

    pub fn on_arrival(
        &mut self,
        cluster: &ClusterState,
        recipient: Recipient,
        request: &Request,
        effects: &mut Effects,
    ) {
        self.take_replies(effects);
        let (key, position) = position_of(recipient).expect("a request comes from a client or a peer");
        let connection = self.connections.entry(key).or_default();
        if let Some(open) = connection.requests.get_mut(&position) {
            open.copies += 1;
            open.is_unique = false;
            return;
        }
        let kind = match Route::from_request(request) {
            Route::Write => RequestKind::Write,
            Route::Read(_) if recipient.is_interleaved() => RequestKind::InterleavedRead,
            Route::Read(_) => RequestKind::Read,
            _ => RequestKind::Other,
        };
        let is_proven = matches!(recipient, Recipient::Peer { proves_lead: true, .. });
        self.arrivals += 1;
        let open = OpenRequest {
            copies: 1,
            is_unique: true,
            kind,
            arrival: self.arrivals,
            earlier_confirmation: cluster.last_read_id(),
            confirmations: Vec::new(),
            confirmed_index: None,
            proven_index: is_proven.then(|| cluster.raft().commit_index()),
            forward: ForwardState::Local,
            is_logged: false,
        };
        connection.requests.insert(position, open);
    }

    /// Closes the requests that have got a reply since the last call.
    pub fn take_replies(&mut self, effects: &mut Effects) {
        for reply in effects.built_replies.drain(..) {
            self.on_reply(reply);
        }
    }

    fn on_reply(&mut self, BuiltReply { recipient, error }: BuiltReply) {
        let Some((key, position)) = position_of(recipient) else { return };
        raftkv_base::assert_rule!(
            self.request(recipient).is_some(),
            "{recipient:?} gets a reply with the error {error:?}, but has no open request"
        );
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let Some(request) = connection.requests.get_mut(&position) else { return };
        request.copies -= 1;
        if request.copies > 0 {
            return;
        }
        let is_local = request.forward == ForwardState::Local;
        if request.kind == RequestKind::Read && is_local && error.is_none() {
            let is_confirmed = request.confirmed_index.is_some() || request.proven_index.is_some();
            raftkv_base::assert_rule!(is_confirmed, "{recipient:?} is served without a confirmation: {request:?}");
        }
        let was_at_peer = matches!(request.forward, ForwardState::Sent | ForwardState::Overtaken);
        connection.requests.remove(&position);
        if was_at_peer && matches!(error, None | Some(ErrorCode::OutcomeUnknown)) {
            let earlier = connection.requests.range_mut(..position).map(|(_, request)| request);
            for request in earlier.filter(|request| request.forward != ForwardState::Local) {
                request.forward = ForwardState::Overtaken;
            }
        }
        if connection.requests.is_empty() {
            self.connections.remove(&key);
        }
    }

    /// This node has begun the confirmation `id` for the `recipients`.
    pub fn on_confirmation_begun(&mut self, id: ReadId, recipients: impl Iterator<Item = Recipient>) {
        for recipient in recipients {
            let Some(request) = self.request_mut(recipient) else { continue };
            raftkv_base::assert_rule!(
                id > request.earlier_confirmation,
                "{recipient:?} waits for the confirmation {id:?}, which began before its arrival"
            );
            request.confirmations.push(id);
        }
    }

    pub fn on_confirmed(&mut self, ready: &ReadReady) {
        let requests = self.connections.values_mut().flat_map(|connection| connection.requests.values_mut());
        for request in requests.filter(|request| request.confirmations.contains(&ready.id)) {
            request.confirmed_index = Some(request.confirmed_index.map_or(ready.index, |index| index.min(ready.index)));
        }
    }

    /// Asserts that a read without a confirmation of its own has proven the lead, and waits for the entries of that time.
    pub fn check_waiting(&self, recipient: Recipient, index_min: LogIndex) {
        let Some(request) = self.request(recipient).filter(|request| request.is_unique) else { return };
        let is_covered =
            !request.confirmations.is_empty() || request.proven_index.is_some_and(|index| index <= index_min);
        assert!(is_covered, "{recipient:?} waits only for entry {index_min}: {request:?}");
    }

    /// Asserts that the state after the entry `applied` is new enough for the read. A read that has proven the lead needs no confirmation.
    pub fn check_read(&self, recipient: Recipient, applied: LogIndex) {
        let proven_index = self.request(recipient).and_then(|request| request.proven_index);
        if proven_index.is_none_or(|index| index > applied) {
            self.check_confirmed(recipient, applied);
        }
    }

    /// Asserts that the request has a confirmation of its own, whose read index is at most `applied`.
    pub fn check_confirmed(&self, recipient: Recipient, applied: LogIndex) {
        let request = self.request(recipient);
        let index = request.and_then(|request| request.confirmed_index);
        raftkv_base::assert_rule!(
            index.is_some_and(|index| index <= applied),
            "{recipient:?} is served after entry {applied}, but its confirmations have named {index:?}: {request:?}"
        );
    }

    /// Whether the request would be repeated if it went on now.
    pub fn was_forwarded(&self, recipient: Recipient) -> bool {
        self.request(recipient).is_some_and(|request| request.is_unique && request.forward != ForwardState::Local)
    }

    /// The request goes on at this node.
    pub fn on_accepted(&mut self, recipient: Recipient, request: &Request) {
        self.go_on(recipient, request, ForwardState::Local);
    }

    pub fn on_forwarded(&mut self, recipient: Recipient, request: &Request) {
        self.go_on(recipient, request, ForwardState::Sent);
    }

    fn go_on(&mut self, recipient: Recipient, request: &Request, next: ForwardState) {
        let Some((key, position)) = position_of(recipient) else { return };
        let Some(connection) = self.connections.get_mut(&key) else { return };
        connection.check_write_order(position, recipient);
        let Some(open) = connection.requests.get_mut(&position) else { return };
        let may_go_on = match open.forward {
            ForwardState::Local | ForwardState::Returned => true,
            ForwardState::Sent => !request.is_write() && !recipient.is_interleaved(),
            ForwardState::Overtaken => false,
        };
        raftkv_base::assert_rule!(may_go_on || !open.is_unique, "{recipient:?} must not be repeated: {open:?}");
        open.forward = next;
    }

    /// The node that has the forwarded request has replied.
    pub fn on_peer_reply(&mut self, recipient: Recipient, reply: &Reply) {
        let did_nothing = reply.result.as_ref().is_err_and(|error| {
            matches!(error.code, ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::ShuttingDown)
        });
        if let Some(request) = self.request_mut(recipient)
            && request.forward == ForwardState::Sent
            && did_nothing
        {
            request.forward = ForwardState::Returned;
        }
    }

    /// The write has entered this leader's log.
    pub fn on_logged(&mut self, recipient: Recipient) {
        let Some((key, position)) = position_of(recipient) else { return };
        let Some(connection) = self.connections.get_mut(&key) else { return };
        connection.check_write_order(position, recipient);
        let Some(request) = connection.requests.get_mut(&position) else { return };
        request.is_logged = true;
        if request.kind == RequestKind::Write {
            connection.last_logged = (position, request.arrival);
        }
    }
}
