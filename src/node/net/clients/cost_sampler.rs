//! Estimates each client's share of an event loop's work, for the node's report of the busiest clients.
//!
//! The loop measures its work as a *cost* in bytes. The sampler works like a profiler: it takes a sample after about
//! every 32 KiB of cost. Each sample charges 32 KiB to the client that the loop is serving. The sampler keeps no state
//! per connection, so many short connections count like one long connection.
//!
//! The gaps between samples are random. The loop serves its clients in a fixed rhythm, and a fixed gap could always hit
//! the same client.
//!
//! Some samples also look for the client's *activity*: its protocol and its present request. The path of a request notes nothing
//! for that purpose. The sampler only reads the traces that the request has left anyway, and may find none.

use raftkv_base::Random;
use raftkv_interthread::client_shares::{ClientActivity, SeenActivity};
use raftkv_interthread::events::ConnectionId;
use raftkv_metrics::slow::RequestSummary;

use crate::OrderedClient;
use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};

/// The mean gap between two samples. Each sample charges this cost.
const SAMPLE_BYTES: u64 = 32 * 1024;
/// The sampled cost between two looks for an activity. A look may search all requests in flight.
const ACTIVITY_GAP_BYTES: u64 = 8 * SAMPLE_BYTES;

/// The work that the loop has just done for a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SampledWork {
    /// The loop's buffer for reads still holds the connection's last input.
    Reading,
    Other,
}

#[derive(Debug)]
pub struct CostSampler {
    /// The cost that is left until the next sample.
    until_sample_bytes: i64,
    random: Random,
    /// The sampled cost since the last look for an activity.
    since_activity_bytes: u64,
}

impl CostSampler {
    pub fn new(seed: u64) -> CostSampler {
        CostSampler { until_sample_bytes: SAMPLE_BYTES as i64, random: Random::new(seed), since_activity_bytes: 0 }
    }

    /// Counts `cost_bytes` of work. Returns the cost to charge to the client, or `None` if no sample is due yet.
    #[inline]
    fn spend(&mut self, cost_bytes: usize) -> Option<u64> {
        self.until_sample_bytes -= cost_bytes as i64;
        (self.until_sample_bytes < 0).then(|| self.take_samples())
    }

    #[cold]
    fn take_samples(&mut self) -> u64 {
        let mut sampled_bytes = 0;
        while self.until_sample_bytes < 0 {
            self.until_sample_bytes += (SAMPLE_BYTES / 2 + self.random.below(SAMPLE_BYTES)) as i64;
            sampled_bytes += SAMPLE_BYTES;
        }
        sampled_bytes
    }

    /// Returns the cost for which the activity of this sample stands, or `None` if no look is due.
    fn take_activity_weight(&mut self, cost_bytes: u64) -> Option<u64> {
        self.since_activity_bytes += cost_bytes;
        (self.since_activity_bytes >= ACTIVITY_GAP_BYTES).then(|| std::mem::take(&mut self.since_activity_bytes))
    }
}

impl Clients {
    /// Counts the work that was just done for this connection. `spent_before` is the value of
    /// `self.budget.spent_bytes()` before that work.
    #[inline]
    pub(super) fn count_cost(
        &mut self,
        table: &ConnectionTable,
        id: ConnectionId,
        spent_before: usize,
        work: SampledWork,
    ) {
        if let Some(cost_bytes) = self.sampler.spend(self.budget.spent_bytes() - spent_before) {
            self.add_sample(table, id, cost_bytes, work);
        }
    }

    #[cold]
    fn add_sample(&mut self, table: &ConnectionTable, id: ConnectionId, cost_bytes: u64, work: SampledWork) {
        // Another node's connection looks like a client until the loop has read its first message. After that message,
        // the connection's role is `Introduced`. The sampler must not charge a client for reading that message.
        if let Some(connection) = table.get(id)
            && !matches!(connection.role, ConnectionRole::Introduced { .. })
        {
            let seen = self.sampler.take_activity_weight(cost_bytes).and_then(|weight_bytes| {
                Some(SeenActivity { activity: self.find_activity(connection, work)?, weight_bytes })
            });
            self.dispatcher.shared().client_shares.add((self.clock)(), connection.requester(), cost_bytes, seen);
        }
    }

    /// `None`: the connection speaks no protocol yet, or no longer.
    #[inline(never)]
    fn find_activity(&self, connection: &OpenConnection, work: SampledWork) -> Option<ClientActivity> {
        let last_input = (work == SampledWork::Reading).then_some(&self.chunk[..]);
        let mut activity = match &connection.role {
            ConnectionRole::Ordered(client) => ordered_activity(client, last_input)?,
            ConnectionRole::Multiplexed(client) => client.activity(last_input),
            _ => return None,
        };
        activity.request = activity.request.or_else(|| self.meter.timed_command(connection));
        Some(activity)
    }
}

/// Finds the requests that the loop does not time: simple gets, watches, and requests that have not left the connection yet.
fn ordered_activity(client: &OrderedClient, last_input: Option<&[u8]>) -> Option<ClientActivity> {
    let pipeline = &client.pipeline;
    let request = if last_input.is_some_and(|input| pipeline.protocol.is_simple_get(input)) {
        Some("get")
    } else if pipeline.protocol.is_watching() || client.waiting_poll().is_some() {
        Some("watch")
    } else {
        pipeline.requests.oldest_undispatched().and_then(RequestSummary::from_request).map(|summary| summary.command)
    };
    Some(ClientActivity { protocol: pipeline.protocol.name()?, request })
}

#[cfg(any(test, feature = "mutants"))]
impl CostSampler {
    pub fn check_invariants(&self) {
        assert!(
            self.until_sample_bytes >= 0 && self.since_activity_bytes < ACTIVITY_GAP_BYTES,
            "a sample is overdue: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_in_a_fixed_rhythm_are_charged_their_own_costs() {
        const ROUNDS: u64 = 20_000;
        let costs = [SAMPLE_BYTES / 8, SAMPLE_BYTES / 8 * 7, SAMPLE_BYTES * 3];
        let mut sampler = CostSampler::new(1);
        let mut charged = [0; 3];
        for _ in 0..ROUNDS {
            for (sum, cost) in charged.iter_mut().zip(costs) {
                *sum += sampler.spend(cost as usize).unwrap_or(0);
            }
        }
        for (sum, cost) in charged.into_iter().zip(costs) {
            assert!((sum / ROUNDS).abs_diff(cost) < cost / 10, "{charged:?}");
        }
    }
}
