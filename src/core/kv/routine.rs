//! Runs a routine on a draft. `api::routine` defines the instructions. Pure.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::UserId;
use raftkv_api::decimal::{Decimal, parse_integer};
use raftkv_api::routine::{LISTED_LEASES_MAX, Renewal};
use raftkv_api::{
    Attribute, Comparison, Expiry, Instruction, InstructionFault, InstructionResult, KeyRange, Lifetime, Record,
    Routine, RoutineCondition, RoutineResult, Scan,
};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{
    ETCD_LEVEL, FOUND_OVERHEAD_BYTES, LEAN_STORAGE_LEVEL, OLD_VALUE_BYTES_MAX, ROUTINE_ANSWER_BYTES_MAX,
    ROUTINE_STORED_BYTES_MAX, ROUTINE_TRIMMED_MAX, SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX, TRANSACTION_KEYS_MAX,
    TRANSACTION_REPLACED_BYTES_MAX, VALUE_BYTES_MAX,
};
use raftkv_base::{LeaseId, NodeId, Revision, whole_ms};

use super::comparisons::{empty_range_meets, meets};
use super::draft::Draft;
use super::expiry::marks::{LeaseEnds, LoggedEnds};
use super::expiry::tables::KeyExpiry;
use super::history::write_order::{Span, spans_of};
use super::result::TransactionError;
use super::script::{hash_of_key, hash_of_names};
use super::store::view::{RevisionError, View};
use super::stored::Version;
use super::tree::{PREFETCHED_MAX, Path};

// A page decides whether a logged routine fails, so its limits are format constants here.
const _: () = assert!(SCAN_VISITS_MAX == TRANSACTION_KEYS_MAX && SCAN_PAGE_BYTES_MAX == 192 * 1024);

/// The share of [`TRANSACTION_KEYS_MAX`] that one [`Instruction::Clear`] takes. A format constant.
const CLEAR_COST_KEYS: usize = 8;

/// Why a routine has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutineError {
    Transaction(TransactionError),
    Revision(RevisionError),
    Refused(Bytes),
    ReadsTooMuch,
    StoresTooMuch,
    /// Its comparisons in slices have passed their limit.
    ComparesTooMuch,
    /// A script has passed a limit on its keys. No logged routine has this error.
    ScriptLimit {
        counted: &'static str,
        limit: usize,
    },
}

impl From<TransactionError> for RoutineError {
    fn from(error: TransactionError) -> RoutineError {
        RoutineError::Transaction(error)
    }
}

fn refusal_of_past() -> RoutineError {
    RoutineError::Refused("a write can't read past versions; read them with a request of their own".into())
}

/// Adds to a value by the rules of routines.
pub(super) fn redis_sum(value: &[u8], amount: i64) -> Result<i64, InstructionFault> {
    parse_integer(value).ok_or(InstructionFault::NoInteger)?.checked_add(amount).ok_or(InstructionFault::Overflow)
}

