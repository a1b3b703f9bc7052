//! Passes the clients' requests from the dispatcher to the consensus thread, and passes the replies back. The
//! dispatcher is the part of an event loop that admits and routes requests.
//!
//! The *meter* (`meter.rs`) records the time of each request and each reply. Requests that wait for changes of keys go
//! to the loop's watch engine instead of consensus. The event loop calls this code after it has read from clients, and
//! for each reply in its inbox.

use raftkv_api::Reply;
use raftkv_base::Moment;
use raftkv_base::limits::COUNTED_AT_ONCE_BYTES;
use raftkv_interthread::events::{Deliver, FromNet, Origin, reply_cost_bytes};

use crate::Outgoing;
use crate::clients::Clients;
use crate::clients::recipients::TableRecipients;
use crate::connections::ConnectionTable;
use crate::pipeline::user::has_secret;

impl Clients {
    /// Ends a batch of requests. Admits as many waiting requests as the limits now allow. Then delivers all outgoing
    /// events. The dispatcher may have combined requests from several connections, and this method delivers those
    /// requests too.
    #[inline]
    pub fn end_batch(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        self.dispatcher.admit_waiting(self.clock, &mut TableRecipients { table, ready: Moment::ZERO });
        self.dispatcher.end_batch();
        if self.dispatcher.has_outgoing() {
            self.deliver(table, consensus);
        }
    }

    /// Passes the dispatcher's outgoing events to consensus or to the watch engine. Requests for latencies and traces
    /// go to the meter instead, which answers them at once. Returns true if the meter has answered such a request.
    #[inline(never)]
    pub(super) fn deliver(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) -> bool {
        let now = table.now();
        // The `for` loop borrows the dispatcher. So collect the meter's replies, and pass them to the dispatcher
        // afterwards.
        let mut own_replies = Vec::new();
        self.meter.begin_batch();
        for mut outgoing in self.dispatcher.take_outgoing() {
            if let Outgoing::RoundJoined { client, origin, read } = outgoing {
                self.meter.on_round_joined(origin, &read, table.get_mut(client), now);
                continue;
            }
            if let Outgoing::Event {
                event: FromNet::Request { origin, request, delivered_at, .. },
                client: Some(id),
                queued_at,
            } = &mut outgoing
            {
                let mut connection = table.get_mut(*id);
                if has_secret(request)
                    && let Some(connection) = &connection
                {
                    self.tls.note_secret(connection.remote, &connection.transport);
                }
                if let Some(reply) = self.meter.try_reply(origin, request, connection.as_deref_mut()) {
                    #[cfg(any(test, feature = "mutants"))]
                    self.sent.on_request(origin);
                    own_replies.push((*origin, reply));
                    continue;
                }
                *delivered_at = self.meter.on_request(origin, request, connection, *queued_at, now);
            }
            #[cfg(any(test, feature = "mutants"))]
            if let Outgoing::Event { event: FromNet::Request { origin, .. }, .. } = &outgoing {
                self.sent.on_request(origin);
            }
            self.watches.dispatch(now, outgoing, consensus);
        }
        if own_replies.is_empty() {
            return false;
        }
        for (origin, reply) in own_replies {
            self.budget.spend(reply_cost_bytes(&reply));
            self.pass_reply(table, &origin, reply, Moment::ZERO);
        }
        true
    }

    /// Takes a reply from consensus or the watch engine. `ready` is the time at which consensus finished the reply.
    /// It is zero if that time was not measured.
    pub fn on_reply(&mut self, table: &mut ConnectionTable, origin: Origin, reply: Reply, ready: Moment) {
        // Some replies are meant for the watch engine, which then answers the client itself.
        if self.watches.takes_reply(&origin, &reply) {
            return;
        }
        self.meter.on_reply(table, &self.dispatcher, &origin, &reply, ready);
        // A large reply must count against the buffer budget at once, because many such replies may arrive together.
        // `connection()` is `None` for the HTTP port, so this rule applies only to the node's own port.
        let of_large_reply = origin.address.connection().filter(|_| reply_cost_bytes(&reply) >= COUNTED_AT_ONCE_BYTES);
        self.pass_reply(table, &origin, reply, ready);
        if let Some(id) = of_large_reply {
            self.recount_memory(table, id);
        }
    }

    pub(super) fn pass_reply(&mut self, table: &mut ConnectionTable, origin: &Origin, reply: Reply, ready: Moment) {
        // A stopping loop refuses requests itself, and their replies may still come.
        #[cfg(any(test, feature = "mutants"))]
        if self.phase == super::LoopPhase::Running {
            self.sent.on_reply(origin);
        }
        self.dispatcher.on_reply(origin, reply, &mut TableRecipients { table, ready });
    }
}
