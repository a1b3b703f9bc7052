//! Measures two variants in turns, so that a disturbance of the machine affects both.

use std::io;

use crate::table::Spread;

/// The figures of the variants 0 and 1.
pub struct Turns {
    figures: [Spread; 2],
    /// Variant 1 divided by variant 0, round by round.
    ratio: Spread,
}

impl Turns {
    /// Measures the variants in turns.
    pub fn measure(name: &str, rounds: u32, measure: impl Fn(usize) -> io::Result<f64>) -> io::Result<Turns> {
        eprintln!("{name}");
        let mut figures = [Vec::new(), Vec::new()];
        for variant in (0..rounds as usize).flat_map(|round| [round % 2, 1 - round % 2]) {
            figures[variant].push(measure(variant)?);
        }
        let spread = |values| Spread::of(values).expect("at least one round has run");
        let ratio = spread(figures[0].iter().zip(&figures[1]).map(|(without, with)| with / without).collect());
        Ok(Turns { figures: figures.map(spread), ratio })
    }

    pub fn cells(&self) -> String {
        let [without, with] = self.figures.map(Spread::text);
        format!("{without} | {with} | {}", self.ratio.ratio_text())
    }
}

/// Measures the variants 0 and 1 in turns, and returns their row of a table.
pub fn row(name: &str, rounds: u32, measure: impl Fn(usize) -> io::Result<f64>) -> io::Result<String> {
    Ok(format!("| {name} | {} |\n", Turns::measure(name, rounds, measure)?.cells()))
}
