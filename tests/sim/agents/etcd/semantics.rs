//! A naive statement of etcd's service KV. It runs a request as its client has sent it, on a copy of the model's keys.
//!
//! The model itself runs the commands that a node has made of the request. So a wrong translation lets the two differ.

use std::cmp::Ordering;

use raftkv_etcd::messages::etcdserverpb::compare::CompareResult;
use raftkv_etcd::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
pub use raftkv_etcd::messages::etcdserverpb::request_op::Request as KvRequest;
pub use raftkv_etcd::messages::etcdserverpb::response_op::Response as KvResponse;
use raftkv_etcd::messages::etcdserverpb::{DeleteRangeResponse, PutResponse, ResponseOp, TxnResponse};

use super::prelude::*;
use crate::model::is_in;

/// The agents may read all values from this key on.
pub const FIRST_KEY: &str = "k";
/// The `range_end` of a range without an end.
pub const NO_END: &str = "\0";

pub type Pairs = BTreeMap<Bytes, KeyValue>;

/// etcd's messages have signed revisions.
pub fn signed(revision: Revision) -> i64 {
    revision.0.cast_signed()
}

pub fn unsigned(revision: i64) -> Revision {
    Revision(revision.max(0).cast_unsigned())
}

pub fn key_range(key: &Bytes, range_end: &Bytes) -> KeyRange {
    let end = if range_end.is_empty() { [key, &b"\0"[..]].concat().into() } else { range_end.clone() };
    KeyRange { start: key.clone(), end: (range_end != NO_END).then_some(end) }
}

pub fn pair_at(model: &Model, key: &Bytes, revision: i64) -> Option<KeyValue> {
    let found = model.get(key, unsigned(revision))?;
    Some(KeyValue {
        key: key.clone(),
        value: Bytes::copy_from_slice(&found.value),
        create_revision: signed(found.create_revision),
        mod_revision: signed(found.mod_revision),
        version: found.version.cast_signed(),
        lease: model.lease_of(key, unsigned(revision)).map_or(0, |id| id.0.cast_signed()),
    })
}

pub fn pairs_at(model: &Model, revision: i64) -> Pairs {
    pairs_in(model, &KeyRange { start: FIRST_KEY.into(), end: None }, revision)
}

fn pairs_in(model: &Model, range: &KeyRange, revision: i64) -> Pairs {
    let pairs = model.pairs(range, unsigned(revision));
    pairs.filter_map(|(key, _)| Some((key.clone(), pair_at(model, key, revision)?))).collect()
}

pub fn select(pairs: &Pairs, key: &Bytes, range_end: &Bytes) -> Vec<KeyValue> {
    let range = key_range(key, range_end);
    pairs.values().filter(|pair| is_in(&range, &pair.key)).cloned().collect()
}

fn requests_in(branch: &[RequestOp]) -> impl Iterator<Item = &KvRequest> {
    branch.iter().filter_map(|operation| operation.request.as_ref())
}

/// `request`, and all requests in its branches.
pub fn parts_of(request: &KvRequest) -> Vec<&KvRequest> {
    let mut parts = vec![request];
    if let KvRequest::RequestTxn(txn) = request {
        parts.extend(requests_in(&txn.success).chain(requests_in(&txn.failure)).flat_map(parts_of));
    }
    parts
}

pub fn puts_of(request: &KvRequest) -> impl Iterator<Item = &PutRequest> {
    let parts = parts_of(request).into_iter();
    parts.filter_map(|part| if let KvRequest::RequestPut(put) = part { Some(put) } else { None })
}

/// Whether any path through the branches puts a key that it also puts or deletes elsewhere.
pub fn has_duplicate_key(request: &KvRequest) -> bool {
    let KvRequest::RequestTxn(txn) = request else { return false };
    let writes = |request: &KvRequest, key: &Bytes| {
        parts_of(request).into_iter().any(|part| match part {
            KvRequest::RequestPut(put) => put.key == key,
            KvRequest::RequestDeleteRange(delete) => is_in(&key_range(&delete.key, &delete.range_end), key),
            _ => false,
        })
    };
    [&txn.success, &txn.failure].into_iter().any(|branch| {
        let is_duplicate = |put: &PutRequest| requests_in(branch).filter(|other| writes(other, &put.key)).count() > 1;
        requests_in(branch).any(|one| has_duplicate_key(one) || puts_of(one).any(is_duplicate))
    })
}

/// Whether the client accepts a stale answer.
pub fn is_serializable(request: &KvRequest) -> bool {
    let is_stale_read = |request: &KvRequest| matches!(request, KvRequest::RequestRange(range) if range.serializable);
    let inner = &parts_of(request)[1..];
    is_stale_read(request) || (!inner.is_empty() && inner.iter().all(|part| is_stale_read(part)))
}

/// One run of a request. It notes the possible reasons for a refusal, and goes on.
#[derive(Default)]
pub struct Execution {
    /// The revision before the request.
    pub began: i64,
    before: Pairs,
    pub after: Pairs,
    /// In the order of the writes.
    pub changed: Vec<Bytes>,
    /// The values that the request has put.
    pub values: Vec<Bytes>,
    pub needed_leases: Vec<i64>,
    pub needed_revisions: Vec<i64>,
    pub lacks_key: bool,
}

impl Execution {
    /// The headers of the response have only their revisions, and that of a Txn is empty.
    pub fn run(model: &Model, began: i64, request: &KvRequest) -> (Execution, KvResponse) {
        let before = pairs_at(model, began);
        let mut execution = Execution { began, after: before.clone(), before, ..Execution::default() };
        let response = execution.perform(model, request);
        (execution, response)
    }

