//! The inbox of an event loop.

use raftkv_interthread::events::ToNet;
use raftkv_threads::InboxSender;

use crate::event_loop::group::GroupMessage;
use crate::peers::dial::Resolved;

/// An item in the net thread's inbox.
#[derive(Debug)]
pub enum LoopMessage {
    Event(ToNet),
    /// The result of looking up a peer's name.
    Resolved(Resolved),
    /// The node is about to stop. The module `clients::multiplexed` describes the steps.
    Drain,
    /// From another loop of the same port.
    FromGroup(GroupMessage),
}

/// The sending end of the net thread's inbox. Its waker ends the thread's poll.
pub type Mailbox = InboxSender<LoopMessage, mio::Waker>;

/// Takes all `events`, in their order, and wakes the loop once at most.
// The calling crate is optimised for size.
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
