//! The facts that a client's loop knows about one request. They have a fixed size, so noting them allocates nothing.

use std::net::SocketAddr;
use std::time::Duration;

use raftkv_api::access::{Caller, Need, Needs, Right};
use raftkv_api::{Handling, Request, SLOW_KEY_BYTES_MAX, Span, SpanKind};
use raftkv_base::{Moment, NodeId};

/// A request without its values.
#[derive(Clone, Copy, Debug)]
pub struct RequestSummary {
    pub command: &'static str,
    key: [u8; SLOW_KEY_BYTES_MAX],
    /// The length of the whole key. `None`: the request names no key.
    key_bytes: Option<u32>,
    pub bytes: u32,
    pub is_write: bool,
}

impl RequestSummary {
    /// For a request that is never slow, or that the node has not decoded.
    pub const NOTHING: RequestSummary =
        RequestSummary { command: "request", key: [0; SLOW_KEY_BYTES_MAX], key_bytes: None, bytes: 0, is_write: false };

    /// `None`: the request waits on purpose, or is no request for data.
    #[inline]
    pub fn from_request(request: &Request) -> Option<RequestSummary> {
        let description = request.describe();
        let is_write = match description.handling {
            Handling::Write | Handling::UnnumberedWrite => true,
            Handling::Read | Handling::TimedRead => false,
            Handling::LocalRead | Handling::ChangeMembers | Handling::ListMembers | Handling::AboutNode => return None,
        };
        let mut summary = RequestSummary { bytes: description.memory_bytes() as u32, is_write, ..Self::NOTHING };
        // The needs name the operation and the key of each kind of request, and never a value.
        let _has_key = request.try_each_need(&mut |need| summary.take(need));
        Some(summary)
    }

    /// `Err` ends the search, because `need` names a key.
    #[inline]
    fn take(&mut self, need: Need<'_>) -> Result<(), ()> {
        self.command = need.operation;
        let key = match need.right {
            Right::Key(_, key) | Right::Prefix(_, key) => key,
            Right::Range(_, range) => &range.start[..],
            Right::Login | Right::Lease(..) | Right::Privilege(_) | Right::BeUser(_) | Right::HoldRole(_) => {
                return Ok(());
            }
        };
        let kept = key.len().min(SLOW_KEY_BYTES_MAX);
        self.key[..kept].copy_from_slice(&key[..kept]);
        self.key_bytes = Some(key.len() as u32);
        Err(())
    }

    /// The first bytes of the first key, with the home of its user.
    pub fn key(&self) -> Option<&[u8]> {
        self.key_bytes.map(|bytes| &self.key[..SLOW_KEY_BYTES_MAX.min(bytes as usize)])
    }

    pub fn is_key_cut(&self) -> bool {
        self.key_bytes.is_some_and(|bytes| bytes as usize > SLOW_KEY_BYTES_MAX)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct RequestTiming {
    pub summary: RequestSummary,
    pub client: SocketAddr,
    pub caller: Caller,
    /// The number of the client's requests that were handled as one.
    pub requests: u32,
    /// The loop woke up for the request. After a wait for admission, it is the start of that wait.
    pub began: Moment,
    /// The request has waited for admission from `began` until `delivered_at`.
    pub was_queued: bool,
    /// A loop of this node had bulk work in flight meanwhile. The recorder sets it for a slow request.
    pub is_beside_bulk_work: bool,
    /// The loop gave the request to consensus.
    pub delivered_at: Moment,
    /// Consensus had the answer.
    pub ready: Moment,
    /// The loop has written the answer.
    pub ended: Moment,
    /// The leader that has given a result. `None`: the answer was an error.
    pub leader: Option<NodeId>,
    /// The sighting covers only this wait.
    pub socket_wait: Option<SocketWait>,
}

/// A wait outside consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketWait {
    /// The answer has waited for space in the socket.
    Unread,
    /// The request or its answer has waited for the memory of the port.
    Memory,
}

impl RequestTiming {
    /// A request that arrives now.
    #[inline]
    pub fn new(summary: RequestSummary, client: SocketAddr, caller: Caller, now: Moment) -> RequestTiming {
        RequestTiming {
            summary,
            client,
            caller,
            requests: 1,
            began: now,
            was_queued: false,
            is_beside_bulk_work: false,
            delivered_at: now,
            ready: now,
            ended: now,
            leader: None,
            socket_wait: None,
        }
    }

    pub fn took(&self) -> Duration {
        self.ended.since(self.began)
    }

    /// The time that the load of clients can explain. A request that has failed may have waited for a missing node instead.
    pub(super) fn time_under_load(&self) -> Duration {
        if self.leader.is_some() && (self.was_queued || self.is_beside_bulk_work) {
            self.took()
        } else if self.was_queued {
            self.delivered_at.since(self.began)
        } else {
            Duration::ZERO
        }
    }

    /// The stage before consensus. `node`: this node.
    pub fn first_span(&self, node: NodeId) -> Span {
        let kind = if self.was_queued { SpanKind::AdmissionWait } else { SpanKind::Decode };
        Span::new(node, kind, None, Duration::ZERO, self.delivered_at.since(self.began))
    }
}
