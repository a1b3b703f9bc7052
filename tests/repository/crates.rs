//! Finds the crates of the product. The crate `raftkv-NAME` is in `src/NAME` or in `src/GROUP/NAME`.

use std::fs;
use std::path::{Path, PathBuf};

pub fn folders_in(parent: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).collect()
}

/// The folders of all crates, relative to the root of the repository.
pub fn crate_folders() -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for folder in folders_in(Path::new("src")) {
        if folder.join("Cargo.toml").exists() {
            folders.push(folder);
        } else {
            folders.extend(folders_in(&folder));
        }
    }
    folders
}

/// The folder of the crate `raftkv-NAME`.
pub fn crate_folder(name: &str) -> PathBuf {
    let folder = crate_folders().into_iter().find(|folder| folder.ends_with(name));
    folder.unwrap_or_else(|| panic!("src has no crate {name}"))
}

/// The folder of a test program. A program that is named after a crate lies in that crate.
pub fn program_folder(program: &str) -> PathBuf {
    let folder = Path::new("tests").join(program);
    if folder.exists() { folder } else { crate_folder(program).join("tests") }
}
