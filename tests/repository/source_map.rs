//! The map in `src/README.md` agrees with the source.

use std::fs;
use std::path::Path;

use crate::crates::{crate_folders, folders_in};

const MAP: &str = include_str!("../../src/README.md");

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
