//! Conversion of transactions, scans and their results between the program's types and prost's structs. Requests and log
//! entries use it. A function returns `None` for a message with a part that this version does not know.

use raftkv_base::Revision;

use super::generated as proto;
use super::leases::{lifetime_from_proto, lifetime_to_proto};
use crate::{
    Action, ActionResult, Comparison, Condition, Expected, Found, KeyRange, Order, Scan, ScanContent, ScanPage,
    Transaction, TransactionResult, Unmet,
};

pub fn transaction_to_proto(transaction: &Transaction) -> proto::Transaction {
    proto::Transaction {
        conditions: transaction.conditions.iter().map(condition_to_proto).collect(),
        then: transaction.then.iter().map(action_to_proto).collect(),
        otherwise: transaction.otherwise.iter().map(action_to_proto).collect(),
    }
}

pub fn transaction_from_proto(transaction: proto::Transaction) -> Option<Transaction> {
    Some(Transaction {
        conditions: transaction.conditions.into_iter().map(condition_from_proto).collect::<Option<_>>()?,
        then: transaction.then.into_iter().map(action_from_proto).collect::<Option<_>>()?,
        otherwise: transaction.otherwise.into_iter().map(action_from_proto).collect::<Option<_>>()?,
    })
}

fn condition_to_proto(condition: &Condition) -> proto::Condition {
    use proto::condition::Expected as Proto;
    let (how, expected) = match condition.expected.clone() {
        Expected::Exists => (Comparison::Equal, Proto::Exists(true)),
        Expected::Absent => (Comparison::Equal, Proto::Exists(false)),
        Expected::Value(how, value) => (how, Proto::Value(value)),
        Expected::Version(how, version) => (how, Proto::Version(version)),
        Expected::Revision(how, revision) => (how, Proto::ModRevision(revision.0)),
        Expected::Created(how, revision) => (how, Proto::CreateRevision(revision.0)),
        Expected::Number(how, number) => (how, Proto::Number(number)),
    };
    proto::Condition { key: condition.key.clone(), comparison: how as i32, expected: Some(expected) }
}

fn condition_from_proto(condition: proto::Condition) -> Option<Condition> {
    use proto::condition::Expected as Proto;
    let how = Comparison::ALL.into_iter().find(|how| *how as i32 == condition.comparison)?;
    let expected = match condition.expected? {
        Proto::Exists(_) if how != Comparison::Equal => return None,
        Proto::Exists(true) => Expected::Exists,
        Proto::Exists(false) => Expected::Absent,
        Proto::Value(value) => Expected::Value(how, value),
        Proto::Version(version) => Expected::Version(how, version),
        Proto::ModRevision(revision) => Expected::Revision(how, Revision(revision)),
        Proto::CreateRevision(revision) => Expected::Created(how, Revision(revision)),
        Proto::Number(number) => Expected::Number(how, number),
    };
    Some(Condition { key: condition.key, expected })
}

fn action_to_proto(action: &Action) -> proto::Action {
    use proto::action::Action as Proto;
    let action = match action.clone() {
        Action::Put { key, value } => Proto::Put(proto::Put { key, value }),
        Action::Delete { key } => Proto::Delete(proto::Delete { key }),
        Action::Add { key, amount } => Proto::Add(proto::Add { key, amount }),
        Action::DeleteRange(KeyRange { start, end }) => Proto::DeleteRange(proto::KeyRange { start, end }),
        Action::PutExpiring { key, value, lifetime } => {
            Proto::PutExpiring(proto::PutExpiring { key, value, lifetime: Some(lifetime_to_proto(lifetime)) })
        }
        Action::Get { key } => Proto::Get(key),
        Action::Scan(scan) => Proto::Scan(scan_to_proto(&scan)),
    };
    proto::Action { action: Some(action) }
}

fn action_from_proto(action: proto::Action) -> Option<Action> {
    use proto::action::Action as Proto;
    Some(match action.action? {
        Proto::Put(proto::Put { key, value }) => Action::Put { key, value },
        Proto::Delete(proto::Delete { key }) => Action::Delete { key },
        Proto::Add(proto::Add { key, amount }) => Action::Add { key, amount },
        Proto::DeleteRange(proto::KeyRange { start, end }) => Action::DeleteRange(KeyRange { start, end }),
        Proto::PutExpiring(proto::PutExpiring { key, value, lifetime }) => {
            Action::PutExpiring { key, value, lifetime: lifetime_from_proto(lifetime?) }
        }
        Proto::Get(key) => Action::Get { key },
        Proto::Scan(scan) => Action::Scan(scan_from_proto(scan)?),
    })
}

