//! Checks that the table in `MUTANTS.md` is complete and matches the source: all known bugs, all guards, and existing
//! tests. `tools/release/mutants` checks that these tests really notice the missing guards.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use raftkv::guard;

use crate::crates::{crate_folder, program_folder};
use crate::layers::files_below;

const TABLE: &str = include_str!("../MUTANTS.md");

struct Row {
    bug: &'static str,
    guard: &'static str,
    caught_by: &'static str,
    seeds: [&'static str; 2],
}

fn rows() -> Vec<Row> {
    let lines = TABLE.lines().filter(|line| line.starts_with('|')).skip(2);
    let row = |text: &'static str| {
        let cells: Vec<&str> = text.trim_matches('|').split('|').map(str::trim).collect();
        let [bug, guard, caught_by, with, without] = cells[..] else { panic!("five cells: {text}") };
        Row { bug, guard: guard.trim_matches('`'), caught_by: caught_by.trim_matches('`'), seeds: [with, without] }
    };
    lines.map(row).collect()
}

/// The number of known bugs. It keeps a row from getting lost, also a row that has no guard.
const BUGS: usize = 296;

#[test]
fn every_known_bug_is_described_once_and_its_rows_stand_together() {
    let rows = rows();
    let mut bugs = BTreeSet::new();
    for (at, row) in rows.iter().enumerate() {
        if row.bug.starts_with("The same") {
            assert!(at > 0 && rows[at - 1].guard == row.guard, "{}: the row above has another guard", row.guard);
        } else {
            assert!(!row.bug.is_empty(), "{}: the row names no bug", row.guard);
            assert!(bugs.insert(row.bug), "two rows describe this bug: {}", row.bug);
        }
    }
    assert_eq!(bugs.len(), BUGS);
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
        assert!(row.caught_by.starts_with("cannot be taken away: "), "{}: {:?}", row.bug, row.caught_by);
    }
}

#[test]
fn only_the_bugs_that_the_simulator_catches_need_figures() {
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
        let (folder, path) = match words[..] {
            ["tools/sim"] => continue,
            ["-p", package, "--lib", path] => {
                (crate_folder(package.trim_start_matches("raftkv-")).display().to_string(), path)
            }
            ["--test", program, path] => (program_folder(program).display().to_string(), path),
            _ => panic!("{guard}: who is {caught_by:?}?"),
        };
        let (module, name) = path.rsplit_once("::").expect("each test is in a module");
        let is_script = module == "scripts" && Path::new(&format!("{folder}/scenarios/{name}.txt")).exists();
        let function = format!("fn {name}()");
        let is_function = module_source(&folder, module).is_some_and(|source| source.contains(&function));
        assert!(is_script || is_function, "{guard}: no {path} in {folder}");
    }
}

/// The source of the file that holds `module`. The root of its crate is in `folder`.
fn module_source(folder: &str, module: &str) -> Option<String> {
    let path = format!("{folder}/{}", module.replace("::", "/"));
    let read = |file: String| fs::read_to_string(file).ok();
    if let Some(source) = read(format!("{path}.rs")).or_else(|| read(format!("{path}/mod.rs"))) {
        return Some(source);
    }
    let (parent, name) = module.rsplit_once("::")?;
    module_source(folder, parent).filter(|source| source.contains(&format!("mod {name} {{")))
}

/// The first argument of each call of `lowered!` in `source`.
fn lowered_names(source: &str) -> impl Iterator<Item = &str> {
    let calls = source.split("lowered!(").skip(1);
    calls.filter_map(|call| call.split([',', ')']).next()).map(|name| name.trim().trim_matches('"'))
}

/// Without its row, no seed lowers a limit, and no series reports that.
#[test]
fn each_limit_that_the_code_lets_a_seed_lower_has_its_row() {
    let table = include_str!("../sim/limits.rs");
    let is_product = |file: &PathBuf| file.extension() == Some("rs".as_ref()) && !file.ends_with("lowered_limits.rs");
    let mut names = 0;
    for file in files_below("src".into()).into_iter().filter(is_product) {
        for name in lowered_names(&fs::read_to_string(&file).unwrap()) {
            assert!(table.contains(&format!("(\"{name}\",")), "{}: tests/sim/limits.rs lacks {name}", file.display());
            names += 1;
        }
    }
    assert!(names > 100, "{names}");
}
