//! The maps in `src/README.md` and `src/core/raft/README.md` agree with the source.

use std::fs;
use std::path::Path;

use crate::crates::{crate_folders, folders_in};

const MAP: &str = include_str!("../../src/README.md");
const RAFT_MAP: &str = include_str!("../../src/core/raft/README.md");

/// The texts between backticks.
fn quoted(line: &str) -> Vec<&str> {
    line.split('`').skip(1).step_by(2).collect()
}

#[test]
fn the_map_names_only_existing_files_and_functions() {
    for line in MAP.lines() {
        let (files, functions): (Vec<&str>, Vec<&str>) =
            quoted(line).into_iter().partition(|name| name.ends_with(".rs"));
        let mut source = String::new();
        for file in &files {
            let text =
                fs::read_to_string(Path::new("src").join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
            source.push_str(&text);
        }
        // In a table's row with a file, all other quoted names are functions of that file.
        if line.starts_with('|') && !files.is_empty() {
            for function in functions {
                let name = function.rsplit("::").next().unwrap();
                let is_defined = source.contains(&format!("fn {name}(")) || source.contains(&format!("fn {name}<"));
                assert!(is_defined, "{function} is not in {files:?}");
            }
        }
    }
}

fn read_file_of_raft_map(file: &str) -> String {
    let folders = ["src/core/raft", "src/core/raft/tests/scenarios", "."];
    let text = folders.iter().find_map(|folder| fs::read_to_string(Path::new(folder).join(file)).ok());
    text.unwrap_or_else(|| panic!("{file} is in none of {folders:?}"))
}

/// Whether a line looks like the definition of a function, type, variant or field with this name.
fn defines(source: &str, name: &str) -> bool {
    source.lines().filter(|line| !line.trim_start().starts_with("//")).any(|line| {
        let mut words = line.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let first_name = words.find(|word| !["", "pub", "super", "crate", "fn", "struct", "enum"].contains(word));
        first_name == Some(name) || line.contains(&format!(" {name}: "))
    })
}

/// A quoted name belongs to the next file in its line or cell.
#[test]
fn the_map_from_the_raft_paper_names_only_existing_code_and_tests() {
    for cell in RAFT_MAP.split("```").step_by(2).flat_map(|prose| prose.split(['\n', '|'])) {
        for group in quoted(cell).split_inclusive(|name| name.contains('.')) {
            let (file, names) = group.split_last().unwrap();
            let source = read_file_of_raft_map(file);
            for name in names.iter().flat_map(|name| name.split("::")) {
                assert!(defines(&source, name), "{name} is not in {file}");
            }
        }
    }
}

#[test]
fn the_map_lists_every_crate() {
    for folder in crate_folders() {
        let name = folder.file_name().unwrap().to_str().unwrap();
        let package = format!("name = \"raftkv-{name}\"");
        assert!(fs::read_to_string(folder.join("Cargo.toml")).unwrap().contains(&package), "{name} lacks {package}");
        let group = folder.iter().nth(1).unwrap().display();
        assert!(MAP.contains(&format!("\n| `{name}` | {group} |")), "src/README.md lacks the crate {name} in {group}");
    }
}

#[test]
fn the_source_has_at_most_eight_folders() {
    let folders = folders_in(Path::new("src"));
    assert!(folders.len() <= 8, "add a new crate to the folder of its subject: {folders:?}");
}
