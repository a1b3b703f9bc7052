//! The node's end of each client connection. The production `Conversation` decodes the client's bytes, and its requests
//! go to consensus.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::Reply;
use raftkv_base::Moment;
use raftkv_base::guard::{Guard, holds};
use raftkv_net::{Asked, Conversation, OtherSide, ReadBatch};
use raftkv_server::node::consensus::ConsensusEvent;
use raftkv_server::node::exits::Exits;
use raftkv_shared::events::{ConnectionId, FromNet, Origin, ReplyAddress, Requester};
use raftkv_shared::reads::Unconfirmed;

use super::super::agents::FIRST_AGENT;
use super::super::checkers::{Verdict, memory};
use super::super::faults::Fault;
use super::super::node::Actor;
use super::super::world::{Event, World};
use super::thread::ClientConversation;

impl World {
    /// A client's connection reaches the node.
    pub fn on_connect(&mut self, conn: u32) {
        let at = self.conns[conn as usize].at;
        let epoch = self.nodes[at].epoch;
        let Some(net) = self.net(at) else { return self.close_to_client(conn) };
        let slot = net.free_slot();
        let generation = net.generations[slot as usize];
        net.generations[slot as usize] += 1;
        let conversation =
            Conversation::new(net.me.id, Arc::clone(&net.limits), raftkv_net::resp_host(Default::default(), || 0), 0);
        let (asked, held) = Default::default();
        let client = ClientConversation { generation, conversation, conn, is_reading: false, asked, held };
        net.conversations.insert(slot, client);
        self.conns[conn as usize].server = Some((epoch, ConnectionId { slot, generation }));
    }

