//! The context that the components share during a turn. Consensus thread; pure.

use raftkv_base::Moment;
use raftkv_raft::Input;

use crate::cluster::ClusterState;
use crate::effects::Effects;
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;

/// The time of the present turn, and the state that nearly all components need. The replica keeps it from turn to turn.
///
/// The arguments of a function show what the function may do:
///
/// | argument | the function may |
/// |---|---|
/// | `&TurnContext` | read Raft, the applied state and the times |
/// | `&mut TurnContext` | also step Raft, propose entries, and advance the cluster time |
/// | `&mut Effects` | send replies, messages and jobs |
///
/// The effects are no part of the context, so that a component can answer its clients without write access to Raft.
///
/// Both references reach the locks of [`StateMachine::shared`]. Components take those locks to publish their status and to manage
/// the store's memory, but never to change a key.
pub struct TurnContext {
    /// The monotonic time. It stands still from one [`crate::Replica::begin_turn`] to the next.
    pub now: Moment,
    pub cluster: ClusterState,
    /// Only `control_flow` applies entries to this state.
    pub state: StateMachine,
    pub time: ClusterTime,
    #[cfg(any(test, feature = "mutants"))]
    pub ledger: crate::ledger::RequestLedger,
}

impl TurnContext {
    #[inline]
    pub fn step_raft(&mut self, input: Input, effects: &mut Effects) {
        self.cluster.raft_mut().step(self.now, input, &mut effects.raft);
    }

    /// Advances the cluster time to this turn, and returns it in milliseconds.
    pub fn advance_time(&mut self) -> u64 {
        self.time.advance(self.now)
    }
}
