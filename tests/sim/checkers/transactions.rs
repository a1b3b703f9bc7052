//! Transactions and the writes of sessions are strictly serializable.
//!
//! The committed log gives only the order. For each command, the model runs the request *as its client sent it*, so a
//! leader that alters a request gets noticed. Each answer must equal the model's answer for a copy that was committed
//! between the request and the answer. So the order respects real time.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::{Action, Command, CommandKind, Outcome, Request, Transaction};
use raftkv_base::{LogIndex, Revision, SessionId};

use super::model::{Answer, Model};
use super::sessions::{Handling, SessionModel};
use super::{Verdict, Violation, ensure};

const PROPERTY: &str = "transactions are strictly serializable";
const ONCE: &str = "a numbered write takes effect once, and keeps its answer";
const SENT: &str = "the log has only writes that were sent and not refused";

/// A value or key that begins like this is unique in a run.
pub const TAG_PREFIX: &str = "#";

/// The unique value or key by which the checker finds a transaction without a session in the log.
pub fn tag_of(transaction: &Transaction) -> Option<&Bytes> {
    transaction.then.iter().chain(&transaction.otherwise).find_map(|action| match action {
        Action::Put { value: tag, .. } | Action::PutExpiring { value: tag, .. } | Action::Get { key: tag }
            if tag.starts_with(TAG_PREFIX.as_bytes()) =>
        {
            Some(tag)
        }
        _ => None,
    })
}

/// Connects a request with its commands in the log. Requests with equal names are equal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WriteName {
    OpenSession,
    Tagged(Option<Bytes>),
    /// The command as text.
    Text(String),
    Numbered {
        session: u64,
        number: u64,
        confirmed: u64,
    },
}

impl WriteName {
    fn of_request(request: &Request) -> WriteName {
        match request {
            Request::OpenSession => WriteName::OpenSession,
            Request::Transaction(transaction) => WriteName::Tagged(tag_of(transaction).cloned()),
            Request::Lease(command) => WriteName::Text(format!("{command:?}")),
            Request::Routine(routine) => WriteName::Text(format!("{:?}", routine.root())),
            Request::Once { id, .. } => {
                WriteName::Numbered { session: id.session.0, number: id.number, confirmed: id.confirmed }
            }
            other => unreachable!("another checker takes {other:?}"),
        }
    }

    fn of_command(command: &Command) -> WriteName {
        match (&command.kind, command.session) {
            (CommandKind::OpenSession { .. }, 0) => WriteName::OpenSession,
            (CommandKind::Transaction(transaction), 0) => WriteName::Tagged(tag_of(transaction).cloned()),
            (CommandKind::Lease { command, .. }, 0) => WriteName::Text(format!("{command:?}")),
            (CommandKind::Routine(routine), 0) => WriteName::Text(format!("{:?}", routine.root())),
            (_, session) => WriteName::Numbered { session, number: command.sequence, confirmed: command.confirmed },
        }
    }
}

/// A committed entry, and the last entry of the last snapshot that its leader has installed.
#[derive(Clone, Copy, Debug)]
pub struct CommitPosition {
    pub index: LogIndex,
    pub installed: LogIndex,
}

/// The effect of one committed copy of a request in the model.
#[derive(Clone, Copy, Debug)]
pub struct Effect {
    pub position: CommitPosition,
    pub handling: Handling,
    /// The revision after the copy. A repeated answer names an earlier revision.
    pub revision: Revision,
    pub made_revision: bool,
}

struct Copies {
    request: Request,
    /// The number of copies that were sent and not refused.
    possible: usize,
    committed: Vec<(Effect, Answer)>,
}

impl Copies {
    fn check_count(&self) -> Verdict {
        let (request, possible, committed) = (&self.request, self.possible, self.committed.len());
        ensure(SENT, committed <= possible, || {
            format!("the log may have {possible} copies, and has {committed}: {request:?}")
        })
    }
}

#[derive(Default)]
pub struct Transactions {
    sent: BTreeMap<WriteName, Copies>,
    pub sessions: SessionModel,
}

impl Transactions {
    pub fn new(sessions: SessionModel) -> Transactions {
        Transactions { sent: BTreeMap::new(), sessions }
    }

    pub fn on_sent(&mut self, request: &Request) {
        let new = || Copies { request: request.clone(), possible: 0, committed: Vec::new() };
        self.sent.entry(WriteName::of_request(request)).or_insert_with(new).possible += 1;
    }

    /// The client was told that one copy of `request` will never be committed.
    pub fn on_refused(&mut self, request: &Request) -> Verdict {
        let copies = self.sent.get_mut(&WriteName::of_request(request)).expect("the request was sent");
        copies.possible -= 1;
        copies.check_count()
    }

    pub fn on_committed(&mut self, model: &mut Model, command: &Command, position: CommitPosition) -> Verdict {
        let Some(copies) = self.sent.get_mut(&WriteName::of_command(command)) else {
            return Err(Violation { property: SENT, what: format!("no client has sent {command:?}") });
        };
        let after = if let CommandKind::Lease { after, .. } = command.kind { after } else { SessionId(0) };
        let before = model.revision();
        let (handling, answer) = match (&copies.request, &command.kind) {
            (Request::OpenSession, CommandKind::OpenSession { after }) => (
                Handling::Executed,
                Ok(Outcome::Session { revision: before, id: self.sessions.open(SessionId(model.next_id(*after))) }),
            ),
            (Request::Once { id, write }, _) => self.sessions.once(*id, position.index, || model.run(write, after)),
            (request, _) => (Handling::Executed, model.run(request, after)),
        };
        let revision = model.revision();
        copies.committed.push((Effect { position, handling, revision, made_revision: revision > before }, answer));
        copies.check_count()
    }

    /// Returns the copies that explain `answer`: at least one, in the order of the log. `committed` was the last
    /// committed entry when the client sent `request`.
    pub fn on_answer(&self, request: &Request, committed: LogIndex, answer: &Answer) -> Result<Vec<Effect>, Violation> {
        let all = &self.sent[&WriteName::of_request(request)].committed;
        let since = &all[all.partition_point(|(effect, _)| effect.position.index <= committed)..];
        let effects: Vec<Effect> =
            since.iter().filter(|(_, right)| right == answer).map(|(effect, _)| *effect).collect();
        let is_first = since.iter().all(|(effect, _)| effect.handling == Handling::Executed);
        ensure(if is_first { PROPERTY } else { ONCE }, !effects.is_empty(), || {
            format!("{request:?} was answered {answer:?}; after entry {committed}, the model has {since:?}")
        })?;
        Ok(effects)
    }
}