    pub fn on_client_bytes(&mut self, conn: u32, bytes: &Bytes) -> Verdict {
        let (at, server) = (self.conns[conn as usize].at, self.conns[conn as usize].server);
        let Some((epoch, connection)) = server.filter(|(epoch, _)| *epoch == self.nodes[at].epoch) else {
            return Ok(());
        };
        debug_assert_eq!(epoch, self.nodes[at].epoch);
        if let Some((conversation, _)) = self.net(at).and_then(|net| net.conversation(connection)) {
            if conversation.is_reading {
                conversation.held.extend_from_slice(bytes);
                return Ok(());
            }
            conversation.conversation.on_bytes(bytes);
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
        if net.conversation(connection).is_some() {
            let gone = net.conversations.remove(&connection.slot).expect("it was just found");
            let asked: usize = gone.asked.iter().map(|asked| asked.admitted as usize).sum();
            net.admission.give_back(asked + gone.conversation.undispatched());
        }
        // Only agents send polls that wait.
        if self.conns[conn as usize].client >= FIRST_AGENT {
            self.pass_to_consensus(at, FromNet::EndWait { address: ReplyAddress::of(connection) });
            self.arm(at);
        }
    }

    pub(super) fn on_reply(&mut self, at: usize, origin: Origin, reply: Reply) {
        let Some(net) = self.net(at) else { return };
        if matches!(origin.address, ReplyAddress::Ticket(..)) {
            return net.http.on_reply(origin, reply);
        }
        if matches!(origin.address, ReplyAddress::SharedPoll(..)) {
            return self.on_shared_reply(at, &origin, reply);
        }
        if matches!(origin.address, ReplyAddress::Confirmation(_)) {
            return self.on_confirmation(at, origin, reply);
        }
        net.admission.give_back(origin.admitted as usize);
        let Some(id) = origin.address.connection() else { return };
        if let Some((conversation, admission)) = net.conversation(id) {
            conversation.conversation.on_reply(origin.sequence, reply, admission);
            if !net.touched.contains(&id) {
                net.touched.push(id);
            }
        }
    }

    /// Runs a conversation until it has no more work. Sends its requests to consensus and its answers to the client.
    pub(super) fn advance(&mut self, at: usize, connection: ConnectionId) -> Verdict {
        if self.begin_reading(at, connection) { Ok(()) } else { self.decode_and_answer(at, connection) }
    }

    /// Reads a batch by lease, if that is possible. Returns whether the conversation is busy with a batch.
    fn begin_reading(&mut self, at: usize, connection: ConnectionId) -> bool {
        let (epoch, stands) = (self.nodes[at].epoch, self.plan.read_stands);
        let Some((actors, exits)) = self.turn(at, Actor::Net) else { return false };
        let served = Arc::clone(&actors.net.served);
        let Some((client, admission)) = actors.net.conversation(connection) else { return false };
        if client.is_reading {
            return true;
        }
        client.conversation.follow_access(&served, || None);
        let Some(batch) = client.conversation.read_batch(&served, admission, &client.asked) else { return false };
        client.is_reading = true;
        let delay = stands.draw(exits.random);
        self.schedule(delay, Event::Reading { at, epoch, connection, stage: Stage::Read(batch) });
        true
    }

    /// Passes on the requests that the lease has not answered: into a round of their loop, or to consensus.
    fn pass_on_asked(&mut self, at: usize, connection: ConnectionId) {
        let Some((actors, mut exits)) = self.turn(at, Actor::Net) else { return };
        let (served, loops) = (Arc::clone(&actors.net.served), actors.net.rounds.len());
        let Some((client, _)) = actors.net.conversation(connection) else { return };
        if loops > 0
            && let Some(held) = client.conversation.hold_reads(&served, &mut client.asked)
        {
            let rounds = &mut actors.net.rounds[connection.slot as usize % loops];
            rounds.add((connection, held));
            return exits.to_consensus(ConsensusEvent::FromNet(rounds.close_round().expect("it has reads")));
        }
        for request in take_requests(connection, &client.conversation, &mut client.asked) {
            self.pass_to_consensus(at, request);
        }
    }

    /// A loop answers the reads of its rounds, from the state that it finds now.
    fn on_confirmation(&mut self, at: usize, origin: Origin, reply: Reply) {
        let Some((actors, mut exits)) = self.turn(at, Actor::Net) else { return };
        let (net, place, mut answered) = (&mut actors.net, usize::from(origin.address.loop_id().0), 0);
        let served = Arc::clone(&net.served);
        net.rounds[place].on_reply(&origin, reply);
        while let Some((round, confirmation)) = net.rounds[place].take_answered() {
            for (connection, mut held) in round {
                let Some((ClientConversation { conversation, .. }, admission)) = net.conversation(connection) else {
                    net.admission.give_back(held.iter().map(|asked| asked.admitted as usize).sum());
                    continue;
                };
                let count = |_: &_, reply: &Reply| answered += u64::from(reply.result.is_ok());
                conversation.answer_held(&mut held, &confirmation, &served, admission, count);
                for request in take_requests(connection, conversation, &mut held) {
                    exits.to_consensus(ConsensusEvent::FromNet(request));
                }
                if !net.touched.contains(&connection) {
                    net.touched.push(connection);
                }
            }
        }
        self.tally.add(Fault::ReadByLoop, answered);
    }

    fn decode_and_answer(&mut self, at: usize, connection: ConnectionId) -> Verdict {
        self.pass_on_asked(at, connection);
        let Some(net) = self.net(at) else { return Ok(()) };
        let (me, level, bound) = (net.me.id, net.served.level(), 2 * net.limits.connection_buffered_bytes_max);
        let Some((client, admission)) = net.conversation(connection) else { return Ok(()) };
        client.conversation.on_level(level);
        let mut output = BytesMut::new();
        loop {
            match client.conversation.advance(admission, &mut client.asked) {
                Ok(OtherSide::Client) => {}
                other => unreachable!("a client sent a handshake or a broken frame: {other:?}"),
            }
            let more = client.conversation.requests().output().split();
            if more.is_empty() {
                break;
            }
            output.extend_from_slice(&more);
        }
        memory::on_held(me, "bytes of a connection", client.conversation.buffered_bytes(), bound)?;
        let (conn, ended) = (client.conn, client.conversation.finished().is_some());
        if !client.asked.is_empty() && !self.begin_reading(at, connection) {
            self.pass_on_asked(at, connection);
        }
        if !output.is_empty() {
            self.send_to_client(conn, output.freeze());
        }
        if ended {
            self.on_client_gone(conn);
            self.close_to_client(conn);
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

    fn confirm(&mut self, at: usize, connection: ConnectionId, batch: Unconfirmed<ReadBatch>) {
        let (epoch, stands, now) = (self.nodes[at].epoch, self.plan.read_stands, self.nodes[at].clock.now(self.now));
        let Some((actors, exits)) = self.turn(at, Actor::Net) else { return };
        let now = actors.stood_since.filter(|_| !holds(Guard::ClockAfterRequest)).unwrap_or(now);
        let served = Arc::clone(&actors.net.served);
        let Some((client, admission)) = actors.net.conversation(connection) else { return };
        let confirmed = client.conversation.confirm_batch(batch, &served, now, admission, &mut client.asked, |_, _| {});
        let delay = stands.draw(exits.random);
        let stage = match confirmed {
            Some(reads) => {
                self.tally.add(Fault::LeaseRead, (reads.gets + reads.replies) as u64);
                Stage::Confirmed
            }
            None => {
                self.tally.count(Fault::LeaseRanOut);
                Stage::Withdrawn
            }
        };
        self.schedule(delay, Event::Reading { at, epoch, connection, stage });
    }

    /// Gives the conversation the bytes that have come during its batch. Returns false if the connection is gone.
    fn end_reading(&mut self, at: usize, connection: ConnectionId) -> bool {
        let Some((client, _)) = self.net(at).and_then(|net| net.conversation(connection)) else { return false };
        client.is_reading = false;
        let held = std::mem::take(&mut client.held);
        client.conversation.on_bytes(&held);
        true
    }
}

fn take_requests(connection: ConnectionId, conversation: &Conversation, asked: &mut Vec<Asked>) -> Vec<FromNet> {
    let requester = Requester::local(conversation.caller());
    let event = |Asked { sequence, request, if_not_leading, requests, admitted, .. }| {
        let origin = Origin { requests, admitted, requester, ..Origin::single(connection, sequence) };
        FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO }
    };
    asked.drain(..).map(event).collect()
}

/// The last completed step of a batch of reads that the net thread answers itself.
pub enum Stage {
    Read(Unconfirmed<ReadBatch>),
    Confirmed,
    Withdrawn,
}
