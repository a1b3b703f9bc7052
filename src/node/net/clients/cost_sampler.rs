//! Estimates each client's share of an event loop's work, for the node's report of the busiest clients.
//!
//! The loop measures its work as a *cost* in bytes. The sampler works like a profiler: it takes a sample after about
//! every 32 KiB of cost. Each sample charges 32 KiB to the client that the loop is serving. The sampler keeps no state
//! per connection, so many short connections count like one long connection.
//!
//! The gaps between samples are random. The loop serves its clients in a fixed rhythm, and a fixed gap could always hit
//! the same client.

use raftkv_base::Random;
use raftkv_interthread::events::ConnectionId;

use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::connection::ConnectionRole;

/// The mean gap between two samples. Each sample charges this cost.
const SAMPLE_BYTES: u64 = 32 * 1024;

#[derive(Debug)]
pub struct CostSampler {
    /// The cost that is left until the next sample.
    until_sample_bytes: i64,
    random: Random,
}

impl CostSampler {
    pub fn new(seed: u64) -> CostSampler {
        CostSampler { until_sample_bytes: SAMPLE_BYTES as i64, random: Random::new(seed) }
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
}

impl Clients {
    /// Counts the work that was just done for this connection. `spent_before` is the value of
    /// `self.budget.spent_bytes()` before that work.
    #[inline]
    pub(super) fn count_cost(&mut self, table: &ConnectionTable, id: ConnectionId, spent_before: usize) {
        if let Some(cost_bytes) = self.sampler.spend(self.budget.spent_bytes() - spent_before) {
            self.add_sample(table, id, cost_bytes);
        }
    }

    #[cold]
    fn add_sample(&self, table: &ConnectionTable, id: ConnectionId, cost_bytes: u64) {
        // Another node's connection looks like a client until the loop has read its first message. After that message,
        // the connection's role is `Introduced`. The sampler must not charge a client for reading that message.
        if let Some(connection) = table.get(id)
            && !matches!(connection.role, ConnectionRole::Introduced { .. })
        {
            self.dispatcher.shared().client_shares.add((self.clock)(), connection.requester(), cost_bytes);
        }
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