impl View<'_> {
    /// Runs a routine that only reads, at the cluster time `now_ms`. A list of leases has only those of `listed_owner`, if there
    /// is one.
    pub fn read_routine(
        self,
        routine: &Routine,
        now_ms: u64,
        listed_owner: Option<UserId>,
    ) -> Result<RoutineResult, RoutineError> {
        self.read_routine_by(&LoggedEnds, routine, now_ms, listed_owner)
    }

    /// Like [`View::read_routine`], for a leader that knows the `ends` of the marked leases.
    pub fn read_routine_by(
        self,
        ends: &dyn LeaseEnds,
        routine: &Routine,
        now_ms: u64,
        listed_owner: Option<UserId>,
    ) -> Result<RoutineResult, RoutineError> {
        let mut draft = Draft::over(self);
        let mut runner = RoutineRunner::new(&mut draft, now_ms, listed_owner).with_ends(ends);
        let returned = runner.run(routine.root())?;
        Ok(self.routine_result(self.revision(), returned))
    }

    pub fn routine_result(self, began: Revision, returned: InstructionResult) -> RoutineResult {
        RoutineResult { began, revision: self.revision(), oldest: self.oldest_revision(), returned }
    }

    /// The result of a logged routine must be equal on all nodes, so it names the cluster's trim and not this node's oldest revision.
    #[inline]
    pub(super) fn logged_result(self, began: Revision, returned: InstructionResult) -> RoutineResult {
        RoutineResult { began, revision: self.revision(), oldest: self.trimmed_revision(), returned }
    }

    /// The latest revision up to which a routine may trim, if it began at the revision `began`. A node that has lost versions can't
    /// count them, so the newer bound counts revisions.
    pub(super) fn trim_bound(self, began: Revision) -> Revision {
        if self.level() >= LEAN_STORAGE_LEVEL {
            return began.min(Revision(self.trimmed_revision().0.saturating_add(ROUTINE_TRIMMED_MAX as u64)));
        }
        self.history().and_then(|history| history.trim_bound(ROUTINE_TRIMMED_MAX)).unwrap_or(began)
    }

    fn is_unchanged(self, key: &[u8], since: Revision) -> bool {
        match self.get(key) {
            Some(record) => record.mod_revision() <= since,
            None => {
                self.history().is_some_and(|history| history.was_absent_since(key, since))
                    || mutant(Guard::WatchedDeleteNoticed)
            }
        }
    }
}

impl Draft<'_> {
    /// Runs the routine of a log entry. The changes of keys stay in the draft.
    #[inline]
    pub fn run_logged(
        &mut self,
        routine: &Routine,
        listed_owner: Option<UserId>,
    ) -> Result<(InstructionResult, RoutineEffects), RoutineError> {
        let now_ms = self.stored.time_ms();
        let may_read_past = self.stored.level() < LEAN_STORAGE_LEVEL;
        let has_previous_held = self.stored.has_previous_held();
        let mut runner =
            RoutineRunner { may_read_past, has_previous_held, ..RoutineRunner::new(self, now_ms, listed_owner) };
        let returned = runner.run(routine.root())?;
        let mut effects = runner.effects;
        self.check_quotas()?;
        if routine.demands().keeps_write_order {
            let has_change = |written: &KeyRange| {
                self.changes.range::<[u8], _>(written.bounds()).next().is_some() || self.stored.count(written) > 0
            };
            effects.deferred.push(DeferredEffect::KeepWriteOrder(spans_of(routine.root(), &returned, has_change)));
        }
        let stored_bytes: usize = self.changes.values().flatten().map(|record| record.value().len()).sum();
        if stored_bytes > ROUTINE_STORED_BYTES_MAX { Err(RoutineError::StoresTooMuch) } else { Ok((returned, effects)) }
    }
}

/// The effects of a routine besides its changes of keys. The store applies them after the whole routine has succeeded.
#[derive(Default)]
pub(super) struct RoutineEffects {
    /// The new leases, each with its time to live.
    pub grants: BTreeMap<LeaseId, u64>,
    pub deferred: Vec<DeferredEffect>,
    pub trim: Option<Revision>,
}

/// The effect of an instruction that changes no key.
pub(super) enum DeferredEffect {
    HoldHistory,
    Compact(Revision),
    BeginRevisions,
    ExtendLeases { now_ms: u64 },
    RemoveMarks(Vec<LeaseId>),
    RemoveAllMarks,
    KeepWriteOrder(Vec<Span>),
    NoteRenewals(Vec<Renewal>),
    NoteUrl(NodeId, Bytes),
    Publish(Bytes, Bytes),
}

