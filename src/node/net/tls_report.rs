//! Reports all certificates of a node: those for its clients, and those for its peers. Runs on each event loop.
//!
//! Consensus answers the requests for the status and the storage, but knows nothing about TLS. So the loops complete these replies.
//! The report is the same at each port, whichever certificates that port uses itself.

use std::sync::Arc;

use raftkv_api::access::AccessMode;
use raftkv_api::{Outcome, Reply};
use raftkv_clock::unix_ms;
use raftkv_health::{Problem, status_sentences};
use raftkv_interthread::SharedState;
use raftkv_tls::{Certificates, TlsMode};

use crate::{NetConfig, NodeTls, SharedRoster};

#[derive(Clone)]
pub struct TlsReport {
    sets: Arc<[NodeTls]>,
}

impl TlsReport {
    pub fn new(config: &NetConfig) -> TlsReport {
        TlsReport { sets: config.all_tls().cloned().collect() }
    }

    fn certificates(&self) -> impl Iterator<Item = &Certificates> {
        self.sets.iter().map(|tls| &tls.certificates)
    }

    /// Adds this node's TLS problems to its own reports, and the first expiry of its certificates.
    #[inline]
    pub fn add_to(&self, reply: &mut Reply, roster: &SharedRoster, shared: &SharedState) {
        if self.sets.is_empty() {
            return;
        }
        match &mut reply.result {
            Ok(Outcome::Status(status)) if Some(status.id) == roster.own() => {
                status.problems.extend(status_sentences(&self.problems(roster, shared)));
            }
            Ok(Outcome::Storage(stored)) => {
                // The report may come from another member.
                let Some(health) = stored.health.as_mut().filter(|health| Some(health.node) == roster.own()) else {
                    return;
                };
                health.problems.extend(self.problems(roster, shared).iter().map(Problem::report));
                stored.certificate_expires_ms = self.certificates().map(Certificates::expires).min().map(unix_ms);
            }
            _ => {}
        }
    }

    #[cold]
    fn problems(&self, roster: &SharedRoster, shared: &SharedState) -> Vec<Problem> {
        let mut problems = Vec::new();
        for certificates in self.certificates() {
            problems.extend(certificates.expiry_problem().map(Problem::CertificateExpires));
            problems.extend(certificates.file_problems().into_iter().map(Problem::CertificateFiles));
        }
        // The other problems are about an unfinished change to TLS. They don't apply if peers and clients have separate rules.
        // The TLS mode then follows from the operator's URLs, and is permanent.
        let Some(tls) = self.sets.first().filter(|tls| tls.certificates.counterpart().is_none()) else {
            return problems;
        };
        if tls.mode == TlsMode::Optional {
            problems.push(Problem::TlsOptional { plain_link: roster.get().plain_links.first().copied() });
        }
        if tls.mode == TlsMode::Login && shared.served.access_mode() != AccessMode::On {
            problems.push(Problem::AuthenticationOff);
        }
        problems
    }
}
