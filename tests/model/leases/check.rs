//! Presents a scenario to `stateright`.

use stateright::{Model, Path};

use super::properties::{INVARIANTS, Property};
use super::scenario::Scenario;
use super::state::State;
use super::step::Step;
use crate::search::Search;

impl Model for Scenario {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::at_grant(self)]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.list_steps(state, steps);
    }

    /// Many steps change nothing. The search is faster without them.
    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        self.take_step(&mut next, step);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property> {
        INVARIANTS.iter().chain(&self.reaches).cloned().collect()
    }
}

impl Search for Scenario {
    fn describe(&self, path: Path<State, Step>) -> String {
        let last = path.last_state().clone();
        format!("{:?}\n{last:?}", path.into_actions())
    }
}

impl Scenario {
    /// Visits all states, and prints their number.
    ///
    /// # Panics
    /// If a state violates an invariant, or if no state has one of the situations in [`Scenario::reaches`].
    pub fn assert_invariants(self) {
        self.prove(&INVARIANTS);
    }

    /// Searches for a state that violates `invariant`, and prints the steps that lead there.
    ///
    /// # Panics
    /// If the invariant holds in all states.
    pub fn assert_violates(self, invariant: Property) {
        self.refute(invariant);
    }
}
