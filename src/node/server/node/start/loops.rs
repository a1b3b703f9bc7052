//! The event loops of a node, and their channels to and from consensus. Each port has one loop, unless the operator asks for more.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use raftkv_interthread::events::{Deliver, FromNet, KnownMembers, LoopId, Outbox, ToNet};
use raftkv_net::{BudgetSizing, LoopMessage, LoopRole, Mailbox, Me, MultiplexedSettings, Net, NetConfig};
use raftkv_threads::{InboxSender, Spin};
use raftkv_workers::consensus::ConsensusEvent;
use raftkv_workers::end::{End, ShutdownHandle, spawn};

use super::{Node, NodeError, io_error};

/// Delivers the events of the net thread to consensus.
pub struct ToConsensus {
    entrance: InboxSender<ConsensusEvent>,
    /// Whether this turn has delivered an event. Without one, the consensus thread can sleep on.
    delivered: bool,
}

impl ToConsensus {
    pub fn boxed(entrance: &InboxSender<ConsensusEvent>) -> Box<dyn Deliver> {
        Box::new(ToConsensus { entrance: entrance.clone(), delivered: false })
    }
}

impl Deliver for ToConsensus {
    /// Consensus ends before the net thread. Events after that need no answer.
    fn deliver(&mut self, event: FromNet) {
        self.entrance.put(ConsensusEvent::FromNet(event));
        self.delivered = true;
    }

    fn turn_ends(&mut self) {
        if std::mem::take(&mut self.delivered) {
            self.entrance.ring();
        }
    }
}

/// The loops of one port before they run, in the order of their ids.
pub struct PortLoops {
    nets: Vec<Net>,
    pub mailboxes: Vec<Mailbox>,
}

impl PortLoops {
    /// `first` gets further loops if there are several `client_loops`.
    pub fn new(
        mut first: (Net, Mailbox),
        client_loops: usize,
        consensus: &InboxSender<ConsensusEvent>,
    ) -> io::Result<PortLoops> {
        let further = first.0.add_loops(client_loops, || ToConsensus::boxed(consensus))?;
        let (nets, mailboxes) = [first].into_iter().chain(further).unzip();
        Ok(PortLoops { nets, mailboxes })
    }

    /// The mailboxes of the node's own port.
    pub fn own_mailboxes(&self) -> Mailboxes {
        let first_with_clients = self.nets.iter().position(Net::serves_clients).expect("some loop serves clients");
        Mailboxes { own: self.mailboxes.clone(), first_with_clients, http: OnceLock::new() }
    }

    /// The names of the threads begin with `name`. Without one of its loops, the node must end.
    pub fn spawn(self, name: &str, shutdown: &ShutdownHandle) -> io::Result<Vec<JoinHandle<io::Result<()>>>> {
        let mut client_loops = 0;
        let spawn_one = |net: Net| {
            let name = match net.role() {
                None | Some(LoopRole::First) => name.to_string(),
                Some(LoopRole::Handshakes) => format!("{name}-tls"),
                Some(LoopRole::Clients) => {
                    client_loops += 1;
                    format!("{name}-c{client_loops}")
                }
            };
            let on_failure = shutdown.clone();
            let report = move |error: &io::Error| on_failure.end(End::Io(format!("the network loop failed: {error}")));
            spawn(name, shutdown.clone(), move || net.run().inspect_err(report))
        };
        self.nets.into_iter().map(spawn_one).collect()
    }
}

pub struct Mailboxes {
    /// Those of the node's own port.
    pub own: Vec<Mailbox>,
    /// From this position on, the loops of `own` serve clients.
    first_with_clients: usize,
    pub http: OnceLock<Vec<Mailbox>>,
}

impl Outbox for Mailboxes {
    fn send_all(&self, events: &mut Vec<ToNet>) {
        match (&self.own[..], self.http.get()) {
            ([only], None) => raftkv_net::send_all(only, events),
            (_, http) => self.sort_and_send(events, http.map_or(&[], Vec::as_slice)),
        }
    }
}

impl Mailboxes {
    fn sort_and_send(&self, events: &mut Vec<ToNet>, http: &[Mailbox]) {
        // For each port, one bit for each loop that has got a message.
        let (ports, mut written) = ([&self.own[..], http], [0_u128; 2]);
        let mut put = |LoopId(id): LoopId, event| {
            let (port, position) = (id / LoopId::FIRST_OF_HTTP.0, id % LoopId::FIRST_OF_HTTP.0);
            ports[usize::from(port)][usize::from(position)].put(LoopMessage::Event(event));
            written[usize::from(port)] |= 1 << position;
        };
        for event in events.drain(..) {
            match &event {
                ToNet::Reply { origin, .. } => put(origin.address.loop_id(), event),
                ToNet::WatchSignal(engine) => put(LoopId(engine.0 as u8), event),
                ToNet::Notifications(notices) if self.own.len() > 1 => {
                    for position in self.first_with_clients..self.own.len() {
                        put(LoopId(position as u8), ToNet::Notifications(notices.clone()));
                    }
                }
                ToNet::DrainClients(drain) => {
                    for mailbox in ports.into_iter().flatten() {
                        mailbox.send(LoopMessage::Event(ToNet::DrainClients(*drain)));
                    }
                }
                _ => put(LoopId::FIRST, event),
            }
        }
        // The first loop comes first, because it has the messages for peers.
        for (mailboxes, mut positions) in ports.into_iter().zip(written) {
            while positions != 0 {
                mailboxes[positions.trailing_zeros() as usize].ring();
                positions &= positions - 1;
            }
        }
    }

    pub fn stop_all(&self) {
        for mailbox in self.http.get().into_iter().flatten().chain(&self.own) {
            mailbox.send(LoopMessage::Event(ToNet::Stop));
        }
    }
}

impl Node {
    /// Starts the loops of the HTTP port. Call this once at most.
    #[doc(hidden)]
    pub fn serve_multiplexed(&mut self, settings: MultiplexedSettings) -> Result<(), NodeError> {
        let MultiplexedSettings { listeners, limits, counters, open } = settings;
        let failed = io_error("the HTTP thread can't be started");
        let config = NetConfig {
            me: Me { known: KnownMembers::default(), ..self.me.clone() },
            optional_addresses: Vec::new(),
            listeners: Vec::new(),
            tls: self.access.tls.clone(),
            split_tls: self.split_tls.clone(),
            limits,
            budget_sizing: BudgetSizing::WithinShare,
            spin: Spin::OFF,
            seed: 0,
            shared: Arc::clone(&self.access.shared),
            redis: Arc::clone(&self.redis),
            clock: raftkv_clock::now,
            stages: self.access.stages.clone(),
        };
        let entrance = self.core.inbox.clone();
        // Both ports have the same number of loops.
        let draining = AtomicUsize::new(self.mailboxes.own.len());
        let after_drain = Arc::new(move || {
            // The stop must follow the last events of all loops, also on a processor with a weak memory order.
            if draining.fetch_sub(1, Ordering::AcqRel) == 1 {
                entrance.send(ConsensusEvent::Stop);
            }
        });
        let (port, to_consensus) = ((self.access.roster.clone(), counters), ToConsensus::boxed(&self.core.inbox));
        let first = Net::multiplexed(config, listeners, open, port, to_consensus, after_drain).map_err(failed)?;
        let loops = PortLoops::new(first, self.net_threads, &self.core.inbox).map_err(failed)?;
        assert!(self.mailboxes.http.set(loops.mailboxes.clone()).is_ok(), "a node has one HTTP port");
        self.loops.extend(loops.spawn("http", &self.core.shutdown).map_err(failed)?);
        Ok(())
    }
}
