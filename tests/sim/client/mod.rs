//! The clients. They send several requests over one connection, give up after a while, and go to another node.
//!
//! Most clients speak frames through the production codecs, and some send lines.
//! A request without an answer stays open for ever, because it may have been
//! applied. Only a write with a number in a session is sent again.

mod connections;
mod encoding;
mod extended;
pub mod greedy;
pub mod monitor;
mod refusals;
mod resends;

use linearizability::{self as history, Id};
use raftkv_api::{Applied, ReadBy, Written};

pub use self::connections::{Connections, SocketInput};
pub use self::encoding::take_frame;
use self::extended::is_extended;
pub use self::refusals::is_about_cluster;
use self::resends::Resends;
use crate::bounds::ANSWER_MAX;
use crate::checkers::order::Order;
use crate::limits::{is_too_large, read_of_cut_page};
use crate::liveness::ANSWERS;
use crate::network::Brief;
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speech {
    Frames,
    Lines,
}

/// The requests that a client may send now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wants {
    Anything,
    Writes,
    Reads,
}

pub struct Client {
    pub random: Random,
    speech: Speech,
    /// This client sends only reads, so that no write of its own delays them.
    only_reads: bool,
    /// Any node may answer most of this client's reads.
    reads_anywhere: bool,
    /// For a while, the client only reads, and only from the node in this slot.
    pub reads_from: Option<usize>,
    /// The open connection.
    conn: Option<u32>,
    asked: VecDeque<Asked>,
    /// The number of the next request, over all connections.
    next: u64,
    input: BytesMut,
    order: Order,
    resends: Resends,
    /// For a client that speaks lines: the lines of a listing that is not complete yet.
    listed: Vec<Bytes>,
    /// After the faults: the client's write has succeeded.
    pub is_content: bool,
}

struct Asked {
    number: u64,
    request: Request,
    if_not_leading: IfNotLeading,
    /// The ids in the history. A list has one for each write. An extended request has none. Other requests have one.
    ids: Vec<Id>,
    floor: Revision,
    /// The last committed entry when the request was sent.
    committed: LogIndex,
    at: Time,
}

impl Client {
    /// One client in `readers` sends only reads.
    pub fn new(mut random: Random, readers: u64) -> Client {
        let only_reads = random.one_in(readers);
        let speech = if random.one_in(4) { Speech::Lines } else { Speech::Frames };
        let reads_anywhere = random.one_in(2);
        Client {
            random,
            speech,
            only_reads,
            reads_anywhere,
            reads_from: None,
            conn: None,
            asked: VecDeque::new(),
            next: 0,
            input: BytesMut::new(),
            order: Order::default(),
            resends: Resends::default(),
            listed: Vec::new(),
            is_content: false,
        }
    }

    /// Operations without an answer. Each write of a list counts.
    pub fn open_operations(&self) -> usize {
        self.asked.iter().map(|asked| asked.ids.len().max(1)).sum()
    }

    /// A request of any kind. Some writes become lists of at most `space` writes.
    fn draw_request(
        &mut self,
        who: usize,
        keys: &[Bytes],
        value_bytes_max: usize,
        wants: Wants,
        space: usize,
    ) -> Request {
        let request = self.draw_one(who, keys, value_bytes_max, wants);
        let may_be_list = self.speech == Speech::Frames && wants == Wants::Anything && space > 1;
        let Request::Write(first) = request else { return request };
        if !may_be_list || self.random.below(4) > 0 {
            return Request::Write(first);
        }
        let mut operations = vec![first];
        for _ in 0..=self.random.index(space - 1) {
            self.next += 1;
            if let Request::Write(operation) = self.draw_one(who, keys, value_bytes_max, wants) {
                operations.push(operation);
            }
        }
        Request::Writes(operations)
    }

    /// About a third of the requests are reads. Each value is unique.
    fn draw_one(&mut self, who: usize, keys: &[Bytes], value_bytes_max: usize, wants: Wants) -> Request {
        let key = self.random.pick(keys);
        let only_reads = self.only_reads || wants == Wants::Reads;
        match self.random.below(100) {
            _ if wants == Wants::Writes => self.draw_put(who, key, value_bytes_max),
            0..64 if !only_reads => self.draw_put(who, key, value_bytes_max),
            64..80 if !only_reads => Request::Write(Operation::Delete { key }),
            0..94 => Request::Get { key, revision: None },
            _ => {
                let after = self.random.one_in(2).then_some(key);
                let limit = self.random.within(1, 3) as usize;
                Request::List { prefix: Bytes::from_static(b"k"), after, limit, revision: None }
            }
        }
    }

