//! Checks that the table in `MUTANTS.md` is complete and matches the source: all known bugs, all guards, and existing
//! tests. `tools/mutants` checks that these tests really notice the missing guards.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use raftkv::guard;

const TABLE: &str = include_str!("../MUTANTS.md");

struct Row {
    line: &'static str,
    guard: &'static str,
    caught_by: &'static str,
    seeds: [&'static str; 2],
}

fn rows() -> Vec<Row> {
    let lines = TABLE.lines().filter(|line| line.starts_with('|')).skip(2);
    let row = |text: &'static str| {
        let cells: Vec<&str> = text.trim_matches('|').split('|').map(str::trim).collect();
        let [line, _, guard, caught_by, with, without] = cells[..] else { panic!("six cells: {text}") };
        Row { line, guard: guard.trim_matches('`'), caught_by: caught_by.trim_matches('`'), seeds: [with, without] }
    };
    lines.map(row).collect()
}

/// The numbers of the bugs that the table covers: 1 to 70, with 39a to 39d.
fn list() -> Vec<String> {
    let with_letters = |number: u32| match number {
        39 => ["", "a", "b", "c", "d"].map(|letter| format!("39{letter}")).to_vec(),
        number => vec![number.to_string()],
    };
    (1..=78).flat_map(with_letters).collect()
}

#[test]
fn every_line_of_the_list_has_its_rows_in_order() {
    let mut lines: Vec<&str> = rows().iter().map(|row| row.line).collect();
    lines.dedup();
    assert_eq!(lines, list());
}

#[test]
fn every_guard_has_a_row_and_every_row_its_guard() {
    let named: BTreeSet<String> =
        rows().iter().map(|row| row.guard.to_string()).filter(|name| !name.is_empty()).collect();
    let there: BTreeSet<String> = guard::ALL.iter().map(|guard| format!("{guard:?}")).collect();
    assert_eq!(named, there);
    assert!(there.len() >= 35, "{}", there.len());
}

#[test]
fn a_row_without_a_guard_says_why() {
    for row in rows().iter().filter(|row| row.guard.is_empty()) {
        assert!(row.caught_by.starts_with("cannot be taken away: "), "line {}: {:?}", row.line, row.caught_by);
    }
}

#[test]
fn what_the_simulator_catches_has_its_figures_and_what_a_test_catches_needs_none() {
    for Row { guard, caught_by, seeds, .. } in rows().iter().filter(|row| !row.guard.is_empty()) {
        let is_figure = |cell: &&str| cell.split(' ').next().is_some_and(|median| median.parse::<u32>().is_ok());
        let simulated = *caught_by == "tools/sim";
        assert!(
            seeds.iter().all(|cell| if simulated { is_figure(cell) } else { cell.is_empty() }),
            "{guard}: {seeds:?}"
        );
    }
}

#[test]
fn every_test_that_is_named_exists() {
    for Row { guard, caught_by, .. } in rows().iter().filter(|row| !row.guard.is_empty()) {
        let words: Vec<&str> = caught_by.split(' ').collect();
        let (folder, name) = match words[..] {
            ["tools/sim"] => continue,
            ["--lib", name] => ("src".to_string(), name),
            ["--test", "raft_scenarios", name] if !name.contains("::") => {
                assert!(Path::new("tests/scenarios/raft").join(format!("{name}.txt")).exists(), "{guard}: {name}");
                continue;
            }
            ["--test", target, name] => (format!("tests/{target}"), name),
            _ => panic!("{guard}: who is {caught_by:?}?"),
        };
        let function = format!("fn {}()", name.rsplit("::").next().unwrap());
        assert!(sources(&folder).any(|source| source.contains(&function)), "{guard}: no {function} in {folder}");
    }
}

/// The sources of a test: the file `of`.rs, and all files in the folder `of`. The tests of `raft_scenarios` are in
/// `raft`.
fn sources(of: &str) -> impl Iterator<Item = String> {
    let of = of.replace("raft_scenarios", "raft");
    let (mut folders, mut files) = (vec![PathBuf::from(&of)], vec![PathBuf::from(format!("{of}.rs"))]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()) {
            if entry.is_dir() { folders.push(entry) } else { files.push(entry) }
        }
    }
    files.into_iter().filter_map(|file| fs::read_to_string(file).ok())
}
