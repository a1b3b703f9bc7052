//! The facts that all of etcd's agents share, above all their writes.
//!
//! Each put has a unique value, so the ledger finds its revision in the model. It thus judges a write whose answer is lost, too.

use super::prelude::*;
use super::semantics::{Execution, pairs_at, puts_of};
use super::users::equal_in_rights;
use crate::checkers::rights;

const ONCE: &str = "etcd: a write happens once, and only as its answer says";

struct SentValue {
    request: Arc<KvRequest>,
    outset: Outset,
    written_at: Option<i64>,
    has_reply: bool,
}

#[derive(Clone, Copy)]
pub(super) struct GrantedLease {
    pub id: i64,
    pub ttl_s: i64,
    pub owner: Caller,
}

#[derive(Default)]
pub struct EtcdLedger {
    /// The revision at which the agents have begun. Below etcd's feature level, a replaced version forgets its lease.
    pub(super) first_revision: Option<i64>,
    /// The highest acknowledged compaction.
    pub(super) compacted: i64,
    /// The last entry with an acknowledged grant or revocation.
    pub(super) acknowledged: LogIndex,
    pub(super) leases: Vec<GrantedLease>,
    /// The users with signed tokens, in the order of their logins.
    pub(super) logins: Vec<EtcdUser>,
    /// The keys of some revisions, in the order in which a watch must show them.
    pub(super) write_orders: BTreeMap<i64, Vec<Bytes>>,
    values: BTreeMap<Bytes, SentValue>,
    seen_revision: i64,
}

/// The model must have the keys that `execution` has left.
pub fn check_effect(model: &Model, request: &KvRequest, execution: &Execution, revision: i64) -> Verdict {
    let stored = pairs_at(model, revision);
    let has_effect = execution.after == stored && !execution.lacks_key;
    ensure("etcd: a write has the effect that its request demands", has_effect, || {
        format!("{request:?} must leave {:?} at revision {revision}, and has left {stored:?}", execution.after)
    })
}

impl EtcdLedger {
    pub(super) fn on_sent(&mut self, request: &Arc<KvRequest>, outset: Outset) {
        for put in puts_of(request).filter(|put| !put.value.is_empty()) {
            let sent = SentValue { request: Arc::clone(request), outset, written_at: None, has_reply: false };
            self.values.insert(put.value.clone(), sent);
        }
    }

    /// `model` has run a further entry.
    pub fn on_committed(&mut self, model: &Model) -> Verdict {
        let seen = std::mem::replace(&mut self.seen_revision, signed(model.revision()));
        if self.values.is_empty() {
            return Ok(());
        }
        for revision in (seen + 1..=self.seen_revision).map(unsigned) {
            let versions = |at| SHARED_KEYS.into_iter().filter_map(move |key| model.get(key, at));
            for new in versions(revision).filter(|found| found.mod_revision == revision) {
                // Other requests copy a value, or change only its lease.
                if versions(revision.prev()).all(|old| old.value != new.value) {
                    self.on_written(model, &new.value, signed(revision))?;
                }
            }
        }
        Ok(())
    }

    fn on_written(&mut self, model: &Model, value: &[u8], revision: i64) -> Verdict {
        let Some(sent) = self.values.get_mut(value) else { return Ok(()) };
        let earlier = sent.written_at.replace(revision);
        ensure(ONCE, earlier.is_none() && !sent.has_reply, || {
            format!("{:?} writes at revision {revision}, after its answer or its write at {earlier:?}", sent.request)
        })?;
        let needs = equal_in_rights(&EtcdRequest::Kv(Arc::clone(&sent.request)));
        rights::on_allowed(model, sent.outset.acknowledged, sent.outset.caller, &needs, Revision::ZERO)?;
        let (execution, _) = Execution::run(model, revision - 1, &sent.request);
        check_effect(model, &sent.request, &execution, revision)?;
        self.write_orders.insert(revision, execution.changed);
        Ok(())
    }

    /// `execution` is the run that the answer describes. `None`: the request was certainly refused.
    pub(super) fn on_reply(&mut self, request: &KvRequest, execution: Option<&Execution>) -> Verdict {
        for put in puts_of(request) {
            let Some(sent) = self.values.get_mut(&put.value) else { continue };
            sent.has_reply = true;
            let told = execution.filter(|execution| execution.values.contains(&put.value)).map(Execution::revision);
            ensure(ONCE, sent.written_at == told, || {
                format!("{put:?} has written at revision {:?}, and its answer says {told:?}", sent.written_at)
            })?;
        }
        Ok(())
    }
}
