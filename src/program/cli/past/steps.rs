//! Sends the steps of a revert in batches. A batch is one routine, so it makes one revision.
//!
//! Each step holds under the condition that its key has not changed since the plan's revision. The step itself breaks this
//! condition. So a batch with an unknown outcome can be sent again, and so can the steps of an interrupted command.
//!
//! | the key at the plan's revision | the history reaches that revision | condition |
//! |---|---|---|
//! | present | either | the key is unchanged |
//! | absent | yes | the key is unchanged: nobody has created and deleted it meanwhile |
//! | absent | no | the key is absent |

use raftkv_api::past::{KeyState, PastExpiry};
use raftkv_api::{ErrorCode, Expiry, Instruction, InstructionResult, KeyRange, RoutineCondition, RoutineResult};
use raftkv_base::Revision;
use raftkv_base::limits::COMMAND_OVERHEAD_BYTES;
use raftkv_client::{Client, Error};

use super::plan::RevertStep;
use super::{present_keys, run, unexpected};

/// A batch ends with the step that reaches one of these bounds. Other clients wait for about 1 ms behind it.
pub const BATCH_STEPS_MAX: usize = 500;
pub const BATCH_BYTES_MAX: usize = 128 * 1024;
/// How often a batch is sent while its outcome stays unknown.
const ATTEMPTS_MAX: usize = 5;

/// Why a key does not get its old state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Changed,
    LeaseEnded,
    ForeignLease,
    LiveLease,
    Ttl,
    Expired,
    LifetimeOver,
    OtherCluster,
}

impl Obstacle {
    /// A word for programs, and a sentence.
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Obstacle::Changed => ("changed", "it has changed meanwhile"),
            Obstacle::LeaseEnded => ("lease_ended", "its lease has ended"),
            Obstacle::ForeignLease => ("foreign_lease", "its lease belongs to another user"),
            Obstacle::LiveLease => {
                ("live_lease", "it belongs to a live lease, perhaps of a lock; to revert it, name it with --exact")
            }
            Obstacle::Ttl => (
                "ttl",
                "it has or had a TTL, perhaps as a lock; to revert it, name it with --exact, or add --with-ttls",
            ),
            Obstacle::Expired => (
                "expired",
                "it has expired, and would return without a TTL; to revert it, name it with --exact, or add --with-ttls",
            ),
            Obstacle::LifetimeOver => ("lifetime_over", "its lifetime is over"),
            Obstacle::OtherCluster => ("other_cluster", "it had a lifetime or a lease in another cluster"),
        }
    }
}

impl RevertStep {
    /// The most bytes that the step takes in a batch.
    pub fn cost_bytes(&self) -> usize {
        2 * self.key.len() + self.old.as_ref().map_or(0, |old| old.value.len()) + 3 * COMMAND_OVERHEAD_BYTES
    }

    fn has_lease(&self) -> bool {
        matches!(self.old, Some(KeyState { expiry: PastExpiry::Lease(_), .. }))
    }

    fn deadline_ms(&self) -> Option<u64> {
        let PastExpiry::DeadlineMs(deadline_ms) = self.old.as_ref()?.expiry else { return None };
        Some(deadline_ms)
    }

    fn write(&self) -> Instruction {
        let key = self.key.clone();
        let Some(KeyState { value, expiry }) = &self.old else { return Instruction::Delete(key) };
        let expiry = match *expiry {
            PastExpiry::Never => Expiry::Never,
            PastExpiry::DeadlineMs(ms) => Expiry::AtMs(ms),
            PastExpiry::Lease(id) => Expiry::Lease(id),
        };
        Instruction::Put { key, value: value.to_vec().into(), expiry }
    }
}

pub struct StepSender<'a> {
    client: &'a mut Client,
    /// The plan's revision.
    planned: Revision,
    history_reaches_plan: bool,
}

