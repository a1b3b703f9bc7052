//! The HTTP port of a node: the production sessions and their desk, without the event loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_api::Reply;
use raftkv_base::Moment;
use raftkv_base::limits::{ETCD_LEVEL, REQUESTS_MAX};
use raftkv_http::{Site, open_session};
use raftkv_net::{Circumstances, ClientSession, Desk, Standing};
use raftkv_server::node::consensus::ConsensusEvent;
use raftkv_server::node::exits::Exits;
use raftkv_shared::events::{ConnectionId, Origin};
use raftkv_shared::reads::Served;

use super::super::node::Actor;
use super::super::world::{Event, World};

pub struct HttpPort {
    site: Arc<Site>,
    desk: Desk,
    /// By the number of their connection, each with the time for which an event will wake it.
    sessions: BTreeMap<u32, (Box<dyn ClientSession>, Option<Moment>)>,
}

impl HttpPort {
    pub fn new(served: Arc<Served>) -> HttpPort {
        let site = Arc::new(Site { node_timeout: Duration::from_secs(8), ..Site::default() });
        HttpPort { site, desk: Desk::new(served, Arc::default(), REQUESTS_MAX), sessions: BTreeMap::new() }
    }

    pub fn with_rounds(self) -> HttpPort {
        HttpPort { desk: self.desk.with_rounds(), ..self }
    }

    pub fn on_reply(&mut self, origin: Origin, reply: Reply) {
        self.desk.on_reply(origin, reply, |id, tag, answer| {
            if let Some((session, _)) = self.sessions.get_mut(&id.slot) {
                session.on_answer(tag, answer);
            }
        });
    }
}

fn id_of(conn: u32) -> ConnectionId {
    ConnectionId { slot: conn, generation: 0 }
}

impl World {
    /// The model knows only the requests that the gateway makes at [`ETCD_LEVEL`].
    pub fn on_session_opened(&mut self, conn: u32) {
        let at = self.conns[conn as usize].at;
        let now = self.nodes[at].clock.now(self.now);
        match self.net(at).filter(|net| net.served.level() >= ETCD_LEVEL) {
            Some(net) => drop(net.http.sessions.insert(conn, (open_session(&net.http.site, now), None))),
            None => self.close_to_client(conn),
        }
    }

    /// `None`: the client has closed the connection.
    pub fn on_session_input(&mut self, conn: u32, bytes: Option<Bytes>) {
        let at = self.conns[conn as usize].at;
        let Some((session, _)) = self.net(at).and_then(|net| net.http.sessions.get_mut(&conn)) else { return };
        match bytes {
            Some(bytes) => assert!(session.on_bytes(&bytes).is_none(), "the agents speak HTTP/1"),
            None => session.on_end(),
        }
        self.run_sessions(at);
        self.arm(at);
    }

    pub fn on_session_wake(&mut self, at: usize, epoch: u32) {
        if self.nodes[at].paused_until > self.now {
            let again = self.after_pause(at);
            return self.schedule_at(again, Event::SessionWake { at, epoch });
        }
        self.run_sessions(at);
        self.arm(at);
    }

    /// Runs each session until it waits. Sends its requests to consensus, and its answers to the client.
    pub fn run_sessions(&mut self, at: usize) {
        let (now, epoch) = (self.nodes[at].clock.now(self.now), self.nodes[at].epoch);
        let Some((actors, mut exits)) = self.turn(at, Actor::Net) else { return };
        let (HttpPort { desk, sessions, .. }, clock) = (&mut actors.net.http, || now);
        let (mut outputs, mut wakes) = (Vec::new(), Vec::new());
        sessions.retain(|&conn, (session, wake)| {
            let mut visit = desk.visit(
                id_of(conn),
                Circumstances { now, ..Circumstances::default() },
                &clock,
                raftkv_net::Remote::LOCAL,
            );
            let (mut output, mut is_due) = (BytesMut::new(), wake.take_if(|wake| *wake <= now).is_some());
            while std::mem::take(&mut is_due) || session.has_work() {
                let mut part = BytesMut::new();
                session.advance(&mut part, &mut visit);
                output.unsplit(part);
            }
            let has_ended = matches!(session.standing(), Standing::Finished | Standing::Broken(_));
            if has_ended {
                session.on_close(&mut visit);
                desk.on_close(id_of(conn));
            } else if let Some(next) = session.wakes_at().filter(|next| wake.is_none_or(|wake| *next < wake)) {
                wakes.push(*wake.insert(next));
            }
            outputs.push((conn, output, has_ended));
            !has_ended
        });
        desk.take_events().for_each(|event| exits.to_consensus(ConsensusEvent::FromNet(event)));
        for wake in wakes {
            let due = self.nodes[at].clock.when(wake).max(self.now + 1);
            self.schedule_at(due, Event::SessionWake { at, epoch });
        }
        for (conn, output, has_ended) in outputs {
            if !output.is_empty() {
                self.send_to_client(conn, output.freeze());
            }
            if has_ended {
                self.close_to_client(conn);
            }
        }
    }
}