pub(super) struct RoutineRunner<'d, 'a> {
    draft: &'d mut Draft<'a>,
    now_ms: u64,
    ends: &'d dyn LeaseEnds,
    listed_owner: Option<UserId>,
    effects: RoutineEffects,
    /// False for a logged routine if the nodes may hold different parts of the history.
    may_read_past: bool,
    /// Only a logged routine has a previous one.
    has_previous_held: bool,
    /// The probable path to the key of the next put.
    next_path: Path,
}

impl<'d, 'a> RoutineRunner<'d, 'a> {
    pub fn new(draft: &'d mut Draft<'a>, now_ms: u64, listed_owner: Option<UserId>) -> Self {
        RoutineRunner {
            draft,
            now_ms,
            ends: &LoggedEnds,
            listed_owner,
            effects: RoutineEffects::default(),
            may_read_past: true,
            has_previous_held: false,
            next_path: Path::default(),
        }
    }

    /// Only for a run on the leader, whose result is no part of `apply`.
    pub fn with_ends(self, ends: &'d dyn LeaseEnds) -> Self {
        RoutineRunner { ends, ..self }
    }

    pub fn run(&mut self, instruction: &Instruction) -> Result<InstructionResult, RoutineError> {
        let returned = self.perform(instruction)?;
        if !matches!(returned, InstructionResult::Branch { .. }) {
            self.draft.read_bytes += returned.read_bytes();
        }
        self.check_limits().map(|()| returned)
    }

    /// Runs a long list, such as the puts of an import. The cache misses of several puts overlap.
    fn run_with_prefetch(&mut self, instructions: &[Instruction]) -> Result<Vec<InstructionResult>, RoutineError> {
        let mut results = Vec::with_capacity(instructions.len());
        for chunk in instructions.chunks(PREFETCHED_MAX) {
            let keys = chunk.iter().map_while(|inner| match inner {
                Instruction::Put { key, .. } => Some(&key[..]),
                _ => None,
            });
            for (inner, path) in chunk.iter().zip(self.draft.stored.records().prefetch(keys)) {
                self.next_path = path;
                results.push(self.run(inner)?);
            }
        }
        Ok(results)
    }

    fn check_limits(&self) -> Result<(), RoutineError> {
        let Draft { changes, read_bytes, replaced_bytes, worked_bytes, .. } = &*self.draft;
        if *read_bytes > ROUTINE_ANSWER_BYTES_MAX {
            return Err(RoutineError::ReadsTooMuch);
        }
        if *replaced_bytes.max(worked_bytes) > TRANSACTION_REPLACED_BYTES_MAX {
            return Err(TransactionError::ReplacesTooMuch.into());
        }
        if changes.len() > TRANSACTION_KEYS_MAX { Err(TransactionError::TooManyKeys.into()) } else { Ok(()) }
    }

