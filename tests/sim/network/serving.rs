//! The node's end of each client connection. The production `Conversation` decodes the client's bytes, and its requests
//! go to consensus.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_base::Moment;
use raftkv_base::api::Reply;
use raftkv_base::guard::{Guard, holds};
use raftkv_server::net::{Asked, ConnectionId, Conversation, FromNet, Origin, OtherSide};
use raftkv_server::node::consensus::ConsensusEvent;
use raftkv_server::node::exits::Exits;
use raftkv_server::reads::{Served, Unconfirmed};

use super::super::agents::FIRST_AGENT;
use super::super::checkers::{Verdict, memory};
use super::super::faults::Fault;
use super::super::node::Actor;
use super::super::world::{Event, World};
use super::thread::{Batch, ClientConversation};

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
            Conversation::new(net.me.id, Arc::clone(&net.limits), raftkv_server::net::resp_host(0, || 0));
        let client = ClientConversation {
            generation,
            conversation,
            conn,
            reading: 0,
            held: BytesMut::new(),
            batch: Batch::None,
        };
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
            if conversation.reading > 0 {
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
            net.admission.give_back(gone.conversation.undispatched());
        }
        // Only agents send polls that wait.
        if self.conns[conn as usize].client >= FIRST_AGENT {
            self.tell_consensus(at, ConsensusEvent::FromNet(FromNet::EndWait { connection }));
        }
    }

    pub(super) fn on_reply(&mut self, at: usize, origin: Origin, reply: Reply) {
        let Some(net) = self.net(at) else { return };
        net.admission.give_back(origin.admitted as usize);
        if let Some((conversation, admission)) = net.conversation(origin.connection) {
            conversation.conversation.on_reply(origin.sequence, reply, admission);
            if !net.touched.contains(&origin.connection) {
                net.touched.push(origin.connection);
            }
        }
    }

    /// Runs a conversation until it has no more work. Sends its requests to consensus and its answers to the client.
    pub(super) fn advance(&mut self, at: usize, connection: ConnectionId) -> Verdict {
        let (epoch, stands, mut pending) = (self.nodes[at].epoch, self.plan.read_stands, None);
        let Some((actors, mut exits)) = self.turn(at, Actor::Net) else { return Ok(()) };
        let served = Arc::clone(&actors.net.served);
        let Some((client, admission)) = actors.net.conversation(connection) else { return Ok(()) };
        if client.batch == Batch::Unconfirmed {
            return Ok(());
        }
        if std::mem::replace(&mut client.batch, Batch::None) == Batch::None
            && let Some(unconfirmed) = client.conversation.answer_reads(&served, admission)
        {
            client.batch = Batch::Unconfirmed;
            client.reading += 1;
            let delay = stands.draw(exits.random);
            self.schedule(delay, Event::Reading { at, epoch, connection, stage: Stage::Answered(unconfirmed) });
            return Ok(());
        }
        client.conversation.on_level(served.level());
        let mut asked: Vec<Asked> = Vec::new();
        let mut output = BytesMut::new();
        loop {
            match client.conversation.advance(admission, &mut asked) {
                Ok(OtherSide::Client) => {}
                other => unreachable!("a client sent a handshake or a broken frame: {other:?}"),
            }
            let more = client.conversation.requests().output().split();
            if more.is_empty() {
                break;
            }
            output.extend_from_slice(&more);
        }
        let looked_up = look_up(&actors.net.served, asked);
        let client = actors.net.conversations.get_mut(&connection.slot).expect("it was just found");
        let is_reading = looked_up.iter().any(|read| read.value.is_some());
        client.reading += usize::from(is_reading);
        if !is_reading {
            looked_up.into_iter().for_each(|read| exits.to_consensus(read.into_request(connection)));
        } else {
            let (delay, epoch) = (stands.draw(exits.random), epoch);
            let event = Event::Reading { at, epoch, connection, stage: Stage::LookedUp(looked_up) };
            pending = Some((delay, event));
        }
        let limits = &actors.net.limits;
        let (me, client) = (actors.net.me.id, &actors.net.conversations[&connection.slot]);
        let bound = 2 * limits.connection_buffered_bytes_max;
        memory::on_held(me, "bytes of a connection", client.conversation.buffered_bytes(), bound)?;
        let (conn, ended) = (client.conn, client.conversation.finished().is_some());
        if let Some((delay, event)) = pending {
            self.schedule(delay, event);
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
            Stage::Answered(unconfirmed) => self.confirm_batch(at, connection, unconfirmed),
            Stage::LookedUp(reads) => self.confirm(at, connection, reads),
            Stage::Confirmed(replies) => self.answer(at, connection, replies)?,
        }
        self.arm(at);
        Ok(())
    }

    fn confirm_batch(&mut self, at: usize, connection: ConnectionId, unconfirmed: Unconfirmed<()>) {
        let (epoch, stands, now) = (self.nodes[at].epoch, self.plan.read_stands, self.nodes[at].clock.now(self.now));
        let Some((actors, exits)) = self.turn(at, Actor::Net) else { return };
        let early = actors.stood_since.filter(|_| !holds(Guard::ClockAfterRequest));
        let is_confirmed = actors.net.served.confirm(unconfirmed, early.unwrap_or(now)).is_some();
        let Some((client, _)) = actors.net.conversation(connection) else { return };
        let delay = stands.draw(exits.random);
        if is_confirmed {
            client.batch = Batch::None;
            let reads = client.conversation.keep_reads();
            self.tally.add(Fault::LeaseRead, reads as u64);
        } else {
            client.batch = Batch::Withdrawn;
            client.conversation.withdraw_reads();
            self.tally.count(Fault::LeaseRanOut);
        }
        self.schedule(delay, Event::Reading { at, epoch, connection, stage: Stage::Confirmed(Vec::new()) });
    }

    /// Reads that can't be answered here go to consensus, together with all requests after them.
    fn confirm(&mut self, at: usize, connection: ConnectionId, reads: Vec<LookedUp>) {
        let (epoch, stands, now) = (self.nodes[at].epoch, self.plan.read_stands, self.nodes[at].clock.now(self.now));
        let Some((actors, mut exits)) = self.turn(at, Actor::Net) else { return };
        let early = actors.stood_since.filter(|_| !holds(Guard::ClockAfterRequest));
        let net = &mut actors.net;
        let (mut replies, mut refused, mut ran_out) = (Vec::new(), false, 0);
        for mut read in reads {
            let value = read.value.take();
            let confirmed =
                value.filter(|_| !refused).and_then(|value| net.served.confirm(value, early.unwrap_or(now)));
            match confirmed {
                Some(reply) => replies.push((read.asked.sequence, reply)),
                None => {
                    ran_out += u64::from(!refused);
                    refused = true;
                    exits.to_consensus(read.into_request(connection));
                }
            }
        }
        let delay = stands.draw(exits.random);
        self.tally.add(Fault::LeaseRanOut, ran_out);
        self.tally.add(Fault::LeaseRead, replies.len() as u64);
        self.schedule(delay, Event::Reading { at, epoch, connection, stage: Stage::Confirmed(replies) });
    }

    fn answer(&mut self, at: usize, connection: ConnectionId, replies: Vec<(u64, Reply)>) -> Verdict {
        let Some(net) = self.net(at) else { return Ok(()) };
        net.admission.give_back(replies.len());
        let Some((client, admission)) = net.conversation(connection) else { return Ok(()) };
        client.reading -= 1;
        replies.into_iter().for_each(|(sequence, reply)| client.conversation.on_reply(sequence, reply, admission));
        let held = std::mem::take(&mut client.held);
        client.conversation.on_bytes(&held);
        self.advance(at, connection)
    }
}

/// A request of a connection, with its value if the net thread has looked that up.
pub struct LookedUp {
    asked: Asked,
    value: Option<Unconfirmed<Reply>>,
}

impl LookedUp {
    fn into_request(self, connection: ConnectionId) -> ConsensusEvent {
        let Asked { sequence, request, if_not_leading, requests, admitted, .. } = self.asked;
        let origin = Origin { connection, sequence, requests, admitted };
        ConsensusEvent::FromNet(FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO })
    }
}

/// The last completed step of reads that the net thread answers itself.
pub enum Stage {
    /// A batch of simple reads.
    Answered(Unconfirmed<()>),
    LookedUp(Vec<LookedUp>),
    Confirmed(Vec<(u64, Reply)>),
}

/// Looks up the values for the reads that may be answered at once.
fn look_up(served: &Served, asked: Vec<Asked>) -> Vec<LookedUp> {
    let mut may_answer = true;
    let look_up = |asked: Asked| {
        may_answer &= asked.at_once;
        let value = served.look_up(&asked.request).filter(|_| may_answer);
        may_answer &= value.is_some();
        LookedUp { asked, value }
    };
    asked.into_iter().map(look_up).collect()
}
