//! Runs `stateright` on a scenario of either model, and judges the result.

use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model, Path, Property};

/// A search fails after this many steps. A mistake in a model could otherwise fill the memory.
const STEPS_MAX: usize = 50_000_000;

/// Tests reach these methods through functions without type parameters, so the search is compiled with the optimised library.
pub(crate) trait Search:
    Model<State: Clone + Hash + PartialEq + Send + Sync, Action: Clone + PartialEq> + Send + Sync + 'static
{
    /// The steps of a counterexample, and its last state.
    fn describe(&self, path: Path<Self::State, Self::Action>) -> String;

    /// Visits all states, and prints their number. Panics if a state violates one of `invariants`, or if no state has one of
    /// the scenario's situations.
    fn prove(self, invariants: &[Property<Self>]) {
        let checker = search(self, invariants);
        for invariant in invariants {
            if let Some(path) = checker.discovery(invariant.name) {
                panic!("violated: {}\n{}", invariant.name, checker.model().describe(path));
            }
        }
        let properties = checker.model().properties();
        for situation in properties.iter().filter(|property| property.expectation == Expectation::Sometimes) {
            assert!(checker.discovery(situation.name).is_some(), "never reached: {}", situation.name);
        }
        println!("{} states, {} steps", checker.unique_state_count(), checker.state_count());
    }

    /// Prints the steps to a state that violates `invariant`. Panics if it holds in all states.
    fn refute(self, invariant: Property<Self>) {
        let checker = search(self, std::slice::from_ref(&invariant));
        let Some(path) = checker.discovery(invariant.name) else {
            panic!("holds in all {} states: {}", checker.unique_state_count(), invariant.name);
        };
        println!("violated: {}\n{}", invariant.name, checker.model().describe(path));
    }
}

/// Visits states until one violates any of `invariants`.
fn search<M: Search>(scenario: M, invariants: &[Property<M>]) -> impl Checker<M> + use<M> {
    let names = invariants.iter().map(|invariant| invariant.name).collect();
    let builder = scenario.checker().target_state_count(STEPS_MAX).finish_when(HasDiscoveries::AnyOf(names));
    let checker = builder.spawn_bfs().join();
    assert!(checker.state_count() < STEPS_MAX, "the scenario needs more than {STEPS_MAX} steps");
    checker
}