    fn perform(&mut self, instruction: &Instruction) -> Result<InstructionResult, RoutineError> {
        use Instruction::*;
        let (draft, number) = (&*self.draft, |count: usize| InstructionResult::Number(count as i64));
        Ok(match instruction {
            If { conditions, then, otherwise } => {
                let held = self.all_hold(conditions)?;
                let branch = if held { then } else { otherwise };
                let results = if branch.len() > PREFETCHED_MAX {
                    self.run_with_prefetch(branch)?
                } else {
                    branch.iter().map(|inner| self.run(inner)).collect::<Result<_, _>>()?
                };
                InstructionResult::Branch { held, results }
            }
            Refuse(sentence) => return Err(RoutineError::Refused(sentence.clone())),
            Get(key) => draft
                .get(key)
                .map_or(InstructionResult::Nothing, |record| InstructionResult::Value(record.found().value)),
            Length(key) => draft.get(key).map_or(InstructionResult::Nothing, |record| number(record.value().len())),
            TimeLeft(key) => draft
                .get(key)
                .map_or(InstructionResult::Nothing, |_| InstructionResult::Number(self.ttl_ms(key).unwrap_or(-1))),
            CountKeys => number(draft.keys),
            Scan { scan, at: None } => self.scan_draft(scan)?,
            Scan { scan, at: Some(at) } => self.scan_past(scan, *at)?,
            Page { scan, at } => self.page(scan, at.unwrap_or(draft.stored.revision()), SCAN_PAGE_BYTES_MAX)?,
            Put { key, value, expiry } => {
                self.draft.put_at(mem::take(&mut self.next_path), key, value, self.expiry(key, *expiry)?);
                InstructionResult::Done
            }
            Retime { key, expiry } => self.copy(key, key, self.expiry(key, *expiry)?),
            Copy { from, to } => self.copy(from, to, self.expiry_for_copy(from)),
            Move { from, to } => {
                self.copy(from, to, self.expiry_for_copy(from));
                number(self.draft.delete(from).into())
            }
            Splice { key, offset, bytes } => {
                self.splice(key, *offset, bytes).map_or_else(InstructionResult::Fault, number)
            }
            Add { key, amount } => self.add(key, *amount).unwrap_or_else(InstructionResult::Fault),
            AddDecimal { key, amount } => self.add_decimal(key, *amount).unwrap_or_else(InstructionResult::Fault),
            Delete(key) => number(self.draft.delete(key).into()),
            DeleteRange(range) => number(self.draft.delete_range(range)? as usize),
            Grant { id, ttl_ms } => self.grant(*id, *ttl_ms)?,
            Lease { id, with_keys } => {
                self.lease(*id, if *with_keys { usize::MAX } else { 0 }).unwrap_or(InstructionResult::Nothing)
            }
            Leases => self.leases(),
            ListLeases { after } => InstructionResult::LeasePage(Box::new(draft.stored.lease_page(
                self.listed_owner,
                *after,
                self.ends,
                self.now_ms,
            ))),
            Trim(oldest) => {
                self.effects.trim = Some(*oldest);
                InstructionResult::Done
            }
            Clear(range) => number(self.clear(range)?),
            RequireRevision(revision) => {
                let oldest = self.oldest_revision().max(draft.stored.compacted().unwrap_or_default());
                draft.stored.check_revision_from(oldest, *revision).map_err(RoutineError::Revision)?;
                InstructionResult::Done
            }
            Compact(revision) => self.compact(*revision).map_err(RoutineError::Revision)?,
            HoldHistory => self.defer(DeferredEffect::HoldHistory),
            BeginRevisions => self.defer(DeferredEffect::BeginRevisions),
            ExtendLeases { now_ms } => self.defer(DeferredEffect::ExtendLeases { now_ms: *now_ms }),
            RemoveMarks(leases) => self.defer(DeferredEffect::RemoveMarks(leases.clone())),
            RemoveAllMarks => self.defer(DeferredEffect::RemoveAllMarks),
            NoteRenewals(renewals) => self.defer(DeferredEffect::NoteRenewals(renewals.clone())),
            NoteUrl { node, url } => self.defer(DeferredEffect::NoteUrl(*node, url.clone())),
            Count(range) => number(draft.count(range)?),
            RequireRead(_) | BeginScript | CompareInSlices | KeepWriteOrder => InstructionResult::Done,
            Publish { channel, message } => self.defer(DeferredEffect::Publish(channel.clone(), message.clone())),
            ScanOn { scan, from } => self.draft.scan_on(scan, from)?,
            DescribeAccess(query) => InstructionResult::Access(Box::new(draft.stored.access().describe(query))),
            QueryPast(_) | Survey(_) if !self.may_read_past => return Err(refusal_of_past()),
            QueryPast(query) => InstructionResult::Past(Box::new(
                draft.stored.query_past(query, self.now_ms).map_err(RoutineError::Revision)?,
            )),
            Survey(prefix) => InstructionResult::Survey(Box::new(draft.stored.survey(prefix, []))),
            DeleteList(_) => return Err(RoutineError::Refused("a part of a list must be the whole routine".into())),
            ChangeAccess(_) => return Err(RoutineError::Refused("a change of users must be the whole routine".into())),
        })
    }

