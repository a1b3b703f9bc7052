//! A client of Redis. It pipelines reads, writes, transactions, and scripts that raise or read the shared counter.
//!
//! A reply names no revision. So the agent looks for the earliest revision at which the model gives that reply, after the connection's
//! previous command. These agents send at the same moments. So their scripts see each other's pending effects, and their plain writes
//! make scripts fail. The scripts are no Lua, but lists of commands for `node::scripts::NoLua`.

use super::{AGENTS_USER, Call, EventHandler, FIRST_AGENT, ReplyKind};
use crate::checkers::order::Order;
use crate::checkers::scripts::{COUNTER, LAST_TAG};
use crate::prelude::*;
use crate::workload::redis::{RedisCommand, array_reply, plain_reply};

const PROPERTY: &str = "Redis: a reply is the model's, in the order of its connection";
const PERIOD: Time = 400 * MILLI;

enum AwaitedReply {
    Fixed(&'static str),
    Watched,
    /// The function writes the model's result in RESP.
    Modelled(Call, Box<dyn Fn(&InstructionResult) -> String>),
    /// A script raises the counter, and leaves this tag.
    Raised(Call, Bytes),
}

pub struct RedisClient {
    pub(super) who: usize,
    pub connection: Option<RedisConnection>,
    /// After the faults, a pipeline has got all its replies.
    pub is_content: bool,
}

#[derive(Default)]
pub struct RedisConnection {
    conn: u32,
    input: BytesMut,
    output: BytesMut,
    awaited: VecDeque<AwaitedReply>,
    order: Order,
    /// The node must then refuse the next `EXEC`.
    is_watch_refused: bool,
    began_after_faults: bool,
}

/// The length of the first reply in `input`. `None`: the reply is incomplete.
fn reply_bytes(input: &[u8]) -> Option<usize> {
    let line = input.windows(2).position(|pair| pair == b"\r\n")? + 2;
    match (input[0], String::from_utf8_lossy(&input[1..line - 2]).parse::<usize>()) {
        (b'$', Ok(bytes)) => Some(line + bytes + 2).filter(|end| *end <= input.len()),
        (b'*', Ok(count)) => (0..count).try_fold(line, |end, _| Some(end + reply_bytes(&input[end..])?)),
        _ => Some(line),
    }
}

/// `None`: the reply is a result, or an error that Redis has too.
fn code_of(reply: &str) -> Option<ErrorCode> {
    match reply.strip_prefix('-')?.split_once(' ')? {
        ("NOAUTH", _) => Some(ErrorCode::LoginRequired),
        (_, "max number of clients reached\r\n") => Some(ErrorCode::Busy),
        (_, text) => ErrorCode::ALL.iter().copied().find(|code| text.starts_with(code.as_str())),
    }
}

impl RedisConnection {
    fn queue(&mut self, line: &[u8], awaited: AwaitedReply) {
        let words = Vec::from_iter(line.split(|byte| *byte == b' '));
        self.output.extend(format!("*{}\r\n", words.len()).bytes());
        for word in words {
            self.output.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        self.awaited.push_back(awaited);
    }

    fn begin(&self, world: &mut World, meaning: Instruction) -> Call {
        let request = match meaning {
            Instruction::Put { key, value, expiry: Expiry::Never } => Request::Write(Operation::Put { key, value }),
            other => other.into(),
        };
        let call = Call::begin(world, self.conn, request);
        world.checks.transactions.on_sent(call.sender, &call.request);
        call
    }

    fn queue_any(&mut self, world: &mut World) {
        let on_counter = |start: &str, meaning| RedisCommand {
            line: [start.as_bytes(), &COUNTER].concat(),
            meaning,
            reply: plain_reply,
        };
        let command = match world.random.below(12) {
            0..3 => return self.queue_raising_script(world),
            3 => on_counter("EVAL GET,? 1 ", Instruction::all(vec![Instruction::Get(COUNTER)])),
            4 => on_counter("INCR ", Instruction::Add { key: COUNTER, amount: 1 }),
            // A node that does not know the user yet refuses `MULTI`, and may then run each command by itself.
            5 if self.order.revision() > Revision::ZERO => return self.queue_transaction(world),
            5..9 => Workload::draw(world, |workload| workload.redis_write()),
            _ => Workload::draw(world, |workload| workload.redis_read()),
        };
        self.queue(&command.line, AwaitedReply::Modelled(self.begin(world, command.meaning), Box::new(command.reply)));
    }

    fn queue_raising_script(&mut self, world: &mut World) {
        let tag = Bytes::from(format!("#agent-{}", world.asked));
        world.checks.scripts.on_sent(tag.clone());
        let call = Call::begin(world, self.conn, Request::Script(Default::default()));
        let line = ["EVAL INCR,?;SET,?,? 2".into(), COUNTER, LAST_TAG, tag.clone()].join(&b' ');
        self.queue(&line, AwaitedReply::Raised(call, tag));
    }

    fn queue_transaction(&mut self, world: &mut World) {
        let commands = Workload::draw(world, |workload| workload.redis_transaction());
        let mut conditions = Vec::new();
        if world.random.one_in(2) {
            let key = Workload::draw(world, |workload| workload.shared_key());
            self.queue(&[b"WATCH ", &key[..]].concat(), AwaitedReply::Watched);
            conditions.push(RoutineCondition::Unchanged { key, since: Revision::ZERO });
        }
        self.queue(b"MULTI", AwaitedReply::Fixed("+OK\r\n"));
        commands.iter().for_each(|command| self.queue(&command.line, AwaitedReply::Fixed("+QUEUED\r\n")));
        let call = self.begin(
            world,
            Instruction::when(conditions, commands.iter().map(|command| command.meaning.clone()).collect()),
        );
        let reply = move |result: &InstructionResult| match result {
            InstructionResult::Branch { held: false, .. } => "*-1\r\n".into(),
            _ => array_reply(result, commands.iter().map(|command| command.reply)),
        };
        self.queue(b"EXEC", AwaitedReply::Modelled(call, Box::new(reply)));
    }

    fn on_reply(&mut self, world: &mut World, reply: &str) -> Verdict {
        let awaited = self.awaited.pop_front().expect("a node answers each command once");
        let call = match &awaited {
            AwaitedReply::Fixed(right) => {
                return ensure(PROPERTY, reply == *right, || format!("{reply:?} for {right:?}"));
            }
            AwaitedReply::Watched => {
                self.is_watch_refused = code_of(reply).is_some();
                return ensure(PROPERTY, self.is_watch_refused || reply == "+OK\r\n", || {
                    format!("{reply:?} for WATCH")
                });
            }
            AwaitedReply::Modelled(call, _) | AwaitedReply::Raised(call, _) => call,
        };
        if std::mem::take(&mut self.is_watch_refused) {
            ensure(PROPERTY, reply.starts_with("-EXECABORT"), || format!("{reply:?} follows a refused WATCH"))?;
            return world.checks.transactions.on_refused(call.sender, &call.request);
        }
        let answer = code_of(reply).map_or_else(|| Ok(Outcome::Script(reply.to_string().into())), Err);
        let revisions = match (call.classify(world, &answer, Some(AGENTS_USER))?, &awaited) {
            (ReplyKind::Unknown, _) => return Ok(()),
            (ReplyKind::Refusal, AwaitedReply::Raised(_, tag)) => return world.checks.scripts.on_refused(tag),
            (ReplyKind::OfStore, AwaitedReply::Raised(_, tag)) => {
                world.tally.count(Fault::ScriptAnswered);
                let number =
                    reply.strip_prefix("*2\r\n:").and_then(|rest| rest.strip_suffix("\r\n+OK\r\n")?.parse().ok());
                vec![(world.checks.scripts.on_raised(tag, number.unwrap_or(0))?, true)]
            }
            (ReplyKind::OfStore, AwaitedReply::Modelled(_, write)) if answer.is_ok() => {
                explain(world, call, |result| write(result) == reply)
            }
            (kind, _) => return check_error(world, call, kind, &answer),
        };
        let floor = call.floor.max(self.order.revision());
        let earliest = revisions.iter().find(|(revision, is_new)| revision.0 >= floor.0 + u64::from(*is_new));
        ensure(PROPERTY, earliest.is_some(), || {
            format!("{:?} got {reply:?} after revision {floor}; that fits {revisions:?}", call.request)
        })?;
        let (revision, is_new) = *earliest.expect("that was checked");
        self.order.on_revision(revision, is_new)?;
        world.checks.linear.on_reply(call.floor, revision, is_new)
    }
}

fn check_error(world: &mut World, call: &Call, kind: ReplyKind, answer: &Answer) -> Verdict {
    match (&call.request, kind) {
        (Request::Write(Operation::Put { value, .. }), _) => world.checks.refused.push(value.clone()),
        (request, ReplyKind::Refusal) => world.checks.transactions.on_refused(call.sender, request)?,
        _ => call.check(world, answer)?,
    }
    Ok(())
}

/// The revisions at which the model's result for `call` fits, in ascending order. Each comes with whether the call has made it.
fn explain(world: &mut World, call: &Call, fits: impl Fn(&InstructionResult) -> bool) -> Vec<(Revision, bool)> {
    let checks = &mut world.checks;
    match &call.request {
        Request::Write(Operation::Put { value, .. }) => {
            let revision = checks.replies.revision_of_put(value).filter(|_| fits(&InstructionResult::Done));
            Vec::from_iter(revision.map(|revision| (revision, true)))
        }
        Request::Routine(read) if !call.request.is_write() => {
            // These reads need only the keys. They may run between two writes of one entry.
            let result_at =
                |revision| checks.model.read_routine(&State { revision, ..State::default() }, call.sender, read.root());
            let revisions = (call.floor.0..=checks.model.revision().0).map(Revision);
            revisions.filter(|at| result_at(*at).is_ok_and(|result| fits(&result))).map(|at| (at, false)).collect()
        }
        write => {
            let copies = checks.transactions.committed_since(call.sender, write, call.committed).iter();
            let fitting =
                copies.filter(|(_, answer)| matches!(answer, Ok(Outcome::Routine(result)) if fits(&result.returned)));
            fitting.map(|(effect, _)| (effect.revision, effect.made_revision)).collect()
        }
    }
}

impl EventHandler for RedisClient {
    fn on_wake(&mut self, world: &mut World) -> Verdict {
        world.set_timer(Timer::Agent(self.who), PERIOD - world.now % PERIOD);
        if self.connection.as_ref().is_some_and(|open| open.began_after_faults && !open.awaited.is_empty()) {
            return Ok(());
        }
        let has_work =
            !self.is_content && matches!(world.phase, Phase::Safety | Phase::Liveness) && world.has_its_users();
        let leaves = !world.faults_are_on || world.random.one_in(12);
        if let Some(connection) = self.connection.take_if(|connection| leaves || connection.awaited.len() > 8) {
            world.close_to_server(connection.conn);
        }
        if !has_work || world.is_silent_phase() {
            return Ok(());
        }
        let connection = self.connection.get_or_insert_with(|| {
            let at = world.random.pick(&world.reachable());
            let certificate = world.root_certificate().and(Some(AGENTS_USER));
            let conn = world.open_connection_as(FIRST_AGENT + self.who, at, certificate);
            RedisConnection { conn, began_after_faults: !world.faults_are_on, ..RedisConnection::default() }
        });
        for _ in 0..world.random.within(1, 5) {
            connection.queue_any(world);
        }
        if world.random.one_in(3) {
            // Consecutive scripts travel as a pipeline.
            (0..world.random.within(2, 3)).for_each(|_| connection.queue_raising_script(world));
        }
        let cut = 1 + world.random.index(connection.output.len() - 1);
        for part in [connection.output.split_to(cut), connection.output.split()] {
            world.send_to_server(connection.conn, &part);
        }
        Ok(())
    }

    fn on_input(&mut self, world: &mut World, conn: u32, received: &SocketInput) -> Verdict {
        let Some(connection) = self.connection.as_mut().filter(|open| open.conn == conn) else { return Ok(()) };
        let SocketInput::Bytes(bytes) = received else {
            world.close_to_server(conn);
            self.connection = None;
            return Ok(());
        };
        connection.input.extend_from_slice(bytes);
        while let Some(bytes) = reply_bytes(&connection.input) {
            let reply = connection.input.split_to(bytes);
            connection.on_reply(world, &String::from_utf8_lossy(&reply))?;
        }
        self.is_content = connection.began_after_faults && connection.awaited.is_empty();
        Ok(())
    }

    fn on_gust(&mut self, world: &mut World) -> Verdict {
        self.on_wake(world)
    }

    fn is_content(&self) -> bool {
        self.is_content
    }
}
