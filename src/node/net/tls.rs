//! The TLS policy of one port: which connections it accepts, and when it checks the certificates of open connections
//! again.
//!
//! All event loops of the port share one policy. `connections/transport.rs` runs the handshakes.
//!
//! A connection is *unauthenticated* if it needs a certificate and has not shown it yet. Anybody can open such
//! connections, so each IP address may fill only a limited part of the port with them. This part is the address's
//! *quota*.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{TLS_RELOAD_INTERVAL, WARNING_PAUSE};
use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::users::unverified_peers::UnverifiedPeers;
use raftkv_tls::{Anonymous, Certificates, TlsMode, Trust};

use crate::SplitTls;
use crate::connections::transport::Transport;
use crate::limits::{TLS_RECHECK_INTERVAL, TURN_HANDSHAKES_MAX, UNAUTHENTICATED_SHARES};
use crate::network::Socket;
use crate::port::PortKind;
use crate::warning_limit::WarningLimit;

/// The TLS settings of a port, or of one of its listeners.
#[derive(Clone, Debug)]
pub struct NodeTls {
    pub certificates: Certificates,
    pub mode: TlsMode,
}

/// Each loop of a port has a clone of one policy. The clones share their counts and their limits on warnings.
#[derive(Clone, Default)]
pub struct TlsPolicy {
    tls: Option<NodeTls>,
    split: Option<Arc<SplitTls>>,
    unauthenticated: UnauthenticatedCounts,
    warnings: Arc<Mutex<WarningLimit>>,
    secret_warnings: Arc<Mutex<WarningLimit>>,
}

impl TlsPolicy {
    pub fn new(tls: Option<NodeTls>) -> TlsPolicy {
        TlsPolicy { tls, ..TlsPolicy::default() }
    }

    /// Returns the policy for one listener of the port. All these policies share the counts of unauthenticated
    /// connections, so an address has one quota for all listeners together.
    pub fn for_listener(&self, tls: Option<NodeTls>) -> TlsPolicy {
        TlsPolicy { tls, ..self.clone() }
    }

    /// The TLS settings, or `None` if the node has no certificates.
    #[inline]
    pub fn settings(&self) -> Option<&NodeTls> {
        self.tls.as_ref()
    }

    /// Replaces the settings of the node's own port with separate rules for peers and clients, if there are any.
    pub fn with_split(self, split: Option<SplitTls>) -> TlsPolicy {
        let Some(split) = split else { return self };
        TlsPolicy { tls: split.peers.clone().or(split.clients.clone()), split: Some(Arc::new(split)), ..self }
    }

    pub fn split(&self) -> Option<&SplitTls> {
        self.split.as_deref()
    }

    /// Returns the certificates of the port. If peers and clients have separate certificates, the peers' certificates
    /// come first.
    fn certificates(&self) -> impl Iterator<Item = &Certificates> {
        let second = self.split().filter(|split| split.peers.is_some()).and_then(|split| split.clients.as_ref());
        self.tls.iter().chain(second).map(|tls| &tls.certificates)
    }

    /// A peer's *hello* (its first message) may name another cluster. Returns whether the node may trust such a hello
    /// on this connection. While a cluster changes to TLS, anybody can send an unencrypted hello. So if the port has
    /// TLS for peers, the node trusts only an encrypted hello.
    pub fn is_credible(&self, transport: &Transport) -> bool {
        transport.is_encrypted() || self.split().map_or(self.tls.is_none(), |split| split.peers.is_none())
    }

    /// Wraps an accepted socket in the TLS rules of the port. Fails with `QuotaExceeded` if the remote address has too
    /// many unauthenticated connections.
    pub fn admit(
        &self,
        socket: Socket,
        remote: SocketAddr,
        kind: PortKind,
        connections_max: usize,
    ) -> io::Result<Transport> {
        let take_slot = || self.take_slot(remote.ip(), connections_max).inspect_err(|error| self.report(remote, error));
        if let Some(split) = &self.split {
            return split.admit(socket, take_slot);
        }
        let Some(tls) = self.tls.clone() else { return Ok(Transport::plain(socket)) };
        let slot = (tls.mode != TlsMode::Optional).then(take_slot).transpose()?;
        let anonymous = if tls.mode == TlsMode::Login || kind == PortKind::Multiplexed {
            Anonymous::Admitted
        } else {
            Anonymous::Refused
        };
        Ok(Transport::undecided(socket, Some(tls), None, anonymous, slot))
    }

    /// The message for an unauthenticated client of the node's own port.
    pub fn refuse_client(&self, remote: SocketAddr, transport: &Transport) -> String {
        let Some(split) = &self.split else {
            return "this node requires TLS; name the folder of your own certificate with --certs DIR. With --tls-mode \
                    login, a node needs only ca.pem in that folder"
                .to_string();
        };
        let why = transport.refusal().map_or_else(|| split.why_refused(transport.socket.local_ip()), str::to_string);
        self.report(remote, &io::Error::other(why.as_str()));
        why
    }

    /// The rule for a peer without a certificate.
    pub fn unverified_peers(&self) -> UnverifiedPeers {
        self.split().map(|split| split.unverified_peers).unwrap_or_default()
    }

