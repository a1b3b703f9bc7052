//! The TLS rules of one port: which connections it takes, and when it checks the open ones again.
//!
//! A *stranger* is a connection that must show a certificate, and has not done so.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use mio::net::TcpStream;
use parking_lot::Mutex;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{
    STRANGER_SHARES, TLS_RECHECK_INTERVAL, TLS_RELOAD_INTERVAL, TURN_HANDSHAKES_MAX, WARNING_PAUSE,
};
use raftkv_shared::events::ConnectionId;
use raftkv_tls::{Anonymous, Certificates, TlsMode, Trust};

use super::socket::Socket;
use super::transport::Transport;
use super::warning_limit::WarningLimit;

/// The TLS settings that all ports of a node share.
#[derive(Clone, Debug)]
pub struct NodeTls {
    pub certificates: Certificates,
    pub mode: TlsMode,
}

/// Only the loops of the port take this lock.
type StrangerCounts = Arc<Mutex<BTreeMap<IpAddr, usize>>>;

/// A place in the share of one address. A drop frees it.
#[derive(Debug)]
pub struct Stranger {
    source: IpAddr,
    counts: StrangerCounts,
}

pub struct Gate {
    pub tls: Option<NodeTls>,
    anonymous: Anonymous,
    connections_max: usize,
    strangers: StrangerCounts,
    /// The files and the time of the last check of all connections.
    checked: Option<(Arc<Trust>, Instant)>,
    unchecked: Vec<ConnectionId>,
    warnings: Arc<Mutex<WarningLimit>>,
    secret_warnings: Arc<Mutex<WarningLimit>>,
}

impl Gate {
    pub fn new(tls: Option<NodeTls>, anonymous: Anonymous, connections_max: usize) -> Gate {
        let (strangers, checked, unchecked, warnings, secret_warnings) = Default::default();
        Gate { tls, anonymous, connections_max, strangers, checked, unchecked, warnings, secret_warnings }
    }

    /// The loops of a port together warn as seldom as one loop does.
    pub fn share_warnings_of(&mut self, first: &Gate) {
        self.warnings = Arc::clone(&first.warnings);
        self.secret_warnings = Arc::clone(&first.secret_warnings);
    }

    /// Fails with `QuotaExceeded` if the address has used up its share.
    pub fn admit(&mut self, stream: TcpStream, remote: SocketAddr) -> io::Result<Transport> {
        let socket = Socket::accepted(stream)?;
        let Some(tls) = self.tls.clone() else { return Ok(Transport::plain(socket)) };
        let stranger = (tls.mode != TlsMode::Optional).then(|| self.stranger(remote.ip())).transpose();
        let stranger = stranger.inspect_err(|error| self.report(remote, error))?;
        let anonymous = if tls.mode == TlsMode::Login { Anonymous::Admitted } else { self.anonymous };
        Ok(Transport::undecided(socket, tls, anonymous, stranger))
    }

    fn stranger(&self, address: IpAddr) -> io::Result<Stranger> {
        let source = match address.to_canonical() {
            // One machine can use all addresses of its network.
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
            address => address,
        };
        let mut counts = self.strangers.lock();
        let count = counts.get(&source).copied().unwrap_or(0);
        // A pool or a proxy opens many connections at once, which does no harm while the port has room.
        let is_crowded = || counts.values().sum::<usize>() >= self.connections_max / 2;
        if count >= self.connections_max.div_ceil(STRANGER_SHARES) && is_crowded() && holds(Guard::StrangerShare) {
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                format!("its address has {count} connections that have shown no certificate"),
            ));
        }
        counts.insert(source, count + 1);
        Ok(Stranger { source, counts: self.strangers.clone() })
    }

    pub fn report(&mut self, remote: SocketAddr, why: &io::Error) {
        if self.warnings.lock().allows(Instant::now()) {
            log::warn!("net: {remote} is refused: {why} (logged at most every {} s)", WARNING_PAUSE.as_secs());
        }
    }

    /// A password or a token has arrived from `remote`. Warns if others on the network could read it.
    #[cold]
    pub fn note_secret(&mut self, remote: SocketAddr, transport: &Transport) {
        let is_protected = transport.is_encrypted() || remote.ip().to_canonical().is_loopback();
        if !is_protected && self.secret_warnings.lock().allows(Instant::now()) {
            log::warn!(
                "net: {remote} has sent a password or a token without TLS; see raftkv manual tls (logged at most every {} s)",
                WARNING_PAUSE.as_secs()
            );
        }
    }

    pub fn check_soon(&mut self, id: ConnectionId) {
        self.unchecked.push(id);
    }

    /// The connections for [`Transport::recheck`] in this turn. `open` lists all connections.
    pub fn due_for_check(&mut self, now: Instant, open: impl FnOnce() -> Vec<ConnectionId>) -> Vec<ConnectionId> {
        let Some(trust) = self.tls.as_ref().map(|tls| tls.certificates.trust()) else { return Vec::new() };
        let is_current = self
            .checked
            .as_ref()
            .is_some_and(|(with, at)| Arc::ptr_eq(with, &trust) && now < *at + TLS_RECHECK_INTERVAL);
        if !is_current && self.unchecked.is_empty() && holds(Guard::OpenConnectionsRechecked) {
            (self.checked, self.unchecked) = (Some((trust, now)), open());
        }
        self.unchecked.drain(self.unchecked.len().saturating_sub(TURN_HANDSHAKES_MAX)..).collect()
    }

    /// The latest time for the next turn.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.tls.as_ref().map(|_| if self.unchecked.is_empty() { now + TLS_RELOAD_INTERVAL } else { now })
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        if let Some(count @ 2..) = counts.remove(&self.source) {
            counts.insert(self.source, count - 1);
        }
    }
}
