//! Transactions, routines, leases and the writes of sessions are strictly serializable.
//!
//! Each command in the log must equal a request *as its user sent it*, so a node that alters a request or its caller gets noticed.
//! Each answer must equal the model's answer for a copy that was committed between the request and the answer. So the order respects
//! real time. For a call of etcd, the request is the node's translation, which `agents::etcd` judges.

use raftkv_api::access::{AccessChange, AccessReport};
use raftkv_api::{ActionResult, TransactionResult};

use crate::model::sessions::Handling;
use crate::prelude::*;

const PROPERTY: &str = "transactions are strictly serializable";
const ONCE: &str = "a numbered write takes effect once, and keeps its answer";
const SENT: &str = "the log has only writes that were sent and not refused";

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

/// The equal requests of one sender.
#[derive(Default)]
struct Copies {
    /// The number of copies that were sent and not refused.
    possible: usize,
    committed: Vec<(Effect, Answer)>,
}

impl Copies {
    fn check_count(&self, sender: Caller, request: &Request) -> Verdict {
        let (possible, committed) = (self.possible, self.committed.len());
        ensure(SENT, committed <= possible || (sender == UNLIMITED && may_come_from_node(request)), || {
            format!("the log may have {possible} copies, and has {committed}: {request:?} of {sender:?}")
        })
    }
}

#[derive(Default)]
pub struct Transactions {
    /// By the sender and the encoded request.
    sent: BTreeMap<(Caller, BytesMut), Copies>,
    acknowledged: LogIndex,
    /// The committed writes whose sender has lacked a right.
    pub denials: u64,
}

impl Transactions {
    /// The last entry with a write whose client has got the answer. Each later request must see that entry.
    pub fn acknowledged(&self) -> LogIndex {
        self.acknowledged
    }

    fn copies_of(&mut self, sender: Caller, request: &Request) -> &mut Copies {
        let mut encoded = BytesMut::new();
        raftkv_wire::encode_request(0, &in_common_form(request), IfNotLeading::Forward, &mut encoded);
        self.sent.entry((sender, encoded)).or_default()
    }

    /// Ignores a request that is no write.
    pub fn on_sent(&mut self, sender: Caller, request: &Request) {
        for write in writes_in(request) {
            self.copies_of(sender, &write).possible += 1;
        }
    }

    /// The client was told that one copy of `request` will never run.
    pub fn on_refused(&mut self, sender: Caller, request: &Request) -> Verdict {
        writes_in(request).iter().try_for_each(|write| {
            let copies = self.copies_of(sender, write);
            copies.possible -= 1;
            copies.check_count(sender, write)
        })
    }

    /// A denied write counts as refused, because its client can't tell whether it has entered the log.
    pub fn on_committed(&mut self, sender: Caller, request: &Request, effect: Effect, answer: &Answer) -> Verdict {
        if *answer == Err(ErrorCode::PermissionDenied) {
            self.denials += 1;
            return Ok(());
        }
        let copies = self.copies_of(sender, request);
        copies.committed.push((effect, comparable(request, answer)));
        copies.check_count(sender, request)
    }

    /// The copies of `request` in the entries after `index`.
    pub fn committed_since(&mut self, sender: Caller, request: &Request, index: LogIndex) -> &[(Effect, Answer)] {
        let all = &self.copies_of(sender, request).committed;
        &all[all.partition_point(|(effect, _)| effect.position.index <= index)..]
    }

    /// Returns the copies that explain `answer`: at least one, in the order of the log. `committed` was the last
    /// committed entry when the client sent `request`.
    pub fn on_reply(
        &mut self,
        sender: Caller,
        request: &Request,
        committed: LogIndex,
        answer: &Answer,
    ) -> Result<Vec<Effect>, Violation> {
        let answer = comparable(request, answer);
        let since = self.committed_since(sender, request, committed);
        let effects = Vec::from_iter(since.iter().filter(|(_, right)| *right == answer).map(|(effect, _)| *effect));
        let is_first = since.iter().all(|(effect, _)| effect.handling == Handling::Executed);
        ensure(if is_first { PROPERTY } else { ONCE }, !effects.is_empty(), || {
            format!(
                "{request:?} of {sender:?} was answered {answer:?}; after entry {committed}, the model has {since:?}"
            )
        })?;
        // The leader may have answered a keep-alive before the entry of another copy.
        if !matches!(request, Request::Lease(raftkv_api::LeaseCommand::Keep(_))) {
            self.acknowledged = self.acknowledged.max(effects[0].position.index);
        }
        Ok(effects)
    }
}

fn writes_in(request: &Request) -> Vec<Request> {
    match request {
        Request::WriteGroup(group) => group.commands().into_iter().map(|command| command.into_request()).collect(),
        write if write.is_write() => vec![write.clone()],
        _ => Vec::new(),
    }
}

/// The leader may log a transaction with a lone range delete as a routine. Both count as the transaction.
///
/// A Redis client does not learn the revision of its `WATCH`, so that revision counts as 0.
fn in_common_form(request: &Request) -> Request {
    match request {
        Request::Once { id, write } => Request::Once { id: *id, write: Box::new(in_common_form(write)) },
        Request::Routine(routine) => match routine.root() {
            Instruction::Clear(range) => Transaction::new().then(Action::DeleteRange(range.clone())).into(),
            Instruction::If { conditions, then, otherwise } if otherwise.is_empty() => match &conditions[..] {
                [RoutineCondition::Unchanged { key, .. }] => {
                    let watched = RoutineCondition::Unchanged { key: key.clone(), since: Revision::ZERO };
                    Instruction::when(vec![watched], then.clone()).into()
                }
                _ => request.clone(),
            },
            _ => request.clone(),
        },
        _ => request.clone(),
    }
}

/// The answer to the common form of `request`, without the reason for a refused change of the users, which the model lacks.
fn comparable(request: &Request, answer: &Answer) -> Answer {
    let Ok(Outcome::Routine(mut result)) = answer.clone() else { return answer.clone() };
    match (in_common_form(request).unnumbered(), &result.returned) {
        (Request::Transaction(_), InstructionResult::Number(count)) => {
            let results = vec![ActionResult::DeletedRange { count: *count as u64 }];
            let result = TransactionResult { revision: result.revision, unmet: None, results };
            return Ok(Outcome::Transaction(Box::new(result)));
        }
        (_, InstructionResult::Access(report)) if matches!(**report, AccessReport::Refused(_)) => {
            result.returned = InstructionResult::Nothing;
        }
        _ => {}
    }
    Ok(Outcome::Routine(result))
}

/// Whether a node proposes such a write by itself.
fn may_come_from_node(request: &Request) -> bool {
    use Instruction::*;
    match request {
        Request::Routine(routine) => match routine.root() {
            ChangeAccess(change) => matches!(**change, AccessChange::SetSigningKey(_)),
            BeginRevisions | Compact(_) | NoteUrl { .. } => true,
            ExtendLeases { .. } | RemoveMarks(_) | RemoveAllMarks | NoteRenewals(_) => true,
            _ => false,
        },
        // This gives a node a new entry for its next snapshot.
        Request::Transaction(transaction) => **transaction == Transaction::default(),
        _ => false,
    }
}