    fn draw_put(&mut self, who: usize, key: Bytes, value_bytes_max: usize) -> Request {
        let key = if self.random.one_in(16) { Bytes::from_static(UNREAD) } else { key };
        let mut value = format!("c{who}-{}.", self.next).into_bytes();
        let length = self.random.skewed(16, value_bytes_max as u64) as usize;
        value.resize(length.max(value.len()), b'.');
        Request::Write(Operation::Put { key, value: value.into() })
    }

    /// On one connection, some reads may be answered by any node, and others may not.
    fn draw_if_not_leading(&mut self, request: &Request) -> IfNotLeading {
        match self.random.below(8) {
            0 => IfNotLeading::Refuse,
            1..7 if self.reads_anywhere => ReadBy::Any.if_not_leading(request),
            _ => IfNotLeading::Forward,
        }
    }
}

fn recorded(request: &Request) -> history::Operation {
    match request {
        Request::Write(Operation::Put { key, value }) => {
            history::Operation::Put { key: key.clone(), value: value.clone() }
        }
        Request::Write(Operation::Delete { key }) => history::Operation::Delete { key: key.clone() },
        Request::Get { key, .. } => history::Operation::Get { key: key.clone() },
        Request::List { prefix, after, limit, .. } => {
            history::Operation::List { prefix: prefix.clone(), after: after.clone(), limit: *limit }
        }
        other => unreachable!("no client asks for {other:?}"),
    }
}

/// The requests that a request stands for in the history: the writes of a list, or itself.
fn parts_of(request: &Request) -> Vec<Request> {
    match request {
        Request::Writes(operations) => operations.iter().cloned().map(Request::Write).collect(),
        extended if is_extended(extended) => Vec::new(),
        one => vec![one.clone()],
    }
}

/// The answers to [`parts_of`] a request, in their order.
fn answers_of(outcome: Outcome) -> Vec<Outcome> {
    match outcome {
        Outcome::Writes { revision, written } => Written::each(&written, revision).collect(),
        one => vec![one],
    }
}

fn recorded_outcome(outcome: Outcome) -> history::Outcome {
    match outcome {
        Outcome::Put { .. } => history::Outcome::Put,
        Outcome::Deleted { existed, .. } => history::Outcome::Deleted { existed },
        Outcome::Value { found, .. } => history::Outcome::Value(found.map(|found| found.value.into())),
        Outcome::Keys { keys, more, .. } => history::Outcome::Keys { keys, more },
        other => unreachable!("no client asks for {other:?}"),
    }
}

impl World {
    /// Connects, sends a request or gives up, whichever is due.
    pub fn on_client_wake(&mut self, who: usize) -> Verdict {
        let Some(conn) = self.clients[who].conn else {
            self.connect(who);
            return Ok(());
        };
        let has_faults = self.phase == Phase::Safety;
        let wait_max = if has_faults { self.plan.client_timeout } else { ANSWER_MAX };
        let overdue = self.clients[who].asked.front().is_some_and(|asked| asked.at + wait_max <= self.now);
        if !has_faults {
            ensure(ANSWERS, !overdue, || format!("client {who} still waits; {}", self.describe_nodes()))?;
        }
        let is_elsewhere = self.clients[who].reads_from.is_some_and(|at| at != self.conns[conn].at);
        if overdue || is_elsewhere {
            return self.hang_up(who);
        }
        let is_live = matches!(self.phase, Phase::Liveness | Phase::Healing);
        let pipelined_max = if is_live { 1 } else { self.pipelined_max_of(who) };
        let has_space = self.clients[who].open_operations() < pipelined_max;
        if has_space && self.phase != Phase::Quiet && !self.is_silent_phase() && self.has_its_users() {
            let wants = match self.plan.drill {
                _ if is_live => Wants::Writes,
                Some(Drill::LateForward) => Wants::Writes, // in this drill, one write overtakes another
                _ if self.course.nobody_writes || self.clients[who].reads_from.is_some() => Wants::Reads,
                _ => Wants::Anything,
            };
            self.ask(who, conn, wants);
        }
        let think = self.plan.think.draw(&mut self.clients[who].random);
        self.set_timer(Timer::Client(who), think);
        Ok(())
    }

