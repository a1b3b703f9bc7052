//! The state of one client connection, and the commands that depend on this state. The connection's event loop runs this code.
//!
//! Some commands *pause* the connection: it takes no further command until they have their answer. Either a later
//! command needs the result, or the answer is costly.
//!
//! Redis's clients pass each error on to their program, but connect again after a closed connection. So a command that fails
//! because a node stops gets no answer, and ends the connection.
//!
//! | file | content |
//! |---|---|
//! | `login` | `AUTH`, `HELLO`, `RESET` and `ACL` |
//! | `settings`, `select` | `CLIENT` and `QUIT`; `SELECT` |
//! | `multi` | transactions |
//! | `scripts` | `EVAL` and `SCRIPT`, up to the request for the leader |
//! | `subscriptions` | the commands of Pub/Sub |
//! | `paging`, `deletion` | the commands that need several requests: `KEYS` and `FLUSHDB`; `DEL` of many keys |

pub mod deletion;
pub mod login;
pub mod multi;
mod paging;
mod scripts;
mod select;
pub mod settings;
pub mod subscriptions;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::access::Home;
use raftkv_api::{
    CloseReason, Error, ErrorCode, Expiry, Instruction, Operation, Outcome, ReadBy, Reply, Request, SimpleRead,
    SimpleRequest,
};
use raftkv_wire::protocol::{Next, PendingReplies, Protocol, ReplyLength, ReplyRemainder};
use raftkv_wire::subscribers::TopicKind;
use smallvec::SmallVec;

use self::deletion::Deletion;
use self::login::PendingLogin;
use self::multi::Multi;
use self::paging::PagedCommand;
use self::scripts::PendingCall;
use self::select::PendingSelect;
use self::subscriptions::Subscribed;
use crate::commands::databases::Scope;
use crate::commands::plan::{AnswerShape, CommandPlan};
use crate::commands::table::{self, Handler, ReportInput, ReportWriter};
use crate::host::{RespHost, UserHost, UserState};
use crate::limits::RESP_REPORT_WORDS_MAX;
use crate::resp::value::{self, RespValue, RespVersion};
use crate::resp::words::{self, RespCall, WordReader};
use crate::resp::{inline, simple};

/// Redis's protocol on one connection.
#[derive(Debug)]
pub struct Resp {
    host: UserHost,
    /// The id that `CLIENT ID` shows.
    id: i64,
    /// The number of this connection in the node's subscriptions.
    connection: u64,
    scope: Scope,
    subscribed: Subscribed,
    /// The connection uses database 0, and has no key prefix, no subscription and no refused `SELECT`. Only then can it
    /// take simple requests.
    is_plain: bool,
    /// The client may believe that it is in another database than `scope` names.
    has_refused_select: bool,
    /// The client has lost its key prefix while it used a database above 0. Without a prefix, that database needs the
    /// marker key, which only a `SELECT` puts. So the connection closes, and the client connects and selects again.
    must_reconnect: bool,
    name: Option<Bytes>,
    version: RespVersion,
    reader: WordReader,
    multi: Multi,
    /// The commands that wait for an answer. Each keeps its version of RESP, because a later `HELLO` may change that.
    open: PendingReplies<(PendingCommand, RespVersion)>,
    /// The memory of the commands in `open`.
    pending_bytes: usize,
    /// The next request of a command that needs several.
    follow_up: Option<(Request, PendingCommand)>,
    /// See [`RespHost::count_listing`].
    listing_bytes: usize,
    is_node_stopping: bool,
    /// The node refuses all further requests, and closes the connection after the last answer.
    is_refusing_all: bool,
}

/// A command that waits for the answer to its request.
#[derive(Debug)]
enum PendingCommand {
    /// An ordinary command. The shape turns its result into the answer.
    Shaped(AnswerShape),
    /// A script that this node has loaded already. The leader encodes its answer.
    KnownScript,
    // The kinds from here to `Subscription` pause the connection.
    Watch(Vec<Bytes>),
    Paged(Box<PagedCommand>),
    Deletion(Box<Deletion>),
    Report(ReportWriter, Vec<Bytes>),
    Selection(PendingSelect),
    /// A transaction that ends in another database.
    ExecWithSelect(Box<AnswerShape>, u8),
    Script(Box<PendingCall>),
    Subscription(TopicKind, Vec<Bytes>),
    // A login needs no pause here, because the net thread takes no request while a login is open.
    Login(Box<PendingLogin>),
}

