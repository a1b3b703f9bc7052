//! Moves a new store to revision 1 before a client of etcd asks for that, so that all protocols and metrics agree. Pure.

use std::sync::Arc;

use raftkv_api::{CommandKind, Instruction, Routine};
use raftkv_base::limits::ETCD_LEVEL;
use raftkv_base::{Moment, Revision, Term};

use crate::cluster::ClusterState;
use crate::cluster::levels::level_in_log;
use crate::effects::Effects;
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;

#[derive(Debug, Default)]
pub struct FirstRevision {
    proposed_in: Term,
}

impl FirstRevision {
    /// Runs with every tick. The entry does not wait for the commit of the feature level, so it comes before the node is ready.
    pub fn maybe_propose(
        &mut self,
        cluster: &mut ClusterState,
        state: &StateMachine,
        time: &mut ClusterTime,
        now: Moment,
        effects: &mut Effects,
    ) {
        let (term, _) = cluster.raft().term_and_leader();
        if state.revision() > Revision::ZERO || self.proposed_in == term {
            return;
        }
        if !state.has_applied_own_entry(cluster) || level_in_log(cluster) < ETCD_LEVEL {
            return;
        }
        let routine = Arc::new(Routine::new(Instruction::BeginRevisions));
        if time.propose_with_timestamp(cluster, state, now, CommandKind::Routine(routine), effects).is_ok() {
            self.proposed_in = term;
        }
    }
}
