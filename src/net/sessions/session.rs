//! The contract between the event loop and a protocol whose requests may be answered in any order. Pure.

use bytes::BytesMut;
use raftkv_api::{Answer, CloseReason};
use raftkv_base::Moment;

use super::desk::Visit;

/// Names a request within its session. A call has at most one request that waits for a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag {
    pub call: u32,
    pub part: u16,
}

/// One connection without its socket. Only [`ClientSession::advance`] does work that is not linear in the input.
pub trait ClientSession: Send {
    /// Returns a session that replaces this one, if the bytes show a protocol with several streams.
    fn on_bytes(&mut self, bytes: &[u8]) -> Option<Box<dyn ClientSession>>;
    /// The client has ended its output.
    fn on_end(&mut self);
    fn on_answer(&mut self, tag: Tag, answer: Answer);
    /// Does a bounded amount of work. The loop calls this only when it has written all earlier output.
    fn advance(&mut self, out: &mut BytesMut, visit: &mut Visit<'_>);
    /// Appends the protocol's notice of a close, if it has one. A client that does not read may never get it.
    fn announce_close(&mut self, _out: &mut BytesMut) {}
    /// The connection is closed. The answers to further requests are dropped.
    fn on_close(&mut self, visit: &mut Visit<'_>);

    /// Whether [`ClientSession::advance`] would do something now.
    fn has_work(&self) -> bool;
    /// The time at which it would, without a further event.
    fn wakes_at(&self) -> Option<Moment>;
    fn wants_input(&self) -> bool;
    fn held_bytes(&self) -> usize;
    fn standing(&self) -> Standing;
    /// Whether the node should wait a little before it stops, because the client could not repeat a request.
    fn delays_drain(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// A close would lose no request. The longest idle connection gives way to a new one.
    Idle {
        since: Moment,
    },
    Working,
    /// It may wait for any time, as a watch does. Such connections must leave slots for probes.
    Endless,
    /// The connection ends after its output.
    Finished,
    /// The connection ends at once.
    Broken(CloseReason),
}
