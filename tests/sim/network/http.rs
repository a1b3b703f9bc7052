//! The HTTP port of a node: the production connections and their dispatcher, without the event loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_api::{Answer, ErrorCode, Reply};
use raftkv_base::Moment;
use raftkv_base::limits::{ETCD_LEVEL, REQUESTS_MAX};
use raftkv_http::{Site, open_connection};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, LoopId, Origin};
use raftkv_interthread::status::NodeCondition;
use raftkv_net::{
    CallTag, ConnectionPhase, Dispatcher, MultiplexedProtocol, PortState, Recipients, Remote, RequestContext,
};

use crate::chance::Chance;
use crate::client::is_about_cluster;
use crate::features::Feature;
use crate::plan::SECOND;
use crate::world::{Event, Time, World};

/// The longest time between two turns of a connection that has work. The state changes meanwhile, as between the slices of a read.
const TURN_GAP_MAX_US: u64 = 20_000;

pub struct HttpPort {
    site: Arc<Site>,
    pub dispatcher: Dispatcher,
    connections: HttpConnections,
    /// Since the last turn, the state of the cluster has made a request fail.
    has_failed_request: bool,
    troubled_at: Time,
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
        let site =
            Arc::new(Site { node_timeout: Duration::from_secs(8), shared: Arc::clone(&shared), ..Site::default() });
        HttpPort {
            site,
            dispatcher: Dispatcher::new(LoopId::FIRST_OF_HTTP, shared, Arc::default(), REQUESTS_MAX),
            connections: HttpConnections::default(),
            has_failed_request: false,
            troubled_at: 0,
        }
    }

    pub fn admit_waiting(&mut self, now: Moment) {
        self.dispatcher.admit_waiting(|| now, &mut self.connections);
    }

    pub fn on_reply(&mut self, origin: &Origin, reply: Reply) {
        let code = reply.result.as_ref().err().map(|error| error.code);
        self.has_failed_request |= code.is_some_and(|code| is_about_cluster(code) && code != ErrorCode::NoSpace);
        self.dispatcher.on_reply(origin, reply, &mut self.connections);
    }
}

fn id_of(conn: u32) -> ConnectionId {
    ConnectionId { slot: conn, generation: 0 }
}

impl World {
    /// The last time at which the node of `conn` lacked a leader, or failed a request of this port. It is now if that node is gone.
    pub fn http_troubled_at(&mut self, conn: u32) -> Time {
        let now = self.now;
        let port = self.net(self.conns[conn as usize].at).map(|net| &net.http);
        port.filter(|port| port.connections.0.contains_key(&conn)).map_or(now, |port| port.troubled_at)
    }

    /// The start of the present time without a leader, by the clock of the node of `conn`. It is `None` unless that node works, has a
    /// readable state, and reports each of `conditions`.
    pub fn leaderless_since(&mut self, conn: u32, conditions: &[NodeCondition]) -> Option<Moment> {
        let at = self.conns[conn as usize].at;
        let works = self.nodes[at].paused_until.max(self.nodes[at].consensus_paused_until) + SECOND < self.now;
        let shared = &self.net(at).filter(|net| works && net.http.connections.0.contains_key(&conn))?.shared;
        shared.served.intact_revision()?;
        shared
            .status
            .leaderless_since()
            .filter(|_| conditions.iter().all(|condition| shared.status.conditions.has(*condition)))
    }

    /// Below [`ETCD_LEVEL`], a node forgets the leases of past versions, which the agents check.
    pub fn on_http_opened(&mut self, conn: u32) {
        let at = self.conns[conn as usize].at;
        let now = self.nodes[at].clock.now(self.now);
        let began_current = !self.plan.has(Feature::MixedVersions);
        match self.net(at).filter(|net| began_current || net.shared.served.level() >= ETCD_LEVEL) {
            Some(net) => drop(net.http.connections.0.insert(conn, (open_connection(&net.http.site, now), None))),
            None => self.close_to_client(conn),
        }
    }

    /// `None`: the client has closed the connection.
    pub fn on_http_input(&mut self, conn: u32, bytes: Option<Bytes>) {
        let at = self.conns[conn as usize].at;
        let Some((protocol, _)) = self.net(at).and_then(|net| net.http.connections.0.get_mut(&conn)) else { return };
        match bytes {
            Some(bytes) => {
                if let Some(successor) = protocol.on_bytes(&bytes) {
                    *protocol = successor;
                }
            }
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

    /// Runs each protocol until it waits, or sometimes for one turn. Sends its requests to consensus, and its answers to the client.
    pub fn run_http_connections(&mut self, at: usize) {
        let (now, epoch) = (self.nodes[at].clock.now(self.now), self.nodes[at].epoch);
        let Some(net) = self.nodes[at].running().map(|running| &mut running.actors.net) else { return };
        if std::mem::take(&mut net.http.has_failed_request) || net.shared.status.leaderless_since().is_some() {
            net.http.troubled_at = self.now;
        }
        let is_draining = net.shared.status.is_stopping();
        let (HttpPort { dispatcher, connections, .. }, clock) = (&mut net.http, || now);
        let (mut outputs, mut wakes) = (Vec::new(), Vec::new());
        connections.0.retain(|&conn, (protocol, wake)| {
            let certificate_name = &|| self.conns[conn as usize].certificate.map(String::from);
            let mut context = RequestContext::new(
                dispatcher,
                id_of(conn),
                PortState { now, is_draining, ..PortState::default() },
                &clock,
                Remote { certificate_name, ..Remote::LOCAL },
            );
            let (mut output, mut is_due) = (BytesMut::new(), wake.take_if(|wake| *wake <= now).is_some());
            let mut next_turn = None;
            while next_turn.is_none() && (std::mem::take(&mut is_due) || protocol.has_work()) {
                let mut part = BytesMut::new();
                protocol.advance(&mut part, &mut context);
                output.unsplit(part);
                if protocol.has_work() && self.random.below(4) == 0 {
                    next_turn = Some(now + Duration::from_micros(self.random.skewed(100, TURN_GAP_MAX_US)));
                }
            }
            let has_ended = matches!(protocol.phase(), ConnectionPhase::Finished | ConnectionPhase::Broken(_));
            if has_ended {
                protocol.on_close(&mut context);
                dispatcher.close_multiplexed(id_of(conn));
            } else if let Some(next) =
                next_turn.or(protocol.wakes_at()).filter(|next| wake.is_none_or(|wake| *next < wake))
            {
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
