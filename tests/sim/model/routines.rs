//! Runs the instructions of routines on a draft of the model.

use std::rc::Rc;

use raftkv_api::InstructionResult::{self, Branch, Done, Fault, Nothing, Number};
use raftkv_api::access::AccessChange;
use raftkv_api::{Attribute, Comparison, InstructionFault};
use raftkv_base::limits::ROUTINE_TRIMMED_MAX;

use super::draft::{Draft, compare, page};
use super::is_in;
use crate::prelude::*;

impl Draft<'_> {
    pub fn perform(&mut self, instruction: &Instruction) -> Result<InstructionResult, ErrorCode> {
        use Instruction::*;
        Ok(match instruction {
            If { conditions, then, otherwise } => {
                let held = conditions.iter().all(|condition| self.holds(condition));
                let results = if held { then } else { otherwise }.iter().map(|inner| self.perform(inner));
                Branch { held, results: results.collect::<Result<_, _>>()? }
            }
            Refuse(_) => return Err(ErrorCode::BadArguments),
            Get(key) => self.get(key).map_or(Nothing, |found| InstructionResult::Value(found.value.clone())),
            Length(key) => self.get(key).map_or(Nothing, |found| Number(found.value.len() as i64)),
            TimeLeft(key) => self.get(key).map_or(Nothing, |_| Number(self.left_ms(key).unwrap_or(-1))),
            Count(range) => Number(self.pairs(range).len() as i64),
            Scan { scan, at: None } => {
                let page = Box::new(page(self.pairs(&scan.range), scan));
                let leases = page.pairs.iter().map(|(key, _)| self.state.lifetimes.lease_of(key)).collect();
                InstructionResult::Page { page, leases }
            }
            Put { key, value, expiry } => {
                self.update(key, value.clone());
                self.set_expiry(key, *expiry)?;
                Done
            }
            Retime { key, expiry } => Number(self.retime(key, *expiry)?.into()),
            Copy { from, to } => Number(self.copy(from, to).into()),
            Move { from, to } => {
                self.copy(from, to);
                Number(self.delete(from).into())
            }
            Splice { key, offset, bytes } => Number(self.splice(key, *offset, bytes) as i64),
            Add { key, amount } => match self.add(key, *amount) {
                Ok(sum) => Number(sum),
                Err(ErrorCode::Overflow) => Fault(InstructionFault::Overflow),
                Err(_) => Fault(InstructionFault::NoInteger),
            },
            Delete(key) => Number(self.delete(key).into()),
            DeleteRange(range) => Number(self.delete_range(range) as i64),
            Clear(range) => Number(self.clear(range) as i64),
            DeleteList(part) => self.delete_list(part),
            Grant { id, ttl_ms } => Number(self.grant(*id, *ttl_ms).into()),
            ChangeAccess(change) => self.change_access(change),
            other => self.perform_without_result(other).map(|()| Done)?,
        })
    }

    fn perform_without_result(&mut self, instruction: &Instruction) -> Result<(), ErrorCode> {
        use Instruction::*;
        let state = &mut self.state;
        match instruction {
            RequireRevision(asked) | Compact(asked) if *asked > state.revision => {
                return Err(ErrorCode::RevisionFuture);
            }
            RequireRevision(asked) if Some(*asked) < state.trimmed.max(state.compacted) => {
                return Err(ErrorCode::RevisionCompacted);
            }
            Compact(asked) if Some(*asked) <= state.compacted => return Err(ErrorCode::RevisionCompacted),
            Compact(asked) => state.compacted = Some(*asked),
            Trim(oldest) => {
                let bound = Revision(state.trimmed.unwrap_or_default().0 + ROUTINE_TRIMMED_MAX as u64);
                state.trimmed = state.trimmed.max(Some(state.revision.min(bound).min(*oldest)));
            }
            BeginRevisions => state.revision = state.revision.max(Revision(1)),
            ExtendLeases { now_ms } => state.lifetimes.extend_leases(*now_ms),
            RemoveMarks(leases) => state.lifetimes.remove_marks(leases),
            RemoveAllMarks => state.lifetimes.remove_all_marks(),
            NoteRenewals(renewals) => state.lifetimes.note_renewals(renewals),
            RequireRevision(_) | RequireRead(_) | HoldHistory | CompareInSlices | KeepWriteOrder => {}
            NoteUrl { .. } | Publish { .. } => {}
            other => unreachable!("no client sends {other:?}"),
        }
        Ok(())
    }

    fn holds(&self, condition: &RoutineCondition) -> bool {
        match condition {
            RoutineCondition::Exists(key) => self.get(key).is_some(),
            RoutineCondition::Absent(key) => self.get(key).is_none(),
            RoutineCondition::Ttl { key, how, ms } => {
                self.get(key).is_some() && compare(self.left_ms(key).unwrap_or(i64::MAX), *how, ms.unwrap_or(i64::MAX))
            }
            // The other conditions see the state before the routine.
            RoutineCondition::Unchanged { key, since } => {
                let before = self.state.revision;
                let is_known = self.model.get(key, before).is_some() || self.state.trimmed <= Some(*since);
                is_known && self.model.version_at(key, before).is_none_or(|last| last.revision <= *since)
            }
            RoutineCondition::Each { range, how, attribute } => {
                let mut pairs = self.model.pairs(range, self.state.revision).peekable();
                if pairs.peek().is_none() {
                    return self.has_attribute(None, *how, attribute);
                }
                pairs.all(|pair| self.has_attribute(Some(pair), *how, attribute))
            }
            other => unreachable!("no client sends {other:?}"),
        }
    }

    /// An empty range has no value, and all its numbers are 0.
    fn has_attribute(&self, pair: Option<(&Bytes, &Found)>, how: Comparison, attribute: &Attribute) -> bool {
        let found = pair.map(|(_, found)| found);
        let (stored, claimed) = match attribute {
            Attribute::Value(value) => return found.is_some_and(|found| compare(&found.value[..], how, &value[..])),
            Attribute::Version(claimed) => (found.map(|found| found.version), claimed),
            Attribute::Created(claimed) => (found.map(|found| found.create_revision.0), claimed),
            Attribute::Modified(claimed) => (found.map(|found| found.mod_revision.0), claimed),
            Attribute::Lease(claimed) => {
                (pair.and_then(|(key, _)| self.model.lease_of(key, self.state.revision)).map(|id| id.0), claimed)
            }
        };
        compare(stored.unwrap_or(0).cast_signed(), how, *claimed)
    }

    fn left_ms(&self, key: &Bytes) -> Option<i64> {
        let (_, countdown) = self.state.lifetimes.of_key(key)?;
        Some(countdown.last_ms().saturating_sub(self.state.lifetimes.time_ms) as i64)
    }

    fn set_expiry(&mut self, key: &Bytes, expiry: Expiry) -> Result<(), ErrorCode> {
        let (lifetimes, revision) = (&mut self.state.lifetimes, self.state.revision.next());
        match expiry {
            Expiry::Never => lifetimes.detach(key),
            Expiry::Kept => {}
            Expiry::AfterMs(ms) => lifetimes.attach(key, Lifetime::Ttl(Duration::from_millis(ms)), revision)?,
            Expiry::Lease(id) => lifetimes.attach(key, Lifetime::Lease(id), revision)?,
            Expiry::AtMs(_) => unreachable!("no script writes an expiring key"),
        }
        Ok(())
    }

    /// Returns whether the key exists. An ended lease fails the routine in either case.
    fn retime(&mut self, key: &Bytes, expiry: Expiry) -> Result<bool, ErrorCode> {
        if let Expiry::Lease(id) = expiry {
            self.state.lifetimes.live(id)?;
        }
        let Some(found) = self.get(key) else { return Ok(false) };
        self.update(key, found.value.clone());
        self.set_expiry(key, expiry).map(|()| true)
    }

    /// Returns whether `from` exists.
    fn copy(&mut self, from: &Bytes, to: &Bytes) -> bool {
        let Some(found) = self.get(from) else { return false };
        self.update(to, found.value.clone());
        self.state.lifetimes.copy(from, to, self.state.revision.next(), self.state.users.confined(self.caller));
        true
    }

    /// Returns the new length.
    fn splice(&mut self, key: &Bytes, offset: Option<u64>, bytes: &[u8]) -> usize {
        let mut value = self.get(key).map_or(Vec::new(), |found| found.value.to_vec());
        let start = offset.map_or(value.len(), |offset| offset as usize);
        let length = value.len().max(start + bytes.len());
        value.resize(length, 0);
        value[start..start + bytes.len()].copy_from_slice(bytes);
        self.update(key, value);
        length
    }

    /// A key that the same routine has created leaves no trace, and makes no revision.
    fn clear(&mut self, range: &KeyRange) -> u64 {
        let count = self.delete_range(range);
        self.changes.retain(|key, _| !is_in(range, key));
        self.cleared.extend(self.model.pairs(range, self.state.revision).map(|(key, _)| key.clone()));
        count
    }

    /// Returns whether the id was free.
    fn grant(&mut self, id: LeaseId, ttl_ms: u64) -> bool {
        let is_free = id.0 != 0 && self.state.lifetimes.lease(id).is_none();
        if is_free {
            let user = self.state.users.id_of(self.caller);
            self.state.lifetimes.begin(Mortal::Lease(id), Duration::from_millis(ttl_ms), user);
        }
        is_free
    }

    /// The model gives no reason for a refusal, and returns nothing instead.
    fn change_access(&mut self, change: &AccessChange) -> InstructionResult {
        let Some(users) = (*self.state.users).clone().after(change) else { return Nothing };
        if let AccessChange::RemoveUser { user } = change {
            self.state.lifetimes.on_user_removed(self.state.users.users[user].id);
        }
        self.state.users = Rc::new(users);
        // The old rules have judged the staged parts.
        self.state.lists = Rc::default();
        Done
    }
}
