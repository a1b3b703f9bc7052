//! The event loops of a node, and their channels to and from consensus. Each port has one loop, unless the operator asks for more.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use raftkv_interthread::events::{Deliver, FromNet, KnownMembers};
use raftkv_net::network::SystemNetwork;
use raftkv_net::{BudgetSizing, LoopRole, Mailbox, Mailboxes, Me, MultiplexedSettings, Net, NetConfig};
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
        Mailboxes::new(&self.nets, self.mailboxes.clone())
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

impl Node {
    /// Starts the loops of the HTTP port. Call this once at most.
    #[doc(hidden)]
    pub fn serve_multiplexed(&mut self, settings: MultiplexedSettings) -> Result<(), NodeError> {
        let MultiplexedSettings { listeners, limits, connection_sizing, counters, open } = settings;
        let failed = io_error("the HTTP thread can't be started");
        let config = NetConfig {
            me: Me { known: KnownMembers::default(), ..self.me.clone() },
            optional_addresses: Vec::new(),
            listeners: Vec::new(),
            tls: self.access.tls.clone(),
            split_tls: self.split_tls.clone(),
            limits,
            budget_sizing: BudgetSizing::WithinShare,
            connection_sizing,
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
        let first = Net::multiplexed(Arc::new(SystemNetwork), config, listeners, open, port, to_consensus, after_drain)
            .map_err(failed)?;
        let loops = PortLoops::new(first, self.net_threads, &self.core.inbox).map_err(failed)?;
        assert!(self.mailboxes.http.set(loops.mailboxes.clone()).is_ok(), "a node has one HTTP port");
        self.loops.extend(loops.spawn("http", &self.core.shutdown).map_err(failed)?);
        Ok(())
    }
}
