//! `kv/put`, `kv/deleterange` and `kv/txn`. Each becomes one routine.
//!
//! As in etcd, all comparisons see the state before the transaction, also those of a nested one.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_base::api::{Comparison, KeyRange, Outcome, Request, Scan};
use raftkv_base::limits::GATEWAY_OPERATIONS_MAX;
use raftkv_base::{Attribute, Instruction, InstructionResult, NewEnd, Operation, Revision, RoutineCondition};

use super::error::GatewayError;
use super::message::JsonMessage;
use super::object::JsonObject;
use super::range::{LeasedPair, RangeRead};
use super::{GatewayStep, ask, run};

const KEY_NOT_FOUND: &str = "etcdserver: key not found";

/// How the result of an operation becomes its answer.
enum AnswerForm {
    Range(Box<RangeRead>),
    Put,
    Delete,
    Txn { success: Vec<AnswerForm>, failure: Vec<AnswerForm> },
}

/// The keys that some operations may write.
#[derive(Default)]
struct WriteSet {
    puts: BTreeSet<Bytes>,
    deletes: Vec<KeyRange>,
}

impl WriteSet {
    fn conflicts_with(&self, other: &WriteSet) -> bool {
        let deletes_put = |one: &WriteSet, other: &WriteSet| {
            one.deletes.iter().any(|range| other.puts.range::<[u8], _>(range.bounds()).next().is_some())
        };
        !self.puts.is_disjoint(&other.puts) || deletes_put(self, other) || deletes_put(other, self)
    }

    fn add(&mut self, other: WriteSet) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }
}

type Translated = Result<(Instruction, AnswerForm), GatewayError>;

pub fn serve_put(message: JsonMessage) -> GatewayStep {
    match put(message, &mut WriteSet::default())? {
        (Instruction::Put { key, value, end: NewEnd::Never }, _) => {
            ask(Request::Write(Operation::Put { key, value }), |outcome, site| {
                let Outcome::Put { revision } = outcome? else { return Err(GatewayError::unexpected()) };
                JsonObject::answer(site, revision).respond()
            })
        }
        other => serve(other),
    }
}

pub fn serve_delete(message: JsonMessage) -> GatewayStep {
    serve(delete(message, &mut WriteSet::default())?)
}

pub fn serve_txn(message: JsonMessage) -> GatewayStep {
    serve(txn(message, &mut WriteSet::default())?)
}

fn serve((instruction, form): (Instruction, AnswerForm)) -> GatewayStep {
    run(instruction, |result, site| {
        let mut revisions = InnerRevisions { current: result.began, last: result.revision };
        form.answer(result.returned, JsonObject::answer(site, result.revision), &mut revisions)?.respond()
    })
}

// ---- requests ----------------------------------------------------------------------------------------------

fn put(mut message: JsonMessage, writes: &mut WriteSet) -> Translated {
    let (key, value, lease) = (message.key()?, message.bytes("value")?, message.lease("lease")?);
    let (keeps_value, keeps_lease) = (message.flag("ignore_value")?, message.flag("ignore_lease")?);
    let end = match (keeps_lease, lease.0) {
        _ if keeps_value && !value.is_empty() => return Err(GatewayError::invalid("etcdserver: value is provided")),
        (true, 1..) => return Err(GatewayError::invalid("etcdserver: lease is provided")),
        (true, 0) => NewEnd::Kept,
        (false, 1..) => NewEnd::Lease(lease),
        (false, 0) => NewEnd::Never,
    };
    writes.puts.insert(key.clone());
    let mut write = if keeps_value {
        Instruction::Retime { key: key.clone(), end }
    } else {
        Instruction::Put { key: key.clone(), value, end }
    };
    if keeps_value || keeps_lease {
        write = Instruction::If {
            conditions: vec![RoutineCondition::Exists(key.clone())],
            then: vec![write],
            otherwise: vec![Instruction::Refuse(KEY_NOT_FOUND.into())],
        };
    }
    Ok((if message.flag("prev_kv")? { after_read(KeyRange::key(key), write) } else { write }, AnswerForm::Put))
}

fn delete(mut message: JsonMessage, writes: &mut WriteSet) -> Translated {
    let range = message.range()?;
    writes.deletes.push(range.clone());
    let write = Instruction::DeleteRange(range.clone());
    Ok((if message.flag("prev_kv")? { after_read(range, write) } else { write }, AnswerForm::Delete))
}

fn after_read(range: KeyRange, write: Instruction) -> Instruction {
    Instruction::all(vec![Instruction::Scan { scan: Box::new(Scan::pairs(range)), at: None }, write])
}

fn txn(mut message: JsonMessage, writes: &mut WriteSet) -> Translated {
    let mut list = |name| match message.messages(name)? {
        list if list.len() > GATEWAY_OPERATIONS_MAX => {
            Err(GatewayError::invalid("etcdserver: too many operations in txn request"))
        }
        list => Ok(list),
    };
    let conditions = list("compare")?.into_iter().map(compare).collect::<Result<_, _>>()?;
    let ((then, success), (otherwise, failure)) =
        (branch(list("success")?, writes)?, branch(list("failure")?, writes)?);
    Ok((Instruction::If { conditions, then, otherwise }, AnswerForm::Txn { success, failure }))
}

