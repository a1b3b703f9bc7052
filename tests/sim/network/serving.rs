//! The node's end of each ordered connection. The production `RequestPipeline` and `Dispatcher` handle its requests. This file only
//! calls their steps, and lets time pass between the steps of a read by lease.

use std::sync::{Arc, LazyLock};

use bytes::{Bytes, BytesMut};
use raftkv_api::{Outcome, Reply};
use raftkv_base::Moment;
use raftkv_interthread::events::{ConnectionId, FromNet, LoopId, Origin, ReplyAddress, Requester};
use raftkv_interthread::reads::Unconfirmed;
use raftkv_net::{AnsweredGets, OrderedClient, OtherSide, Outgoing, RequestPipeline};
use raftkv_redis::RespHost;

use super::super::checkers::{Verdict, memory};
use super::super::client::greedy::{GREEDY_ADDRESS, GREEDY_CLIENT};
use super::super::faults::Fault;
use super::super::node::Actor;
use super::super::world::{Event, World};
use super::stale_images::restore_staleness;
use super::thread::OrderedConnection;

/// No client speaks Redis's protocol. A host has many counters, so a new one for each connection would slow the run.
pub(super) fn unused_redis_host() -> Arc<dyn RespHost> {
    static HOST: LazyLock<Arc<dyn RespHost>> = LazyLock::new(|| raftkv_net::resp_host(Default::default(), || 0));
    Arc::clone(&HOST)
}

impl World {
    /// A client's connection reaches the node.
    pub fn on_connect(&mut self, conn: u32) {
        let at = self.conns[conn as usize].at;
        let epoch = self.nodes[at].epoch;
        let certificate = self.conns[conn as usize].certificate;
        let is_greedy = self.conns[conn as usize].client == GREEDY_CLIENT;
        let address = if is_greedy { GREEDY_ADDRESS } else { Requester::ANONYMOUS.address() };
        let Some(net) = self.net(at) else { return self.close_to_client(conn) };
        let slot = net.free_slot();
        let generation = net.generations[slot as usize];
        net.generations[slot as usize] += 1;
        let pipeline = RequestPipeline::new(net.id, Arc::clone(&net.limits), unused_redis_host(), 0);
        let id = ConnectionId { slot, generation };
        let client = OrderedClient::new(net.loop_of(id), id, address, pipeline);
        let open = OrderedConnection {
            generation,
            client,
            conn,
            certificate,
            is_reading: false,
            pending: Vec::new(),
            held: BytesMut::new(),
        };
        net.clients.by_slot.insert(slot, open);
        self.conns[conn as usize].server = Some((epoch, id));
    }

    pub fn on_client_bytes(&mut self, conn: u32, bytes: &Bytes) -> Verdict {
        let (at, server) = (self.conns[conn as usize].at, self.conns[conn as usize].server);
        let Some((epoch, connection)) = server.filter(|(epoch, _)| *epoch == self.nodes[at].epoch) else {
            return Ok(());
        };
        debug_assert_eq!(epoch, self.nodes[at].epoch);
        if let Some((open, _)) = self.net(at).and_then(|net| net.connection(connection)) {
            open.held.extend_from_slice(bytes);
            if !open.read_socket() {
                return Ok(());
            }
            self.advance(at, connection)?;
        }
        self.arm(at);
        Ok(())
    }

    /// The client has closed the connection.
    pub fn on_client_gone(&mut self, conn: u32) {
        let (at, server) = (self.conns[conn as usize].at, self.conns[conn as usize].server);
        let Some((_, connection)) = server.filter(|(epoch, _)| *epoch == self.nodes[at].epoch) else { return };
        let Some(net) = self.net(at) else { return };
        if let Some((open, dispatcher)) = net.connection(connection) {
            let waiting_before = dispatcher.waiting().count();
            dispatcher.close_ordered(&mut open.client, &mut open.pending);
            let has_waited = dispatcher.waiting().count() < waiting_before;
            net.clients.by_slot.remove(&connection.slot);
            self.tally.add(Fault::ClosedWhileWaiting, has_waited.into());
            self.deliver_outgoing(at);
        }
    }

