//! A naive model of the store. It keeps every version of every key, and runs a transaction on a copy of all keys.
//!
//! The model must call no logic of the production code, or both could have the same bug. It has no limits on sizes,
//! because the simulator's requests are small.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use raftkv_api::{
    Action, ActionResult, Attribute, Change, Comparison, Condition, ErrorCode, Expected, Expiry, Found, Instruction,
    InstructionFault, InstructionResult, KeyRange, LeaseCommand, LeaseResult, Operation, Order, Outcome, Request,
    RoutineCondition, RoutineResult, Scan, ScanContent, ScanPage, Transaction, TransactionResult, Unmet, Watch,
    Written,
};
use raftkv_base::limits::UNMET_VALUE_BYTES_MAX;
use raftkv_base::{LeaseId, Revision, SessionId};

use super::super::agents::ETCD_PREFIX;
use super::lifetimes::{Lifetimes, Mortal};

pub type Answer = Result<Outcome, ErrorCode>;

/// All keys at one revision.
type State = BTreeMap<Bytes, Found>;

#[derive(Default)]
pub struct Model {
    revision: Revision,
    /// The versions of each key, with ascending revisions. `None`: the key was deleted.
    keys: BTreeMap<Bytes, Vec<(Revision, Option<Found>)>>,
    pub lifetimes: Lifetimes,
    /// Sessions and leases share one series of ids.
    last_id: u64,
    /// The revision of the last compaction.
    pub compacted: Option<Revision>,
}

impl Model {
    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn get(&self, key: &Bytes, revision: Revision) -> Option<&Found> {
        let versions = self.keys.get(key)?;
        let count = versions.partition_point(|(at, _)| *at <= revision);
        versions[count.checked_sub(1)?].1.as_ref()
    }

    pub fn state(&self, revision: Revision) -> State {
        self.keys.keys().filter_map(|key| Some((key.clone(), self.get(key, revision)?.clone()))).collect()
    }

    pub fn read(&self, request: &Request, revision: Revision) -> Outcome {
        match request {
            Request::Get { key, .. } | Request::GetAt { key, .. } => {
                Outcome::Value { revision, found: self.get(key, revision).cloned() }
            }
            Request::Scan { scan, .. } => {
                Outcome::Scanned { revision, page: Box::new(page(&self.state(revision), scan)) }
            }
            Request::List { prefix, after, limit, .. } => {
                let is_listed = |key: &Bytes| key.starts_with(prefix) && after.as_ref().is_none_or(|after| key > after);
                let mut listed = self.state(revision).into_keys().filter(is_listed);
                let keys = listed.by_ref().take(keys_max(*limit)).collect();
                Outcome::Keys { revision, keys, more: listed.next().is_some() }
            }
            other => unreachable!("{other:?} is no read"),
        }
    }

    /// The changes that `watch` selects in `revisions`.
    pub fn changes(&self, watch: &Watch, revisions: Range<Revision>) -> Vec<Change> {
        let mut changes = BTreeMap::new();
        for (key, versions) in self.keys.iter().filter(|(key, _)| is_in(&watch.range, key)) {
            for (revision, current) in versions.iter().filter(|(at, _)| revisions.contains(at)).cloned() {
                let previous = self.get(key, revision.prev());
                if current.is_some() || previous.is_some() {
                    let previous = previous.filter(|_| watch.with_previous).cloned();
                    changes.insert((revision, key), Change::new(revision, key.clone(), current, previous));
                }
            }
        }
        changes.into_values().collect()
    }

    pub fn next_id(&mut self, after: SessionId) -> u64 {
        self.last_id = self.last_id.max(after.0) + 1;
        self.last_id
    }

    pub fn expire(&mut self) {
        let overdue: Vec<Mortal> = self.lifetimes.overdue().cloned().collect();
        self.end(&overdue);
    }

    /// Deletes the keys of `ended` at one revision, and returns their number.
    fn end(&mut self, ended: &[Mortal]) -> u64 {
        let keys = self.lifetimes.end(ended);
        self.delete_keys(&keys);
        keys.len() as u64
    }

    /// Deletes present keys at one revision.
    pub fn delete_keys(&mut self, keys: &[Bytes]) {
        self.revision.0 += u64::from(!keys.is_empty());
        for key in keys {
            self.keys.entry(key.clone()).or_default().push((self.revision, None));
        }
    }

