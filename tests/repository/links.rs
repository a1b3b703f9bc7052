//! The links of the documents lead somewhere, and so do the pages that messages, alerts and packaged files name.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use raftkv::manual::{CURRENT_PAGES, EXAMPLES, moved_to};

use crate::layers::files_below;

/// The folders `tests` and `tools` can hold foreign builds, so only some of their files count.
const DOCUMENTED: &str = "README.md .github bench proto src tests/README.md tools/README.md tools/benchmarks/README.md \
                          tools/monitoring tools/packaging";

fn texts() -> impl Iterator<Item = (PathBuf, String)> {
    let files = DOCUMENTED.split(' ').flat_map(|path| files_below(path.into()));
    files.filter_map(|path| fs::read_to_string(&path).ok().map(|text| (path, text)))
}

/// The anchors of a file's headings, as code hosts and rustdoc make them.
fn anchors(markdown: &str) -> Vec<String> {
    let prose = markdown.split("```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches(['#', ' ']));
    let is_dropped = |letter: char| !letter.is_alphanumeric() && !matches!(letter, ' ' | '-' | '_');
    headings.map(|heading| heading.to_lowercase().replace(is_dropped, "").replace(' ', "-")).collect()
}

fn exists(path: &Path, anchor: &str) -> bool {
    let has_anchor = |text: String| anchors(&text).iter().any(|known| known == anchor);
    if anchor.is_empty() { path.exists() } else { fs::read_to_string(path).is_ok_and(has_anchor) }
}

#[test]
fn every_link_leads_somewhere() {
    let mut broken = Vec::new();
    for (path, text) in texts().filter(|(path, _)| path.extension().is_some_and(|ending| ending == "md")) {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !exists(&target, anchor) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn no_page_has_two_headings_with_one_anchor() {
    for page in CURRENT_PAGES {
        let mut seen = BTreeSet::new();
        for anchor in anchors(page.text) {
            assert!(seen.insert(anchor.clone()), "{}#{anchor}", page.name);
        }
    }
}

#[test]
fn the_live_page_names_only_current_sections() {
    let is_of_page = |path: &Path| path.starts_with("src/node/http/page") || path.ends_with("advice/procedures.rs");
    let mut names = Vec::new();
    for (_, text) in texts().filter(|(path, _)| is_of_page(path)) {
        names.extend(text.split("raftkv manual ").skip(1).filter_map(|rest| rest.split('"').next()).map(String::from));
    }
    assert!(names.len() > 20, "{names:?}");
    let is_section = |(page, anchor): (&str, &str)| exists(Path::new(&format!("src/manual/{page}.md")), anchor);
    names.retain(|name| !name.split_once('#').is_some_and(is_section));
    assert!(names.is_empty(), "{names:?}");
}

#[test]
fn each_message_names_a_page_or_a_section() {
    let ends_name = |letter: char| !letter.is_ascii_lowercase() && !letter.is_ascii_digit() && !"-#".contains(letter);
    let mut names = BTreeSet::new();
    for (_, text) in texts().filter(|(path, _)| !path.starts_with("src/program/cli/manual")) {
        // A string of Rust may continue on the next line.
        let words = Vec::from_iter(text.split_whitespace().filter(|word| *word != "\\")).join(" ");
        let is_example = |rest: &str| EXAMPLES.iter().any(|(name, _)| rest.starts_with(name));
        let arguments = words.split("raftkv manual ").skip(1).filter(|rest| !is_example(rest));
        names.extend(arguments.filter_map(|rest| rest.split(ends_name).next()).map(String::from));
    }
    assert!(names.len() > 20, "{names:?}");
    // A placeholder, the next line of an example, and a sentence about the command itself.
    names.retain(|name| !["", "raftkv", "lists"].contains(&name.as_str()));
    names.retain(|name| {
        let (page, anchor) = name.split_once('#').unwrap_or((name, ""));
        moved_to(name).is_empty() && !exists(Path::new(&format!("src/manual/{page}.md")), anchor)
    });
    assert!(names.is_empty(), "{names:?}");
}
