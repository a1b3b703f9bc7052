//! The commit that `raftkv --version` names, if the source code comes from a clone, from a package or from neither.

#[path = "../../src/program/git-hash/source.rs"]
mod source;

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::common::require;

const PACKED: &str = r#"{
  "git": {
    "sha1": "5c8fa12eb584931b4f1bccfde87eb72fbfa7dc61"
  },
  "path_in_vcs": ""
}"#;

fn commit_in(directory: &Path) -> Option<String> {
    source::find(directory).commit
}

fn git(directory: &Path, arguments: &[&str]) -> String {
    let mut git = Command::new("git");
    git.current_dir(directory).args(["-c", "user.name=a", "-c", "user.email=a@example.org"]).args(arguments);
    let output = git.output().expect("git runs");
    assert!(output.status.success(), "git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("git prints text").trim().to_string()
}

/// A repository with one commit, which contains a package.
fn clone() -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    git(directory.path(), &["init", "-q"]);
    fs::write(directory.path().join("Cargo.toml"), "").expect("it is writable");
    git(directory.path(), &["add", "Cargo.toml"]);
    git(directory.path(), &["commit", "-q", "-m", "first"]);
    directory
}

#[test]
fn a_package_names_the_commit_that_cargo_wrote_into_it() {
    let package = tempfile::tempdir().expect("a temporary directory");
    let write = |info: &str| fs::write(package.path().join(".cargo_vcs_info.json"), info).expect("it is writable");
    write(PACKED);
    assert_eq!(commit_in(package.path()).as_deref(), Some("5c8fa12eb584"));
    write(&PACKED.replace("dc61\"", "dc61\",\n    \"dirty\": true"));
    assert_eq!(commit_in(package.path()).as_deref(), Some("5c8fa12eb584-dirty"));
    for damaged in ["", "{}", r#"{"git": {"sha1": "5c8f"}}"#, r#"{"git": {"sha1": null}, "path_in_vcs": "sha1"}"#] {
        write(damaged);
        assert_eq!(commit_in(package.path()), None, "{damaged}");
    }
}

#[test]
fn a_clone_names_its_commit_and_no_other_project_does() {
    require!("git");
    let clone = clone();
    let head = git(clone.path(), &["rev-parse", "--short=12", "HEAD"]);
    assert_eq!(commit_in(clone.path()), Some(head));
    // A package inside the clone. `cargo package` unpacks one like this below `target`.
    let inside = clone.path().join("inside");
    fs::create_dir(&inside).expect("it is writable");
    fs::write(inside.join("Cargo.toml"), "").expect("it is writable");
    assert_eq!(source::find(&inside), source::Source::default());
    fs::write(inside.join(".cargo_vcs_info.json"), PACKED).expect("it is writable");
    assert_eq!(commit_in(&inside).as_deref(), Some("5c8fa12eb584"));
}

#[test]
fn a_directory_that_is_neither_has_no_commit() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    assert_eq!(source::find(directory.path()), source::Source::default());
}
