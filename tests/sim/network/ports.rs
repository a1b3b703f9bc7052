//! Builds the event loops of a process for both ports, as the server does, and ends them.

use raftkv_http::{Site, open_connection, port_limits};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{KnownMembers, PeerCredit};
use raftkv_net::listening::{ConnectionPool, ListenerSettings};
use raftkv_net::{BudgetSizing, LoopMessage, Mailbox, Mailboxes, Me, Net, NetConfig, NodeTls};
use raftkv_redis::SharedRedis;
use raftkv_threads::Spin;
use simulated_sockets::Host;

use super::exchange::Observed;
use super::loop_thread::{self, FromLoop, LoopThread, ToWorld, with_further_loops};
use super::settings::{lowered_limits, own_limits};
use crate::prelude::*;

pub const OWN_PORT: u16 = 1;
pub const HTTP_PORT: u16 = 2;

/// The handles through which the other threads of a process reach its loops.
pub struct NodeNet {
    pub shared: Arc<SharedState>,
    pub redis: Arc<SharedRedis>,
    pub credit: PeerCredit,
    pub(super) mailboxes: Mailboxes,
    /// Consensus stops when the last loop of the HTTP port has drained its connections.
    pub(super) undrained_loops: usize,
    pub(super) observed: Observed,
}

impl World {
    pub fn open_ports(&mut self, at: usize, me: Me, shared: Arc<SharedState>) -> NodeNet {
        self.close_ports(at);
        raftkv_clock::simulated::set(self.nodes[at].clock.now(self.now));
        let (kernel, process) = (self.network.kernel.clone(), self.process_in(at));
        kernel.lock().power_on(at);
        let first_poll = kernel.lock().next_poll();
        let ip = self.network.dialing.ip_of(&me.advertise);
        let host = Arc::new(Host { kernel: kernel.clone(), process, ip, on_call: loop_thread::on_call });
        let (redis, credit) = (Arc::default(), PeerCredit::default());

        let config = self.net_config(at, &me, &shared, &redis);
        let listeners = vec![host.listen(OWN_PORT)];
        let first = Net::on(host.clone(), config, listeners, Box::new(ToWorld), credit.clone()).unwrap();
        let net_threads = self.plan.net_threads as usize;
        let (own, own_mailboxes) = with_further_loops(first, net_threads);
        let config = self.net_config(at, &Me { known: KnownMembers::default(), ..me.clone() }, &shared, &redis);
        let (http, http_mailboxes) = with_further_loops(self.first_http_loop(host, config, &own[0]), net_threads);
        let (mailboxes, undrained_loops) = (Mailboxes::new(&own, own_mailboxes), http.len());
        mailboxes.http.set(http_mailboxes).unwrap();

        let loops = own.into_iter().map(|net| (net, OWN_PORT)).chain(http.into_iter().map(|net| (net, HTTP_PORT)));
        for (poll, (mut net, port)) in (first_poll..).zip(loops) {
            net.dispatcher().set_work_min(self.plan.work_bytes_min.unwrap_or(0));
            let thread = LoopThread::new(net, me.id, own_limits(&self.plan), kernel.clone());
            self.network.scheduler.add(poll, thread, process, port);
        }
        self.arm_loops(at);
        NodeNet { shared, redis, credit, mailboxes, undrained_loops, observed: Observed::new(me.instance, &self.plan) }
    }

    fn net_config(&mut self, at: usize, me: &Me, shared: &Arc<SharedState>, redis: &Arc<SharedRedis>) -> NetConfig {
        let certificates = self.network.authority.as_ref().map(|authority| authority.certify_node(me.id));
        NetConfig {
            me: me.clone(),
            optional_addresses: self.peers_in_options(at),
            listeners: Vec::new(),
            tls: certificates.zip(self.plan.ports.tls).map(|(certificates, mode)| NodeTls { certificates, mode }),
            split_tls: None,
            limits: own_limits(&self.plan),
            budget_sizing: BudgetSizing::WithinShare,
            connection_sizing: BudgetSizing::WithinShare,
            spin: Spin::OFF,
            seed: self.random.next(),
            shared: Arc::clone(shared),
            redis: Arc::clone(redis),
            clock: loop_thread::preemptible_clock,
            stages: None,
        }
    }

    fn first_http_loop(&self, host: Arc<Host>, config: NetConfig, own: &Net) -> (Net, Mailbox) {
        let site = Arc::new(Site {
            certificates: config.tls.as_ref().map(|tls| tls.certificates.clone()),
            roster: own.roster(),
            shared: Arc::clone(&config.shared),
            node_timeout: Duration::from_secs(8),
            ..Site::default()
        });
        let listener =
            ListenerSettings { socket: host.listen(HTTP_PORT), tls: config.tls.clone(), pool: ConnectionPool::Clients };
        let config = NetConfig { limits: lowered_limits(port_limits(config.limits.connections_max)), ..config };
        let open = Arc::new(move |_, now| open_connection(&site, now));
        let after_drain = Arc::new(|| loop_thread::emit(FromLoop::PortDrained));
        let shared = (own.roster(), Arc::default());
        Net::multiplexed(host, config, vec![listener], open, shared, Box::new(ToWorld), after_drain).unwrap()
    }

    /// Asks the node to stop, as SIGTERM does.
    pub fn ask_to_stop(&mut self, at: usize) {
        for mailbox in self.net(at).and_then(|net| net.mailboxes.http.get()).into_iter().flatten() {
            mailbox.send(LoopMessage::Drain);
        }
    }

    /// Consensus has ended. The loops write their last output, and then end too.
    pub fn stop_ports(&mut self, at: usize) {
        if let Some(net) = self.net(at) {
            net.mailboxes.stop_all();
        }
    }

    /// The loops vanish, and the kernel closes their sockets.
    pub fn close_ports(&mut self, at: usize) {
        if let Some(process) = self.network.scheduler.process_in(at) {
            self.network.kernel.lock().kill(process);
            self.network.scheduler.remove(process);
        }
    }

    /// The loops vanish, but their sockets stay open.
    pub fn hang_ports(&mut self, at: usize) {
        let process = self.process_in(at);
        self.network.kernel.lock().hang(process);
        self.network.scheduler.remove(process);
    }
}
