//! The inbox of an event loop: the only way in which other threads reach the loop.
//!
//! The consensus thread and the wal thread send answers for clients and messages for peers. If a port has several event
//! loops, they also hand connections to each other through their inboxes.

use raftkv_interthread::events::ToNet;
use raftkv_threads::InboxSender;

use crate::event_loop::group::GroupMessage;
use crate::peers::dial::Resolved;

/// An item in the inbox of an event loop.
#[derive(Debug)]
pub enum LoopMessage {
    Event(ToNet),
    /// The result of looking up a peer's name.
    Resolved(Resolved),
    /// The node is about to stop, so the HTTP port must drain its connections. The module `clients::multiplexed`
    /// describes the steps.
    Drain,
    /// A message from another loop of the same port.
    FromGroup(GroupMessage),
}

/// The sending end of a loop's inbox. Its waker wakes the loop if the loop sleeps in mio.
pub type Mailbox = InboxSender<LoopMessage, mio::Waker>;

/// Moves all `events` into the inbox, in their order, and wakes the loop at most once.
///
/// This function is never inlined. The calling crate is optimised for size, so the inlined code would be slower.
#[inline(never)]
pub fn send_all(mailbox: &Mailbox, events: &mut Vec<ToNet>) {
    if events.is_empty() {
        return;
    }
    for event in events.drain(..) {
        mailbox.put(LoopMessage::Event(event));
    }
    mailbox.ring();
}
