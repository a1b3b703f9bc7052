//! Builds the event loops of a process for both ports, as the server does, and ends them.

use raftkv_base::lowered_limits::lowered;
use raftkv_http::{Site, open_connection, port_limits};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{KnownMembers, PeerCredit};
use raftkv_net::listening::{ConnectionPool, ListenerSettings};
use raftkv_net::{BudgetSizing, LoopMessage, Mailboxes, Me, Net, NetConfig, NetLimits, NodeTls};
use raftkv_redis::SharedRedis;
use raftkv_threads::Spin;
use simulated_sockets::Host;

use super::exchange::Observed;
use super::loop_thread::{self, FromLoop, LoopThread, ToWorld};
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

pub fn plain_config(me: Me, shared: &Arc<SharedState>, limits: NetLimits) -> NetConfig {
    NetConfig {
        me,
        optional_addresses: Vec::new(),
        listeners: Vec::new(),
        tls: None,
        split_tls: None,
        limits,
        budget_sizing: BudgetSizing::WithinShare,
        connection_sizing: BudgetSizing::WithinShare,
        spin: Spin::OFF,
        seed: 1,
        shared: Arc::clone(shared),
        redis: Arc::default(),
        clock: raftkv_clock::now,
        stages: None,
    }
}

/// Returns the loops with their ports, in the order of their polls.
pub fn build_loops(
    host: Arc<Host>,
    [own, http]: [NetConfig; 2],
    credit: &PeerCredit,
    net_threads: usize,
    node_timeout: Duration,
) -> (Vec<(Net, u16)>, Mailboxes) {
    let with_further_loops = |mut first: (Net, _)| -> (Vec<Net>, Vec<_>) {
        let further = first.0.add_loops(net_threads, || Box::new(ToWorld)).unwrap();
        [first].into_iter().chain(further).unzip()
    };
    let first = Net::on(host.clone(), own, vec![host.listen(OWN_PORT)], Box::new(ToWorld), credit.clone());
    let (own, own_mailboxes) = with_further_loops(first.unwrap());

    let certificates = http.tls.as_ref().map(|tls| tls.certificates.clone());
    let (roster, shared) = (own[0].roster(), Arc::clone(&http.shared));
    let site = Arc::new(Site { certificates, roster, shared, node_timeout, ..Site::default() });
    let listener =
        ListenerSettings { socket: host.listen(HTTP_PORT), tls: http.tls.clone(), pool: ConnectionPool::Clients };
    let open = Arc::new(move |_, now| open_connection(&site, now));
    let after_drain = Arc::new(|| loop_thread::emit(FromLoop::PortDrained));
    let shared = (own[0].roster(), Arc::default());
    let first = Net::multiplexed(host, http, vec![listener], open, shared, Box::new(ToWorld), after_drain);
    let (http, http_mailboxes) = with_further_loops(first.unwrap());

    let mailboxes = Mailboxes::new(&own, own_mailboxes);
    mailboxes.http.set(http_mailboxes).unwrap();
    let own = own.into_iter().map(|net| (net, OWN_PORT));
    (own.chain(http.into_iter().map(|net| (net, HTTP_PORT))).collect(), mailboxes)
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

        let own = self.net_config(at, &me, &shared, &redis);
        let mut http = self.net_config(at, &Me { known: KnownMembers::default(), ..me.clone() }, &shared, &redis);
        http.limits = lowered_limits(port_limits(http.limits.connections_max));
        http.limits.requests_max = lowered("http_requests_max", http.limits.requests_max);
        let net_threads = self.plan.net_threads as usize;
        let (loops, mailboxes) = build_loops(host, [own, http], &credit, net_threads, Duration::from_secs(8));
        let undrained_loops = loops.iter().filter(|(_, port)| *port == HTTP_PORT).count();
        for (poll, (mut net, port)) in (first_poll..).zip(loops) {
            net.dispatcher().set_work_min(self.plan.work_bytes_min.unwrap_or(0));
            let thread = LoopThread::new(net, me.id, own_limits(&self.plan), kernel.clone());
            self.network.scheduler.add(poll, thread, process, port);
        }
        self.arm_loops(at);
        let observed = Observed::new(me.instance, &self.plan);
        NodeNet { shared, redis, credit, mailboxes, undrained_loops, observed }
    }

    fn net_config(&mut self, at: usize, me: &Me, shared: &Arc<SharedState>, redis: &Arc<SharedRedis>) -> NetConfig {
        let certificates = self.network.authority.as_ref().map(|authority| authority.certify_node(me.id));
        NetConfig {
            optional_addresses: self.peers_in_options(at),
            tls: certificates.zip(self.plan.ports.tls).map(|(certificates, mode)| NodeTls { certificates, mode }),
            seed: self.random.next(),
            redis: Arc::clone(redis),
            clock: loop_thread::preemptible_clock,
            ..plain_config(me.clone(), shared, own_limits(&self.plan))
        }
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
