//! The inbox of an event loop: the only way in which other threads reach the loop.
//!
//! The consensus thread and the wal thread send replies for clients and messages for peers. If a port has several event
//! loops, they also hand connections to each other through their inboxes.

use std::sync::OnceLock;

use raftkv_interthread::events::{LoopId, Outbox, ToNet};
use raftkv_threads::InboxSender;

use crate::Net;
use crate::event_loop::group::GroupMessage;
use crate::network::Waker;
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
pub type Mailbox = InboxSender<LoopMessage, Waker>;

/// Moves all `events` into the inbox, in their order, and wakes the loop at most once.
pub fn send_all(mailbox: &Mailbox, events: &mut Vec<ToNet>) {
    if events.is_empty() {
        return;
    }
    for event in events.drain(..) {
        mailbox.put(LoopMessage::Event(event));
    }
    mailbox.ring();
}

/// The mailboxes of all loops of a node. It passes each event of consensus and the wal to its loop.
pub struct Mailboxes {
    /// Those of the node's own port.
    pub own: Vec<Mailbox>,
    /// From this position on, the loops of `own` serve clients.
    first_with_clients: usize,
    pub http: OnceLock<Vec<Mailbox>>,
}

impl Outbox for Mailboxes {
    fn send_all(&self, events: &mut Vec<ToNet>) {
        match (&self.own[..], self.http.get()) {
            ([only], None) => send_all(only, events),
            (_, http) => self.sort_and_send(events, http.map_or(&[], Vec::as_slice)),
        }
    }
}

impl Mailboxes {
    /// `own` has the mailbox of each of `nets`, the loops of the node's own port.
    pub fn new(nets: &[Net], own: Vec<Mailbox>) -> Mailboxes {
        let first_with_clients = nets.iter().position(Net::serves_clients).expect("some loop serves clients");
        Mailboxes { own, first_with_clients, http: OnceLock::new() }
    }

    fn sort_and_send(&self, events: &mut Vec<ToNet>, http: &[Mailbox]) {
        // For each port, one bit for each loop that has got a message.
        let (ports, mut written) = ([&self.own[..], http], [0_u128; 2]);
        let mut put = |LoopId(id): LoopId, event| {
            let (port, position) = (id / LoopId::FIRST_OF_HTTP.0, id % LoopId::FIRST_OF_HTTP.0);
            ports[usize::from(port)][usize::from(position)].put(LoopMessage::Event(event));
            written[usize::from(port)] |= 1 << position;
        };
        for event in events.drain(..) {
            match &event {
                ToNet::Reply { origin, .. } => put(origin.address.loop_id(), event),
                ToNet::WatchSignal(engine) => put(LoopId(engine.0 as u8), event),
                ToNet::Notifications(notices) if self.own.len() > 1 => {
                    for position in self.first_with_clients..self.own.len() {
                        put(LoopId(position as u8), ToNet::Notifications(notices.clone()));
                    }
                }
                ToNet::DrainClients(drain) => {
                    for mailbox in ports.into_iter().flatten() {
                        mailbox.send(LoopMessage::Event(ToNet::DrainClients(*drain)));
                    }
                }
                _ => put(LoopId::FIRST, event),
            }
        }
        // The first loop comes first, because it has the messages for peers.
        for (mailboxes, mut positions) in ports.into_iter().zip(written) {
            while positions != 0 {
                mailboxes[positions.trailing_zeros() as usize].ring();
                positions &= positions - 1;
            }
        }
    }

    pub fn stop_all(&self) {
        for mailbox in self.http.get().into_iter().flatten().chain(&self.own) {
            mailbox.send(LoopMessage::Event(ToNet::Stop));
        }
    }
}
