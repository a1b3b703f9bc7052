//! Judges the answers and the refusals of all calls except Watch. `leases`, `locks` and `users` judge the answers of their services.

use raftkv_etcd::messages::etcdserverpb::{CompactionResponse, RangeStreamResponse};

use super::ledger::check_effect;
use super::prelude::*;
use super::semantics::{Execution, has_duplicate_key, is_serializable, puts_of};
use super::users::equal_in_rights;
use crate::checkers::refusals::Refused;
use crate::checkers::rights;

const ANSWER: &str = "etcd: an answer shows the state of its revision";
pub const REFUSAL: &str = "etcd: the model has the reason for a refusal";
pub const HIDDEN: &str = "etcd: compacted and future revisions are refused";

// gRPC's codes, with etcd's sentences.
const COMPACTED: (u64, &str) = (11, "etcdserver: mvcc: required revision has been compacted");
const FUTURE: (u64, &str) = (11, "etcdserver: mvcc: required revision is a future revision");
const NO_LEASE: (u64, &str) = (5, "etcdserver: requested lease not found");
const LEASE_EXISTS: (u64, &str) = (9, "etcdserver: lease already exists");
const NO_KEY: (u64, &str) = (3, "etcdserver: key not found");
const DUPLICATE_KEY: (u64, &str) = (3, "etcdserver: duplicate key given in txn request");
const NO_SPACE: (u64, &str) = (8, "etcdserver: mvcc: database space exceeded");
const BUSY: (u64, &str) = (8, "etcdserver: too many requests");
const NO_USER: (u64, &str) = (3, "etcdserver: user name is empty");
const DENIED: (u64, &str) = (7, "etcdserver: permission denied");
pub const INVALID_TOKEN: (u64, &str) = (16, "etcdserver: invalid auth token");
const LOGIN_FAILED: (u64, &str) = (3, "etcdserver: authentication failed, invalid user ID or password");
const LOCK_WITHOUT_LEASE: (u64, &str) = (2, NO_LEASE.1);
const LOCK_LOST: (u64, &str) = (2, "mutex: session is expired");
const REDIRECTED: (u64, &str) = (1, "etcdserver: no leader");
const DEADLINE_EXCEEDED: u64 = 4;
const UNAVAILABLE: u64 = 14;

pub fn decode<M: Message + Default>(bytes: &[u8]) -> M {
    M::decode(bytes).expect("a node sends intact messages")
}

fn header_of(response: &mut KvResponse) -> &mut Option<ResponseHeader> {
    match response {
        KvResponse::ResponseRange(response) => &mut response.header,
        KvResponse::ResponsePut(response) => &mut response.header,
        KvResponse::ResponseDeleteRange(response) => &mut response.header,
        KvResponse::ResponseTxn(response) => &mut response.header,
    }
}

impl Status {
    fn kind(&self) -> (u64, &str) {
        (self.code, &self.message)
    }

    pub fn is_denial(&self) -> bool {
        matches!(self.kind(), DENIED | INVALID_TOKEN)
    }

    /// Whether the reason lies outside the store. A node that lags does not know the user of a certificate.
    pub fn is_about_cluster(&self, world: &World) -> bool {
        matches!(self.kind(), BUSY | REDIRECTED | (DEADLINE_EXCEEDED | UNAVAILABLE, _))
            || (self.message == NO_USER.1 && world.root_certificate().is_some())
    }
}

#[derive(Debug)]
pub struct EtcdCall {
    pub request: EtcdRequest,
    pub user: EtcdUser,
    pub outset: Outset,
    pub has_timeout: bool,
    /// For a question about leases: until when the earlier answers have promised each live lease.
    pub promises: BTreeMap<LeaseId, Time>,
    /// The node's messages so far.
    pub messages: Vec<Bytes>,
}

impl EtcdCall {
    /// protobuf merges the chunks of a stream.
    pub fn response<M: Message + Default>(&self) -> M {
        decode(&self.messages.concat())
    }

