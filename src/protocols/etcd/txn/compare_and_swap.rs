//! Translates a compare-and-swap of one key into a conditional put.
//!
//! Kubernetes creates and updates nearly all objects in this way. The store applies a conditional put without a draft, so it costs
//! less than a routine.

use raftkv_api::{Action, Expected, Request};
use raftkv_base::Revision;

use super::plan::{CompareOperand, TxnCompare, TxnOperation, TxnPlan};

/// Returns `None` if the plan needs a routine.
pub(super) fn translate(plan: &TxnPlan) -> Option<Request> {
    let TxnOperation::Txn { conditions, success, failure } = plan.root() else { return None };
    let ([TxnCompare { range, how, operand }], [TxnOperation::Put(put)]) = (&conditions[..], &success[..]) else {
        return None;
    };
    let is_plain = put.lease == 0 && !(put.prev_kv || put.ignore_value || put.ignore_lease);
    if !is_plain || range.only_key() != Some(&put.key) || !failure.iter().all(TxnOperation::is_current_read) {
        return None;
    }
    // A conditional put proves the right to read only its own key.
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