/// The error is the answer to a wrong command.
pub type HandlerResult = Result<Next, RespValue>;

impl Resp {
    /// The node's [`Channels`](crate::Channels) name this connection by the number `connection`.
    pub fn new(host: Arc<dyn RespHost>, connection: u64) -> Resp {
        Resp {
            id: host.add_client(),
            connection,
            host: UserHost { node: host, user: UserState::default() },
            scope: Scope::default(),
            subscribed: Subscribed::default(),
            is_plain: true,
            has_refused_select: false,
            must_reconnect: false,
            name: None,
            version: RespVersion::Two,
            reader: WordReader::default(),
            multi: Multi::default(),
            open: PendingReplies::default(),
            pending_bytes: 0,
            follow_up: None,
            listing_bytes: 0,
            is_node_stopping: false,
            is_refusing_all: false,
        }
    }

    pub fn version(&self) -> RespVersion {
        self.version
    }

    /// Applies a change of the connection's user, or of the cluster's rules for logins.
    pub fn on_user_state(&mut self, user: &UserState) {
        let was_confined = self.scope.is_confined();
        self.scope.has_home = !user.identity.home.is_none();
        self.scope.key_prefix = if self.scope.has_home { Home::default() } else { Home(user.redis_prefix.clone()) };
        self.must_reconnect |= was_confined && !self.scope.is_confined() && self.scope.database > 0;
        self.host.user = user.clone();
        self.update_is_plain();
    }

    /// Notes that the node has begun to stop, so the stop may be the cause of later errors.
    pub fn on_node_stopping(&mut self) {
        self.is_node_stopping = true;
    }

    /// Notes that the node refuses all further requests. No error needs to close the connection early then.
    pub fn on_refusing_all(&mut self) {
        self.is_refusing_all = true;
    }

    /// The only answer to a client whose connection the node refuses, for example at the limit on connections.
    pub fn refuse(&self, error: &Error) -> BytesMut {
        let answer = match error.code {
            // Clients compare this whole message of Redis, so it can't name the cause.
            ErrorCode::Busy => RespValue::error("max number of clients reached"),
            ErrorCode::TlsRequired => RespValue::error(format!(
                "tls_required: {}. Redis's clients use options such as redis-cli --tls --cacert ca.pem --cert cert.pem --key key.pem",
                error.message
            )),
            _ => error.into(),
        };
        answer.encoded(self.version)
    }

    /// Whether the next command must wait for an open answer. The connection must not decode meanwhile.
    #[inline]
    pub fn is_paused(&self) -> bool {
        !matches!(
            self.open.newest(),
            None | Some((PendingCommand::Shaped(_) | PendingCommand::KnownScript | PendingCommand::Login(_), _))
        )
    }

    /// The memory of the commands that wait for `EXEC`. Returns `None` if no transaction is open.
    pub fn open_transaction_bytes(&self) -> Option<usize> {
        self.multi.is_open().then(|| self.multi.held_bytes())
    }

    /// The length of the incomplete command in `input`, as far as it is known.
    pub fn announced_bytes(&self, input: &[u8]) -> Option<usize> {
        self.reader.announced_bytes(input)
    }

    /// The memory of the open commands, the transaction and the subscriptions.
    pub fn held_bytes(&self) -> usize {
        self.open.held_bytes()
            + self.pending_bytes
            + self.multi.held_bytes()
            + self.subscribed.bytes
            + self.reader.held_bytes()
    }

    /// Frees the memory that an idle connection does not need.
    #[inline]
    pub fn release_drained(&mut self) {
        self.open.release_drained();
    }

    fn update_is_plain(&mut self) {
        self.is_plain = self.scope.database == 0
            && self.scope.key_prefix.is_none()
            && self.subscribed.is_empty()
            && !self.has_refused_select;
    }

