//! Finds the commit of the source code in a directory.
//!
//! | source | commit |
//! |---|---|
//! | a package (`cargo package`, `cargo vendor`) | the one in `.cargo_vcs_info.json`, which cargo wrote |
//! | a clone | the one that git names |
//! | anything else | unknown, even if the directory lies inside another project's clone |
//!
//! The program is compiled again when the commit changes. Nothing watches git's index, because `git status` rewrites
//! that file. So only the commit of a package can end in `-dirty`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where the source comes from.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Source {
    pub commit: Option<String>,
    /// A file that exists. The compiler refuses to include a missing file.
    pub changes_with: Option<PathBuf>,
}

/// The commit of the source in `directory`.
pub fn find(directory: &Path) -> Source {
    let package = directory.join(".cargo_vcs_info.json");
    match fs::read_to_string(&package) {
        Ok(info) => Source { commit: packaged(&info), changes_with: Some(package) },
        Err(_) => cloned(directory),
    }
}

/// Reads `{"git": {"sha1": "5c8fa1...", "dirty": true}, ...}`; `dirty` may be missing.
fn packaged(info: &str) -> Option<String> {
    let words: Vec<&str> = info.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let value = |name: &str| words.iter().skip_while(|word| **word != name).nth(1);
    let commit = value("sha1").filter(|commit| commit.len() >= 40 && commit.bytes().all(|b| b.is_ascii_hexdigit()))?;
    let dirty = if value("dirty") == Some(&"true") { "-dirty" } else { "" };
    Some(format!("{}{dirty}", &commit[..12]))
}

fn cloned(directory: &Path) -> Source {
    // If the directory lies inside another project's clone, that clone does not track this file.
    if git(directory, &["ls-files", "--error-unmatch", "Cargo.toml"]).is_none() {
        return Source::default();
    }
    // The log of HEAD has a line for each commit and checkout. Without a log, HEAD names the branch at least.
    let paths = ["logs/HEAD", "HEAD"].into_iter().filter_map(|name| git(directory, &["rev-parse", "--git-path", name]));
    Source {
        commit: git(directory, &["describe", "--always", "--abbrev=12"]),
        changes_with: paths.map(|path| directory.join(path)).find(|path| path.exists()),
    }
}

/// The output of git. `None` if git is missing or fails.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // git sets these variables for its hooks. If a hook of another project runs cargo, they would lead git there.
    for variable in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        git.env_remove(variable);
    }
    let output = git.current_dir(directory).args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_string())
}
