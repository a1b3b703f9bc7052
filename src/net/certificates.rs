//! The net thread's work for certificates: it closes connections that have lost their right, and reports on the own
//! certificate. Consensus knows nothing about TLS.

use std::io;
use std::net::IpAddr;

use raftkv_api::access::AccessMode;
use raftkv_api::{CloseReason, Outcome, Reply};
use raftkv_clock::unix_ms;
use raftkv_tls::TlsMode;

use crate::event_loop::Net;
use crate::event_loop::connection::{ConnectionRole, OpenConnection};

const LOGIN_WITHOUT_USERS: &str =
    "clients need no certificate, and authentication is not on, which keeps nobody out: run raftkv auth enable";

fn is_unproved(mode: AccessMode, peer: IpAddr, is_encrypted: bool) -> bool {
    mode == AccessMode::On && !is_encrypted && !peer.to_canonical().is_loopback()
}

impl Net {
    pub(crate) fn recheck_certificates(&mut self) {
        for id in self.gate.due_for_check(self.now, || self.connections.ids()) {
            let Some(connection) = self.connections.get(id) else { continue };
            let is_peer = matches!(connection.role, ConnectionRole::Peer(_));
            let unproved = self.why_unproved(connection).filter(|_| is_peer).map(io::Error::other);
            let Some(error) = connection.transport.recheck().err().or(unproved) else { continue };
            self.gate.report(connection.remote, &error);
            match connection.role {
                ConnectionRole::Dialed { peer, .. } => {
                    self.lose_link(peer, CloseReason::Unauthenticated, &error.to_string())
                }
                _ => self.close(id, CloseReason::Unauthenticated),
            }
        }
    }

    /// A peer names the callers of its requests. So while authentication is on, a peer on another machine needs its certificate.
    pub(crate) fn why_unproved(&self, peer: &OpenConnection) -> Option<String> {
        is_unproved(self.served.access_mode(), peer.remote.ip(), peer.transport.is_encrypted()).then(|| {
            "authentication is on, so a node on another machine must connect by TLS; start all nodes with --certs"
                .to_string()
        })
    }

    /// A link falls back to plain TCP after any failure of TLS. Required TLS would then split the cluster.
    fn about_optional_mode(&self) -> String {
        let plain = self.roster.get().plain_links.first().copied();
        let next = plain.map_or("restart it without --tls-mode when all clients use TLS".to_string(), |peer| {
            format!("its link to node {peer} has no TLS yet, so check the certificates of both")
        });
        format!("TLS is optional, which keeps nobody out: {next}")
    }

    pub(crate) fn add_certificate_facts(&self, reply: &mut Reply) {
        let Some(tls) = &self.gate.tls else { return };
        match &mut reply.result {
            Ok(Outcome::Status(status)) if status.id == self.me.id => {
                status.problems.extend(tls.certificates.problems());
                status.problems.extend((tls.mode == TlsMode::Optional).then(|| self.about_optional_mode()));
                let is_open = tls.mode == TlsMode::Login && self.served.access_mode() != AccessMode::On;
                status.problems.extend(is_open.then(|| LOGIN_WITHOUT_USERS.to_string()));
            }
            Ok(Outcome::Storage(stored)) => stored.certificate_expires_ms = Some(unix_ms(tls.certificates.expires())),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_authentication_a_peer_on_another_machine_needs_tls() {
        let [remote, local] = ["192.0.2.1", "::ffff:127.0.0.1"].map(|text| text.parse().unwrap());
        assert!(is_unproved(AccessMode::On, remote, false));
        assert!(!is_unproved(AccessMode::On, remote, true) && !is_unproved(AccessMode::On, local, false));
        assert!(!is_unproved(AccessMode::Trial, remote, false));
    }
}