    fn oldest_revision(&self) -> Revision {
        if self.may_read_past { self.draft.stored.oldest_revision() } else { self.draft.stored.trimmed_revision() }
    }

    fn defer(&mut self, effect: DeferredEffect) -> InstructionResult {
        self.effects.deferred.push(effect);
        InstructionResult::Done
    }

    /// Each later instruction looks at all cleared ranges, so their number needs a bound.
    fn clear(&mut self, range: &KeyRange) -> Result<usize, TransactionError> {
        self.draft.visit(CLEAR_COST_KEYS)?;
        Ok(self.draft.clear(range))
    }

    /// It succeeds even if the leader has trimmed more. Otherwise a client that compacts late could never get a longer history.
    fn compact(&mut self, asked: Revision) -> Result<InstructionResult, RevisionError> {
        let stored = self.draft.stored;
        match stored.compacted() {
            _ if asked > stored.revision() => Err(RevisionError::Future { asked, current: stored.revision() }),
            Some(oldest) if asked <= oldest => Err(RevisionError::Compacted { asked, oldest }),
            _ => Ok(self.defer(DeferredEffect::Compact(asked))),
        }
    }

    // ---- conditions --------------------------------------------------------------------------------------------

    fn all_hold(&mut self, conditions: &[RoutineCondition]) -> Result<bool, RoutineError> {
        conditions.iter().map(|condition| self.decide(condition)).find(|held| *held != Ok(true)).unwrap_or(Ok(true))
    }

    pub fn decide(&mut self, condition: &RoutineCondition) -> Result<bool, RoutineError> {
        Ok(match condition {
            RoutineCondition::Exists(key) => self.draft.get(key).is_some(),
            RoutineCondition::Absent(key) => self.draft.get(key).is_none(),
            RoutineCondition::Ttl { key, how, ms } => {
                let [stored, claimed] = [self.ttl_ms(key), *ms].map(|ms| ms.map_or(i128::MAX, i128::from));
                self.draft.get(key).is_some() && how.accepts(stored.cmp(&claimed))
            }
            RoutineCondition::Unchanged { key, since } => self.draft.stored.is_unchanged(key, *since),
            RoutineCondition::Each { range, how, attribute } => self.each_meets(range, *how, attribute)?,
            RoutineCondition::Holds { key, hash } => {
                let record = self.draft.stored.get(key);
                self.draft.worked_bytes += record.map_or(0, |record| record.value().len());
                self.check_limits()?;
                record.map(|record| hash_of_key(record, self.draft.stored.expiries().expiry_of(key))) == Some(*hash)
            }
            RoutineCondition::Lists { range, hash } => {
                let listed = Draft::over(self.draft.stored).scan(&Scan::keys(range.clone()))?;
                self.draft.visit(listed.pairs.len())?;
                hash_of_names(&listed) == *hash
            }
            RoutineCondition::Counts { range, keys } => self.draft.stored.count(range) as u64 == *keys,
            RoutineCondition::RedisPrefix(prefix) => self.draft.stored.access().redis_prefix() == prefix,
            RoutineCondition::PreviousHeld => self.has_previous_held,
            RoutineCondition::RedisOnly => self.draft.stored.is_redis_only(),
        })
    }

    fn each_meets(&mut self, range: &KeyRange, how: Comparison, attribute: &Attribute) -> Result<bool, RoutineError> {
        let stored = self.draft.stored;
        let records = stored.records().iter_from(Bound::Included(&range.start));
        let mut verdict = empty_range_meets(how, attribute);
        for record in records.take_while(|record| range.contains(record.key())) {
            let (is_met, bytes) =
                meets(stored, Version::current(record), how, attribute, &mut 0).map_err(RoutineError::Revision)?;
            self.draft.worked_bytes += bytes;
            self.draft.visit(1)?;
            self.check_limits()?;
            verdict = is_met;
            if !verdict {
                break;
            }
        }
        Ok(verdict)
    }

