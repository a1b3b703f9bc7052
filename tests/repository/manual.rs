//! The tables of the README and the manual agree with the code.

use raftkv::api::release::RELEASES;
use raftkv::api::{Applied, ErrorCode};

const README: &str = include_str!("../../README.md");
const MESSAGES: &str = include_str!("../../src/manual/messages.md");
const FORMATS: &str = include_str!("../../src/manual/formats.md");

/// The cells of the first table under `heading`, without the table's head.
pub fn rows(page: &'static str, heading: &str) -> Vec<Vec<&'static str>> {
    let (_, section) = page.split_once(&format!("# {heading}\n")).expect("the page has the heading");
    let section = section.split("\n## ").next().unwrap_or_default();
    let lines = section.lines().filter(|line| line.starts_with('|')).skip(2);
    lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

#[test]
fn the_table_of_error_codes_is_the_codes() {
    let rows = rows(MESSAGES, "Error codes");
    assert_eq!(rows.len(), ErrorCode::ALL.len());
    for (row, code) in rows.iter().zip(ErrorCode::ALL) {
        assert_eq!(row[0], format!("`{code}`"));
        assert_eq!(row[1], (*code as u32).to_string(), "{code}");
        assert_eq!(row[2].starts_with("no"), code.applied() == Applied::No, "{code}: {}", row[2]);
        assert_eq!(row[3].starts_with("yes"), code.worth_a_retry(), "{code}: {}", row[3]);
    }
}

/// A release that the code lacks could not be named in a hold.
#[test]
fn each_version_in_the_table_of_formats_has_its_feature_level_in_the_code() {
    let mut documented: Vec<(&str, u32)> = Vec::new();
    for row in rows(FORMATS, "Versions and data formats") {
        documented.extend(row[0].split_whitespace().next().map(|version| (version, 0)));
        if let Some(level) = row[2].split_whitespace().next_back() {
            documented.last_mut().expect("the first row names a version").1 = level.parse().expect("it is a level");
        }
    }
    let in_code = RELEASES.map(|(release, level)| format!("{release} {level}"));
    assert_eq!(Vec::from_iter(documented.iter().map(|(version, level)| format!("{version} {level}"))), in_code);
}

#[test]
fn the_readme_lists_each_page_in_its_group() {
    let rows = rows(README, "Manual");
    assert_eq!(rows.len(), raftkv::manual::GROUPS.len());
    for (row, group) in rows.iter().zip(raftkv::manual::GROUPS) {
        assert_eq!(row[0], group.name);
        for page in group.pages {
            assert!(row.concat().contains(&format!("(src/manual/{}.md)", page.name)), "{}", page.name);
        }
    }
}

#[test]
fn each_file_of_the_manual_is_a_page() {
    let files = std::fs::read_dir("src/manual").expect("the folder is there").map(|file| file.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|ending| ending == "md")).count();
    assert_eq!(files, raftkv::manual::CURRENT_PAGES.len(), "a file of src/manual is not in CURRENT_PAGES");
}

#[test]
fn a_program_finds_a_page_by_its_former_name() {
    let text_of = |name: &str| raftkv::manual::PAGES.iter().find(|page| page.name == name).expect(name).text;
    assert_eq!(text_of("tls"), text_of("security"));
    assert_eq!(text_of("live-page"), text_of("monitoring"));
}

#[test]
fn each_alert_has_a_row_on_the_page_on_call() {
    let rules = include_str!("../../tools/monitoring/alerts.yml").lines();
    let alerts = Vec::from_iter(rules.filter_map(|line| line.trim().strip_prefix("- alert: ")));
    let rows = rows(include_str!("../../src/manual/on-call.md"), "From symptom to procedure");
    let listed = rows.iter().map(|row| row[0].trim_matches('`')).filter(|cell| cell.starts_with("Raftkv"));
    assert_eq!(Vec::from_iter(listed), alerts);
}
