//! Builds the event loops of a port.
//!
//! The thread that starts the node runs this code, before any loop has its own thread. [`Net::new`] builds the first
//! loop of the node's own port, which serves peers and clients. [`Net::multiplexed`] builds the first loop of the HTTP
//! port. [`Net::add_loops`] then adds further loops to a port, if the operator has asked for them.

use std::io;
use std::sync::Arc;

use raftkv_clock::unix_ms;
use raftkv_interthread::events::{Deliver, KnownMembers, LoopId, PeerCredit};
use raftkv_metrics::NetCounters;
use raftkv_threads::{Spin, Spinner, inbox_with};

use super::WAKER;
use crate::clients::multiplexed::{MultiplexedPort, ProtocolFactory};
use crate::clients::ordered::OrderedPort;
use crate::clients::resp_host::net_host;
use crate::clients::{ClientPort, Clients};
use crate::connections::ConnectionTable;
use crate::event_loop::group::{GroupMember, LoopGroup};
use crate::event_loop::listener::{Listener, Listeners};
use crate::event_loop::saturation::Saturation;
use crate::listening::{ConnectionPool, ListenerSettings, ListeningSocket};
use crate::network::{Acceptor, Network, SystemNetwork};
use crate::peers::Peers;
use crate::port::{PortHandles, PortKind};
use crate::tls::{CertificateChecks, TlsPolicy};
use crate::warning_limit::WarningLimit;
use crate::{BudgetShare, HostParts, LoopRole, Mailbox, Me, Net, NetConfig, SharedRoster};

/// The settings in which the loops of a port differ.
struct LoopSettings {
    id: LoopId,
    me: Me,
    listeners: Vec<Listener>,
    spin: Spin,
    seed: u64,
    counters: Arc<NetCounters>,
    clients: ClientPort,
    peer_credit: PeerCredit,
}

impl Net {
    /// Builds the first loop of the node's own port. The loop passes its events to `consensus`, which must never block.
    pub fn new(
        mut config: NetConfig,
        consensus: Box<dyn Deliver>,
        peer_credit: PeerCredit,
    ) -> io::Result<(Net, Mailbox)> {
        let mut listeners: Vec<Box<dyn Acceptor>> = Vec::new();
        for socket in std::mem::take(&mut config.listeners) {
            listeners.push(Box::new(ListeningSocket::tcp(socket)?));
        }
        Net::on(Arc::new(SystemNetwork), config, listeners, consensus, peer_credit)
    }

    /// Like [`Net::new`], on any network. `config` must name no listeners.
    pub fn on(
        network: Arc<dyn Network>,
        config: NetConfig,
        listeners: Vec<Box<dyn Acceptor>>,
        consensus: Box<dyn Deliver>,
        peer_credit: PeerCredit,
    ) -> io::Result<(Net, Mailbox)> {
        let port = PortHandles::new(PortKind::Ordered, network, &config, SharedRoster::new(&config.me));
        let NetConfig { me, optional_addresses, spin, seed, shared, redis, .. } = config;
        let listener = |socket| Listener { socket, tls: port.tls.clone(), pool: ConnectionPool::Clients };
        let listeners = listeners.into_iter().map(listener).collect();
        let counters = Arc::<NetCounters>::default();
        let parts =
            HostParts { shared, redis, counters: Arc::clone(&counters), cluster_name: me.cluster_name.clone(), seed };
        let clients = ClientPort::Ordered(OrderedPort::new(&port, net_host(parts, || unix_ms(raftkv_clock::date()))));
        let settings = LoopSettings { id: LoopId::FIRST, me, listeners, spin, seed, counters, clients, peer_credit };
        let (mut net, mailbox) = Net::build(port, settings, consensus)?;
        net.peers.links.add_optional_addresses(optional_addresses);
        Ok((net, mailbox))
    }

    /// Builds the first loop of the HTTP port. `config` must name no peers and no listeners. At shutdown, each loop of
    /// the port drains its connections and then calls `after_drain` once. The last of these calls must make the node
    /// stop.
    pub fn multiplexed(
        network: Arc<dyn Network>,
        config: NetConfig,
        listeners: Vec<ListenerSettings>,
        protocol_factory: ProtocolFactory,
        (roster, counters): (SharedRoster, Arc<NetCounters>),
        consensus: Box<dyn Deliver>,
        after_drain: Arc<dyn Fn() + Send + Sync>,
    ) -> io::Result<(Net, Mailbox)> {
        let port = PortHandles::new(PortKind::Multiplexed, network, &config, roster);
        let NetConfig { me, spin, seed, .. } = config;
        let listener = |ListenerSettings { socket, tls, pool }| {
            let tls = match pool {
                ConnectionPool::Clients => port.tls.for_listener(tls),
                // A `TlsPolicy` also limits the unauthenticated connections of each IP address. The monitoring listener
                // gets a separate policy. So monitoring connections don't use up the limit of the clients' listeners.
                ConnectionPool::Monitoring => TlsPolicy::new(tls),
            };
            Listener { socket, tls, pool }
        };
        let listeners = listeners.into_iter().map(listener).collect();
        let clients = ClientPort::Multiplexed(MultiplexedPort::new(&port, protocol_factory, after_drain));
        let peer_credit = PeerCredit::default();
        let settings =
            LoopSettings { id: LoopId::FIRST_OF_HTTP, me, listeners, spin, seed, counters, clients, peer_credit };
        Net::build(port, settings, consensus)
    }