    /// A write changes keys that this model does not keep.
    pub fn skip_revision(&mut self) {
        self.revision = self.revision.next();
    }

    fn run_lease(&mut self, command: LeaseCommand, after: SessionId) -> Result<LeaseResult, ErrorCode> {
        Ok(match command {
            LeaseCommand::Grant { ttl } => {
                let id = LeaseId(self.next_id(after));
                self.lifetimes.begin(Mortal::Lease(id), ttl);
                LeaseResult::Granted(id)
            }
            LeaseCommand::Keep(id) => {
                let ttl = self.lifetimes.live_ttl(id)?;
                self.lifetimes.keep_alive(id, ttl);
                LeaseResult::Kept { ttl }
            }
            LeaseCommand::End(id) => {
                self.lifetimes.live_ttl(id)?;
                LeaseResult::Ended { keys: self.end(&[Mortal::Lease(id)]) }
            }
            other => unreachable!("no client sends {other:?}"),
        })
    }

    /// Runs any kind of write. A new lease gets an id above `after`.
    pub fn run(&mut self, request: &Request, after: SessionId) -> Answer {
        Ok(match request {
            Request::Write(operation) => match self.write(operation) {
                Written::Deleted { existed } => Outcome::Deleted { revision: self.revision, existed },
                _ => Outcome::Put { revision: self.revision },
            },
            Request::Writes(operations) => {
                let written = operations.iter().map(|operation| self.write(operation)).collect();
                Outcome::Writes { revision: self.revision, written }
            }
            Request::Lease(command) => {
                let result = self.run_lease(*command, after)?;
                Outcome::Lease { revision: self.revision, result }
            }
            Request::Transaction(transaction) => Outcome::Transaction(Box::new(self.transact(transaction)?)),
            Request::Routine(routine) => {
                let began = self.revision;
                let returned = self.on_copy(|copy| Ok(copy.perform(routine.root())))?;
                Outcome::Routine(Box::new(RoutineResult {
                    began,
                    revision: self.revision,
                    oldest: Revision::ZERO,
                    returned,
                }))
            }
            other => unreachable!("{other:?} is no write"),
        })
    }

    /// Runs a routine that no checker has seen before: a compaction, or one that the leader or the gateway has made. Returns false for any other.
    pub fn run_unsent(&mut self, root: &Instruction) -> bool {
        match root {
            Instruction::BeginRevisions => self.revision = self.revision.max(Revision(1)),
            Instruction::Compact(revision) if *revision <= self.revision => {
                self.compacted = self.compacted.max(Some(*revision))
            }
            Instruction::Compact(_) => {}
            Instruction::ExtendLeases { now_ms } => self.lifetimes.extend_leases(*now_ms),
            Instruction::RemoveMarks(leases) => self.lifetimes.remove_marks(leases),
            Instruction::RemoveAllMarks => self.lifetimes.remove_all_marks(),
            Instruction::NoteRenewals(renewals) => self.lifetimes.note_renewals(renewals),
            _ if format!("{root:?}").contains(ETCD_PREFIX) => drop(self.on_copy(|copy| Ok(copy.perform(root)))),
            _ => return false,
        }
        true
    }

    /// A plain write always makes a revision.
    pub fn write(&mut self, operation: &Operation) -> Written {
        self.revision.0 += 1;
        let old = |key| self.get(key, self.revision);
        let (key, new, written) = match operation {
            Operation::Put { key, value } => (key, Some(next_version(old(key), value, self.revision)), Written::Put),
            Operation::Delete { key } => (key, None, Written::Deleted { existed: old(key).is_some() }),
            other => unreachable!("no client sends {other:?}"),
        };
        self.keys.entry(key.clone()).or_default().push((self.revision, new));
        self.lifetimes.detach(key);
        written
    }

    /// Beside older members, a node begins the revisions for etcd's clients with a transaction of its own. Runs that transaction,
    /// and returns false for any other.
    pub fn run_empty_revision(&mut self, transaction: &Transaction) -> bool {
        let is_own =
            matches!(&transaction.then[..], [Action::Put { key, .. }, Action::Delete { .. }] if key == "\0revision");
        is_own && self.transact(transaction).is_ok()
    }