    // ---- reads ---------------------------------------------------------------------------------------------

    fn ttl_ms(&self, key: &[u8]) -> Option<i64> {
        let logged = self.draft.stored.expiries().time_left(self.draft.expiry_of(key)?, self.now_ms)?;
        let left = self.draft.stored.time_left_by(self.ends, logged, self.now_ms);
        Some(whole_ms(left.time).try_into().unwrap_or(i64::MAX))
    }

    fn scan_draft(&self, scan: &Scan) -> Result<InstructionResult, RoutineError> {
        let page = self.draft.scan(scan)?;
        let leases = page.pairs.iter().map(|(key, _)| self.draft.expiry_of(key)?.lease()).collect();
        Ok(InstructionResult::Page { page: Box::new(page), leases })
    }

    fn scan_past(&self, scan: &Scan, at: Revision) -> Result<InstructionResult, RoutineError> {
        match self.page(scan, at, usize::MAX)? {
            InstructionResult::Page { page, .. } if scan.rest(&page).is_some() => {
                Err(TransactionError::TooManyKeys.into())
            }
            whole => Ok(whole),
        }
    }

    fn page(&self, scan: &Scan, mut at: Revision, bytes_max: usize) -> Result<InstructionResult, RoutineError> {
        let (stored, mut visits) = (self.draft.stored, 0);
        if !self.may_read_past && at < stored.revision() {
            stored.check_revision_from(self.oldest_revision(), at).map_err(RoutineError::Revision)?;
            // A node at an older level checks a revision with an empty range.
            if scan.range.contains(&scan.range.start) {
                return Err(refusal_of_past());
            }
            at = stored.revision();
        }
        let page = stored.scan_within(scan, at, bytes_max, &mut visits).map_err(RoutineError::Revision)?;
        self.draft.visit(visits.min(SCAN_VISITS_MAX))?;
        let leases = page.pairs.iter().map(|(key, found)| stored.lease_of(key, found.mod_revision)).collect();
        Ok(InstructionResult::Page { page: Box::new(page), leases })
    }

    /// Stops after the lease that passes the limit of the answer, so that the routine fails.
    fn leases(&self) -> InstructionResult {
        let expiries = self.draft.stored.expiries();
        InstructionResult::Leases(expiries.leases_after(
            self.now_ms,
            self.listed_owner,
            LISTED_LEASES_MAX + 1,
            self.ends,
        ))
    }

    /// Stops after the key that passes the limit of the answer, so that the routine fails.
    fn lease(&self, id: LeaseId, keys_max: usize) -> Option<InstructionResult> {
        let stored = self.draft.stored;
        let left = stored.time_left_by(self.ends, stored.lease_time_left(id, self.now_ms)?, self.now_ms);
        let expiries = stored.expiries();
        let keys = expiries.keys_with(KeyExpiry::Lease(id)).take(keys_max).scan(0, |bytes, expiring| {
            let before = std::mem::replace(bytes, *bytes + expiring.key.len() + FOUND_OVERHEAD_BYTES);
            (before <= ROUTINE_ANSWER_BYTES_MAX).then(|| Bytes::copy_from_slice(&expiring.key))
        });
        Some(InstructionResult::Lease {
            left_ms: whole_ms(left.time),
            ttl_ms: expiries.lease(id)?.head.ttl_ms,
            keys: keys.collect(),
        })
    }

    // ---- writes --------------------------------------------------------------------------------------------

    fn expiry(&self, key: &[u8], expiry: Expiry) -> Result<Option<KeyExpiry>, TransactionError> {
        match expiry {
            Expiry::Never => Ok(None),
            Expiry::Kept => Ok(self.draft.expiry_of(key)),
            Expiry::AfterMs(ms) => self.draft.expiry_for(Lifetime::Ttl(Duration::from_millis(ms))).map(Some),
            Expiry::AtMs(ms) => Ok(Some(KeyExpiry::DeadlineMs(ms))),
            Expiry::Lease(id) => self.draft.expiry_for(Lifetime::Lease(id)).map(Some),
        }
    }

