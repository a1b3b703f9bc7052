//! Asserts that the dispatcher's counts agree with the connections, and with the requests in flight. Only the unit tests and the
//! simulator compile this file.
//!
//! A released request has exactly one owner: its connection's queue for the scheduler, its list of held reads, or [`SentRequests`].

use std::collections::BTreeMap;

use raftkv_interthread::events::{ConnectionId, Origin, ReplyAddress};

use super::waiting::QueuedWork;
use super::{Dispatcher, HeldReads};
use crate::PendingRequest;
use crate::connections::ConnectionTable;
use crate::connections::connection::ConnectionRole;

/// The requests that have left the dispatcher, and have no reply yet. The loop needs no such list, because each reply brings its
/// charges back. Only a recount needs the list.
#[derive(Debug, Default)]
pub struct SentRequests(BTreeMap<(ReplyAddress, u64), Origin>);

impl SentRequests {
    pub fn on_request(&mut self, origin: &Origin) {
        let earlier = self.0.insert((origin.address, origin.sequence), *origin);
        raftkv_base::assert_rule!(earlier.is_none(), "a request leaves twice: {origin:?}");
    }

    pub fn on_reply(&mut self, origin: &Origin) {
        let request = self.0.remove(&(origin.address, origin.sequence));
        raftkv_base::assert_rule!(request.is_some(), "a reply belongs to no open request: {origin:?}");
    }

    pub fn origins(&self) -> impl Iterator<Item = &Origin> + Clone {
        self.0.values()
    }
}

impl Dispatcher {
    /// Call this between two turns of a loop that is not stopping.
    pub(crate) fn check_invariants(&self, table: &ConnectionTable, sent: &SentRequests) {
        assert!(
            !self.has_stopped && !self.serves_page,
            "stopped: {}, serves a page: {}",
            self.has_stopped,
            self.serves_page
        );
        for (id, client) in table.ordered_clients() {
            client.check_invariants(self.loop_id, id);
        }
        self.admission.check_invariants();
        self.outgoing.check_invariants();
        self.scheduler.check_invariants(sent.origins().map(|origin| origin.charge));
        self.waiting.check_invariants(table.ordered_clients().map(|(_, client)| &client.queue), &self.scheduler);
        let confirmations = sent.origins().filter(|origin| matches!(origin.address, ReplyAddress::Confirmation(_)));
        self.rounds.check_invariants(confirmations.map(|origin| origin.sequence));
        self.check_calls(table, sent);
        self.check_fair_queues(table);
        self.check_rounds(table);
        self.check_owners(table, sent);
        self.check_admitted(table, sent);
    }

    /// Whether a call of this multiplexed connection is in a fair queue, or in consensus.
    pub(crate) fn owes_reply_to(&self, id: ConnectionId) -> bool {
        self.waiting.has_calls(id) || self.pending_calls.has_calls(id)
    }

    fn check_calls(&self, table: &ConnectionTable, sent: &SentRequests) {
        let is_open =
            |id| table.get(id).is_some_and(|connection| matches!(connection.role, ConnectionRole::Multiplexed(_)));
        let mut sent_count = 0;
        for origin in sent.origins() {
            if let ReplyAddress::Multiplexed(_, handle) = origin.address {
                assert_eq!(
                    self.pending_calls.calls(handle).map(<[_]>::len),
                    Some(origin.requests.into()),
                    "the calls of {origin:?}"
                );
                sent_count += 1;
            }
        }
        self.pending_calls.check_invariants(sent_count, is_open);
        for id in self.certificate_users.keys() {
            assert!(is_open(*id), "the closed connection {id:?} keeps the user of its certificate");
        }
    }

