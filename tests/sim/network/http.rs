//! The HTTP port of a node: the production connections and their dispatcher, without the event loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_api::{Answer, Reply};
use raftkv_base::Moment;
use raftkv_base::limits::{ETCD_LEVEL, REQUESTS_MAX};
use raftkv_http::{Site, open_connection};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, LoopId, Origin};
use raftkv_net::{
    CallTag, ConnectionPhase, Dispatcher, MultiplexedProtocol, PortState, Recipients, Remote, RequestContext,
};

use super::super::world::{Event, World};

pub struct HttpPort {
    site: Arc<Site>,
    pub dispatcher: Dispatcher,
    connections: HttpConnections,
}

/// By their numbers, each with the time for which an event will wake it.
#[derive(Default)]
struct HttpConnections(BTreeMap<u32, (Box<dyn MultiplexedProtocol>, Option<Moment>)>);

impl Recipients for HttpConnections {
    fn on_answer(&mut self, id: ConnectionId, tag: CallTag, answer: Answer) {
        if let Some((protocol, _)) = self.0.get_mut(&id.slot) {
            protocol.on_answer(tag, answer);
        }
    }
}

impl HttpPort {
    pub fn new(shared: Arc<SharedState>) -> HttpPort {
        let site = Arc::new(Site { node_timeout: Duration::from_secs(8), ..Site::default() });
        HttpPort {
            site,
            dispatcher: Dispatcher::new(LoopId::FIRST_OF_HTTP, shared, Arc::default(), REQUESTS_MAX),
            connections: HttpConnections::default(),
        }
    }

    pub fn admit_waiting(&mut self, now: Moment) {
        self.dispatcher.admit_waiting(|| now, &mut self.connections);
    }

    pub fn on_reply(&mut self, origin: &Origin, reply: Reply) {
        self.dispatcher.on_reply(origin, reply, &mut self.connections);
    }
}

fn id_of(conn: u32) -> ConnectionId {
    ConnectionId { slot: conn, generation: 0 }
}

impl World {
    /// The model knows only the requests that the gateway makes at [`ETCD_LEVEL`].
    pub fn on_http_opened(&mut self, conn: u32) {
        let at = self.conns[conn as usize].at;
        let now = self.nodes[at].clock.now(self.now);
        match self.net(at).filter(|net| net.shared.served.level() >= ETCD_LEVEL) {
            Some(net) => drop(net.http.connections.0.insert(conn, (open_connection(&net.http.site, now), None))),
            None => self.close_to_client(conn),
        }
    }

    /// `None`: the client has closed the connection.
    pub fn on_http_input(&mut self, conn: u32, bytes: Option<Bytes>) {
        let at = self.conns[conn as usize].at;
        let Some((protocol, _)) = self.net(at).and_then(|net| net.http.connections.0.get_mut(&conn)) else { return };
        match bytes {
            Some(bytes) => assert!(protocol.on_bytes(&bytes).is_none(), "the agents speak HTTP/1"),
            None => protocol.on_end(),
        }
        self.run_http_connections(at);
        self.arm(at);
    }

    pub fn on_http_wake(&mut self, at: usize, epoch: u32) {
        if self.nodes[at].paused_until > self.now {
            let again = self.after_pause(at);
            return self.schedule_at(again, Event::HttpWake { at, epoch });
        }
        self.run_http_connections(at);
        self.arm(at);
    }

    /// Runs each protocol until it waits. Sends its requests to consensus, and its answers to the client.
    pub fn run_http_connections(&mut self, at: usize) {
        let (now, epoch) = (self.nodes[at].clock.now(self.now), self.nodes[at].epoch);
        let certificate = self.root_certificate();
        let certificate_name = &|| certificate.map(String::from);
        let Some(net) = self.net(at) else { return };
        let (HttpPort { dispatcher, connections, .. }, clock) = (&mut net.http, || now);
        let (mut outputs, mut wakes) = (Vec::new(), Vec::new());
        connections.0.retain(|&conn, (protocol, wake)| {
            let mut context = RequestContext::new(
                dispatcher,
                id_of(conn),
                PortState { now, ..PortState::default() },
                &clock,
                Remote { certificate_name, ..Remote::LOCAL },
            );
            let (mut output, mut is_due) = (BytesMut::new(), wake.take_if(|wake| *wake <= now).is_some());
            while std::mem::take(&mut is_due) || protocol.has_work() {
                let mut part = BytesMut::new();
                protocol.advance(&mut part, &mut context);
                output.unsplit(part);
            }
            let has_ended = matches!(protocol.phase(), ConnectionPhase::Finished | ConnectionPhase::Broken(_));
            if has_ended {
                protocol.on_close(&mut context);
                dispatcher.close_multiplexed(id_of(conn));
            } else if let Some(next) = protocol.wakes_at().filter(|next| wake.is_none_or(|wake| *next < wake)) {
                wakes.push(*wake.insert(next));
            }
            outputs.push((conn, output, has_ended));
            !has_ended
        });
        self.deliver_outgoing(at);
        for wake in wakes {
            let due = self.nodes[at].clock.when(wake).max(self.now + 1);
            self.schedule_at(due, Event::HttpWake { at, epoch });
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
