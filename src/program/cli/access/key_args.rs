//! The arguments that name a permission and its keys.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{ArgGroup, Args};
use raftkv_api::KeyRange;
use raftkv_api::access::Permission;

use crate::output::print_error;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("keys").required(true).multiple(true).args(["key", "prefix", "from", "before", "all"]))]
pub struct RuleKeyArgs {
    /// One key
    #[arg(conflicts_with_all = ["prefix", "from", "before", "all"])]
    key: Option<OsString>,
    /// The keys that start with this prefix
    #[arg(long, conflicts_with_all = ["from", "before", "all"])]
    prefix: Option<OsString>,
    /// This key and the later ones
    #[arg(long, value_name = "KEY", conflicts_with = "all")]
    from: Option<OsString>,
    /// The keys before this one
    #[arg(long, value_name = "KEY", conflicts_with = "all")]
    before: Option<OsString>,
    /// All keys
    #[arg(long)]
    all: bool,
}

impl RuleKeyArgs {
    /// The rules of Redis have patterns, so users expect them here too.
    pub fn warn_about_wildcard(&self) {
        let RuleKeyArgs { key, prefix, from, before, .. } = self;
        if [key, prefix, from, before].into_iter().flatten().any(|word| word.as_encoded_bytes().contains(&b'*')) {
            print_error(
                "warning: * is no wildcard in a rule, and matches only itself; use --prefix without the *, or --all",
            );
        }
    }

    /// Refuses an empty argument. It comes from an unset variable of a shell, and would grant all keys.
    pub fn range(&self) -> Result<KeyRange, String> {
        let RuleKeyArgs { key, prefix, from, before, .. } = self;
        if [key, prefix, from, before].into_iter().flatten().any(|word| word.is_empty()) {
            return Err("the key or the prefix is empty; to name all keys, use --all".to_string());
        }
        Ok(match (key, prefix) {
            (Some(key), _) => KeyRange::key(bytes_of(key)),
            (None, Some(prefix)) => KeyRange::prefix(bytes_of(prefix)),
            (None, None) => {
                let start = from.as_ref().map(bytes_of).unwrap_or_default();
                KeyRange { start, end: before.as_ref().map(bytes_of) }
            }
        })
    }
}

pub fn bytes_of(word: &OsString) -> Bytes {
    Bytes::copy_from_slice(word.as_encoded_bytes())
}

pub fn permission(text: &str) -> Result<Permission, String> {
    let known = Permission::ALL.into_iter().find(|permission| text.eq_ignore_ascii_case(permission.as_str()));
    known.ok_or_else(|| "use read, write or readwrite".to_string())
}