    pub fn connect(&mut self, who: usize) {
        let allowed = self.reachable();
        let client = &mut self.clients[who];
        let at = client.reads_from.unwrap_or_else(|| client.random.pick(&allowed));
        client.input.clear();
        client.listed.clear();
        client.order = Order::default();
        note!(self, 0, Kind::Connect, who as u64, "client {who} to n{}", at + 1);
        self.clients[who].conn = Some(self.open_connection(who, at));
        let think = self.plan.think.draw(&mut self.clients[who].random);
        self.set_timer(Timer::Client(who), think);
    }

    fn pipelined_max_of(&self, who: usize) -> usize {
        let of_readers = self.plan.reads_pipelined_max.filter(|_| self.clients[who].only_reads);
        of_readers.unwrap_or(self.plan.pipelined_max)
    }

    fn ask(&mut self, who: usize, conn: u32, wants: Wants) {
        let now = self.now;
        let (value_bytes_max, pipelined_max) = (self.plan.value_bytes_max, self.pipelined_max_of(who));
        let client = &mut self.clients[who];
        // Sometimes it sends several requests at once. They share a packet, a turn and an entry.
        let most = pipelined_max - client.open_operations();
        let is_one = wants == Wants::Writes;
        let count = if is_one || most <= 1 || client.random.below(3) > 0 { 1 } else { 1 + client.random.index(most) };
        let mut out = BytesMut::new();
        for _ in 0..count {
            let space = pipelined_max - self.clients[who].open_operations();
            if space == 0 {
                break;
            }
            let extended = self.draw_extended(who, wants);
            let client = &mut self.clients[who];
            let request =
                extended.unwrap_or_else(|| client.draw_request(who, &self.keys, value_bytes_max, wants, space));
            let number = client.next;
            client.next += 1;
            let if_not_leading = client.draw_if_not_leading(&request);
            client.encode(number, &request, if_not_leading, &mut out);
            let (floor, committed) = (self.checks.linear.floor(), self.checks.commit.last());
            let parts = parts_of(&request);
            let ids = parts.iter().map(|part| self.checks.history.invoke(who as u64, now, recorded(part))).collect();
            note!(self, 0, Kind::Ask, (who as u64) << 48 | number, "client {who} #{number}: {}", Brief(&request));
            self.asked += 1;
            let asked = Asked { number, request, if_not_leading, ids, floor, committed, at: now };
            self.clients[who].asked.push_back(asked);
        }
        self.send_to_server(conn, &out);
    }

    /// The connection is gone, or an answer is late. The client's requests stay open.
    pub fn hang_up(&mut self, who: usize) -> Verdict {
        let client = &mut self.clients[who];
        let asked = client.asked.len();
        client.asked.drain(..).for_each(|asked| client.resends.on_failed(asked.request));
        if let Some(conn) = client.conn.take() {
            note!(self, 0, Kind::GiveUp, who as u64, "client {who}, {asked} unanswered");
            self.tally.count(Fault::ClientLost);
            self.close_to_server(conn);
        }
        let pause = self.clients[who].random.within(5 * MILLI, SECOND / 5);
        self.set_timer(Timer::Client(who), pause);
        Ok(())
    }

    pub fn on_input_for_client(&mut self, conn: u32, received: SocketInput) -> Verdict {
        let who = self.conns[conn].client;
        if who == greedy::GREEDY_CLIENT {
            return self.on_input_for_greedy(conn, &received);
        }
        if who == monitor::MONITOR {
            return self.on_input_for_monitor(conn, &received);
        }
        if let Some(agent) = who.checked_sub(FIRST_AGENT) {
            return self.with_agent(agent, |agent, world| agent.on_input(world, conn, &received));
        }
        if let Some(asker) = who.checked_sub(self.clients.len()) {
            self.on_input_for_asker(asker, conn, &received);
            return Ok(());
        }
        if self.clients[who].conn != Some(conn) {
            return Ok(());
        }
        match received {
            SocketInput::Closed => self.hang_up(who),
            SocketInput::Bytes(bytes) => {
                self.clients[who].input.extend_from_slice(&bytes);
                while self.clients[who].conn == Some(conn)
                    && let Some((number, answer)) = self.clients[who].take_answer()
                {
                    self.on_reply(who, number, answer)?;
                }
                Ok(())
            }
        }
    }