    /// Looks the command up in the table, and calls its handler. The order of the arms matters.
    fn on_command(&mut self, words: &[Bytes]) -> HandlerResult {
        let command = table::find(words).map_err(|error| self.on_wrong_command(words, error))?;
        let arguments = &words[1..];
        if let Handler::Select = command.handler {
            self.begin_select(arguments);
        }
        if !self.subscribed.is_empty()
            && self.version == RespVersion::Two
            && let Some(answer) = subscriptions::answer_to_subscriber(command.name, arguments)
        {
            return Ok(self.answer_now(&answer));
        }
        match command.handler {
            // This node may answer these commands itself, so consensus would not refuse a client without a login.
            Handler::Control(_)
            | Handler::Setting(_)
            | Handler::Select
            | Handler::Scripting
            | Handler::Subscription(..)
                if !matches!(command.name, "quit" | "reset") && self.host.needs_login() =>
            {
                login::refuse_unauthenticated(self, RespValue::no_login())
            }
            Handler::Control(run) => run(self, arguments),
            _ if self.has_refused_select && command.uses_database => select::refuse_command_on_keys(self),
            _ if self.multi.is_open() => self.multi.queue(command, arguments).map(|queued| self.answer_now(&queued)),
            Handler::Write(_) if deletion::needs_list(command.name, arguments.len()) => deletion::run(self, arguments),
            Handler::Read(plan) | Handler::Write(plan) => {
                let plan = plan(RespCall { name: command.name, arguments, host: &self.host, scope: &self.scope })?;
                self.run(if self.is_plain { plan } else { self.scope.add_prefix(plan) })
            }
            Handler::Select => select::select(self, &arguments[0]),
            Handler::Scripting => scripts::run(self, command, arguments),
            Handler::Subscription(run, kind) => run(self, kind, arguments),
            Handler::Login(run) => run(self, arguments),
            Handler::Setting(run) => run(self, arguments).map(|answer| self.answer_now(&answer)),
            Handler::Reporting(..) if arguments.len() > RESP_REPORT_WORDS_MAX => {
                Err(RespValue::error(format_args!("this command takes {RESP_REPORT_WORDS_MAX} arguments at most")))
            }
            Handler::Reporting(request, report) => {
                self.ask(request(arguments), PendingCommand::Report(report, arguments.to_vec()))
            }
        }
    }

    /// Returns the answer to a command that the table has refused with `error`.
    #[cold]
    fn on_wrong_command(&mut self, words: &[Bytes], error: RespValue) -> RespValue {
        if words[0].eq_ignore_ascii_case(b"select") {
            self.note_refused_select();
        }
        self.multi.on_wrong_command(&words[0], error)
    }

    /// Sends the request for a plan. A plain get, put or delete needs no routine, and becomes the cheaper request of
    /// its own.
    fn run(&mut self, CommandPlan { instruction, shape, .. }: CommandPlan) -> HandlerResult {
        if let AnswerShape::Keys(glob) = shape.innermost() {
            let (request, paged) = PagedCommand::listing(glob.clone(), &self.scope);
            return self.ask(request, PendingCommand::Paged(paged));
        }
        match (instruction, shape) {
            (_, AnswerShape::Fixed(_)) if self.host.needs_login() => {
                login::refuse_unauthenticated(self, RespValue::no_login())
            }
            (_, AnswerShape::Fixed(answer)) => Ok(self.answer_now(&answer)),
            (Instruction::Put { key, value, expiry: Expiry::Never }, AnswerShape::Plain) => {
                self.ask(Request::Write(Operation::Put { key, value }), PendingCommand::Shaped(AnswerShape::Plain))
            }
            (Instruction::Get(key), shape) => {
                self.ask(Request::Get { key, revision: None }, PendingCommand::Shaped(shape))
            }
            (Instruction::Delete(key), shape) => {
                self.ask(Request::Write(Operation::Delete { key }), PendingCommand::Shaped(shape))
            }
            // Unlike a scan, a page also ends at a limit on its bytes.
            (Instruction::Scan { scan, at }, shape) => {
                self.ask(Instruction::Page { scan, at }.into(), PendingCommand::Shaped(shape))
            }
            (instruction, shape) => self.ask(instruction.into(), PendingCommand::Shaped(shape)),
        }
    }

