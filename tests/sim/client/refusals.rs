//! The refusals whose reason lies outside the model of the store.

use raftkv_health::{Problem, QuotaUse};

use crate::checkers::refusals::Refused;
use crate::prelude::*;

/// Whether the state of the cluster is the reason for this error. The model must explain all other errors.
pub fn is_about_cluster(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(code, NoLeader | NotLeader | Busy | Timeout | NoSpace | ShuttingDown | UpgradeNeeded)
}

fn only_deletes(request: &Request) -> bool {
    let is_delete = |operation: &Operation| matches!(operation, Operation::Delete { .. });
    match request.unnumbered() {
        Request::Write(operation) => is_delete(operation),
        Request::Writes(operations) => operations.iter().all(is_delete),
        Request::Transaction(transaction) => transaction.lone_range_delete().is_some(),
        Request::Lease(command) => matches!(command, LeaseCommand::End(_)),
        _ => false,
    }
}

impl World {
    /// Like [`is_about_cluster`], for a client with a certificate. A node that lags does not know the user of that certificate.
    pub fn is_about_cluster_with_certificate(&self, code: ErrorCode) -> bool {
        is_about_cluster(code) || (code == ErrorCode::LoginRequired && self.plan.has(Feature::Users))
    }

    pub fn on_no_space(&mut self, request: &Request, asked_at: Time) -> Verdict {
        self.sample_full_disks();
        if !self.checks.refusals.has_full_disk(asked_at) {
            self.count_reached_limits();
        }
        let refused = if only_deletes(request) { Refused::Delete } else { Refused::OtherWrite };
        self.checks.refusals.on_no_space(refused, asked_at)
    }

    /// The leader's problems tell which limit has refused a write.
    fn count_reached_limits(&mut self) {
        for leader in self.nodes.iter().filter(|node| node.leads()).filter_map(Node::replica) {
            for problem in leader.known_problems() {
                match problem {
                    Problem::QuotaNearlyFull(QuotaUse::Quota { .. }) => self.tally.count(Fault::EtcdQuotaReached),
                    Problem::QuotaNearlyFull(_) | Problem::DataNearLimit { .. } => self.tally.count(Fault::StoreFull),
                    _ => {}
                }
            }
        }
    }
}
