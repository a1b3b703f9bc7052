//! Draws the requests of etcd's agents. It looks at the model, so that comparisons and revisions often lie at an edge.

use super::locks::queue_at;
use super::prelude::*;
use super::semantics::{FIRST_KEY, NO_END, has_duplicate_key, pair_at};

/// The ids that clients choose lie far from those that the cluster chooses.
const FIRST_CHOSEN_ID: i64 = 1 << 40;
pub const ESSENTIAL_METHODS: usize = 7;
const NESTING_MAX: u32 = 2;

pub struct EtcdWorkload<'a> {
    world: &'a mut World,
    user: &'a EtcdUser,
    /// The values in this request so far.
    values: u32,
}

fn branch(requests: impl IntoIterator<Item = KvRequest>) -> Vec<RequestOp> {
    requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
}

impl<'a> EtcdWorkload<'a> {
    pub fn new(world: &'a mut World, user: &'a EtcdUser) -> EtcdWorkload<'a> {
        EtcdWorkload { world, user, values: 0 }
    }

    fn below(&mut self, end: i64) -> i64 {
        self.world.random.below(end.cast_unsigned()).cast_signed()
    }

    fn one_in(&mut self, count: i64) -> bool {
        self.below(count) == 0
    }

    /// Mostly the default value, which leaves an option out.
    fn rarely<T: Default>(&mut self, count: i64, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(count) { draw(self) } else { T::default() }
    }

    fn near(&mut self, number: i64) -> i64 {
        number + self.rarely(2, |this| this.below(3) - 1)
    }

    fn key(&mut self) -> Bytes {
        let keys = Vec::from_iter(SHARED_KEYS.into_iter().filter(|key| key.starts_with(&self.user.home)));
        Bytes::from_static(self.world.random.pick(&keys))
    }

    fn end_of_keys(&self) -> Bytes {
        range_of_prefix(&self.user.home).end.unwrap_or(NO_END.into())
    }

    /// Sometimes, a part of the filler's many keys. Their values are too large for an answer.
    fn bulk_range(&mut self) -> Option<(Bytes, Bytes)> {
        let has_keys = self.world.checks.model.all_keys().any(|key| key.starts_with(BULK_PREFIX.as_bytes()));
        let end = range_of_prefix(BULK_PREFIX.as_bytes()).end?;
        (has_keys && self.user.home.is_empty() && self.one_in(6))
            .then(|| (format!("{BULK_PREFIX}{}", self.below(40)).into(), end))
    }

    fn stored(&self, key: &Bytes) -> KeyValue {
        let model = &self.world.checks.model;
        pair_at(model, key, signed(model.revision())).unwrap_or_default()
    }

    /// A key and a `range_end`. The range may be empty.
    fn writable_range(&mut self) -> (Bytes, Bytes) {
        let (one, other) = (self.key(), self.key());
        match self.below(8) {
            0 => (one, self.end_of_keys()),
            1 => (one, other),
            2 | 3 => (one.clone().min(other.clone()), [&one.max(other)[..], b"\0"].concat().into()),
            _ => (one, Bytes::new()),
        }
    }

    pub fn readable_range(&mut self) -> (Bytes, Bytes) {
        match self.below(6) {
            0 | 1 if !self.user.home.is_empty() => ([&self.user.home[..], b"\0"].concat().into(), self.end_of_keys()),
            0 => (FIRST_KEY.into(), NO_END.into()),
            1 => ("t".into(), "u".into()),
            _ => self.writable_range(),
        }
    }

    fn revision(&mut self) -> i64 {
        let checks = &self.world.checks;
        let (now, first) = (checks.model.revision(), checks.etcd.first_revision.unwrap_or(0));
        let (compacted, oldest) =
            (checks.model.latest.compacted.unwrap_or(now), checks.model.latest.trimmed.unwrap_or(now));
        let revision = match self.below(8) {
            0 | 1 => signed(compacted),
            2 => signed(oldest),
            3 => signed(now) + self.below(8),
            4 => signed(now),
            _ => signed(now) - self.below(40),
        };
        self.near(revision).max(first + 1)
    }

    /// The id and the TTL of a recent lease, which may have ended.
    fn lease(&mut self) -> (i64, i64) {
        let age = self.rarely(2, |this| this.below(4)) as usize;
        let takes_any = self.one_in(3);
        let leases = self.world.checks.etcd.leases.iter().filter(|lease| takes_any || lease.owner == self.user.caller);
        leases.rev().nth(age).map_or((FIRST_CHOSEN_ID, 2), |lease| (lease.id, lease.ttl_s))
    }

    /// Long values resemble each other, as the versions of Kubernetes' objects do. The history compresses such values.
    fn value(&mut self) -> Bytes {
        self.values += 1;
        let padding = "kind: Pod; ".repeat(self.rarely(4, |this| this.below(50)) as usize);
        format!("etcd-{}.{};{padding}", self.world.asked, self.values).into()
    }

    fn range(&mut self) -> RangeRequest {
        let range = self.range_of_values();
        let Some((key, range_end)) = self.bulk_range() else { return range };
        let sort_target = if range.sort_order == 0 { 0 } else { range.sort_target };
        RangeRequest { key, range_end, keys_only: true, limit: 3, sort_target, ..range }
    }

    fn range_of_values(&mut self) -> RangeRequest {
        let (key, range_end) = self.readable_range();
        let plain = RangeRequest { key, range_end, serializable: self.one_in(5), ..RangeRequest::default() };
        if self.one_in(4) {
            return plain;
        }
        let other = self.key();
        let edge = self.stored(&other);
        let limit = self.rarely(2, |this| 1 + this.below(4));
        let sort_order = self.rarely(2, |this| this.below(3)) as i32;
        RangeRequest {
            limit,
            revision: self.rarely(3, Self::revision),
            sort_order,
            // Without an order, gRPC and the gateway differ in whether the limit comes before the sorting.
            sort_target: if sort_order == 0 && limit > 0 { 0 } else { self.below(5) as i32 },
            keys_only: self.one_in(5),
            count_only: self.one_in(6),
            min_mod_revision: self.rarely(10, |_| edge.mod_revision),
            max_mod_revision: self.rarely(10, |_| edge.mod_revision),
            min_create_revision: self.rarely(10, |_| edge.create_revision),
            max_create_revision: self.rarely(10, |_| edge.create_revision),
            ..plain
        }
    }

    fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.one_in(10), self.one_in(10));
        PutRequest {
            key: self.key(),
            value: if ignore_value { Bytes::new() } else { self.value() },
            lease: if ignore_lease { 0 } else { self.rarely(4, Self::lease).0 },
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    fn compare(&mut self) -> Compare {
        let (key, range_end) = self.writable_range();
        let stored = self.stored(&key);
        let (result, target) = (self.below(4) as i32, self.below(5) as i32);
        let mut compare = Compare { key, range_end, result, target, ..Compare::default() };
        match compare.target() {
            CompareTarget::Version => compare.version = self.near(stored.version),
            CompareTarget::Create => compare.create_revision = self.near(stored.create_revision),
            CompareTarget::Mod => compare.mod_revision = self.near(stored.mod_revision),
            CompareTarget::Lease => compare.lease = self.near(stored.lease),
            CompareTarget::Value if self.one_in(3) || stored.value.len() > 100 => compare.value = "etcd-5".into(),
            CompareTarget::Value => compare.value = stored.value,
        }
        compare
    }

    fn operation(&mut self, depth: u32) -> KvRequest {
        match self.below(8) {
            0 if depth < NESTING_MAX => self.txn(|this| this.operation(depth + 1)),
            0..4 => KvRequest::RequestPut(self.put()),
            4..7 => KvRequest::RequestRange(self.range()),
            _ => {
                let (key, range_end) = self.writable_range();
                KvRequest::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: self.one_in(2) })
            }
        }
    }

    fn txn(&mut self, operation: impl Fn(&mut Self) -> KvRequest) -> KvRequest {
        loop {
            let txn = KvRequest::RequestTxn(TxnRequest {
                compare: (0..self.below(3)).map(|_| self.compare()).collect(),
                success: branch((0..self.below(5)).map(|_| operation(self))),
                failure: branch((0..self.below(4)).map(|_| operation(self))),
            });
            if !has_duplicate_key(&txn) || self.one_in(8) {
                return txn;
            }
        }
    }

    /// Kubernetes' create, update or delete. Some requests differ in one detail, because nodes have a fast path for this form.
    fn guarded_write(&mut self) -> KvRequest {
        let key = self.key();
        let mod_revision = self.near(self.stored(&key).mod_revision);
        let mut compare = Compare { key, target: CompareTarget::Mod.into(), mod_revision, ..Compare::default() };
        if self.one_in(4) {
            compare = self.compare();
        }
        let key = compare.key.clone();
        let read = if self.one_in(8) { self.range() } else { RangeRequest { key: key.clone(), ..Default::default() } };
        let write = match self.below(10) {
            0 => KvRequest::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }),
            1 => KvRequest::RequestPut(self.put()),
            2 => KvRequest::RequestPut(PutRequest { key, ..self.put() }),
            _ => {
                let lease = self.rarely(3, Self::lease).0;
                KvRequest::RequestPut(PutRequest { key, value: self.value(), lease, ..Default::default() })
            }
        };
        let failure = branch((mod_revision != 0).then_some(KvRequest::RequestRange(read)));
        KvRequest::RequestTxn(TxnRequest { compare: vec![compare], success: branch([write]), failure })
    }

    fn grant(&mut self) -> LeaseGrantRequest {
        let (id, ttl) = match self.below(8) {
            0 => self.lease(),
            1..4 => (FIRST_CHOSEN_ID + self.world.asked.cast_signed(), self.below(5)),
            _ => (0, self.below(5)),
        };
        if id == FIRST_CHOSEN_ID || self.world.checks.etcd.leases.iter().any(|lease| lease.id == id) {
            self.world.checks.early.reused_ids.insert(id);
        }
        LeaseGrantRequest { id, ttl }
    }

    /// Any live lease may join the queue. Any key may leave it, so a contender's predecessor need not have held the lock.
    fn lock_or_unlock(&mut self) -> EtcdRequest {
        let model = &self.world.checks.model;
        let mut queue = queue_at(model, model.revision());
        let position = self.world.random.index(queue.len() + 1);
        if queue.len() > 2 && position < queue.len() {
            return EtcdRequest::Unlock(queue.swap_remove(position));
        }
        let live = Vec::from_iter(model.latest.lifetimes.live_leases().map(|(id, _)| id.0.cast_signed()));
        let chosen = live.get(self.world.random.index(live.len() + 1)).copied();
        EtcdRequest::Lock(chosen.unwrap_or_else(|| self.lease().0))
    }

    /// Tries one of the last passwords.
    fn authenticate(&mut self) -> Option<EtcdRequest> {
        let age = self.rarely(2, |this| this.below(3)) as usize;
        let mut passwords = self.world.checks.logins.issued.iter().filter(|issued| !issued.login.user.is_empty());
        passwords.nth_back(age).map(|issued| EtcdRequest::Authenticate(Box::new(issued.clone())))
    }

    /// One request for each of the methods that Kubernetes and the holders of leases need.
    pub fn essentials(&mut self) -> [EtcdRequest; ESSENTIAL_METHODS] {
        [
            KvRequest::RequestRange(self.range()).into(),
            KvRequest::RequestPut(self.put()).into(),
            self.guarded_write().into(),
            EtcdRequest::Revoke(self.lease().0),
            EtcdRequest::TimeToLive(LeaseTimeToLiveRequest { id: self.lease().0, keys: true }),
            EtcdRequest::KeepAlive(vec![self.lease().0]),
            EtcdRequest::Grant(LeaseGrantRequest { id: 0, ttl: 1 }),
        ]
    }

    /// The list names no revision. The write puts all shared keys, so the list needs many slices, and each one would show the write.
    pub fn put_and_list(&mut self) -> [EtcdRequest; 2] {
        let user = self.user;
        let keys = SHARED_KEYS.into_iter().filter(|key| key.starts_with(&user.home));
        let puts = keys.map(|key| PutRequest { key: key.into(), value: self.value(), ..PutRequest::default() });
        let write = TxnRequest { success: branch(puts.map(KvRequest::RequestPut)), ..TxnRequest::default() };
        let key = if self.user.home.is_empty() { FIRST_KEY.into() } else { SHARED_KEYS[0].into() };
        let list =
            RangeRequest { key, range_end: self.end_of_keys(), revision: 0, ..self.rarely(2, Self::range_of_values) };
        [KvRequest::RequestTxn(write).into(), KvRequest::RequestRange(list).into()]
    }

    pub fn request(&mut self, dialect: Dialect) -> EtcdRequest {
        let is_root_in_grpc = self.user.is_root() && dialect == Dialect::Grpc;
        match self.below(48) {
            0..3 => EtcdRequest::Grant(self.grant()),
            3 => EtcdRequest::Revoke(self.lease().0),
            4 | 5 => EtcdRequest::TimeToLive(LeaseTimeToLiveRequest { id: self.lease().0, keys: !self.one_in(4) }),
            6..9 if dialect == Dialect::Grpc => {
                let further = if self.user.is_root() { self.below(3) } else { 0 };
                EtcdRequest::KeepAlive((0..=further).map(|_| self.lease().0).collect())
            }
            9 => EtcdRequest::Compact(self.revision()),
            10 => {
                let serializable = self.one_in(2);
                self.txn(|this| KvRequest::RequestRange(RangeRequest { serializable, ..this.range() })).into()
            }
            11..18 => self.txn(|this| this.operation(1)).into(),
            18..28 => self.guarded_write().into(),
            28..32 => KvRequest::RequestRange(self.range()).into(),
            32 => EtcdRequest::Leases,
            33..39 if is_root_in_grpc => self.lock_or_unlock(),
            39..41 if is_root_in_grpc => self.authenticate().unwrap_or_else(|| self.guarded_write().into()),
            _ => self.operation(NESTING_MAX).into(),
        }
    }

    pub fn watch(&mut self) -> WatchCreateRequest {
        if let Some((key, range_end)) = self.bulk_range() {
            let (start_revision, filters) = (self.revision(), vec![FilterType::Noput.into()]);
            return WatchCreateRequest { key, range_end, start_revision, filters, ..WatchCreateRequest::default() };
        }
        let (key, range_end) = self.readable_range();
        WatchCreateRequest {
            key,
            range_end,
            start_revision: if self.one_in(3) { 0 } else { self.revision() },
            progress_notify: self.one_in(2),
            filters: (0..2).filter(|_| self.one_in(6)).collect(),
            prev_kv: self.one_in(2),
            watch_id: self.rarely(3, |this| this.below(6)),
            fragment: self.one_in(4),
        }
    }
}