    pub fn kv_response(&self) -> Option<KvResponse> {
        let mut response = match **self.request.kv()? {
            _ if matches!(self.request, EtcdRequest::RangeStream(_)) => {
                KvResponse::ResponseRange(self.response::<RangeStreamResponse>().range_response.unwrap_or_default())
            }
            KvRequest::RequestRange(_) => KvResponse::ResponseRange(self.response()),
            KvRequest::RequestPut(_) => KvResponse::ResponsePut(self.response()),
            KvRequest::RequestDeleteRange(_) => KvResponse::ResponseDeleteRange(self.response()),
            KvRequest::RequestTxn(_) => KvResponse::ResponseTxn(self.response()),
        };
        self.user.complete_response(&mut response);
        Some(response)
    }

    /// Returns the revision that later serializable reads at this node must show.
    pub fn on_success(&self, world: &mut World) -> Result<i64, Violation> {
        let checks = &mut world.checks;
        let now = world.clocks.fastest(world.now);
        self.outset.on_allowed(checks, &equal_in_rights(&self.request), 0)?;
        match &self.request {
            EtcdRequest::Kv(request) | EtcdRequest::RangeStream(request) => return self.on_kv_answer(checks, request),
            EtcdRequest::Revoke(id) => return self.on_revoked(checks, *id),
            EtcdRequest::Compact(revision) => self.on_compacted(checks, *revision)?,
            EtcdRequest::Grant(request) => self.on_granted(checks, request)?,
            EtcdRequest::KeepAlive(ids) => self.on_kept(checks, ids)?,
            EtcdRequest::TimeToLive(request) => self.on_time_to_live(checks, now, request)?,
            EtcdRequest::Leases => self.on_leases(checks, now)?,
            EtcdRequest::Lock(lease) => self.on_locked(checks, *lease)?,
            EtcdRequest::Unlock(key) => self.on_unlocked(checks, key)?,
            EtcdRequest::Authenticate(issued) => self.on_authenticated(checks, issued)?,
        }
        Ok(0)
    }

    fn on_kv_answer(&self, checks: &mut Checks, request: &KvRequest) -> Result<i64, Violation> {
        let mut response = self.kv_response().expect("the request belongs to KV");
        let revision = self.outset.revision_in(checks, header_of(&mut response).take())?;
        let run = |began| {
            let (execution, mut expected) = Execution::run(&checks.model, began, request);
            *header_of(&mut expected) = None;
            (execution.revision() == revision).then_some((execution, expected))
        };
        // The request has either found this revision, or made it.
        let runs = || [revision, revision - 1].into_iter().filter_map(run);
        let fitting = runs().find(|(_, expected)| *expected == response && !has_duplicate_key(request));
        ensure(ANSWER, fitting.is_some(), || {
            let expected = Vec::from_iter(runs().map(|(_, expected)| expected));
            format!("{request:?} got {response:?} at revision {revision}, and none of {expected:?}")
        })?;
        let (execution, _) = fitting.expect("that was checked");
        self.check_needs(checks, &execution)?;
        // Any other request may share its entry with the removal of its right.
        if let KvRequest::RequestRange(_) = request {
            self.outset.on_allowed(checks, &equal_in_rights(&self.request), revision)?;
        }
        checks.etcd.on_reply(request, Some(&execution))?;
        let (floor, has_written) = (self.outset.floor, execution.began < revision);
        if is_serializable(request) {
            ensure("etcd: a serializable read shows the writes through its node", revision >= floor, || {
                format!("{request:?} shows revision {revision}, after a write at {floor}")
            })?;
        } else {
            checks.linear.on_reply(unsigned(floor), unsigned(revision), has_written)?;
        }
        if !has_written {
            return Ok(0);
        }
        check_effect(&checks.model, request, &execution, revision).map(|()| revision)
    }

    fn check_needs(&self, checks: &Checks, execution: &Execution) -> Verdict {
        for needed in &execution.needed_revisions {
            let readable = self.outset.compacted..=execution.began;
            ensure(HIDDEN, readable.contains(needed), || format!("{:?} has read outside {readable:?}", self.request))?;
        }
        execution.needed_leases.iter().try_for_each(|id| self.check_lease_was_live(checks, *id))
    }

