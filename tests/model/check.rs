//! Runs `stateright` on a scenario, and judges the result.

use stateright::{Checker, HasDiscoveries, Model, Path};

use crate::members::Set;
use crate::properties::{INVARIANTS, Property};
use crate::scenario::Scenario;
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
        let checker = self.search(invariants);
        for invariant in invariants {
            if let Some(path) = checker.discovery(invariant.name) {
                panic!("{}", checker.model().describe(invariant, path));
            }
        }
        for situation in &checker.model().reaches {
            assert!(checker.discovery(situation.name).is_some(), "never reached: {}", situation.name);
        }
        println!("{} states", checker.unique_state_count());
    }

    /// Searches for a state that violates `invariant`, and prints the steps that lead there.
    ///
    /// # Panics
    /// If the invariant holds in all states.
    pub fn assert_violates(self, invariant: Property) {
        let checker = self.search(std::slice::from_ref(&invariant));
        let Some(path) = checker.discovery(invariant.name) else {
            panic!("holds in all {} states: {}", checker.unique_state_count(), invariant.name);
        };
        println!("{}", checker.model().describe(&invariant, path));
    }

    /// Visits states until one violates any of `invariants`.
    fn search(self, invariants: &[Property]) -> impl Checker<Scenario> + use<> {
        let names = invariants.iter().map(|invariant| invariant.name).collect();
        self.checker().finish_when(HasDiscoveries::AnyOf(names)).spawn_bfs().join()
    }

    fn describe(&self, violated: &Property, path: Path<State, Step>) -> String {
        let last = path.last_state().clone();
        let first_leader = path.clone().into_states()[0].leader.expect("each run begins with a leader");
        format!(
            "violated: {}\n{first_leader:?} leads, then {:?}\n{last:?}can win the next term: {:?}",
            violated.name,
            path.into_actions(),
            self.winners(&last)
        )
    }
}
