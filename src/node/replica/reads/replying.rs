//! Computes the reply to a confirmed read from the applied state.

use raftkv_api::{
    Instruction, InstructionResult, Leader, Outcome, Reply, ReplyResult, Request, RoutineResult, TimeLeft,
};
use raftkv_base::Moment;
use raftkv_interthread::reads::{Permit, routine_outcome};
use raftkv_kv::{LeaseEnds, View};

use crate::control_flow::route::{ReadRoute, Route};
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;
use crate::time::keep_alives::KeepAlives;

/// The sources for reads of the time that a key or a lease has left.
pub struct ReadClock<'a> {
    pub now: Moment,
    pub time: &'a mut ClusterTime,
    pub keep_alives: &'a KeepAlives,
}

impl ReadClock<'_> {
    /// The cluster time, and the ends of the leases. The time of the last tick would report more time than is left.
    fn sample(&mut self) -> (u64, impl LeaseEnds) {
        let now_ms = self.time.advance(self.now);
        (now_ms, self.keep_alives.ends_at(now_ms))
    }

    /// `logged` finds the time left by the log alone, at the given cluster time.
    fn time_left(&mut self, view: View<'_>, logged: impl FnOnce(u64) -> Option<TimeLeft>) -> ReplyResult {
        let (now_ms, ends) = self.sample();
        let left = logged(now_ms).map(|logged| view.time_left_by(&ends, logged, now_ms));
        Ok(Outcome::TimeLeft { revision: view.revision(), left })
    }
}

/// Answers a confirmed read. `None`: the reply needs more than the state and the cluster time.
pub(super) fn read(
    state: &StateMachine,
    clock: &mut ReadClock<'_>,
    permit: &Permit<'_, Request>,
    leader: Option<Leader>,
) -> Option<Reply> {
    let Route::Read(route) = Route::from_request(permit.read()) else { return None };
    let view = permit.view();
    let result = match route {
        ReadRoute::Keys | ReadRoute::Changes => return Some(raftkv_interthread::reads::reply(permit, leader)),
        ReadRoute::KeyTimeLeft(key) => clock.time_left(view, |now_ms| view.key_time_left(key, now_ms)),
        ReadRoute::LeaseTimeLeft(lease) => clock.time_left(view, |now_ms| view.lease_time_left(lease, now_ms)),
        ReadRoute::Routine(routine) => routine_outcome(match routine.root() {
            Instruction::Survey(prefix) => Ok(survey(state, view, prefix)),
            _ => {
                let (now_ms, ends) = clock.sample();
                view.read_routine_by(&ends, routine, now_ms, permit.listed_owner())
            }
        }),
        // The watch engine takes this reply as the confirmation, and then serves the call.
        ReadRoute::WatchSet => Ok(Outcome::WatchSet { revision: view.revision(), page: Box::default() }),
    };
    Some(Reply { result, leader })
}

/// Answers the survey of the busiest prefixes. It needs this node's samples of reads, which are no part of the store.
fn survey(state: &StateMachine, view: View<'_>, prefix: &[u8]) -> RoutineResult {
    let reads = state.shared().read_samples.look();
    let survey = view.survey(prefix, reads.iter().map(Vec::as_slice));
    view.routine_result(view.revision(), InstructionResult::Survey(Box::new(survey)))
}