    /// The way from all dispatchers of a node to its consensus.
    pub(super) fn deliver_outgoing(&mut self, at: usize) {
        let now = self.nodes[at].clock.now(self.now);
        let events = self.net(at).map(|net| net.take_outgoing(now)).unwrap_or_default();
        if events.is_empty() {
            return;
        }
        for mut outgoing in events {
            restore_staleness(&mut outgoing);
            self.observe_admission(at, &outgoing);
            self.pass_on(at, outgoing);
        }
        self.arm(at);
    }

    fn observe_admission(&mut self, at: usize, outgoing: &Outgoing) {
        let Outgoing::Event { event: FromNet::Request { origin, request, .. }, queued_at, .. } = outgoing else {
            return;
        };
        self.tally.add(Fault::RequestWaited, u64::from(*queued_at != Moment::ZERO));
        // Only the node knows into which write it has translated a call of etcd. etcd's agents check that translation.
        if origin.address.loop_id() == LoopId::FIRST_OF_HTTP {
            self.checks.transactions.on_sent(self.checks.logins.sender_of(origin.requester.caller), request);
        }
        if let Some(net) = self.net(at).filter(|_| request.is_write()) {
            net.shares.on_write_admitted(origin);
        }
    }

    /// Advances the connections that have got answers. One connection's step may admit the requests of others, which
    /// then need a step too.
    pub(super) fn advance_marked(&mut self, at: usize) -> Verdict {
        while let Some(net) = self.net(at).filter(|net| !net.clients.to_advance.is_empty()) {
            for connection in std::mem::take(&mut net.clients.to_advance) {
                self.advance(at, connection)?;
            }
        }
        Ok(())
    }

    pub(super) fn on_reply(&mut self, at: usize, origin: Origin, reply: Reply) {
        if let (Ok(Outcome::LoggedIn(identity)), ReplyAddress::Connection(_, id)) = (&reply.result, origin.address)
            && let Some(conn) = self.net(at).and_then(|net| net.clients.get_mut(id)).map(|open| open.conn)
        {
            self.conns[conn as usize].caller = identity.caller;
        }
        let Some(net) = self.net(at) else { return };
        match origin.address {
            _ if net.watches.takes_reply(&origin, &reply) => {}
            address if address.loop_id() == LoopId::FIRST_OF_HTTP => net.http.on_reply(&origin, reply),
            address => {
                let is_confirmed = reply.result.is_ok();
                net.dispatchers[usize::from(address.loop_id().0)].on_reply(&origin, reply, &mut net.clients);
                let reads = std::mem::take(&mut net.clients.round_reads);
                self.tally.add(Fault::ReadByLoop, if is_confirmed { reads } else { 0 });
            }
        }
    }

    /// Runs a pipeline until it has no more work. Sends its requests to consensus and its answers to the client.
    pub(super) fn advance(&mut self, at: usize, connection: ConnectionId) -> Verdict {
        if self.begin_reading(at, connection) { Ok(()) } else { self.decode_and_answer(at, connection) }
    }

    /// Reads a batch by lease, if that is possible. Returns whether the pipeline is busy with a batch.
    fn begin_reading(&mut self, at: usize, connection: ConnectionId) -> bool {
        let (epoch, stands) = (self.nodes[at].epoch, self.plan.read_stands);
        let Some((actors, exits)) = self.turn(at, Actor::Net) else { return false };
        let Some((open, dispatcher)) = actors.net.connection(connection) else { return false };
        if open.is_reading {
            return true;
        }
        dispatcher.refresh_user(&mut open.client, || open.certificate.map(String::from));
        let batch = if open.pending.is_empty() {
            dispatcher.read_gets(&mut open.client).map(ReadBatch::Gets)
        } else {
            dispatcher.read_pending(&open.client, &open.pending).map(ReadBatch::Pending)
        };
        let Some(batch) = batch else { return false };
        open.is_reading = true;
        let delay = stands.draw(exits.random);
        self.schedule(delay, Event::Reading { at, epoch, connection, stage: Stage::Read(batch) });
        true
    }

    fn submit(&mut self, at: usize, connection: ConnectionId) {
        let now = self.nodes[at].clock.now(self.now);
        let Some(net) = self.net(at) else { return };
        let loop_id = net.loop_of(connection);
        let Some(open) = net.clients.get_mut(connection) else { return };
        net.shares.on_submitted(ReplyAddress::Connection(loop_id, connection), &open.pending);
        net.dispatchers[usize::from(loop_id.0)].submit(&mut open.client, &mut open.pending, &|| now);
        self.deliver_outgoing(at);
    }

