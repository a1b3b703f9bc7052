//! Presents a scenario to `stateright`.

use stateright::{Model, Path};

use crate::members::Set;
use crate::properties::{INVARIANTS, Property};
use crate::scenario::Scenario;
use crate::search::Search;
use crate::state::State;
use crate::step::Step;

impl Model for Scenario {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        Set::first(self.voters).iter().map(|leader| State::formed(self, leader)).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.list_steps(state, steps);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        self.take_step(&mut next, step);
        Some(next)
    }

    fn properties(&self) -> Vec<Property> {
        INVARIANTS.iter().chain(&self.reaches).cloned().collect()
    }
}

impl Scenario {
    /// Visits all states, and prints their number.
    ///
    /// # Panics
    /// If a state violates an invariant, or if no state has one of the situations in [`Scenario::reaches`].
    pub fn assert_invariants(self) {
        self.assert_only(&INVARIANTS);
    }

    /// Like [`Scenario::assert_invariants`], but passes over violations of the other invariants.
    pub fn assert_only(self, invariants: &[Property]) {
        self.prove(invariants);
    }

    /// Searches for a state that violates `invariant`, and prints the steps that lead there.
    ///
    /// # Panics
    /// If the invariant holds in all states.
    pub fn assert_violates(self, invariant: Property) {
        self.refute(invariant);
    }
}

impl Search for Scenario {
    fn describe(&self, path: Path<State, Step>) -> String {
        let last = path.last_state().clone();
        let first_leader = path.clone().into_states()[0].leader.expect("each run begins with a leader");
        format!(
            "{first_leader:?} leads, then {:?}\n{last:?}can win the next term: {:?}",
            path.into_actions(),
            self.winners(&last)
        )
    }
}