pub fn scan_to_proto(scan: &Scan) -> proto::Scan {
    let Scan { range: KeyRange { start, end }, order, content, limit } = scan.clone();
    let range = Some(proto::KeyRange { start, end });
    proto::Scan { range, descending: order == Order::Descending, content: content as i32, limit }
}

pub fn scan_from_proto(scan: proto::Scan) -> Option<Scan> {
    let proto::KeyRange { start, end } = scan.range.unwrap_or_default();
    let order = if scan.descending { Order::Descending } else { Order::Ascending };
    Some(Scan { range: KeyRange { start, end }, order, content: content_from_proto(scan.content)?, limit: scan.limit })
}

fn content_from_proto(content: i32) -> Option<ScanContent> {
    ScanContent::from_number(content.try_into().ok()?)
}

// ---- results -----------------------------------------------------------------------------------------------

pub fn found_to_proto(found: &Found) -> proto::Found {
    proto::Found {
        value: found.value.clone().into(),
        create_revision: found.create_revision.0,
        mod_revision: found.mod_revision.0,
        version: found.version,
    }
}

pub fn found_from_proto(found: proto::Found) -> Found {
    Found {
        value: found.value.into(),
        create_revision: Revision(found.create_revision),
        mod_revision: Revision(found.mod_revision),
        version: found.version,
    }
}

pub fn page_to_proto(page: &ScanPage) -> proto::ScanPage {
    let pairs =
        page.pairs.iter().map(|(key, found)| proto::Pair { key: key.clone(), found: Some(found_to_proto(found)) });
    proto::ScanPage { content: page.content as i32, pairs: pairs.collect(), count: page.count, next: page.next.clone() }
}

pub fn page_from_proto(page: proto::ScanPage) -> Option<ScanPage> {
    let pairs = page.pairs.into_iter().map(|pair| Some((pair.key, found_from_proto(pair.found?))));
    let content = content_from_proto(page.content)?;
    Some(ScanPage { content, pairs: pairs.collect::<Option<_>>()?, count: page.count, next: page.next })
}

/// Leaves out the revision, which the answer has.
pub fn result_to_proto(result: &TransactionResult) -> proto::TransactionDone {
    let unmet = result.unmet.as_ref().map(|unmet| proto::Unmet {
        condition: unmet.condition as u32,
        found: unmet.found.as_ref().map(found_to_proto),
        value_bytes: unmet.value_bytes as u32,
    });
    proto::TransactionDone { unmet, results: result.results.iter().map(done_to_proto).collect() }
}

pub fn result_from_proto(revision: Revision, done: proto::TransactionDone) -> Option<TransactionResult> {
    let unmet = done.unmet.map(|unmet| Unmet {
        condition: unmet.condition as usize,
        found: unmet.found.map(found_from_proto),
        value_bytes: unmet.value_bytes as usize,
    });
    let results = done.results.into_iter().map(done_from_proto).collect::<Option<_>>()?;
    Some(TransactionResult { revision, unmet, results })
}

fn done_to_proto(result: &ActionResult) -> proto::ActionDone {
    use proto::action_done::Done;
    let done = match result {
        ActionResult::Put => Done::Put(proto::PutDone {}),
        ActionResult::Deleted { existed } => Done::Deleted(proto::DeleteDone { existed: *existed }),
        ActionResult::Number(number) => Done::Number(*number),
        ActionResult::DeletedRange { count } => Done::DeletedRange(*count),
        ActionResult::Value(found) => Done::Got(proto::GetDone { found: found.as_ref().map(found_to_proto) }),
        ActionResult::Scanned(page) => Done::Scanned(page_to_proto(page)),
    };
    proto::ActionDone { done: Some(done) }
}

fn done_from_proto(done: proto::ActionDone) -> Option<ActionResult> {
    use proto::action_done::Done;
    Some(match done.done? {
        Done::Put(proto::PutDone {}) => ActionResult::Put,
        Done::Deleted(proto::DeleteDone { existed }) => ActionResult::Deleted { existed },
        Done::Number(number) => ActionResult::Number(number),
        Done::DeletedRange(count) => ActionResult::DeletedRange { count },
        Done::Got(proto::GetDone { found }) => ActionResult::Value(found.map(found_from_proto)),
        Done::Scanned(page) => ActionResult::Scanned(page_from_proto(page)?),
    })
}
