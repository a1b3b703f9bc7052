//! Turns the figures of all rounds into medians and ranges, and these into tables in Markdown.

use serde_json::Value;

/// The range and the median of one figure over all rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub low: f64,
    pub median: f64,
    pub high: f64,
}

impl Spread {
    /// `None`: there are no values.
    pub fn from_values(mut values: Vec<f64>) -> Option<Spread> {
        values.sort_by(f64::total_cmp);
        let (low, high) = (*values.first()?, *values.last()?);
        let middle = values.len() / 2;
        let median = match values.len() % 2 {
            1 => values[middle],
            _ => (values[middle - 1] + values[middle]) / 2.0,
        };
        Some(Spread { low, median, high })
    }

    /// Numbers with separated thousands and without fractions.
    pub fn text(self) -> String {
        self.text_with(number)
    }

    pub fn text_with(self, number: fn(f64) -> String) -> String {
        let (low, median, high) = (number(self.low), number(self.median), number(self.high));
        if low == high { median } else { format!("{median} ({low}-{high})") }
    }
}

pub fn number(value: f64) -> String {
    let digits = format!("{value:.0}");
    let groups: Vec<&str> =
        digits.as_bytes().rchunks(3).rev().filter_map(|group| std::str::from_utf8(group).ok()).collect();
    groups.join(",")
}

/// The figure that the JSON `pointer` finds in each round.
pub fn spread(rounds: &[Value], pointer: &str) -> Option<Spread> {
    Spread::from_values(rounds.iter().filter_map(|round| round.pointer(pointer)?.as_f64()).collect())
}

/// The median and the range of a figure, or a dash if no round has the figure.
pub fn cell(rounds: &[Value], pointer: &str) -> String {
    spread(rounds, pointer).map_or("-".to_string(), |spread| spread.text_with(rounded))
}

/// Small numbers keep a part of their fraction.
pub fn rounded(value: f64) -> String {
    if value >= 100.0 || value.fract() == 0.0 {
        number(value)
    } else if value >= 10.0 {
        format!("{value:.1}")
    } else if value >= 0.1 {
        format!("{value:.2}")
    } else {
        format!("{value:.3}")
    }
}

/// The median and the range of plain numbers, or a dash without any number.
pub fn cell_of(values: impl IntoIterator<Item = f64>) -> String {
    Spread::from_values(values.into_iter().collect()).map_or("-".to_string(), Spread::text)
}

/// A row for [`table`].
pub fn row(label: &str, cells: impl IntoIterator<Item = String>) -> String {
    format!("{label} | {}", Vec::from_iter(cells).join(" | "))
}

/// `header` and `rows` have bars only between their cells.
pub fn table(header: &str, rows: &[String]) -> String {
    let rows: String = rows.iter().map(|row| format!("| {row} |\n")).collect();
    format!("| {header} |\n|{}\n{rows}", "---|".repeat(header.split('|').count()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_median_of_an_even_count_lies_between_the_middle_two() {
        assert_eq!(Spread::from_values(vec![4.0, 1.0, 3.0, 2.0]), Some(Spread { low: 1.0, median: 2.5, high: 4.0 }));
        assert_eq!(Spread::from_values(vec![7.0]), Some(Spread { low: 7.0, median: 7.0, high: 7.0 }));
        assert_eq!(Spread::from_values(Vec::new()), None);
    }

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!([0.4, 999.6, 1_234_567.0].map(number), ["0", "1,000", "1,234,567"]);
    }

    #[test]
    fn a_cell_shows_an_election_of_any_round_and_no_missing_figure() {
        let rounds = [0, 1, 0].map(|elections| json!({"elections": elections, "ratio": 0.256, "changes_s": []}));
        assert_eq!(
            ["/elections", "/ratio", "/changes_s/0"].map(|pointer| cell(&rounds, pointer)),
            ["0 (0-1)", "0.26", "-"]
        );
    }
}
