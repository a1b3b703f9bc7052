//! Copies between a folder and the keys below a prefix. The key of a file is the prefix and the file's relative path.
//!
//! | file | content |
//! |---|---|
//! | `import` | `raftkv import DIR`: shows the plan, asks, and writes |
//! | `source_files` | finds and reads the files of an import |
//! | `import_plan` | compares these files with the keys, and makes the transaction |
//! | `import_report` | prints the plan and the result |
//! | `export` | `raftkv export --dir`: decides which files to write and to remove |
//! | `target_folder` | changes the files of an export, and never leaves its folder |
//! | `permissions` | the mode of a new file; gives a replaced file its former owner, mode and ACL |
//! | `manifest` | the list of the files that exports have written |
//! | `exported_ttls` | finds the TTL of an imported file in these lists |

pub(crate) mod export;
mod exported_ttls;
pub(crate) mod import;
mod import_plan;
mod import_report;
mod manifest;
pub(crate) mod permissions;
mod source_files;
mod target_folder;

use raftkv_wire::{Quotes, key_text};

use crate::failure::Failure;

/// Whether git or an export owns files with this name. A key below `.git` could install a hook, which git would run.
fn is_reserved(name: &[u8]) -> bool {
    // Some file systems ignore the letter case.
    [".git", manifest::NAME, target_folder::TEMPORARY_NAME]
        .iter()
        .any(|reserved| name.eq_ignore_ascii_case(reserved.as_bytes()))
}

/// Refuses a prefix without a separator at its end. The prefix `config` would also cover the keys below `config2/`.
fn check_prefix(prefix: &[u8]) -> Result<(), Failure> {
    if prefix.last().is_none_or(u8::is_ascii_punctuation) {
        return Ok(());
    }
    let meant = shown(&[prefix.trim_ascii_end(), b"/"].concat());
    Err(Failure::usage(format!("the prefix of a folder must end with a separator, as in {meant}")))
}

/// A key or a path for a message.
fn shown(name: &[u8]) -> String {
    key_text(name, Quotes::IfNeeded)
}