    fn transact(&mut self, transaction: &Transaction) -> Result<TransactionResult, ErrorCode> {
        let unmet = first_unmet(&self.state(self.revision), &transaction.conditions);
        let actions = if unmet.is_none() { &transaction.then } else { &transaction.otherwise };
        let results = self.on_copy(|copy| actions.iter().map(|action| copy.run(action)).collect())?;
        Ok(TransactionResult { revision: self.revision, unmet, results })
    }

    fn on_copy<T>(&mut self, step: impl FnOnce(&mut WorkingCopy) -> Result<T, ErrorCode>) -> Result<T, ErrorCode> {
        let mut copy = WorkingCopy {
            state: self.state(self.revision),
            lifetimes: self.lifetimes.clone(),
            revision: Revision(self.revision.0 + 1),
            changed: Vec::new(),
        };
        let result = step(&mut copy)?;
        self.lifetimes = copy.lifetimes;
        for key in copy.changed {
            self.revision = copy.revision;
            let new = copy.state.get(&key).cloned();
            self.keys.entry(key).or_default().push((self.revision, new));
        }
        Ok(result)
    }
}

/// The keys as a running transaction sees them.
struct WorkingCopy {
    state: State,
    lifetimes: Lifetimes,
    /// The revision of the changes.
    revision: Revision,
    changed: Vec<Bytes>,
}

impl WorkingCopy {
    fn run(&mut self, action: &Action) -> Result<ActionResult, ErrorCode> {
        Ok(match action {
            Action::Put { key, value } => {
                self.put(key, value);
                self.lifetimes.detach(key);
                ActionResult::Put
            }
            Action::PutExpiring { key, value, lifetime } => {
                self.put(key, value);
                self.lifetimes.attach(key, *lifetime, self.revision)?;
                ActionResult::Put
            }
            Action::Delete { key } => ActionResult::Deleted { existed: self.delete(|other| other == key) > 0 },
            Action::DeleteRange(range) => ActionResult::DeletedRange { count: self.delete(|key| is_in(range, key)) },
            Action::Add { key, amount } => ActionResult::Number(self.add(key, *amount)?),
            Action::Get { key } => ActionResult::Value(self.state.get(key).cloned()),
            Action::Scan(scan) => ActionResult::Scanned(page(&self.state, scan)),
            other => unreachable!("no client sends {other:?}"),
        })
    }

    fn perform(&mut self, instruction: &Instruction) -> InstructionResult {
        match instruction {
            Instruction::If { conditions, then, otherwise } => {
                let held = conditions.iter().all(|condition| match condition {
                    RoutineCondition::Absent(key) => !self.state.contains_key(key),
                    RoutineCondition::Unchanged { key, since } => self.state[key].mod_revision <= *since,
                    // No client sends it after a change in the same routine, or with a claim that an empty range fails.
                    RoutineCondition::Each { range, how, attribute: Attribute::Version(claimed) } => {
                        let mut in_range = self.state.iter().filter(|(key, _)| is_in(range, key));
                        in_range.all(|(_, found)| compare(found.version.cast_signed(), *how, *claimed))
                    }
                    other => unreachable!("no client sends {other:?}"),
                });
                InstructionResult::Branch {
                    held,
                    results: if held { then } else { otherwise }.iter().map(|inner| self.perform(inner)).collect(),
                }
            }
            Instruction::Get(key) => self
                .state
                .get(key)
                .map_or(InstructionResult::Nothing, |found| InstructionResult::Value(found.value.clone())),
            Instruction::Delete(key) => InstructionResult::Number(self.delete(|other| other == key) as i64),
            Instruction::Clear(range) => InstructionResult::Number(self.delete(|key| is_in(range, key)) as i64),
            Instruction::Put { key, value, expiry: Expiry::Never } => {
                self.put(key, value);
                self.lifetimes.detach(key);
                InstructionResult::Done
            }
            Instruction::DeleteList(part) if part.is_last => {
                InstructionResult::Number(self.delete(|key| part.keys.contains(key)) as i64)
            }
            Instruction::HoldHistory
            | Instruction::RequireRead(_)
            | Instruction::CompareInSlices
            | Instruction::KeepWriteOrder
            | Instruction::DeleteList(_) => InstructionResult::Done,
            Instruction::Add { key, amount } => self
                .add(key, *amount)
                .map_or(InstructionResult::Fault(InstructionFault::NoInteger), InstructionResult::Number),
            Instruction::Splice { key, offset: None, bytes } => {
                let value = [self.state.get(key).map_or(&[][..], |found| &found.value), bytes].concat().into();
                self.put(key, &value);
                InstructionResult::Number(value.len() as i64)
            }
            other => unreachable!("no client sends {other:?}"),
        }
    }