    fn on_reply(&mut self, who: usize, number: Option<u64>, answer: Answer) -> Verdict {
        let client = &mut self.clients[who];
        let wanted = client.asked.front().map(|asked| asked.number);
        client.order.on_reply(wanted, number.or(wanted).unwrap_or_default())?;
        let asked = client.asked.pop_front().expect("an answer was due");
        let Asked { number, request, .. } = &asked;
        let hashed = (who as u64) << 48 | number;
        note!(self, 0, Kind::Answer, hashed, "client {who} #{number}: {}: {answer:?}", Brief(request));
        // This node may be no member. The client goes to another one.
        let is_last = self.clients[who].asked.is_empty();
        let is_lost = answer == Err(ErrorCode::NoLeader) && is_last && self.may_change_members();
        if answer == Err(ErrorCode::NoSpace) {
            self.on_no_space(&asked.request, asked.at)?;
        }
        if is_too_large(&asked.request, &answer) {
            return Ok(());
        }
        if let (Ok(outcome), &[id]) = (&answer, &asked.ids[..])
            && self.clients[who].speech == Speech::Frames
            && read_of_cut_page(&asked.request, outcome).is_some()
        {
            // The search for an order knows only whole pages.
            self.checks.history.fail(id, self.now);
            return self.checks.replies.on_reply(&self.checks.model, &asked.request, outcome);
        }
        if is_extended(&asked.request) {
            self.on_extended_answer(who, asked, &answer)?;
        } else {
            self.on_plain_answer(who, asked, answer)?;
        }
        if is_lost { self.hang_up(who) } else { Ok(()) }
    }

    fn on_plain_answer(&mut self, who: usize, asked: Asked, answer: Answer) -> Verdict {
        let parts = parts_of(&asked.request);
        match answer {
            Ok(outcome) => {
                self.answered += 1;
                let leads = self.clients[who].conn.is_some_and(|conn| self.nodes[self.conns[conn].at].leads());
                self.tally.count_if(Fault::ReadByFollower, asked.if_not_leading == IfNotLeading::Read && !leads);
                let answers = answers_of(outcome);
                ensure("one answer to each write of a list", answers.len() == parts.len(), || {
                    format!("client {who} asked {} things at once, and got {answers:?}", parts.len())
                })?;
                self.tally.count_if(Fault::ListDone, parts.len() > 1);
                for ((id, part), outcome) in asked.ids.into_iter().zip(&parts).zip(answers) {
                    self.on_outcome(who, id, asked.floor, part, outcome)?;
                }
            }
            Err(code) if code.applied() == Applied::Maybe => {}
            Err(code) => {
                let has_reason = self.is_about_cluster_with_certificate(code);
                ensure("only the cluster's state refuses a plain request", has_reason, || format!("{code:?}"))?;
                for (id, part) in asked.ids.into_iter().zip(parts) {
                    self.checks.history.fail(id, self.now);
                    if let Request::Write(Operation::Put { value, .. }) = part {
                        self.checks.refused.push(value);
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the outcome of one operation and adds it to the history. `floor`: the highest revision that any client
    /// knew when this operation began.
    fn on_outcome(&mut self, who: usize, id: Id, floor: Revision, asked: &Request, mut outcome: Outcome) -> Verdict {
        let mut revision = None;
        if self.clients[who].speech == Speech::Frames {
            let stated = revision_of(&outcome).unwrap_or_default();
            revision = Some(stated.0);
            let is_write = asked.is_write();
            self.checks.replies.on_reply(&self.checks.model, asked, &outcome)?;
            self.clients[who].order.on_revision(stated, is_write)?;
            self.checks.linear.on_reply(floor, stated, is_write)?;
        }
        if let Outcome::Keys { keys, more, .. } = &mut outcome
            && let Request::List { limit, .. } = asked
            && revision.is_none()
        {
            // The lines of a listing do not tell whether there are more keys. A page that is shorter than its limit is
            // the last one.
            *more = keys.len() == *limit;
            if *more {
                self.checks.history.fail(id, self.now);
                return Ok(());
            }
        }
        if matches!(self.phase, Phase::Liveness | Phase::Healing) && asked.is_write() {
            self.clients[who].is_content = true;
        }
        self.checks.history.complete(id, self.now, recorded_outcome(outcome), revision);
        Ok(())
    }
}