    fn build(port: PortHandles, settings: LoopSettings, consensus: Box<dyn Deliver>) -> io::Result<(Net, Mailbox)> {
        let LoopSettings { id, me, listeners, spin, seed, counters, clients, peer_credit } = settings;
        let (poller, waker) = port.network.poller(WAKER)?;
        let (mailbox, inbox) = inbox_with(waker, Spin::OFF);
        let shares = port.shared.memory.shares();
        for listener in &listeners {
            listener.socket.fit_buffers(shares.assured().port_sockets_bytes());
        }
        let listeners = Listeners::new(listeners, &*poller)?;
        let saturation = Saturation::new(raftkv_clock::instant(), port.shared.option_names);
        let mut net = Net {
            id,
            table: ConnectionTable::new(poller, &port, Arc::clone(&counters)),
            peers: Peers::new(me, &port, mailbox.clone(), peer_credit, seed),
            clients: Clients::new(id, &port, clients, Arc::clone(&counters)),
            port,
            group: None,
            consensus,
            inbox,
            mailbox: mailbox.clone(),
            messages_taken: 0,
            events: Vec::new(),
            spinner: Spinner::new(spin),
            listeners,
            monitoring: Vec::new(),
            port_full_warnings: WarningLimit::default(),
            certificate_checks: CertificateChecks::default(),
            counters,
            saturation,
            stopping: None,
        };
        net.clients.set_memory_shares(&mut net.table, shares);
        Ok((net, mailbox))
    }

    /// Creates `client_loops` loops for clients, and one loop for handshakes if TLS is on. Returns the new loops in the
    /// order of their ids. If `client_loops` is 1, creates nothing: this loop then serves the clients itself.
    pub fn add_loops(
        &mut self,
        client_loops: usize,
        mut to_consensus: impl FnMut() -> Box<dyn Deliver>,
    ) -> io::Result<Vec<(Net, Mailbox)>> {
        if client_loops == 1 {
            return Ok(Vec::new());
        }
        let for_handshakes = self.port.tls.settings().is_some().then_some(LoopRole::Handshakes);
        let roles = for_handshakes.into_iter().chain(std::iter::repeat_n(LoopRole::Clients, client_loops));
        let mut members = vec![self.as_member(LoopRole::First)];
        let mut further = Vec::new();
        for (id, role) in (self.id.0 + 1..).map(LoopId).zip(roles) {
            let (net, mailbox) = self.further_loop(id, role, to_consensus())?;
            members.push(net.as_member(role));
            further.push((net, mailbox));
        }
        let counters = further.iter().map(|(net, _)| net.counters()).collect();
        assert!(self.counters.further.set(counters).is_ok(), "a port gets its loops once");
        self.port.counts.set_acceptor(self.mailbox.clone());
        let members: Arc<[GroupMember]> = members.into();
        let requests = BudgetShare::new(self.port.limits.requests_max, members.len());
        self.table.backpressure.ledger.loops = members.len();
        let ledger = self.table.backpressure.ledger.clone();
        for (own_index, net) in [self].into_iter().chain(further.iter_mut().map(|(net, _)| net)).enumerate() {
            net.group = Some(Box::new(LoopGroup::new(Arc::clone(&members), own_index, &net.port.shared)));
            net.table.backpressure.ledger = ledger.clone();
            net.clients.join_group(requests.clone());
        }
        Ok(further)
    }

    fn as_member(&self, role: LoopRole) -> GroupMember {
        GroupMember { role, mailbox: self.mailbox.clone(), counters: self.counters() }
    }

    fn further_loop(&self, id: LoopId, role: LoopRole, consensus: Box<dyn Deliver>) -> io::Result<(Net, Mailbox)> {
        let settings = LoopSettings {
            id,
            me: Me { known: KnownMembers::default(), ..self.peers.links.me().clone() },
            listeners: Vec::new(),
            spin: if role == LoopRole::Clients { self.spinner.spin() } else { Spin::OFF },
            seed: 0,
            counters: Arc::default(),
            clients: self.clients.port_for_further_loop(&self.port),
            peer_credit: PeerCredit::default(),
        };
        Net::build(self.port.clone(), settings, consensus)
    }
}