    fn decode_and_answer(&mut self, at: usize, connection: ConnectionId) -> Verdict {
        self.submit(at, connection);
        let Some(net) = self.net(at) else { return Ok(()) };
        let (me, bound) = (net.id, 2 * net.limits.connection_buffered_bytes_max);
        let Some((open, dispatcher)) = net.connection(connection) else { return Ok(()) };
        let mut output = BytesMut::new();
        loop {
            match dispatcher.advance(&mut open.client, &mut open.pending) {
                Ok(OtherSide::Client) => {}
                other => unreachable!("a client sent a handshake or a broken frame: {other:?}"),
            }
            let more = open.client.pipeline.requests.output().split();
            if more.is_empty() {
                break;
            }
            output.extend_from_slice(&more);
        }
        memory::on_held(me, "bytes of a connection", open.client.pipeline.buffered_bytes(), bound)?;
        let (conn, ended) = (open.conn, open.client.pipeline.finished().is_some());
        if open.pending.is_empty() || !self.begin_reading(at, connection) {
            self.submit(at, connection);
        }
        if !output.is_empty() {
            self.send_to_client(conn, output.freeze());
        }
        if ended {
            self.on_client_gone(conn);
            self.close_to_client(conn);
        } else if self.net(at).and_then(|net| net.clients.get_mut(connection)).is_some_and(|open| open.read_socket()) {
            return self.advance(at, connection);
        }
        Ok(())
    }

    /// The net thread continues with the reads of a connection: it checks the clock, or it answers.
    pub fn on_reading(&mut self, at: usize, connection: ConnectionId, stage: Stage) -> Verdict {
        let epoch = self.nodes[at].epoch;
        if self.nodes[at].paused_until > self.now {
            let again = self.after_pause(at);
            self.schedule_at(again, Event::Reading { at, epoch, connection, stage });
            return Ok(());
        }
        match stage {
            Stage::Read(batch) => self.confirm(at, connection, batch),
            Stage::Confirmed if self.end_reading(at, connection) => self.advance(at, connection)?,
            Stage::Withdrawn if self.end_reading(at, connection) => self.decode_and_answer(at, connection)?,
            Stage::Confirmed | Stage::Withdrawn => {}
        }
        self.arm(at);
        Ok(())
    }

    fn confirm(&mut self, at: usize, connection: ConnectionId, batch: ReadBatch) {
        let (epoch, stands, now) = (self.nodes[at].epoch, self.plan.read_stands, self.nodes[at].clock.now(self.now));
        let Some((actors, exits)) = self.turn(at, Actor::Net) else { return };
        // A pause stops the thread in the middle of a turn.
        raftkv_net::mutants::begin_turn(|| actors.stood_since.unwrap_or(now));
        let Some((open, dispatcher)) = actors.net.connection(connection) else { return };
        let confirmed = match batch {
            ReadBatch::Gets(gets) => dispatcher.confirm_gets(&mut open.client, gets, || now),
            ReadBatch::Pending(replies) => {
                let mut reads = 0;
                let work_bytes =
                    dispatcher.confirm_pending(&mut open.client, &mut open.pending, replies, || now, |_| reads += 1);
                work_bytes.map(|_| reads)
            }
        };
        let delay = stands.draw(exits.random);
        let stage = match confirmed {
            Some(reads) => {
                self.tally.add(Fault::LeaseRead, reads as u64);
                Stage::Confirmed
            }
            None => {
                self.tally.count(Fault::LeaseRanOut);
                Stage::Withdrawn
            }
        };
        self.schedule(delay, Event::Reading { at, epoch, connection, stage });
    }

    /// Gives the pipeline the bytes that have come during its batch. Returns false if the connection is gone.
    fn end_reading(&mut self, at: usize, connection: ConnectionId) -> bool {
        let Some((open, _)) = self.net(at).and_then(|net| net.connection(connection)) else { return false };
        open.is_reading = false;
        open.read_socket();
        true
    }
}

/// The last completed step of a batch of reads that the net thread answers itself.
pub enum Stage {
    Read(ReadBatch),
    Confirmed,
    Withdrawn,
}

/// The answers that wait for the check of the lease.
pub enum ReadBatch {
    Gets(Unconfirmed<AnsweredGets>),
    Pending(Unconfirmed<Vec<Reply>>),
}
