//! Builds the answer to a status request.

use raftkv_api::{PeerStatus, Status};
use raftkv_base::Moment;

use crate::Replica;
use crate::writes::StateSummary;

impl Replica {
    pub fn status(&self, now: Moment) -> Status {
        let view = self.raft.view();
        let progress = self.raft.progress();
        let peers = self.peers.iter().map(|(id, peer)| {
            let progress = progress.get(id);
            let silent = self.silence_of(*id, now).map(|silence| format!("silent for {:.1} s", silence.as_secs_f64()));
            PeerStatus {
                id: *id,
                address: peer.address.clone(),
                down_because: silent.unwrap_or_else(|| peer.missing_because().to_string()),
                matched: progress.map(|progress| progress.matched),
                counted: progress.is_none_or(|progress| progress.counted),
            }
        });
        let StateSummary { revision, keys, digest } =
            if self.unsettled.is_some() { self.settled } else { StateSummary::of(self.served.store().view()) };
        Status {
            id: self.id,
            cluster: match self.cluster {
                Some(cluster) => format!("{} {cluster}", self.cluster_name),
                None => format!("{} {}", self.cluster_name, Status::UNFORMED),
            },
            role: view.role,
            term: view.term,
            leader: self.leader(),
            commit: view.commit,
            applied: self.applied,
            last: view.last,
            revision,
            keys,
            digest,
            peers: peers.collect(),
            problems: self
                .problems(now)
                .into_iter()
                .chain(self.data_problem())
                .chain(self.history_problem())
                .chain(self.incompleteness())
                .chain(self.admission_problem())
                .chain(self.silences(now))
                .chain(self.refusal_report.problems(now, &self.served.refusals))
                .collect(),
            scrub: self.scrub,
            version: raftkv_base::VERSION.to_string(),
            uptime: now.since(self.started),
            holds_lease: now < self.served.until(),
        }
    }
}
