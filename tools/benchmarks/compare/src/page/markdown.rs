//! Replaces the marked regions of a page, and selects rows from the tables of a measurement. Touches no file.
//!
//! A region lies between the lines `<!-- begin NAME -->` and `<!-- end NAME -->`.

use std::io;
use std::ops::Range;

fn bounds(page: &str, name: &str) -> io::Result<Range<usize>> {
    let (begin, end) = (format!("<!-- begin {name} -->"), format!("<!-- end {name} -->"));
    let is_unique = page.matches(&begin).count() == 1 && page.matches(&end).count() == 1;
    match (page.find(&begin), page.find(&end)) {
        (Some(first), Some(last)) if is_unique && first < last => Ok(first + begin.len()..last),
        _ => Err(io::Error::other(format!("the page needs one `{begin}`, and one `{end}` after it"))),
    }
}

pub fn region<'a>(page: &'a str, name: &str) -> io::Result<&'a str> {
    Ok(page[bounds(page, name)?].trim())
}

pub fn replace_region(page: &str, name: &str, content: &str) -> io::Result<String> {
    let Range { start, end } = bounds(page, name)?;
    Ok(format!("{}\n\n{}\n\n{}", &page[..start], content.trim(), &page[end..]))
}

/// The text below the heading `### title`, up to the next heading.
pub fn below<'a>(report: &'a str, title: &str) -> io::Result<&'a str> {
    let heading = format!("### {title}\n");
    let (_, rest) = report.split_once(&heading).ok_or_else(|| io::Error::other(format!("no table {title:?}")))?;
    Ok(rest.split_once("\n### ").map_or(rest, |(text, _)| text))
}

/// The `columns` of each table row that begins with the cell or cells `name`. A missing row or figure is an error.
pub fn select(report: &str, name: &str, columns: &[usize]) -> io::Result<Vec<String>> {
    let selected = select_with_gaps(report, name, columns)?;
    if selected.iter().flat_map(|row| row.split(" | ")).any(|cell| ["", "-"].contains(&cell)) {
        return Err(io::Error::other(format!("a figure is missing in the row {name:?}")));
    }
    Ok(selected)
}

/// Like [`select`], but a cell may lack its figure.
pub fn select_with_gaps(report: &str, name: &str, columns: &[usize]) -> io::Result<Vec<String>> {
    let start = format!("| {name} |");
    let mut selected = Vec::new();
    for row in report.lines().filter(|line| line.starts_with(&start)) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let cells: Option<Vec<&str>> = columns.iter().map(|at| cells.get(*at).copied()).collect();
        selected.push(cells.ok_or_else(|| io::Error::other(format!("a column is missing in {row}")))?.join(" | "));
    }
    if selected.is_empty() { Err(io::Error::other(format!("no row {name:?}"))) } else { Ok(selected) }
}

/// The `columns` of the first row `name`, after the new first cell `label`.
pub fn relabel(report: &str, name: &str, label: &str, columns: &[usize]) -> io::Result<String> {
    Ok(format!("{label} | {}", select(report, name, columns)?[0]))
}

/// `header` and `rows` have bars only between their cells.
pub fn table(header: &str, rows: &[String]) -> String {
    let rows: String = rows.iter().map(|row| format!("| {row} |\n")).collect();
    format!("| {header} |\n|{}\n{rows}", "---|".repeat(header.split('|').count()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "before\n<!-- begin a -->\nold\n<!-- end a -->\n<!-- begin ab -->\nkept\n<!-- end ab -->\n";
    const REPORT: &str = "### one\n\n| 1 | a | b |\n| 100 | c | - |\n| 1 | e | f |\n\n### one more\n\n| 1 | g | h |\n";

    #[test]
    fn a_replacement_changes_only_its_region() {
        let page = replace_region(PAGE, "a", "new\n").unwrap();
        assert_eq!(page, PAGE.replace("old", "\nnew\n"));
        assert_eq!(replace_region(&page, "a", "new").unwrap(), page);
        assert_eq!(region(&page, "ab").unwrap(), "kept");
    }

    #[test]
    fn missing_repeated_and_swapped_markers_are_refused() {
        for page in ["", "<!-- begin a -->", "<!-- end a --><!-- begin a -->", &PAGE.repeat(2)] {
            assert!(replace_region(page, "a", "new").is_err(), "{page}");
        }
    }

    #[test]
    fn rows_are_selected_by_their_heading_and_their_whole_name() {
        assert_eq!(select(below(REPORT, "one").unwrap(), "1", &[2, 1]).unwrap(), ["b | a", "f | e"]);
        assert_eq!(select(REPORT, "1 | e", &[2]).unwrap(), ["f"]);
        assert_eq!(select_with_gaps(REPORT, "100", &[1, 2]).unwrap(), ["c | -"]);
        let row = relabel(below(REPORT, "one more").unwrap(), "1", "x", &[2]).unwrap();
        assert_eq!(table("name | value", &[row]), "| name | value |\n|---|---|\n| x | h |\n");
    }

    #[test]
    fn a_missing_table_row_or_figure_is_an_error() {
        assert!(below(REPORT, "two").is_err());
        for (name, column) in [("10", 1), ("100", 2), ("1", 3)] {
            assert!(select(REPORT, name, &[column]).is_err(), "{name}");
        }
    }
}