    fn on_compacted(&self, checks: &mut Checks, asked: i64) -> Verdict {
        let revision = self.outset.current_revision_in(checks, self.response::<CompactionResponse>().header)?;
        let compacted = checks.model.latest.compacted.map_or(0, signed);
        checks.etcd.compacted = checks.etcd.compacted.max(asked);
        ensure(HIDDEN, self.outset.compacted < asked && asked <= revision.min(compacted), || {
            format!("{self:?} has succeeded at revision {revision}; the last compaction is {compacted}")
        })
    }

    pub fn on_failure(&self, world: &mut World, status: &Status) -> Verdict {
        // After any other status, some client sends the call again, or reports that nothing has happened.
        if let Some(request) = self.request.kv().filter(|_| status.code != UNAVAILABLE || !status.is_in_doubt) {
            world.checks.etcd.on_reply(request, None)?;
        }
        if status.code == DEADLINE_EXCEEDED {
            return ensure(REFUSAL, self.has_timeout, || format!("{self:?} got {status:?}"));
        }
        if status.is_about_cluster(world) {
            return excuse(REFUSAL);
        }
        world.sample_full_disks();
        let checks = &world.checks;
        if let (EtcdRequest::Authenticate(issued), LOGIN_FAILED) = (&self.request, status.kind()) {
            return rights::on_login_failed(&checks.model, self.outset.acknowledged, &issued.secret);
        }
        if status.is_denial() {
            return self.outset.on_denied(checks, &equal_in_rights(&self.request));
        }
        if status.kind() == NO_SPACE && !status.cause.starts_with("quota_exceeded") {
            let refused = if self.request.frees_space() { Refused::Delete } else { Refused::OtherWrite };
            return checks.refusals.on_no_space(refused, self.outset.at);
        }
        ensure(REFUSAL, self.has_reason(checks, status), || {
            let (first, last) = (self.outset.first_readable(checks), checks.model.revision());
            format!("{self:?} got {status:?}; the revisions {first} to {last} are readable")
        })
    }

    fn has_reason(&self, checks: &Checks, status: &Status) -> bool {
        match (&self.request, status.kind()) {
            (EtcdRequest::Compact(asked), COMPACTED) => Some(unsigned(*asked)) <= checks.model.latest.compacted,
            (EtcdRequest::Compact(asked), FUTURE) => *asked > self.outset.floor,
            (EtcdRequest::Lock(lease), LOCK_LOST) => self.has_left_queue(&checks.model, *lease),
            (EtcdRequest::Revoke(id), NO_LEASE) | (EtcdRequest::Lock(id), LOCK_WITHOUT_LEASE) => {
                self.was_lease_absent(checks, *id)
            }
            // An expired lease keeps its id until its keys are deleted.
            (EtcdRequest::Grant(request), LEASE_EXISTS) => checks.early.reused_ids.contains(&request.id),
            // The model judges the use of the quota when it runs the entry.
            (EtcdRequest::Kv(request), NO_SPACE) => {
                let states = checks.model.states_since(self.outset.acknowledged).iter();
                let mut prefixes = states.flat_map(|state| state.users.quotas.keys());
                prefixes.any(|prefix| puts_of(request).any(|put| put.key.starts_with(prefix)))
            }
            (EtcdRequest::Kv(request), DUPLICATE_KEY) => has_duplicate_key(request),
            (EtcdRequest::Kv(request) | EtcdRequest::RangeStream(request), kind) => {
                (self.outset.floor..=signed(checks.model.revision())).any(|began| {
                    let (execution, _) = Execution::run(&checks.model, began, request);
                    match kind {
                        COMPACTED => {
                            execution.needed_revisions.iter().any(|needed| *needed < self.outset.first_readable(checks))
                        }
                        FUTURE => execution.needed_revisions.iter().any(|needed| *needed > began),
                        NO_LEASE => execution.needed_leases.iter().any(|id| self.was_lease_absent(checks, *id)),
                        NO_KEY => execution.lacks_key,
                        _ => false,
                    }
                })
            }
            _ => false,
        }
    }
}
