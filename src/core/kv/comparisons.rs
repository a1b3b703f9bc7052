//! Compares the keys of ranges in slices, before the routine with these conditions runs. Pure.
//!
//! Such conditions see the state before the routine, so the time at which they are decided does not matter. A logged routine
//! decides them as a backlog, while no other command runs. A reader decides them at one revision, while writes go on.
//!
//! The limit counts only keys and bytes. So neither a verdict nor a refusal depends on the size of the slices.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{Attribute, Comparison, Instruction, KeyRange, Order, Routine, RoutineCondition};
use raftkv_base::Revision;
use raftkv_base::limits::{COMPARED_BYTES_PER_KEY, COMPARED_KEYS_MAX, SCAN_VISITS_MAX};

use super::access::CurrentCaller;
use super::result::CommandResult;
use super::routine::RoutineError;
use super::store::view::{RangeWalk, RevisionError, View};
use super::stored::Version;

/// The conditions of the kind [`RoutineCondition::Each`] in all branches of a routine.
#[derive(Debug)]
pub struct SlicedComparisons {
    routine: Arc<Routine>,
    open: VecDeque<OpenComparison>,
    /// Those of the decided conditions, in the order of [`Routine::instructions`].
    verdicts: Vec<bool>,
    /// The share of [`COMPARED_KEYS_MAX`] that is used up.
    compared_keys: usize,
}

#[derive(Debug)]
struct OpenComparison {
    /// The keys that are not compared yet.
    rest: KeyRange,
    how: Comparison,
    attribute: Attribute,
    /// That of the last compared key, or that of an empty range.
    verdict: bool,
}

impl SlicedComparisons {
    pub fn new(routine: Arc<Routine>) -> SlicedComparisons {
        let mut open = VecDeque::new();
        for instruction in routine.instructions() {
            let Instruction::If { conditions, .. } = instruction else { continue };
            for condition in conditions {
                if let RoutineCondition::Each { range, how, attribute } = condition {
                    let verdict = empty_range_meets(*how, attribute);
                    open.push_back(OpenComparison {
                        rest: range.clone(),
                        how: *how,
                        attribute: attribute.clone(),
                        verdict,
                    });
                }
            }
        }
        SlicedComparisons { routine, open, verdicts: Vec::new(), compared_keys: 0 }
    }

    /// Compares the keys of the revision `at`, until `visits` reaches [`SCAN_VISITS_MAX`]. After the last key, it returns the
    /// routine with the verdicts in place of these conditions.
    pub fn advance(
        &mut self,
        view: View<'_>,
        at: Revision,
        visits: &mut usize,
    ) -> Result<Option<Routine>, RoutineError> {
        if at != view.revision() {
            view.check_revision(at).map_err(RoutineError::Revision)?;
        }
        while let Some(first) = self.open.front_mut() {
            if *visits >= SCAN_VISITS_MAX {
                return Ok(None);
            }
            if let Some(verdict) = first.advance(view, at, visits, &mut self.compared_keys)? {
                self.verdicts.push(verdict);
                self.open.pop_front();
                *visits += 1;
            }
        }
        Ok(Some(Routine::new(with_verdicts(self.routine.root(), &mut self.verdicts.iter().copied()))))
    }
}

impl OpenComparison {
    /// Returns the verdict once it is final.
    fn advance(
        &mut self,
        view: View<'_>,
        at: Revision,
        visits: &mut usize,
        compared_keys: &mut usize,
    ) -> Result<Option<bool>, RoutineError> {
        let OpenComparison { rest, how, attribute, verdict } = self;
        // The first key that fails decides the comparison, so later keys don't count against the limit.
        let mut has_failed = false;
        let mut compare = |version: Version<'_>, visits: &mut usize| {
            let (is_met, bytes) = meets(view, version, *how, attribute, visits).map_err(RoutineError::Revision)?;
            *visits += bytes / COMPARED_BYTES_PER_KEY;
            *compared_keys += 1 + bytes / COMPARED_BYTES_PER_KEY;
            if *compared_keys > COMPARED_KEYS_MAX {
                return Err(RoutineError::ComparesTooMuch);
            }
            *verdict = is_met;
            has_failed = !is_met;
            Ok(is_met)
        };
        let next = if at == view.revision() && rest.only_key().is_none() {
            // All later entries wait for a logged routine, so its comparisons must be quick.
            view.walk_current(rest, visits, &mut compare)?
        } else {
            view.walk(RangeWalk { range: rest, order: Order::Ascending, earliest: at }, |_| at, visits, compare)?
        };
        let Some(next) = next.filter(|_| !has_failed) else { return Ok(Some(*verdict)) };
        rest.start = Bytes::copy_from_slice(next);
        Ok(None)
    }
}

