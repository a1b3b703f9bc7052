//! Lets the variants of a measurement take turns, so that a drift of the machine affects all of them.
//!
//! The host of a virtual machine may take the processor away, which Linux counts as steal time. A round with too much steal
//! time in any turn is repeated for all variants. This module can't look into the results, so they never decide a repetition.

use std::cell::Cell;
use std::io;

use crate::machine::{self, Usage};

/// After this many disturbed attempts at one round, the machine is unfit for a measurement.
const ATTEMPTS_MAX: u32 = 10;

pub struct Turns {
    rounds: u32,
    steal_percent_max: u8,
    read_usage: fn() -> Option<Usage>,
    /// The attempts at a round that were kept, and those that were discarded.
    kept: Cell<u32>,
    repeated: Cell<u32>,
}

/// The turn of one variant.
pub struct Turn {
    /// The first round is 0.
    pub round: u32,
    read_usage: fn() -> Option<Usage>,
    begin: Option<Usage>,
}

impl Turn {
    /// Counts the steal time only from now on. A calm start of the servers would otherwise hide a disturbed load.
    pub fn end_preparation(&mut self) {
        self.begin = (self.read_usage)();
    }

    /// The steal time as a share of the time of all cores. It is 0 on a system that reports none.
    fn steal_percent(self) -> f64 {
        let Some((begin, end)) = self.begin.zip((self.read_usage)()) else { return 0.0 };
        100.0 * (end.steal_us - begin.steal_us) / (end.total_us - begin.total_us).max(1.0)
    }
}

impl Turns {
    pub fn new(rounds: u32, steal_percent_max: u8) -> Turns {
        Turns { rounds, steal_percent_max, read_usage: machine::usage, kept: Cell::new(0), repeated: Cell::new(0) }
    }

    /// Returns the results of all rounds for each variant. `name` appears in the progress and in errors.
    pub fn measure<V, T>(
        &self,
        name: &str,
        variants: &mut [V],
        mut take_turn: impl FnMut(&mut V, &mut Turn) -> io::Result<T>,
    ) -> io::Result<Vec<Vec<T>>> {
        let mut results: Vec<Vec<T>> = variants.iter().map(|_| Vec::new()).collect();
        for round in 0..self.rounds {
            eprintln!("{name}: round {} of {}", round + 1, self.rounds);
            let measured = self.measure_round(round, variants, &mut take_turn);
            for (at, result) in measured.map_err(|error| io::Error::other(format!("{name}: {error}")))? {
                results[at].push(result);
            }
        }
        Ok(results)
    }

    /// Like [`Turns::measure`], for a single variant.
    pub fn measure_alone<T>(
        &self,
        name: &str,
        mut take_turn: impl FnMut(&mut Turn) -> io::Result<T>,
    ) -> io::Result<Vec<T>> {
        Ok(self.measure(name, &mut [()], |(), turn| take_turn(turn))?.remove(0))
    }

    /// Returns each result with the position of its variant.
    fn measure_round<V, T>(
        &self,
        round: u32,
        variants: &mut [V],
        take_turn: &mut impl FnMut(&mut V, &mut Turn) -> io::Result<T>,
    ) -> io::Result<Vec<(usize, T)>> {
        let limit = self.steal_percent_max;
        let mut order = Vec::from_iter(0..variants.len());
        // The disk may still work for the last turn, so no variant always follows the same one.
        if round % 2 == 1 {
            order.reverse();
        }
        'attempts: for _ in 0..ATTEMPTS_MAX {
            let mut results = Vec::new();
            for &at in &order {
                let mut turn = Turn { round, read_usage: self.read_usage, begin: (self.read_usage)() };
                let result = take_turn(&mut variants[at], &mut turn);
                let steal_percent = turn.steal_percent();
                eprintln!("    steal time: {steal_percent:.1} %");
                if steal_percent > f64::from(limit) {
                    eprintln!("  the steal time is above {limit} %, so the round is discarded");
                    self.repeated.update(|count| count + 1);
                    continue 'attempts;
                }
                // A disturbance can also cause a timeout, so only the error of a calm turn counts.
                results.push((at, result?));
            }
            self.kept.update(|count| count + 1);
            return Ok(results);
        }
        Err(io::Error::other(format!(
            "the host took more than {limit} % of the processor time in {ATTEMPTS_MAX} attempts at one round; \
             measure later, or raise --steal-percent"
        )))
    }

    /// The sentences below the tables. They are empty if no round has run.
    pub fn summary(&self) -> String {
        let (rounds, kept, repeated, limit) =
            (self.rounds, self.kept.get(), self.repeated.get(), self.steal_percent_max);
        if kept == 0 {
            return String::new();
        }
        format!(
            "Rounds: {rounds} for each figure, {kept} in all. Repeated for a steal time above {limit} %: {repeated}."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local!(static USAGE: Cell<Usage> = Cell::default());

    fn turns(rounds: u32) -> Turns {
        Turns { read_usage: || Some(USAGE.get()), ..Turns::new(rounds, 2) }
    }

    fn pass_time(total_us: f64, steal_us: f64) {
        let usage = USAGE.get();
        USAGE.set(Usage { total_us: usage.total_us + total_us, steal_us: usage.steal_us + steal_us, ..usage });
    }

    #[test]
    fn one_disturbed_turn_repeats_the_round_for_all_variants() {
        let turns = turns(2);
        let mut order = String::new();
        let results = turns.measure("load", &mut ['a', 'b', 'c'], |variant, _| {
            order.push(*variant);
            pass_time(100.0, if order == "ab" { 3.0 } else { 2.0 });
            if order == "ab" { Err(io::Error::other("timeout")) } else { Ok(order.len()) }
        });
        assert_eq!(order, "ababccba");
        assert_eq!(results.unwrap(), [[3, 8], [4, 7], [5, 6]]);
        assert!(turns.summary().ends_with("2 in all. Repeated for a steal time above 2 %: 1."), "{}", turns.summary());
    }

    #[test]
    fn a_lasting_disturbance_fails_the_run_even_after_a_calm_preparation() {
        let result = turns(1).measure_alone("load", |turn| {
            pass_time(10_000.0, 0.0);
            turn.end_preparation();
            pass_time(100.0, 3.0);
            Ok(())
        });
        assert!(result.unwrap_err().to_string().contains("--steal-percent"));
    }
}
