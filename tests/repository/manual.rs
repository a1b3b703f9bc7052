//! The tables of the README and the manual agree with the code.

use raftkv::api::release::RELEASES;
use raftkv::api::{Applied, ErrorCode};

const README: &str = include_str!("../../README.md");
const MESSAGES: &str = include_str!("../../src/manual/messages.md");
const MEMBERS: &str = include_str!("../../src/manual/members.md");
const FORMATS: &str = include_str!("../../src/manual/formats.md");

/// The cells of the first table under `heading`, without the table's head.
fn rows(page: &'static str, heading: &str) -> Vec<Vec<&'static str>> {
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

/// The help about a command.
fn help(command: &[&str]) -> String {
    let mut raftkv = std::process::Command::new(env!("CARGO_BIN_EXE_raftkv"));
    let help = raftkv.arg("help").args(command).output().expect("raftkv runs");
    String::from_utf8(help.stdout).expect("the help is text")
}

fn commands_in(help: &str) -> Vec<&str> {
    let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // If an explanation has several lines, the later ones have a deeper indent.
    let commands = commands.filter_map(|line| line.strip_prefix("  ").filter(|rest| !rest.starts_with(' ')));
    commands.filter_map(|line| line.split(' ').next()).collect()
}

#[test]
fn the_tables_about_members_are_the_commands_and_their_options() {
    let about_members = help(&["member"]);
    let commands: Vec<&str> = commands_in(&about_members).into_iter().filter(|command| *command != "help").collect();
    let described: Vec<&str> = rows(MEMBERS, "Commands").into_iter().map(|row| row[0].trim_matches('`')).collect();
    assert!(commands.len() == described.len() && !commands.is_empty(), "{commands:?}: {described:?}");
    for command in commands {
        let help = help(&["member", command]);
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).expect("the help shows the usage");
        let usage = usage.replace(" [OPTIONS]", "").replace(['<', '>'], "");
        assert!(described.contains(&usage.as_str()), "{usage:?} is not in {described:?}");
    }
    for row in rows(MEMBERS, "Options") {
        let [option, command] = [row[0], row[1]].map(|cell| cell.trim_matches('`'));
        let shown = option.split_once(' ').map_or(option.to_string(), |(name, value)| format!("{name} <{value}>"));
        let help = help(&command.split(' ').collect::<Vec<_>>());
        let is_shown = |line: &str| line.trim_start().strip_prefix(&shown).is_some_and(|rest| !rest.starts_with('-'));
        assert!(help.lines().any(is_shown), "raftkv help {command} lacks {shown}: {help}");
    }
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
fn every_link_leads_somewhere() {
    let mut pages: Vec<(String, &str, &str)> = vec![("README.md".into(), "", README)];
    for page in raftkv::manual::PAGES {
        pages.push((format!("{}.md", page.name), "src/manual/", page.text));
    }
    let files = std::fs::read_dir("src/manual").expect("the folder is there").map(|file| file.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|ending| ending == "md")).count();
    assert_eq!(files, raftkv::manual::PAGES.len(), "a file of src/manual is not in PAGES");
    for (name, folder, text) in &pages {
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.starts_with("https://") {
                continue;
            }
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = if file.is_empty() { format!("{folder}{name}") } else { format!("{folder}{file}") };
            let target = std::fs::read(&path).unwrap_or_else(|error| panic!("{name}: {link}: {error}"));
            let target = String::from_utf8_lossy(&target);
            let has_anchor = target.lines().filter(|line| line.starts_with('#')).any(|line| slug(line) == anchor);
            assert!(anchor.is_empty() || has_anchor, "{name}: {link} names no heading");
        }
    }
}

/// The anchor of a heading, as code hosts and rustdoc make it.
fn slug(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    text.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_')).collect::<String>().replace(' ', "-")
}
