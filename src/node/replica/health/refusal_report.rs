//! Reports the refusals at each [`CapacityLimit`] in the log and in the status. Pure.

use std::time::Duration;

use raftkv_api::CapacityLimit;
use raftkv_base::limits::WARNING_PAUSE;
use raftkv_base::{Moment, NodeOption, OptionNames, counted};
use raftkv_interthread::counters::RefusalCounts;

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::node::replica::refusal_report";

/// The status shows a limit for this time after its last warning.
const SHOWN_FOR: Duration = Duration::from_secs(120);

/// For each limit, the time of the last warning, and the total then.
#[derive(Debug, Default)]
pub struct RefusalReport([Option<(Moment, u64)>; CapacityLimit::ALL.len()]);

impl RefusalReport {
    pub fn warn(&mut self, now: Moment, counts: &RefusalCounts, names: OptionNames) {
        for (limit, last) in CapacityLimit::ALL.into_iter().zip(&mut self.0) {
            let total = counts.total(limit);
            if total > 0 && last.is_none_or(|(at, warned)| total > warned && now.since(at) >= WARNING_PAUSE) {
                *last = Some((now, total));
                log::warn!(target: LOG_TARGET, "{}", sentence(limit, total, names));
            }
        }
    }

    pub fn problems(&self, now: Moment, counts: &RefusalCounts) -> impl Iterator<Item = String> {
        CapacityLimit::ALL.into_iter().zip(self.0).filter_map(move |(limit, last)| {
            let total = counts.total(limit);
            let is_recent = total > 0 && last.is_none_or(|(at, warned)| total > warned || now.since(at) < SHOWN_FOR);
            is_recent.then(|| sentence(limit, total, OptionNames::OF_NODE))
        })
    }
}

fn sentence(limit: CapacityLimit, total: u64, names: OptionNames) -> String {
    let raise = |option| format!("raise {} and the limit on open files", names.of(option));
    let more_connections = raise(NodeOption::ConnectionsMax);
    let more_of_http = raise(NodeOption::HttpConnectionsMax);
    let (subject, way_out) = match limit {
        CapacityLimit::Connections => ("connections", more_connections.as_str()),
        CapacityLimit::HttpConnections => ("connections of the HTTP port", more_of_http.as_str()),
        CapacityLimit::HttpWatches => ("connections with watches at the HTTP port", more_of_http.as_str()),
        CapacityLimit::Address => ("connections of one address before their handshake", "the log names the address"),
        CapacityLimit::OpenFiles => ("open files", "raise it (ulimit -n)"),
        CapacityLimit::Buffers => ("buffers", "find the clients that send much, or don't read their answers"),
        CapacityLimit::Requests => ("requests in progress", "send fewer at once, or use more nodes"),
        CapacityLimit::Watches => ("watches", "spread them over more connections and nodes"),
        CapacityLimit::Queues => ("queued requests", "send fewer at once; raftkv slow names the bottleneck"),
        CapacityLimit::Logins => ("waiting passwords", "let programs log in with tokens or certificates"),
        CapacityLimit::UserRate => ("the rate of a user", "raftkv user list shows the rates"),
    };
    let times = counted(total, "time", "times");
    format!("{} {subject}, {times} since its start: {way_out}", CapacityLimit::PROBLEM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_a_problem_at_once_and_only_for_a_time() {
        let (mut report, counts, mut now) = (RefusalReport::default(), RefusalCounts::default(), Moment::ZERO);
        for limit in CapacityLimit::ALL.repeat(2) {
            assert_eq!(report.problems(now, &counts).count(), 0);
            counts.count(limit);
            assert_eq!(report.problems(now, &counts).count(), 1);
            report.warn(now, &counts, OptionNames::OF_NODE);
            assert_eq!(report.problems(now + WARNING_PAUSE, &counts).count(), 1);
            now = now + SHOWN_FOR;
        }
    }
}