    /// Counts an unauthenticated connection against the quota of its address.
    fn take_slot(&self, address: IpAddr, connections_max: usize) -> io::Result<UnauthenticatedSlot> {
        let source = match address.to_canonical() {
            // One machine can use all addresses of its IPv6 network, so the first 64 bits count as one address.
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
            address => address,
        };
        let mut counts = self.unauthenticated.lock();
        let count = counts.get(&source).copied().unwrap_or(0);
        // A pool or a proxy opens many connections at once. That does no harm while the port has capacity, so the quota
        // applies only to a crowded port.
        let is_crowded = || counts.values().sum::<usize>() >= connections_max / 2;
        if count >= connections_max.div_ceil(UNAUTHENTICATED_SHARES)
            && is_crowded()
            && !mutant(Guard::UnauthenticatedShare)
        {
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                format!("its address has {count} connections that have shown no certificate"),
            ));
        }
        counts.insert(source, count + 1);
        Ok(UnauthenticatedSlot { source, counts: self.unauthenticated.clone() })
    }

    /// Logs why a connection is refused, unless such a warning was logged recently.
    pub fn report(&self, remote: SocketAddr, why: &io::Error) {
        if self.warnings.lock().allows(raftkv_clock::instant()) {
            log::warn!("net: {remote} is refused: {why} (logged at most every {} s)", WARNING_PAUSE.as_secs());
        }
    }

    /// Checks the certificate of an open connection again. The error says why the caller must close the connection.
    ///
    /// A connection keeps the certificate of its handshake, which the other side has usually renewed long ago. So an expiry is no
    /// fault here. Without a renewal, the next handshake fails, and logs the expiry.
    pub fn recheck(&self, remote: SocketAddr, transport: &Transport) -> Result<(), String> {
        transport.recheck().map_err(|error| {
            if raftkv_tls::is_expiry(&error) {
                return "the connection needs a new TLS handshake with the current certificates".to_string();
            }
            self.report(remote, &error);
            error.to_string()
        })
    }

    /// Call this when a password or a token has arrived from `remote`. Logs a warning if others on the network could
    /// have read the secret.
    #[cold]
    pub fn note_secret(&self, remote: SocketAddr, transport: &Transport) {
        let is_protected = transport.is_encrypted() || remote.ip().to_canonical().is_loopback();
        if !is_protected && self.secret_warnings.lock().allows(raftkv_clock::instant()) {
            log::warn!(
                "net: {remote} has sent a password or a token without TLS; see raftkv manual security#tls-and-certificates \
                 (logged at most every {} s)",
                WARNING_PAUSE.as_secs()
            );
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl TlsPolicy {
    /// The unauthenticated connections at all loops of the port.
    pub fn unauthenticated_count(&self) -> usize {
        let counts = self.unauthenticated.lock();
        assert!(counts.values().all(|count| *count > 0), "an address stays without a connection: {counts:?}");
        counts.values().sum()
    }
}

/// The number of unauthenticated connections from each address. Only the loops of the port take this lock.
type UnauthenticatedCounts = Arc<Mutex<BTreeMap<IpAddr, usize>>>;

/// Counts one connection against the quota of its address. Dropping the slot removes the connection from the count.
#[derive(Debug)]
pub struct UnauthenticatedSlot {
    source: IpAddr,
    counts: UnauthenticatedCounts,
}

impl Drop for UnauthenticatedSlot {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        if let Some(count @ 2..) = counts.remove(&self.source) {
            counts.insert(self.source, count - 1);
        }
    }
}

/// Schedules the checks of one loop's open connections against reloaded certificates.
#[derive(Default)]
pub struct CertificateChecks {
    /// The version of the certificate files at the last check of all connections, and the time of that check.
    checked: Option<(Vec<Arc<Trust>>, Instant)>,
    unchecked: Vec<ConnectionId>,
}

impl CertificateChecks {
    pub fn check_soon(&mut self, id: ConnectionId) {
        self.unchecked.push(id);
    }

    /// Returns the few connections that the loop must pass to [`Transport::recheck`] now. A new pass over all
    /// connections begins after a reload of the certificates, or after `TLS_RECHECK_INTERVAL`. `open` lists the
    /// connections for that pass.
    pub fn due_for_check(
        &mut self,
        tls: &TlsPolicy,
        now: Instant,
        open: impl FnOnce() -> Vec<ConnectionId>,
    ) -> Vec<ConnectionId> {
        let trusts = || tls.certificates().map(Certificates::trust);
        let is_unchanged = |with: &[Arc<Trust>]| trusts().zip(with).all(|(trust, with)| Arc::ptr_eq(with, &trust));
        let is_current =
            self.checked.as_ref().is_some_and(|(with, at)| is_unchanged(with) && now < *at + TLS_RECHECK_INTERVAL);
        if !is_current && self.unchecked.is_empty() && !mutant(Guard::OpenConnectionsRechecked) {
            self.checked = Some((trusts().collect(), now));
            self.unchecked = open();
        }
        self.unchecked.drain(self.unchecked.len().saturating_sub(TURN_HANDSHAKES_MAX)..).collect()
    }

    /// The time at which a loop with TLS must wake up at the latest. No event reports a reload of the certificates, so
    /// the loop must check periodically.
    pub fn deadline(&self, now: Instant) -> Instant {
        if self.unchecked.is_empty() { now + TLS_RELOAD_INTERVAL } else { now }
    }
}
