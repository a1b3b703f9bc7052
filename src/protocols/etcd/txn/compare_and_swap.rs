//! Translates an etcd transaction that is a compare-and-swap of one key into raftkv's conditional put. Runs on an event
//! loop of the HTTP port.
//!
//! Kubernetes creates and updates nearly all objects with this transaction:
//!
//! ```text
//! if mod_revision(key) == N  then put(key, value)  else range(key)
//! ```
//!
//! Other transactions become a *routine*, which is a general atomic program for the store. The store applies a
//! conditional put with less work than a routine. The `else` branch only reads, so it stays out of the log. If the
//! comparison fails, the call runs that branch afterwards.

use raftkv_api::{Action, Expected, Request};
use raftkv_base::Revision;

use super::plan::{CompareOperand, TxnCompare, TxnOperation, TxnPlan};

/// Translates `plan`, the checked transaction. Returns `None` if the plan has another form, and so needs a routine.
pub(super) fn translate(plan: &TxnPlan) -> Option<Request> {
    let TxnOperation::Txn { conditions, success, failure } = plan.root() else { return None };
    let ([TxnCompare { range, how, operand }], [TxnOperation::Put(put)]) = (&conditions[..], &success[..]) else {
        return None;
    };
    let is_plain = put.lease == 0 && !(put.prev_kv || put.ignore_value || put.ignore_lease);
    if !is_plain || range.only_key() != Some(&put.key) || !failure.iter().all(TxnOperation::is_current_read) {
        return None;
    }
    // Consensus checks the right to read the compared key. A read of any other key needs a routine, which can demand
    // that right.
    if plan.later_reads().iter().any(|read| read != range) {
        return None;
    }
    let expected = match *operand {
        CompareOperand::ModRevision(number) => Expected::Revision(*how, Revision(number.try_into().ok()?)),
        CompareOperand::CreateRevision(number) => Expected::Created(*how, Revision(number.try_into().ok()?)),
        CompareOperand::Version(number) => Expected::Version(*how, number.try_into().ok()?),
        CompareOperand::Value(_) | CompareOperand::Lease(_) => return None,
    };
    Some(Action::Put { key: put.key.clone(), value: put.value.clone() }.into_request(vec![expected]))
}