impl StepSender<'_> {
    pub fn new(client: &mut Client, planned: Revision) -> StepSender<'_> {
        StepSender { client, planned, history_reaches_plan: true }
    }

    /// Adds the steps without effect to `hindered`. After an error, any of the steps may have taken effect.
    pub fn send_batch<'s>(
        &mut self,
        steps: &'s [RevertStep],
        hindered: &mut Vec<(&'s RevertStep, Obstacle)>,
    ) -> Result<(), Error> {
        // Hours may have passed since the plan was made. A put with a past deadline would delete the present value.
        let now_ms = match steps.iter().find(|step| step.deadline_ms().is_some()) {
            Some(step) => present_keys(self.client, KeyRange::key(&step.key))?.cluster_time_ms,
            None => 0,
        };
        let is_over = |step: &&RevertStep| step.deadline_ms().is_some_and(|deadline_ms| deadline_ms <= now_ms);
        let (over, timely): (Vec<&RevertStep>, Vec<&RevertStep>) = steps.iter().partition(is_over);
        hindered.extend(over.into_iter().map(|step| (step, Obstacle::LifetimeOver)));
        self.send(&timely, hindered)
    }

    fn send<'s>(
        &mut self,
        steps: &[&'s RevertStep],
        hindered: &mut Vec<(&'s RevertStep, Obstacle)>,
    ) -> Result<(), Error> {
        if steps.is_empty() {
            return Ok(());
        }
        let result = match self.call(steps) {
            Ok(result) => result,
            Err(error) => return self.on_refusal(steps, error, hindered),
        };
        let InstructionResult::Branch { results, .. } = &result.returned else { return Err(unexpected()) };
        if results.len() != steps.len() {
            return Err(unexpected());
        }
        let unmet: Vec<&RevertStep> =
            steps.iter().zip(results).filter(|(_, result)| !result.has_held()).map(|(step, _)| *step).collect();
        if self.history_reaches_plan && result.oldest > self.planned {
            self.history_reaches_plan = false;
            return self.send(&unmet, hindered);
        }
        for step in unmet {
            if !self.is_done(step)? {
                hindered.push((step, Obstacle::Changed));
            }
        }
        Ok(())
    }

    fn call(&mut self, steps: &[&RevertStep]) -> Result<RoutineResult, Error> {
        let batch = Instruction::all(
            steps.iter().map(|step| Instruction::when(vec![self.condition(step)], vec![step.write()])).collect(),
        );
        for _ in 1..ATTEMPTS_MAX {
            match run(self.client, batch.clone()) {
                Err(Error::OutcomeUnknown { .. }) => {}
                answer => return answer,
            }
        }
        run(self.client, batch)
    }

    fn condition(&self, step: &RevertStep) -> RoutineCondition {
        if step.is_present || self.history_reaches_plan {
            RoutineCondition::Unchanged { key: step.key.clone(), since: self.planned }
        } else {
            RoutineCondition::Absent(step.key.clone())
        }
    }

    /// One step can fail its whole batch. Halving the batch finds that step.
    fn on_refusal<'s>(
        &mut self,
        steps: &[&'s RevertStep],
        error: Error,
        hindered: &mut Vec<(&'s RevertStep, Obstacle)>,
    ) -> Result<(), Error> {
        let is_foreign = error.is(ErrorCode::PermissionDenied) && steps.iter().any(|step| step.has_lease());
        match steps {
            [step] if error.is(ErrorCode::LeaseExpired) => hindered.push((step, Obstacle::LeaseEnded)),
            [step] if is_foreign => {
                // The same refusal could be about the key. This write never runs, but needs the right on the key.
                let never =
                    vec![RoutineCondition::Exists(step.key.clone()), RoutineCondition::Absent(step.key.clone())];
                run(self.client, Instruction::when(never, vec![Instruction::Delete(step.key.clone())]))?;
                hindered.push((step, Obstacle::ForeignLease));
            }
            [_, _, ..]
                if is_foreign || error.is(ErrorCode::LeaseExpired) || error.is(ErrorCode::TransactionTooLarge) =>
            {
                let (first, second) = steps.split_at(steps.len() / 2);
                self.send(first, hindered)?;
                self.send(second, hindered)?;
            }
            _ => return Err(error),
        }
        Ok(())
    }

    /// Whether the key has its old value and its old expiry. An earlier attempt may have written them.
    fn is_done(&mut self, step: &RevertStep) -> Result<bool, Error> {
        let found = present_keys(self.client, KeyRange::key(&step.key))?.differences.pop();
        Ok(found.and_then(|found| found.new) == step.old)
    }
}