    fn check_fair_queues(&self, table: &ConnectionTable) {
        let mut entries = 0;
        for waiter in self.scheduler.waiters() {
            if let QueuedWork::Ordered { id, requests } = *waiter {
                let queued = table.ordered_client(id).map_or(0, |client| client.queue.pending().len());
                assert!(
                    (1..=queued).contains(&requests),
                    "the fair queue has {requests} requests of {id:?}, which has {queued}"
                );
                entries += 1;
            }
        }
        let waiting_clients = table.ordered_clients().filter(|(_, client)| !client.queue.is_empty()).count();
        assert_eq!(entries, waiting_clients, "the ordered connections in the fair queues");
        // A request that fits its window needs another turn at once, because no reply may come to wake the loop.
        if let Some(class) = self.scheduler.admissible_class() {
            assert!(self.has_suspended_requests(), "{class:?} wait although their window has capacity");
        }
        let gauge = self.counters.waiting_requests.load(std::sync::atomic::Ordering::Relaxed);
        assert!(
            gauge == self.waiting.count() || self.scheduler.needs_tick(),
            "the gauge stays at {gauge} waiting requests"
        );
    }

    fn check_rounds(&self, table: &ConnectionTable) {
        let mut in_rounds = BTreeMap::<_, Vec<_>>::new();
        for held in self.rounds.held() {
            if let HeldReads::Ordered(id, input) = held {
                in_rounds.entry(*id).or_default().push(*input);
            }
        }
        for (id, client) in table.ordered_clients() {
            client.check_confirmation(in_rounds.get(&id).map_or(&[], Vec::as_slice));
        }
    }

    /// Asserts that each dispatched slot of an open connection has one request that will bring its reply.
    fn check_owners(&self, table: &ConnectionTable, sent: &SentRequests) {
        let kept = table.ordered_clients().flat_map(|(id, client)| {
            client.queue.pending().chain(&client.held_reads).map(move |pending| (id, pending.sequence))
        });
        let left = sent.origins().filter_map(|origin| Some((origin.address.connection()?, origin.sequence)));
        let mut owned = 0;
        for (id, sequence) in kept.chain(left) {
            if let Some(client) = table.ordered_client(id) {
                assert!(
                    client.pipeline.requests.is_dispatched(sequence),
                    "no slot of {id:?} waits for its request {sequence}"
                );
                owned += 1;
            }
        }
        let dispatched: usize =
            table.ordered_clients().map(|(_, client)| client.pipeline.requests.dispatched_count()).sum();
        assert_eq!(dispatched, owned, "the slots that wait for a reply");
    }

    fn check_admitted(&self, table: &ConnectionTable, sent: &SentRequests) {
        let admitted = |pending: &PendingRequest| usize::from(pending.admitted);
        let mut requests = 0;
        let mut polls = self.pending_calls.polls();
        for (_, client) in table.ordered_clients() {
            requests += client.pipeline.requests.undispatched()
                + client.queue.pending().chain(&client.held_reads).map(admitted).sum::<usize>();
            polls += usize::from(client.waiting_poll().is_some());
        }
        requests += self.rounds.held().count();
        for origin in sent.origins() {
            requests += match origin.address {
                ReplyAddress::Connection(..) => usize::from(origin.admitted),
                ReplyAddress::Multiplexed(..) => usize::from(origin.requests),
                ReplyAddress::Confirmation(_) => 0,
            };
        }
        assert_eq!(self.admission.requests(), requests, "the requests in progress");
        assert_eq!(self.admission.waiting_polls(), polls, "the waiting polls");
    }

    /// Panics if a client has left any state behind. These parts may differ from a fresh dispatcher:
    ///
    /// - the cache of users
    /// - the sizes and measurements of the admission windows
    /// - the debts in the fair queues, and the work that no connection was charged for yet
    /// - the margin of the loop's claim on the port's limit on requests
    /// - the number of the next read round
    pub(crate) fn check_idle(&self) {
        assert_eq!(self.admission.requests(), 0, "the requests of an idle loop");
        assert!(self.is_drained(), "an idle loop has charges, or {} waiting requests", self.waiting.count());
        assert!(!self.scheduler.needs_tick(), "the scheduler of an idle loop needs a tick");
        assert_eq!(self.admission.memory_pressure(), crate::MemoryPressure::Low, "the memory pressure of an idle loop");
    }
}