    fn put(&mut self, key: &Bytes, value: &Bytes) {
        self.state.insert(key.clone(), next_version(self.state.get(key), value, self.revision));
        self.changed.push(key.clone());
    }

    /// Returns the number of deleted keys.
    fn delete(&mut self, is_named: impl Fn(&Bytes) -> bool) -> u64 {
        let before = self.state.len();
        self.changed.extend(self.state.keys().filter(|key| is_named(key)).cloned());
        self.state.keys().filter(|key| is_named(key)).for_each(|key| self.lifetimes.detach(key));
        self.state.retain(|key, _| !is_named(key));
        (before - self.state.len()) as u64
    }

    fn add(&mut self, key: &Bytes, amount: i64) -> Result<i64, ErrorCode> {
        let number = self.state.get(key).map_or(Ok(0), |found| String::from_utf8_lossy(&found.value).parse::<i64>());
        let sum = number.map_err(|_| ErrorCode::NotANumber)?.checked_add(amount).ok_or(ErrorCode::Overflow)?;
        self.put(key, &sum.to_string().into());
        Ok(sum)
    }
}

fn next_version(old: Option<&Found>, value: &Bytes, revision: Revision) -> Found {
    Found {
        value: value.clone().into(),
        create_revision: old.map_or(revision, |old| old.create_revision),
        mod_revision: revision,
        version: old.map_or(1, |old| old.version + 1),
    }
}

fn first_unmet(state: &State, conditions: &[Condition]) -> Option<Unmet> {
    let condition = conditions.iter().position(|Condition { key, expected }| !meets(state.get(key), expected))?;
    let found = state.get(&conditions[condition].key);
    let value_bytes = found.map_or(0, |found| found.value.len());
    Some(Unmet { condition, found: found.map(|found| cut(found, UNMET_VALUE_BYTES_MAX)), value_bytes })
}

fn meets(found: Option<&Found>, expected: &Expected) -> bool {
    match expected {
        Expected::Exists => found.is_some(),
        Expected::Absent => found.is_none(),
        Expected::Value(how, value) => found.is_some_and(|found| compare(&found.value[..], *how, &value[..])),
        Expected::Version(how, version) => compare(found.map_or(0, |found| found.version), *how, *version),
        Expected::Revision(how, at) => compare(found.map_or(0, |found| found.mod_revision.0), *how, at.0),
        Expected::Created(how, at) => compare(found.map_or(0, |found| found.create_revision.0), *how, at.0),
        other => unreachable!("no client sends {other:?}"),
    }
}

fn compare<T: Ord>(stored: T, how: Comparison, named: T) -> bool {
    match how {
        Comparison::Equal => stored == named,
        Comparison::NotEqual => stored != named,
        Comparison::Less => stored < named,
        Comparison::Greater => stored > named,
        other => unreachable!("no client sends {other:?}"),
    }
}

fn page(state: &State, scan: &Scan) -> ScanPage {
    let mut found: Vec<_> = state.iter().filter(|(key, _)| is_in(&scan.range, key)).collect();
    if scan.order == Order::Descending {
        found.reverse();
    }
    let limit = keys_max(scan.limit as usize);
    let next = found.get(limit).map(|(key, _)| Bytes::clone(key));
    found.truncate(limit);
    let pairs = found.iter().filter_map(|&(key, found)| match scan.content {
        ScanContent::Pairs => Some((key.clone(), found.clone())),
        ScanContent::Keys => Some((key.clone(), cut(found, 0))),
        _ => None,
    });
    ScanPage { content: scan.content, pairs: pairs.collect(), count: found.len() as u64, next }
}

fn keys_max(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

fn is_in(range: &KeyRange, key: &Bytes) -> bool {
    range.start <= *key && range.end.as_ref().is_none_or(|end| key < end)
}

fn cut(found: &Found, bytes_max: usize) -> Found {
    Found { value: found.value[..found.value.len().min(bytes_max)].into(), ..*found }
}