    pub fn revision(&self) -> i64 {
        self.began + i64::from(!self.changed.is_empty())
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.revision(), ..ResponseHeader::default() })
    }

    fn perform(&mut self, model: &Model, request: &KvRequest) -> KvResponse {
        match request {
            KvRequest::RequestRange(range) => KvResponse::ResponseRange(self.range(model, range)),
            KvRequest::RequestPut(put) => KvResponse::ResponsePut(self.put(put)),
            KvRequest::RequestDeleteRange(delete) => KvResponse::ResponseDeleteRange(self.delete(delete)),
            KvRequest::RequestTxn(txn) => KvResponse::ResponseTxn(self.txn(model, txn)),
        }
    }

    fn range(&mut self, model: &Model, request: &RangeRequest) -> RangeResponse {
        let named = (request.revision > 0).then_some(request.revision);
        self.needed_revisions.extend(named);
        // The copy lacks the filler's keys.
        let revision = named.or((request.key < FIRST_KEY).then_some(self.began));
        let past = revision.map(|at| pairs_in(model, &key_range(&request.key, &request.range_end), at));
        let mut kvs = select(past.as_ref().unwrap_or(&self.after), &request.key, &request.range_end);
        let count = kvs.len() as i64;
        let is_within = |revision, min, max| min <= revision && (max == 0 || revision <= max);
        kvs.retain(|pair| {
            !request.count_only
                && is_within(pair.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && is_within(pair.create_revision, request.min_create_revision, request.max_create_revision)
        });
        kvs.sort_by(|one, other| sort_order(request, one, other));
        let more = request.limit > 0 && kvs.len() as i64 > request.limit;
        if more {
            kvs.truncate(request.limit as usize);
        }
        if request.keys_only {
            kvs.iter_mut().for_each(|pair| pair.value.clear());
        }
        RangeResponse { header: self.header(), kvs, more, count }
    }

    fn put(&mut self, request: &PutRequest) -> PutResponse {
        let previous = self.after.get(&request.key).cloned();
        self.lacks_key |= previous.is_none() && (request.ignore_value || request.ignore_lease);
        self.needed_leases.extend((request.lease != 0).then_some(request.lease));
        let old = previous.clone().unwrap_or(KeyValue { create_revision: self.began + 1, ..KeyValue::default() });
        let new = KeyValue {
            key: request.key.clone(),
            value: if request.ignore_value { old.value } else { request.value.clone() },
            lease: if request.ignore_lease { old.lease } else { request.lease },
            create_revision: old.create_revision,
            mod_revision: self.began + 1,
            version: old.version + 1,
        };
        self.after.insert(request.key.clone(), new);
        self.changed.push(request.key.clone());
        self.values.push(request.value.clone());
        PutResponse { header: self.header(), prev_kv: previous.filter(|_| request.prev_kv) }
    }

    fn delete(&mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let pairs = select(&self.after, &request.key, &request.range_end);
        for pair in &pairs {
            self.after.remove(&pair.key);
            self.changed.push(pair.key.clone());
        }
        let deleted = pairs.len() as i64;
        let prev_kvs = if request.prev_kv { pairs } else { Vec::new() };
        DeleteRangeResponse { header: self.header(), deleted, prev_kvs }
    }

    /// Even a nested comparison sees the keys as they were before the whole request.
    fn txn(&mut self, model: &Model, request: &TxnRequest) -> TxnResponse {
        let succeeded = request.compare.iter().all(|compare| holds(compare, &self.before));
        let branch = requests_in(if succeeded { &request.success } else { &request.failure });
        let responses = branch.map(|inner| ResponseOp { response: Some(self.perform(model, inner)) }).collect();
        TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses }
    }
}

fn sort_order(request: &RangeRequest, one: &KeyValue, other: &KeyValue) -> Ordering {
    let ascending = match request.sort_target() {
        SortTarget::Key => one.key.cmp(&other.key),
        SortTarget::Version => one.version.cmp(&other.version),
        SortTarget::Create => one.create_revision.cmp(&other.create_revision),
        SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
        SortTarget::Value => one.value.cmp(&other.value),
    };
    if request.sort_order() == SortOrder::Descend { ascending.reverse() } else { ascending }
}

/// An empty range counts as one key whose numbers are 0. It fails each comparison of values.
fn holds(compare: &Compare, pairs: &Pairs) -> bool {
    let meets = |pair: &KeyValue| {
        let ordering = match compare.target() {
            CompareTarget::Version => pair.version.cmp(&compare.version),
            CompareTarget::Create => pair.create_revision.cmp(&compare.create_revision),
            CompareTarget::Mod => pair.mod_revision.cmp(&compare.mod_revision),
            CompareTarget::Value => pair.value.cmp(&compare.value),
            CompareTarget::Lease => pair.lease.cmp(&compare.lease),
        };
        match compare.result() {
            CompareResult::Equal => ordering.is_eq(),
            CompareResult::NotEqual => ordering.is_ne(),
            CompareResult::Less => ordering.is_lt(),
            CompareResult::Greater => ordering.is_gt(),
        }
    };
    let selected = select(pairs, &compare.key, &compare.range_end);
    if selected.is_empty() {
        return compare.target() != CompareTarget::Value && meets(&KeyValue::default());
    }
    selected.iter().all(meets)
}
