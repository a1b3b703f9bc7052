//! Passes the dispatcher's requests to consensus, and the answers of consensus back to the dispatcher.
//!
//! On the way out, the meter timestamps each request, and the watch engine takes the polls. On the way back, the meter
//! notes each answer. The event loop calls this code after it has read from clients, and for each answer in its inbox.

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
    /// Admits the waiting requests that fit now, and delivers all outgoing events, including the requests that several
    /// connections share.
    #[inline]
    pub fn end_batch(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        self.dispatcher.admit_waiting(self.clock, &mut TableRecipients { table, ready: Moment::ZERO });
        self.dispatcher.end_batch();
        if self.dispatcher.has_outgoing() {
            self.deliver(table, consensus);
        }
    }

    /// Passes the dispatcher's outgoing events on. Returns whether the meter has answered a request itself, as it does
    /// for latencies and traces.
    #[inline(never)]
    pub(super) fn deliver(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) -> bool {
        let now = table.now();
        // The dispatcher is borrowed during the loop, so it gets these answers afterwards.
        let mut own_replies = Vec::new();
        self.meter.begin_batch();
        for mut outgoing in self.dispatcher.take_outgoing() {
            if let Outgoing::Event {
                event: FromNet::Request { origin, request, handed_on, .. },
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
                if let Some(reply) = self.meter.try_answer(origin, request, connection.as_deref_mut()) {
                    own_replies.push((*origin, reply));
                    continue;
                }
                *handed_on = self.meter.on_request(origin, request, connection, *queued_at, now);
            }
            self.watches.pass_on(now, outgoing, consensus);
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

    /// Takes an answer from consensus or the watch engine. `ready` is the time at which consensus had the answer, or
    /// zero.
    pub fn on_reply(&mut self, table: &mut ConnectionTable, origin: Origin, reply: Reply, ready: Moment) {
        // Some answers are meant for the watch engine, which then answers the client itself.
        if self.watches.takes_reply(&origin, &reply) {
            return;
        }
        self.meter.on_reply(table, &self.dispatcher, &origin, &reply, ready);
        // A large answer for an ordered connection must count against the buffer budget at once.
        match origin.address.connection().map(|_| reply_cost_bytes(&reply)) {
            Some(bytes @ COUNTED_AT_ONCE_BYTES..) => self.pass_or_postpone(table, origin, reply, bytes, ready),
            _ => self.pass_reply(table, &origin, reply, ready),
        }
    }

    pub(super) fn pass_reply(&mut self, table: &mut ConnectionTable, origin: &Origin, reply: Reply, ready: Moment) {
        self.dispatcher.on_reply(origin, reply, &mut TableRecipients { table, ready });
    }
}