    /// A copy gets only the present deadline of another user's lease. A foreign key would keep the owner from revoking its lease.
    fn expiry_for_copy(&self, from: &[u8]) -> Option<KeyExpiry> {
        let expiry = self.draft.expiry_of(from)?;
        let lease = expiry.lease().and_then(|id| self.draft.stored.expiries().lease(id));
        let foreign = lease.filter(|lease| self.listed_owner.is_some_and(|user| user != lease.head.owner));
        Some(foreign.map_or(expiry, |lease| KeyExpiry::DeadlineMs(lease.head.latest_end_ms(self.now_ms))))
    }

    fn copy(&mut self, from: &Bytes, to: &Bytes, expiry: Option<KeyExpiry>) -> InstructionResult {
        let Some(record) = self.draft.get(from).cloned() else { return InstructionResult::Number(0) };
        self.draft.worked_bytes += record.value().len();
        self.draft.put(to, record.value(), expiry);
        InstructionResult::Number(1)
    }

    /// Gives `key` a value that follows from its present one. The key keeps its expiry.
    fn update(&mut self, key: &Bytes, value: &[u8]) {
        self.draft.worked_bytes += value.len();
        self.draft.put(key, value, self.draft.expiry_of(key));
    }

    fn splice(&mut self, key: &Bytes, offset: Option<u64>, bytes: &[u8]) -> Result<usize, InstructionFault> {
        let old = self.draft.get(key).map_or(&[][..], Record::value);
        let end = offset.unwrap_or(old.len() as u64).saturating_add(bytes.len() as u64);
        let end_max = if self.draft.stored.level() < ETCD_LEVEL { OLD_VALUE_BYTES_MAX } else { VALUE_BYTES_MAX };
        let end = usize::try_from(end).ok().filter(|end| *end <= end_max).ok_or(InstructionFault::ValueTooLarge)?;
        let mut value = vec![0; end.max(old.len())];
        value[..old.len()].copy_from_slice(old);
        value[end - bytes.len()..end].copy_from_slice(bytes);
        self.update(key, &value);
        Ok(value.len())
    }

    fn counter(&self, key: &Bytes) -> &[u8] {
        self.draft.get(key).map_or(b"0", Record::value)
    }

    fn add(&mut self, key: &Bytes, amount: i64) -> Result<InstructionResult, InstructionFault> {
        let sum = redis_sum(self.counter(key), amount)?;
        self.update(key, itoa::Buffer::new().format(sum).as_bytes());
        Ok(InstructionResult::Number(sum))
    }

    fn add_decimal(&mut self, key: &Bytes, amount: Decimal) -> Result<InstructionResult, InstructionFault> {
        let stored = Decimal::parse(self.counter(key)).ok_or(InstructionFault::NoDecimal)?;
        let sum = stored.checked_add(amount).ok_or(InstructionFault::Overflow)?.to_string();
        self.update(key, sum.as_bytes());
        Ok(InstructionResult::Value(sum.into()))
    }

    fn grant(&mut self, id: LeaseId, ttl_ms: u64) -> Result<InstructionResult, TransactionError> {
        let expiries = self.draft.stored.expiries();
        if id.0 == 0 || expiries.lease(id).is_some() || self.effects.grants.contains_key(&id) {
            return Ok(InstructionResult::Number(0));
        }
        if !expiries.may_grant(self.effects.grants.len(), self.listed_owner, self.draft.stored.level()) {
            return Err(TransactionError::TooManyLeases);
        }
        self.effects.grants.insert(id, ttl_ms);
        Ok(InstructionResult::Number(1))
    }
}
