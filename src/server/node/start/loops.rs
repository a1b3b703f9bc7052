//! The event loops of a node, and the way from consensus to them. The second loop runs only in a node with an HTTP port.

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use super::{Node, NodeError, ToConsensus};
use crate::net::event::Letter;
use crate::net::{KnownMembers, Mailbox, Me, Net, NetConfig, Outbox, SessionSettings, ToNet, is_ticket};
use crate::node::consensus::ConsensusEvent;
use crate::node::end::{End, Ender, spawn};
use crate::threads::Spin;

pub struct Mailboxes {
    pub first: Mailbox,
    pub sessions: OnceLock<Mailbox>,
}

impl Outbox for Mailboxes {
    fn send_all(&self, events: &mut Vec<ToNet>) {
        if let Some(sessions) = self.sessions.get() {
            let is_for_sessions = |event: &mut ToNet| matches!(event, ToNet::Reply { origin, .. } if is_ticket(origin));
            let mut has_sent = false;
            for event in events.extract_if(.., is_for_sessions) {
                sessions.put(Letter::Event(event));
                has_sent = true;
            }
            // The messages for peers go first.
            self.first.send_all(events);
            if has_sent {
                sessions.ring();
            }
        } else {
            self.first.send_all(events);
        }
    }
}

impl Mailboxes {
    pub fn stop_all(&self) {
        for mailbox in self.sessions.get().into_iter().chain([&self.first]) {
            mailbox.send(Letter::Event(ToNet::Stop));
        }
    }
}

/// Without one of its loops, the node must end.
pub fn spawn_loop(name: String, net: Net, ender: &Ender) -> io::Result<JoinHandle<io::Result<()>>> {
    let on_failure = ender.clone();
    let run =
        move || net.run().inspect_err(|error| on_failure.end(End::Io(format!("the network loop failed: {error}"))));
    spawn(name, ender.clone(), run)
}

impl Node {
    /// Starts the second loop. Call this once at most.
    #[doc(hidden)]
    pub fn serve_sessions(&mut self, settings: SessionSettings) -> Result<(), NodeError> {
        let SessionSettings { listener, limits, counters, open } = settings;
        let failed = |source| super::io("the HTTP thread can't be started", source);
        let config = NetConfig {
            me: Me { known: KnownMembers::default(), ..self.me.clone() },
            optional_addresses: Vec::new(),
            listener,
            tls: self.access.tls.clone(),
            limits,
            spin: Spin::OFF,
            seed: 0,
            served: Arc::clone(&self.served),
            clock: raftkv_clock::now,
            stages: self.access.stages.clone(),
        };
        let entrance = self.core.inbox.clone();
        let to_consensus = Box::new(ToConsensus { entrance: entrance.clone(), delivered: false });
        let after_drain = Box::new(move || _ = entrance.send(ConsensusEvent::Stop));
        let shared = (self.access.roster.clone(), counters);
        let (net, mailbox) = Net::for_sessions(config, open, shared, to_consensus, after_drain).map_err(failed)?;
        assert!(self.mailboxes.sessions.set(mailbox).is_ok(), "a node has one port of sessions");
        self.loops.push(spawn_loop("http".to_string(), net, &self.core.ender).map_err(failed)?);
        Ok(())
    }
}
