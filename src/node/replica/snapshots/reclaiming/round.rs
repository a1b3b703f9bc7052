//! The steps up to one snapshot that frees the disk: the space that is reserved for them, and the calls of Defragment that wait.

use raftkv_api::{Error, ErrorCode};

use crate::effects::Effects;
use crate::jobs::ReclaimTask;
use crate::state_machine::StateMachine;

/// A round needs four steps at most, unless a quota refuses snapshots, or a file can't be removed.
const STEPS_MAX: u32 = 12;

#[derive(Debug, Default)]
pub struct ReclaimRound {
    /// The last call of Defragment that this round serves.
    request: Option<u64>,
    steps: u32,
    reserved_bytes: u64,
    /// The new snapshot has replaced the old files. The round ends when their space is free.
    has_replaced: bool,
}

impl ReclaimRound {
    pub fn is_open(&self) -> bool {
        self.request.is_some() || self.steps > 0
    }

    pub fn has_replaced(&self) -> bool {
        self.has_replaced
    }

    /// Returns whether a call of Defragment opens a round. A call during a round gets the next one, because it must see all
    /// earlier deletes.
    pub fn take_request(&mut self, state: &StateMachine) -> bool {
        if self.is_open() {
            return false;
        }
        self.request = state.shared().status.defragment_calls.last_waiting();
        self.request.is_some()
    }

    /// No segment is prepared during the step while less than `reserved_bytes` are free.
    pub fn begin_step(&mut self, reserved_bytes: u64, effects: &mut Effects) {
        self.steps += 1;
        self.reserve(reserved_bytes, effects);
    }

    pub fn why_endless(&self) -> Option<Error> {
        let why = "the node has removed files, but the disk has no more space than before; check for a disk quota, or for other \
                   writers";
        (self.steps >= STEPS_MAX).then(|| Error::new(ErrorCode::NoSpace, why))
    }

    pub fn on_replaced(&mut self, effects: &mut Effects) {
        self.has_replaced = true;
        self.reserve(0, effects);
    }

    pub fn end(&mut self, state: &StateMachine, result: Result<(), Error>, effects: &mut Effects) {
        self.reserve(0, effects);
        if let Some(request) = std::mem::take(self).request {
            state.shared().status.defragment_calls.answer(request, result);
        }
    }

    fn reserve(&mut self, free_bytes: u64, effects: &mut Effects) {
        if std::mem::replace(&mut self.reserved_bytes, free_bytes) != free_bytes {
            effects.reclaim_tasks.push(ReclaimTask::Reserve { free_bytes });
        }
    }
}