    fn answer_now(&self, answer: &RespValue) -> Next {
        Next::Reply(answer.encoded(self.version).freeze())
    }

    /// Sends `request` to the node. `awaited` turns the reply into the command's answer.
    fn ask(&mut self, request: Request, awaited: PendingCommand) -> HandlerResult {
        request.check().map_err(|error| RespValue::from(&error))?;
        self.pending_bytes += awaited.held_bytes();
        self.open.push((awaited, self.version));
        Ok(Next::Request { if_not_leading: ReadBy::Any.if_not_leading(&request), request, length: ReplyLength::Whole })
    }

    /// Whether the error comes from a stopping node, so that the connection closes in place of an answer.
    /// `outcome_unknown` never counts: the client would repeat its write after a closed connection, and the write could
    /// apply twice.
    fn is_caused_by_stop(&self, code: ErrorCode) -> bool {
        code == ErrorCode::ShuttingDown
            || (self.is_node_stopping
                && matches!(code, ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::Timeout))
    }

    /// Takes the words of the next command, which is an array or an inline command. `None`: the command is incomplete.
    #[inline]
    fn take_words(&mut self, input: &mut BytesMut) -> Result<Option<SmallVec<Bytes, 4>>, String> {
        if input.first().is_some_and(|first| !b"*\r\n".contains(first)) {
            return Ok(inline::take_line(input)?.map(SmallVec::from));
        }
        Ok(if self.reader.peek(input)?.is_some() { Some(self.reader.take(input)) } else { None })
    }

    fn handle_next(&mut self, input: &mut BytesMut) -> HandlerResult {
        if let Some((request, awaited)) = self.follow_up.take() {
            return self.ask(request, awaited);
        }
        if self.must_reconnect {
            return Ok(Next::Last { reply: Bytes::new(), reason: CloseReason::Finished });
        }
        let words = self.take_words(input);
        match words {
            Ok(None) => Ok(Next::Incomplete),
            Ok(Some(words)) if words.is_empty() => Ok(Next::Reply(Bytes::new())),
            Ok(Some(words)) => self.on_command(&words),
            Err(why) => {
                let answer = RespValue::error(format_args!("Protocol error: {why}")).encoded(self.version).freeze();
                Ok(Next::Last { reply: answer, reason: CloseReason::BadFrame })
            }
        }
    }

    /// Answers a command that has paused the connection, or a login. An arm returns `Ok(None)` if another request
    /// follows, or if it has written the answer itself.
    #[inline(never)]
    fn answer_paused(&mut self, awaited: PendingCommand, reply: &Reply, out: &mut BytesMut) -> ReplyRemainder {
        let outcome: Result<&Outcome, RespValue> = reply.result.as_ref().map_err(RespValue::from);
        let answer = match awaited {
            PendingCommand::Shaped(_) | PendingCommand::KnownScript => unreachable!("it pauses nothing"),
            PendingCommand::Watch(keys) => self.multi.on_watched(keys, outcome).map(Some),
            PendingCommand::Report(report, arguments) => outcome.and_then(|outcome| {
                let leader = reply.leader.as_ref();
                let input =
                    ReportInput { host: &self.host, scope: &self.scope, arguments: &arguments, outcome, leader };
                report(input).map(Some)
            }),
            PendingCommand::Login(login) => outcome.and_then(|outcome| login.finish(self, outcome)).map(Some),
            PendingCommand::Deletion(deletion) => deletion.advance(self, &reply.result),
            PendingCommand::Paged(paged) => Ok(paged.on_result(self, &reply.result)),
            PendingCommand::Selection(selection) => match &reply.result {
                // Some clients ignore an error, and never select again. After a closed connection, they connect and select again.
                Err(error) if is_transient(error.code) && !self.is_refusing_all => return ReplyRemainder::Close,
                Err(error) if error.code == ErrorCode::PermissionDenied => Err(RespValue::Error(
                    "NOPERM the user lacks the rights for the databases 1 to 15; see raftkv manual redis".into(),
                )),
                _ => outcome.and_then(|outcome| selection.advance(self, outcome)),
            },
            PendingCommand::ExecWithSelect(shape, database) => {
                outcome.inspect_err(|_| self.note_refused_select()).map(|outcome| {
                    let answer = shape.of_outcome(outcome, &self.host);
                    if answer != RespValue::NilArray {
                        self.use_database(database);
                    }
                    Some(answer)
                })
            }
            PendingCommand::Script(pending) => {
                outcome.and_then(|outcome| pending.finish(self, outcome, out)).map(|()| None)
            }
            PendingCommand::Subscription(kind, names) => {
                outcome.and_then(|_| self.add_subscriptions(kind, &names)).map(Some)
            }
        };
        if let Ok(Some(answer)) | Err(answer) = answer {
            answer.write(self.version, out);
        }
        ReplyRemainder::Nothing
    }
}

