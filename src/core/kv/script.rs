//! Runs the commands of a script without changing the store, and turns them into one routine. Pure.
//!
//! A script sees three layers: its own writes, the *pending* effects of earlier scripts, and the store. The store may change between
//! two commands. So the draft notes all that the script reads from the lower two layers, and the routine has a condition for each
//! note. The conditions compare contents, not revisions. So they need no history, and a script can follow effects that have no
//! revision yet. If those effects are refused, the conditions of the later script fail too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::routine::Operand;
use raftkv_api::{
    Attribute, Expiry, Instruction, InstructionResult, KeyRange, Order, Record, Routine, RoutineCondition, Scan,
    ScanPage, check_routine,
};
use raftkv_base::Revision;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{ROUTINE_ANSWER_BYTES_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::draft::Draft;
use super::expiry::deadline_ms;
use super::expiry::marks::{LeaseEnds, LoggedEnds};
use super::expiry::tables::KeyExpiry;
use super::result::TransactionError;
use super::routine::{RoutineError, RoutineRunner};
use super::store::view::View;

/// Most keys and ranges that a script reads. Each becomes a condition.
const READS_MAX: usize = 2 * TRANSACTION_KEYS_MAX;

/// See [`RoutineCondition::Holds`]. It is part of the data format, like the next function.
pub(super) fn hash_of_key(record: &Record, expiry: Option<KeyExpiry>) -> u64 {
    let (kind, number) = match expiry {
        None => (0, 0),
        Some(KeyExpiry::DeadlineMs(deadline_ms)) => (1, deadline_ms),
        Some(KeyExpiry::Lease(id)) => (2, id.0),
    };
    xxh3_64_with_seed(record.value(), xxh3_64_with_seed(&number.to_le_bytes(), kind))
}

pub(super) fn hash_of_names(page: &ScanPage) -> u64 {
    page.pairs.iter().fold(0, |hash, (key, _)| xxh3_64_with_seed(key, hash))
}

#[derive(Clone, Debug)]
struct ScriptKey {
    /// `None`: the key is absent.
    record: Option<Record>,
    expiry: Option<KeyExpiry>,
}

impl ScriptKey {
    fn apply_to(&self, key: &Bytes, draft: &mut Draft<'_>) {
        draft.changes.insert(key.clone(), self.record.clone());
        draft.expiries.remove(key);
        draft.expiries.extend(self.expiry.map(|expiry| (key.clone(), expiry)));
    }

    /// Compares the addresses. A put makes a new record even with the same value, and `WATCH` must notice that put.
    fn has_record(&self, other: &Option<Record>) -> bool {
        let [own, other] = [&self.record, other].map(|record| record.as_ref().map(|record| record.key().as_ptr()));
        own == other
    }

    fn bytes(&self, key: &[u8]) -> usize {
        key.len() + self.record.as_ref().map_or(0, |record| record.value().len())
    }
}

/// The effects of scripts that the store may still lack. Each key has its last state, and the number of the script that wrote it.
#[derive(Debug, Default)]
pub struct PendingEffects(BTreeMap<Bytes, (u64, ScriptKey)>);

impl PendingEffects {
    /// The effects before this number are applied or refused.
    pub fn forget_before(&mut self, number: u64) {
        self.0.retain(|_, (written_by, _)| *written_by >= number);
    }
}

/// The work that is left before the node may answer a finished script.
#[derive(Debug)]
pub enum ScriptEffects {
    /// The script has only read the store. Its answer is valid if this node has stayed the leader meanwhile.
    None,
    /// The store has changed between the script's reads, so the script must run again.
    Outdated,
    /// The script's answer is valid if the conditions of this routine hold.
    Routine(Routine),
}

/// The reads and writes of one script.
#[derive(Debug)]
pub struct ScriptDraft {
    /// The cluster time, which stands still during the script.
    now_ms: u64,
    caller: Caller,
    seen: BTreeMap<Bytes, ScriptKey>,
    listed: BTreeSet<(KeyRange, u64)>,
    counted: BTreeSet<(KeyRange, u64)>,
    /// The conditions that name no contents.
    others: Vec<RoutineCondition>,
    written: BTreeMap<Bytes, ScriptKey>,
    messages: Vec<Instruction>,
    /// The size of `written` and `messages`.
    effects_bytes: usize,
    has_seen_pending: bool,
    /// The revisions of the store at the first read and at the last one.
    revisions: Option<(Revision, Revision)>,
}

impl ScriptDraft {
    pub fn new(now_ms: u64, caller: Caller) -> ScriptDraft {
        ScriptDraft {
            now_ms,
            caller,
            seen: BTreeMap::new(),
            listed: BTreeSet::new(),
            counted: BTreeSet::new(),
            others: Vec::new(),
            written: BTreeMap::new(),
            messages: Vec::new(),
            effects_bytes: 0,
            has_seen_pending: false,
            revisions: None,
        }
    }

    /// Runs the instruction of one command. After an error, the caller must drop the draft.
    pub fn run(
        &mut self,
        view: View<'_>,
        pending: &PendingEffects,
        instruction: &Instruction,
    ) -> Result<InstructionResult, RoutineError> {
        self.run_by(&LoggedEnds, view, pending, instruction)
    }

    /// Like [`ScriptDraft::run`], for a leader that knows the `ends` of the marked leases. Only the script's effects enter the log.
    pub fn run_by(
        &mut self,
        ends: &dyn LeaseEnds,
        view: View<'_>,
        pending: &PendingEffects,
        instruction: &Instruction,
    ) -> Result<InstructionResult, RoutineError> {
        self.revisions.get_or_insert((view.revision(), view.revision())).1 = view.revision();
        Layers { own: self, pending, view, ends }.run(instruction)
    }

    /// Whether the script has effects, or has seen pending ones.
    pub fn needs_entry(&self) -> bool {
        !self.written.is_empty() || !self.messages.is_empty() || self.has_seen_pending
    }

    /// `number` must not be less than that of an earlier script.
    pub fn finish(
        self,
        view: View<'_>,
        pending: &mut PendingEffects,
        number: u64,
    ) -> Result<ScriptEffects, RoutineError> {
        if !self.needs_entry() {
            if self.revisions.is_none_or(|(first, last)| first == last) {
                return Ok(ScriptEffects::None);
            }
            let checked =
                view.read_routine(&Routine::new(Instruction::when(self.conditions(), Vec::new())), 0, None)?;
            let has_held = checked.returned.has_held();
            return Ok(if has_held { ScriptEffects::None } else { ScriptEffects::Outdated });
        }
        let routine = self.routine(self.conditions())?;
        self.keep_effects(pending, number);
        Ok(ScriptEffects::Routine(routine))
    }

    /// Finishes a later script of a pipeline, whose routine must directly follow that of the previous script. Returns `None`, and keeps
    /// nothing, if the routine is refused or does not `fit`.
    pub fn finish_after_previous(
        self,
        pending: &mut PendingEffects,
        number: u64,
        fits: impl FnOnce(&Routine) -> bool,
    ) -> Option<Routine> {
        let previous = (!mutant(Guard::PipelinedScriptsChained)).then_some(RoutineCondition::PreviousHeld);
        let routine = self.routine(previous.into_iter().chain(self.conditions()).collect()).ok().filter(fits)?;
        self.keep_effects(pending, number);
        Some(routine)
    }

    fn routine(&self, conditions: Vec<RoutineCondition>) -> Result<Routine, RoutineError> {
        let writes = self.written.iter().map(|(key, state)| self.write_of(key, state));
        let effects =
            [Instruction::BeginScript].into_iter().chain(writes).chain(self.messages.iter().cloned()).collect();
        let routine = Routine::new(Instruction::when(conditions, effects));
        check_routine(&routine).map_err(|error| {
            RoutineError::Refused(format!("in the effects of the script, {}", error.message).into())
        })?;
        Ok(routine)
    }

    fn keep_effects(self, pending: &mut PendingEffects, number: u64) {
        pending.0.extend(self.written.into_iter().map(|(key, state)| (key, (number, state))));
    }

    fn conditions(&self) -> Vec<RoutineCondition> {
        let of_keys =
            self.seen.iter().filter(|_| !mutant(Guard::ScriptConditions)).map(|(key, ScriptKey { record, expiry })| {
                match record {
                    Some(record) => RoutineCondition::Holds { key: key.clone(), hash: hash_of_key(record, *expiry) },
                    None => RoutineCondition::Absent(key.clone()),
                }
            });
        let listed = self.listed.iter().cloned().map(|(range, hash)| RoutineCondition::Lists { range, hash });
        let counted = self.counted.iter().cloned().map(|(range, keys)| RoutineCondition::Counts { range, keys });
        of_keys.chain(listed).chain(counted).chain(self.others.iter().cloned()).collect()
    }

    fn write_of(&self, key: &Bytes, state: &ScriptKey) -> Instruction {
        let Some(record) = &state.record else { return Instruction::Delete(key.clone()) };
        let expiry = match state.expiry {
            None => Expiry::Never,
            Some(KeyExpiry::DeadlineMs(deadline_ms)) => Expiry::AtMs(deadline_ms),
            // Keeping a lease needs no right on it.
            expiry if self.seen.get(key).is_some_and(|seen| seen.expiry == expiry) => Expiry::Kept,
            Some(KeyExpiry::Lease(id)) => Expiry::Lease(id),
        };
        Instruction::Put { key: key.clone(), value: Bytes::copy_from_slice(record.value()), expiry }
    }

    /// Bounds the memory of a script. The routine has the exact limits.
    fn check_size(&self) -> Result<(), RoutineError> {
        let reads = self.seen.len() + self.listed.len() + self.counted.len() + self.others.len();
        if self.written.len() + self.messages.len() > TRANSACTION_KEYS_MAX {
            return Err(RoutineError::ScriptLimit {
                counted: "changed keys and messages",
                limit: TRANSACTION_KEYS_MAX,
            });
        }
        if reads > READS_MAX {
            return Err(RoutineError::ScriptLimit { counted: "reads of different keys and ranges", limit: READS_MAX });
        }
        if self.effects_bytes > TRANSACTION_BYTES_MAX {
            let sentence = format!("the writes of the script have more than {TRANSACTION_BYTES_MAX} bytes");
            return Err(RoutineError::Refused(sentence.into()));
        }
        Ok(())
    }
}

/// The state as one command sees it.
struct Layers<'s, 'v> {
    own: &'s mut ScriptDraft,
    pending: &'s PendingEffects,
    view: View<'v>,
    ends: &'s dyn LeaseEnds,
}

impl<'v> Layers<'_, 'v> {
    fn run(&mut self, instruction: &Instruction) -> Result<InstructionResult, RoutineError> {
        use Instruction::*;
        let at = |ms: &u64| Expiry::AtMs(deadline_ms(self.own.now_ms, *ms));
        let result = match instruction {
            If { conditions, then, otherwise } => {
                let held =
                    conditions.iter().map(|one| self.decide(one)).find(|held| *held != Ok(true)).unwrap_or(Ok(true))?;
                let (mut results, mut bytes) = (Vec::new(), 0);
                for inner in if held { then } else { otherwise } {
                    results.push(self.run(inner)?);
                    bytes += results.last().map_or(0, InstructionResult::read_bytes);
                    if bytes > ROUTINE_ANSWER_BYTES_MAX {
                        return Err(RoutineError::ReadsTooMuch);
                    }
                }
                InstructionResult::Branch { held, results }
            }
            Put { key, value, expiry: Expiry::AfterMs(ms) } => {
                self.run(&Put { key: key.clone(), value: value.clone(), expiry: at(ms) })?
            }
            Retime { key, expiry: Expiry::AfterMs(ms) } => self.run(&Retime { key: key.clone(), expiry: at(ms) })?,
            Put { expiry: Expiry::Never | Expiry::AtMs(_), .. } => self.perform(instruction, self.draft())?,
            Publish { channel, message } => {
                self.own.effects_bytes += channel.len() + message.len();
                self.own.messages.push(instruction.clone());
                InstructionResult::Done
            }
            CountKeys => self.count(&KeyRange::default())?,
            Count(range) => self.count(range)?,
            Scan { scan, .. } => self.list(instruction, &scan.range)?,
            ScanOn { scan, from } => self.list(instruction, &self.view.rest_of(&scan.range, from))?,
            DeleteRange(range) | Clear(range) => self.list(&DeleteRange(range.clone()), range)?,
            // The remaining instructions of Redis's commands read the keys that they name.
            _ => {
                let mut draft = self.draft();
                instruction.operands(&mut |operand| self.read_operand(operand, &mut draft));
                self.perform(instruction, draft)?
            }
        };
        self.own.check_size().map(|()| result)
    }

    fn decide(&mut self, condition: &RoutineCondition) -> Result<bool, RoutineError> {
        let mut draft = self.draft();
        // The runner would compare the stored value. That would miss the two upper layers, and note no read.
        if let RoutineCondition::Each { range, how, attribute: Attribute::Value(value) } = condition
            && let Some(key) = range.only_key()
        {
            self.read_operand(Operand::Key(key), &mut draft);
            return Ok(draft.get(key).is_some_and(|record| how.accepts(record.value().cmp(&value[..]))));
        }
        let is_about_contents = !matches!(
            condition,
            RoutineCondition::Unchanged { .. } | RoutineCondition::RedisPrefix(_) | RoutineCondition::RedisOnly
        );
        if let RoutineCondition::Counts { range, keys } = condition {
            return Ok(self.count(range)? == InstructionResult::Number(keys.cast_signed()));
        } else if is_about_contents {
            condition.operands(&mut |operand| self.read_operand(operand, &mut draft));
        }
        let has_held = RoutineRunner::new(&mut draft, self.own.now_ms, None).with_ends(self.ends).decide(condition)?;
        if has_held && !is_about_contents {
            self.own.others.push(condition.clone());
        }
        Ok(has_held)
    }

    /// A delete lowers the draft's count of all keys, also for a key that the store lacks. No instruction here reads that count.
    fn draft(&self) -> Draft<'v> {
        let mut draft = Draft::over(self.view);
        draft.keys = usize::MAX / 2;
        draft.is_of_script = true;
        draft
    }

    /// A key keeps the state in which the script has first seen it.
    fn read_operand(&mut self, operand: Operand<'_>, draft: &mut Draft<'_>) {
        let Operand::Key(key) = operand else { return };
        let ScriptDraft { seen, written, has_seen_pending, .. } = &mut *self.own;
        let below = || match self.pending.0.get(key) {
            Some((_, state)) => {
                *has_seen_pending = true;
                state.clone()
            }
            None => ScriptKey { record: self.view.get(key).cloned(), expiry: self.view.expiries().expiry_of(key) },
        };
        written.get(key).unwrap_or_else(|| seen.entry(key.clone()).or_insert_with(below)).apply_to(key, draft);
    }

    /// Runs an instruction on `draft`, which has each key that the instruction reads. Takes over its writes.
    fn perform(&mut self, instruction: &Instruction, mut draft: Draft<'_>) -> Result<InstructionResult, RoutineError> {
        let mut before = draft.changes.clone();
        let listed_owner = self.view.authorizer(self.own.caller).listed_owner();
        let result =
            RoutineRunner::new(&mut draft, self.own.now_ms, listed_owner).with_ends(self.ends).run(instruction)?;
        for (key, record) in draft.changes {
            let state = ScriptKey { record, expiry: draft.expiries.get(&key).copied() };
            if before.remove(&key).is_none_or(|old| !state.has_record(&old)) {
                self.own.effects_bytes += state.bytes(&key);
                self.own.effects_bytes -= self.own.written.insert(key.clone(), state).map_or(0, |old| old.bytes(&key));
            }
        }
        Ok(result)
    }

    /// A draft with the pending effects in `range`, and one with the script's own writes too.
    fn drafts_of(&mut self, range: &KeyRange) -> Result<[Draft<'v>; 2], RoutineError> {
        let [mut below, mut whole] = [self.draft(), self.draft()];
        for (key, (_, state)) in self.pending.0.range::<[u8], _>(range.bounds()) {
            if below.changes.len() == TRANSACTION_KEYS_MAX {
                return Err(TransactionError::TooManyKeys.into());
            }
            self.own.has_seen_pending = true;
            state.apply_to(key, &mut below);
            state.apply_to(key, &mut whole);
        }
        self.own.written.range::<[u8], _>(range.bounds()).for_each(|(key, state)| state.apply_to(key, &mut whole));
        Ok([below, whole])
    }

    fn count(&mut self, range: &KeyRange) -> Result<InstructionResult, RoutineError> {
        let [below, whole] = self.drafts_of(range)?;
        self.own.counted.insert((range.clone(), below.count(range)? as u64));
        Ok(InstructionResult::Number(whole.count(range)? as i64))
    }

    /// The result of `instruction` depends on the names in `range`, up to the end of its page.
    fn list(&mut self, instruction: &Instruction, range: &KeyRange) -> Result<InstructionResult, RoutineError> {
        let [below, whole] = self.drafts_of(range)?;
        let result = self.perform(instruction, whole)?;
        let page = if let InstructionResult::Branch { results, .. } = &result { &results[0] } else { &result };
        let next = if let InstructionResult::Page { page, .. } = page { page.next.as_ref() } else { None };
        let covered = next
            .map_or_else(|| range.clone(), |next| range.clone().before(&[next, &[0][..]].concat(), Order::Ascending));
        let hash = hash_of_names(&below.scan(&Scan::keys(covered.clone()))?);
        self.own.listed.insert((covered, hash));
        Ok(result)
    }
}
