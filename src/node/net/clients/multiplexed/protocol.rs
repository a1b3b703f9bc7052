//! The contract between the event loop and a protocol whose requests may be answered in any order. Pure.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use bytes::BytesMut;
use raftkv_api::{Answer, CloseReason};
use raftkv_base::Moment;

use crate::RequestContext;

/// Names a request within its connection. A call has at most one request that waits for a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallTag {
    pub call: u32,
    pub part: u16,
}

/// One connection without its socket. Only [`MultiplexedProtocol::advance`] does work that is not linear in the input.
pub trait MultiplexedProtocol: Send {
    /// Returns a protocol that replaces this one, if the bytes show one with several streams.
    fn on_bytes(&mut self, bytes: &[u8]) -> Option<Box<dyn MultiplexedProtocol>>;
    /// The client has ended its output.
    fn on_end(&mut self);
    fn on_answer(&mut self, tag: CallTag, answer: Answer);
    /// Does a bounded amount of work. The loop calls this only when it has written all earlier output.
    fn advance(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>);
    /// Appends the protocol's notice of a close, if it has one. A client that does not read may never get it.
    fn announce_close(&mut self, _out: &mut BytesMut) {}
    /// The connection is closed. The answers to further requests are dropped.
    fn on_close(&mut self, context: &mut RequestContext<'_>);

    /// Whether [`MultiplexedProtocol::advance`] would do something now.
    fn has_work(&self) -> bool;
    /// The [running time](crate::PortState::running_time) at which [`MultiplexedProtocol::advance`] has work without a further event.
    fn wakes_at(&self) -> Option<Moment>;
    fn wants_input(&self) -> bool;
    fn held_bytes(&self) -> usize;
    fn phase(&self) -> ConnectionPhase;
    /// Whether the node should wait a little before it stops, because the client could not repeat a request.
    fn delays_drain(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPhase {
    /// A close would lose no request. The longest idle connection gives way to a new one.
    Idle {
        since: Moment,
    },
    Working,
    /// It may wait for any time, as a watch does. Such connections must leave slots for probes.
    LongLived,
    /// The connection ends after its output.
    Finished,
    /// The connection ends at once.
    Broken(CloseReason),
}