/// Whether the same request may succeed in a moment.
fn is_transient(code: ErrorCode) -> bool {
    use ErrorCode::{Busy, NoLeader, NotLeader, OutcomeUnknown, RateLimited, Timeout};
    matches!(code, NoLeader | NotLeader | Timeout | Busy | OutcomeUnknown | RateLimited)
}

impl Drop for Resp {
    fn drop(&mut self) {
        self.unsubscribe_all();
        self.host.node.count_listing(&mut self.listing_bytes, 0);
        self.host.node.remove_client();
    }
}

impl PendingCommand {
    fn held_bytes(&self) -> usize {
        match self {
            PendingCommand::Shaped(shape) => shape.held_bytes(),
            PendingCommand::Paged(paged) => paged.held_bytes(),
            PendingCommand::Deletion(deletion) => deletion.held_bytes(),
            PendingCommand::ExecWithSelect(shape, _) => shape.held_bytes(),
            PendingCommand::Script(pending) => pending.held_bytes(),
            PendingCommand::KnownScript | PendingCommand::Selection(_) => 0,
            PendingCommand::Watch(words)
            | PendingCommand::Report(_, words)
            | PendingCommand::Subscription(_, words) => words::held_bytes(words),
            PendingCommand::Login(_) => size_of::<PendingLogin>(),
        }
    }
}

impl Protocol for Resp {
    fn next(&mut self, input: &mut BytesMut, _: bool) -> Next {
        self.handle_next(input).unwrap_or_else(|error| self.answer_now(&error))
    }

    fn simple<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        if self.multi.is_open() || self.follow_up.is_some() || !self.is_plain {
            None
        } else {
            simple::simple_command(input)
        }
    }

    fn open_simple(&mut self, _: u64) {
        self.reader.restart();
        self.open.push((PendingCommand::Shaped(AnswerShape::Plain), self.version));
    }

    fn reply_to_simple(&mut self, _: u64, read: &SimpleRead<'_>, out: &mut BytesMut) {
        self.reader.restart();
        match read.record {
            Some(record) => value::write_bulk(record.value(), out),
            None => RespValue::Nil.write(self.version, out),
        }
    }

    fn reply(&mut self, reply: &Reply, out: &mut BytesMut) -> ReplyRemainder {
        if reply.result.as_ref().is_err_and(|error| self.is_caused_by_stop(error.code)) {
            return ReplyRemainder::Close;
        }
        let (awaited, version) = self.open.take_oldest();
        self.pending_bytes -= awaited.held_bytes();
        let shape = match awaited {
            PendingCommand::Shaped(shape) => shape,
            PendingCommand::KnownScript => {
                scripts::write_answer(&reply.result, version, out);
                return ReplyRemainder::Nothing;
            }
            awaited => return self.answer_paused(awaited, reply, out),
        };
        let answer = match &reply.result {
            Ok(outcome) => shape.of_outcome(outcome, &self.host),
            Err(error) => RespValue::from(error),
        };
        answer.write(version, out);
        ReplyRemainder::Nothing
    }
}
