//! Moves a new store to revision 1 before a client of etcd asks for that, so that all protocols and metrics agree. Pure.

use std::sync::Arc;

use raftkv_api::{CommandKind, Instruction, Routine};
use raftkv_base::{Revision, Term};

use crate::context::TurnContext;
use crate::effects::Effects;

#[derive(Debug, Default)]
pub struct FirstRevision {
    proposed_in: Term,
}

impl FirstRevision {
    /// Runs with every tick. The entry does not wait for the commit of the feature level, so it comes before the node is ready.
    pub fn maybe_propose(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        let (term, _) = turn.cluster.raft().term_and_leader();
        if turn.state.revision() > Revision::ZERO || self.proposed_in == term {
            return;
        }
        if !turn.state.has_applied_own_entry(&turn.cluster) {
            return;
        }
        let routine = Arc::new(Routine::new(Instruction::BeginRevisions));
        if turn.propose_with_timestamp(CommandKind::Routine(routine), effects).is_ok() {
            self.proposed_in = term;
        }
    }
}
