//! One round of freeing the disk: the steps up to a snapshot that replaces the older files. Pure.
//!
//! | state | event | next state |
//! |---|---|---|
//! | closed | a client calls Defragment, or the node begins a step by itself | stepping |
//! | stepping | the node begins a further step | stepping |
//! | stepping | the new snapshot has replaced the older files | replaced |
//! | any | no step is left, or a step fails | closed |

use raftkv_api::{Error, ErrorCode};

use crate::effects::Effects;
use crate::jobs::ReclaimTask;
use crate::state_machine::StateMachine;

/// A round needs four steps at most, unless a quota refuses snapshots, or a file can't be removed.
const STEPS_MAX: u32 = 12;

/// `call` is the number of the last call of Defragment that the round answers. `None`: the node has begun the round by itself.
#[derive(Clone, Copy, Debug, Default)]
pub enum ReclaimRound {
    #[default]
    Closed,
    /// The background thread prepares no segment of the log while less than `reserved_bytes` are free.
    Stepping { call: Option<u64>, steps: u32, reserved_bytes: u64 },
    /// The round ends as soon as the space of the older files is free.
    Replaced { call: Option<u64> },
}

impl ReclaimRound {
    pub fn is_open(self) -> bool {
        !matches!(self, ReclaimRound::Closed)
    }

    pub fn has_replaced(self) -> bool {
        matches!(self, ReclaimRound::Replaced { .. })
    }

    /// Opens a round if a call of Defragment waits, and returns whether it has. A call that arrives during a round waits for the
    /// next round, because its snapshot must include all deletes before the call.
    pub fn open_for_call(&mut self, state: &StateMachine) -> bool {
        if let ReclaimRound::Closed = self
            && let Some(call) = state.shared().status.defragment_calls.last_waiting()
        {
            *self = ReclaimRound::Stepping { call: Some(call), steps: 0, reserved_bytes: 0 };
            return true;
        }
        false
    }

    pub fn begin_step(&mut self, reserved_bytes: u64, effects: &mut Effects) {
        let steps = if let ReclaimRound::Stepping { steps, .. } = *self { steps + 1 } else { 1 };
        self.enter(ReclaimRound::Stepping { call: self.call(), steps, reserved_bytes }, effects);
    }

    /// The error for a round that has used up its steps.
    pub fn why_endless(self) -> Option<Error> {
        let why = "the node has removed files, but the disk has no more space than before; check for a disk quota, or for other \
                   writers";
        matches!(self, ReclaimRound::Stepping { steps: STEPS_MAX.., .. }).then(|| Error::new(ErrorCode::NoSpace, why))
    }

    pub fn on_replaced(&mut self, effects: &mut Effects) {
        self.enter(ReclaimRound::Replaced { call: self.call() }, effects);
    }

    /// Closes the round, and answers its calls of Defragment with `result`.
    pub fn end(&mut self, state: &StateMachine, result: Result<(), Error>, effects: &mut Effects) {
        if let Some(call) = self.call() {
            state.shared().status.defragment_calls.reply(call, result);
        }
        self.enter(ReclaimRound::Closed, effects);
    }

    /// Changes the state, and tells the background thread if the reserved space changes with it.
    fn enter(&mut self, next: ReclaimRound, effects: &mut Effects) {
        if next.reserved_bytes() != self.reserved_bytes() {
            effects.reclaim_tasks.push(ReclaimTask::Reserve { free_bytes: next.reserved_bytes() });
        }
        *self = next;
    }

    fn reserved_bytes(self) -> u64 {
        if let ReclaimRound::Stepping { reserved_bytes, .. } = self { reserved_bytes } else { 0 }
    }

    fn call(self) -> Option<u64> {
        match self {
            ReclaimRound::Closed => None,
            ReclaimRound::Stepping { call, .. } | ReclaimRound::Replaced { call } => call,
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        if let ReclaimRound::Stepping { steps, .. } = *self {
            assert!(steps <= STEPS_MAX, "a round has exceeded its steps: {self:?}");
        }
    }
}
