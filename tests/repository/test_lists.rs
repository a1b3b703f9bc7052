//! The lists that choose tests by a part of their names. After a renaming, such a line would silently choose nothing.

use std::fs;
use std::path::Path;

use raftkv::guard;

use crate::common::timeouts::WITH_DEFAULT_TIMEOUTS;
use crate::crates::program_folder;
use crate::manual::rows;

/// The files below a folder of `tests` as `module::`, and their tests as `module::name`. It leaves out ignored tests.
fn names_in(folder: &Path, module: &str) -> Vec<String> {
    let mut names = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let stem = path.file_stem().unwrap().to_str().unwrap();
        let module = if ["mod", "main"].contains(&stem) { module.to_string() } else { format!("{module}{stem}::") };
        if path.is_dir() {
            names.extend(names_in(&path, &module));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            let functions = source.split("#[test]\nfn ").skip(1).filter_map(|rest| rest.split_once('('));
            names.extend(functions.map(|(name, _)| format!("{module}{name}")));
            names.push(module);
        }
    }
    names
}

fn tests_of(program: &str) -> Vec<String> {
    names_in(&program_folder(program), "")
}

#[test]
fn each_line_of_the_quick_tier_names_a_test() {
    let list = fs::read_to_string("tests/quick-tier.txt").unwrap();
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (program, part) = line.split_once(' ').unwrap_or_else(|| panic!("{line}: a program or a test is missing"));
        assert!(tests_of(program).iter().any(|name| name.contains(part)), "{line}: there is no such test");
    }
}

/// A sceptic who repeats such a command would see it pass without any test.
#[test]
fn each_command_of_the_evidence_names_a_test_or_a_guard() {
    let rows = rows(include_str!("../README.md"), "Evidence for each guarantee");
    let commands = Vec::from_iter(rows.iter().map(|row| row[2].trim_matches('`')));
    assert!(commands.len() >= 10, "the table was not read: {commands:?}");
    for command in commands {
        let exists = match command.split(' ').collect::<Vec<_>>()[..] {
            ["tools/check", "--test", program, part] => tests_of(program).iter().any(|name| name.contains(part)),
            ["tools/sim", "--mutants", "--guard", name] => guard::ALL.iter().any(|guard| format!("{guard:?}") == name),
            ["cargo", "test", "-p", "model"] => true,
            ["tools/release/machines", ref trials @ ..] => {
                trials.iter().all(|name| Path::new(&format!("tools/release/src/machines/trials/{name}.py")).exists())
            }
            _ => panic!("{command}: this test does not know such a command"),
        };
        assert!(exists, "{command}: there is no such test or guard");
    }
}

#[test]
fn each_exception_from_the_steady_leader_names_a_test() {
    let names = ["cluster", "commands", "interfaces"].map(tests_of).concat();
    for part in WITH_DEFAULT_TIMEOUTS {
        assert!(names.iter().any(|name| name.contains(part)), "{part}: there is no such test");
    }
}