fn branch(
    operations: Vec<JsonMessage>,
    writes: &mut WriteSet,
) -> Result<(Vec<Instruction>, Vec<AnswerForm>), GatewayError> {
    let mut earlier = WriteSet::default();
    let translated = operations.into_iter().map(|message| {
        let mut own = WriteSet::default();
        let translated = operation(message, &mut own)?;
        if earlier.conflicts_with(&own) {
            return Err(GatewayError::invalid("etcdserver: duplicate key given in txn request"));
        }
        earlier.add(own);
        Ok(translated)
    });
    translated.collect::<Result<_, _>>().inspect(|_| writes.add(earlier))
}

fn operation(mut message: JsonMessage, writes: &mut WriteSet) -> Translated {
    if let Some(inner) = message.message("request_put")? {
        put(inner, writes)
    } else if let Some(inner) = message.message("request_delete_range")? {
        delete(inner, writes)
    } else if let Some(inner) = message.message("request_range")? {
        RangeRead::parse(inner).map(|read| (read.instruction(), AnswerForm::Range(Box::new(read))))
    } else {
        let missing = "an operation needs request_range, request_put, request_delete_range or request_txn";
        txn(message.message("request_txn")?.ok_or_else(|| GatewayError::invalid(missing))?, writes)
    }
}

fn compare(mut message: JsonMessage) -> Result<RoutineCondition, GatewayError> {
    use Comparison::*;
    type AttributeReader = fn(&mut JsonMessage) -> Result<Attribute, GatewayError>;
    const TARGETS: [(&str, AttributeReader); 5] = [
        ("VERSION", |message| message.number("version").map(Attribute::Version)),
        ("CREATE", |message| message.number("create_revision").map(Attribute::Created)),
        ("MOD", |message| message.number("mod_revision").map(Attribute::Modified)),
        ("VALUE", |message| message.bytes("value").map(Attribute::Value)),
        ("LEASE", |message| message.number("lease").map(Attribute::Lease)),
    ];
    let how =
        message.choice("result", &[("EQUAL", Equal), ("GREATER", Greater), ("LESS", Less), ("NOT_EQUAL", NotEqual)])?;
    Ok(RoutineCondition::Each {
        range: message.range()?,
        how,
        attribute: message.choice("target", &TARGETS)?(&mut message)?,
    })
}

// ---- answers -----------------------------------------------------------------------------------------------

/// The answers within a transaction name its new revision from the first change on.
struct InnerRevisions {
    current: Revision,
    last: Revision,
}

impl AnswerForm {
    fn answer(
        self,
        returned: InstructionResult,
        head: JsonObject,
        revisions: &mut InnerRevisions,
    ) -> Result<JsonObject, GatewayError> {
        match (self, returned) {
            (AnswerForm::Range(mut read), page) => read.add(page).map(|()| read.answer(head)),
            (AnswerForm::Put, returned) => Ok(head.optional("prev_kv", previous(returned).next())),
            (AnswerForm::Delete, returned) => {
                Ok(head.number("deleted", deleted(&returned)).list("prev_kvs", previous(returned)))
            }
            (AnswerForm::Txn { success, failure }, InstructionResult::Branch { held, results }) => {
                let forms = if held { success } else { failure };
                let responses: Result<Vec<_>, _> =
                    forms.into_iter().zip(results).map(|(form, inner)| form.inner_answer(inner, revisions)).collect();
                Ok(head.flag("succeeded", held).list("responses", responses?))
            }
            (AnswerForm::Txn { .. }, _) => Err(GatewayError::unexpected()),
        }
    }

    fn inner_answer(
        self,
        returned: InstructionResult,
        revisions: &mut InnerRevisions,
    ) -> Result<JsonObject, GatewayError> {
        let (name, revision) = match self {
            AnswerForm::Range(_) => ("response_range", revisions.current),
            AnswerForm::Put => ("response_put", revisions.last),
            AnswerForm::Delete => {
                ("response_delete_range", if deleted(&returned) > 0 { revisions.last } else { revisions.current })
            }
            AnswerForm::Txn { .. } => ("response_txn", Revision::ZERO),
        };
        revisions.current = revisions.current.max(revision);
        let head = JsonObject::default().raw("header", JsonObject::default().number("revision", revision.0));
        Ok(JsonObject::default().raw(name, self.answer(returned, head, revisions)?))
    }
}

fn deleted(returned: &InstructionResult) -> i64 {
    match returned {
        InstructionResult::Number(count) => *count,
        InstructionResult::Branch { results, .. } => results.last().map_or(0, deleted),
        _ => 0,
    }
}

/// The pairs that [`after_read`] has read, if the request has asked for them.
fn previous(returned: InstructionResult) -> impl Iterator<Item = JsonObject> {
    let first =
        if let InstructionResult::Branch { results, .. } = returned { results.into_iter().next() } else { None };
    first.into_iter().flat_map(LeasedPair::all_of).flat_map(|(pairs, _)| pairs).map(LeasedPair::object)
}