fn with_verdicts(instruction: &Instruction, verdicts: &mut dyn Iterator<Item = bool>) -> Instruction {
    let Instruction::If { conditions, then, otherwise } = instruction else { return instruction.clone() };
    let decide = |condition: &RoutineCondition| match condition {
        RoutineCondition::Each { .. } => constant(verdicts.next().expect("each comparison is decided")),
        other => other.clone(),
    };
    Instruction::If {
        conditions: conditions.iter().map(decide).collect(),
        then: then.iter().map(|inner| with_verdicts(inner, verdicts)).collect(),
        otherwise: otherwise.iter().map(|inner| with_verdicts(inner, verdicts)).collect(),
    }
}

/// A condition that has this verdict in every state, because no key is empty.
fn constant(verdict: bool) -> RoutineCondition {
    if verdict { RoutineCondition::Absent(Bytes::new()) } else { RoutineCondition::Exists(Bytes::new()) }
}

/// An empty range has the number 0, and meets no condition on a value.
pub(super) fn empty_range_meets(how: Comparison, attribute: &Attribute) -> bool {
    match attribute {
        Attribute::Value(_) => false,
        Attribute::Version(claimed)
        | Attribute::Created(claimed)
        | Attribute::Modified(claimed)
        | Attribute::Lease(claimed) => how.accepts(0.cmp(claimed)),
    }
}

/// Whether one key meets the condition, and how many bytes of its value that may have compared. Adds the work of a
/// decompression to `visits`.
#[inline]
pub(super) fn meets<'a>(
    view: View<'a>,
    version: Version<'a>,
    how: Comparison,
    attribute: &Attribute,
    visits: &mut usize,
) -> Result<(bool, usize), RevisionError> {
    let (own, claimed) = match attribute {
        Attribute::Value(claimed) => {
            let record = view.plain(version, visits)?;
            let own = record.parts().value;
            return Ok((how.accepts(own.cmp(claimed)), own.len().min(claimed.len())));
        }
        Attribute::Version(claimed) => (version.record.without_value().version, claimed),
        Attribute::Created(claimed) => (version.record.without_value().create_revision.0, claimed),
        Attribute::Modified(claimed) => (version.record.without_value().mod_revision.0, claimed),
        Attribute::Lease(claimed) => (view.lease_of_version(version).0, claimed),
    };
    Ok((how.accepts(own.cast_signed().cmp(claimed)), 0))
}

/// A logged routine that waits for its comparisons.
#[derive(Debug)]
pub(super) struct PendingRoutine {
    comparisons: SlicedComparisons,
    caller: CurrentCaller,
    /// Set by the last step.
    result: Option<CommandResult>,
}

impl PendingRoutine {
    pub fn new(routine: Arc<Routine>, caller: CurrentCaller) -> PendingRoutine {
        PendingRoutine { comparisons: SlicedComparisons::new(routine), caller, result: None }
    }

    pub fn caller(&self) -> CurrentCaller {
        self.caller
    }

    /// Like [`SlicedComparisons::advance`], at the current revision.
    pub fn compare_next_keys(&mut self, view: View<'_>, visits: &mut usize) -> Result<Option<Routine>, RoutineError> {
        self.comparisons.advance(view, view.revision(), visits)
    }

    pub fn set_result(&mut self, result: CommandResult) {
        self.result = Some(result);
    }

    /// Replaces the `placeholder` by the result of the routine.
    pub fn complete(self, placeholder: &mut CommandResult) {
        if let Some(result) = self.result {
            *placeholder = result;
        }
    }
}
