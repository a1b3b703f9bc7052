//! The recorded counts, which are a table in a Markdown page. Pure.

use crate::loads::Load;

/// A count may exceed its record by this share.
pub const RISE_PERCENT_MAX: u64 = 3;

const HEAD: &str = "| request | instructions |\n|---|---|\n";

/// The count that `page` records for the load.
pub fn recorded(page: &str, load: &Load) -> Option<u64> {
    let row = page.lines().find_map(|line| line.strip_prefix("| ")?.strip_prefix(load.name)?.strip_prefix(" | "))?;
    row.split(' ').next()?.replace(',', "").parse().ok()
}

pub fn has_risen(count: u64, recorded: u64) -> bool {
    count * 100 > recorded * (100 + RISE_PERCENT_MAX)
}

/// `page` with a new table. `None`: the page has no table.
pub fn with_counts(page: &str, counts: &[(&Load, u64)]) -> Option<String> {
    let (before, rest) = page.split_once(HEAD)?;
    let after: String = rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
    let row = |(load, count): &(&Load, u64)| format!("| {} | {} |\n", load.name, grouped(*count));
    Some(format!("{before}{HEAD}{}{after}", counts.iter().map(row).collect::<String>()))
}

/// The number with a comma before each group of three digits.
pub fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loads::ALL;

    const PAGE: &str = include_str!("../../../../bench/instructions.md");

    #[test]
    fn the_page_records_every_load() {
        let counts: Vec<_> = ALL.iter().map(|load| (load, recorded(PAGE, load).expect(load.name))).collect();
        assert_eq!(with_counts(PAGE, &counts).as_deref(), Some(PAGE));
    }

    #[test]
    fn new_counts_read_back_although_some_names_begin_with_others() {
        let counts: Vec<_> = ALL.iter().zip((0..).map(|row| 5 + row * 100_007)).collect();
        let page = with_counts(PAGE, &counts).unwrap();
        for (load, count) in counts {
            assert_eq!(recorded(&page, load), Some(count), "{}", load.name);
        }
    }

    #[test]
    fn only_a_rise_of_more_than_three_percent_counts() {
        assert_eq!([500, 1030, 1031].map(|count| has_risen(count, 1000)), [false, false, true]);
    }
}
