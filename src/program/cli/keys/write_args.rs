//! The options that several writing commands share: conditions, and the number in a session.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::Args;
use raftkv_api::{Comparison, Expected, Request, WriteId};
use raftkv_base::Revision;

#[derive(Args, Debug)]
pub struct ConditionArgs {
    /// Only if the key is absent. If a condition does not hold, nothing changes, and the exit status is 6
    #[arg(long, conflicts_with_all = ["if_exists", "if_value", "if_revision", "if_version"])]
    if_absent: bool,
    /// Only if the key exists
    #[arg(long)]
    if_exists: bool,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    if_value: Option<OsString>,
    /// Only if the key was last changed at this revision: the mod_revision of raftkv get --json. 0 means absent
    #[arg(long, value_name = "REVISION", allow_negative_numbers = true)]
    if_revision: Option<u64>,
    /// Only if the key has this version. 0 means absent
    #[arg(long, value_name = "VERSION", allow_negative_numbers = true)]
    if_version: Option<u64>,
}

impl ConditionArgs {
    pub fn expected(self) -> Vec<Expected> {
        let all = [
            self.if_absent.then_some(Expected::Absent),
            self.if_exists.then_some(Expected::Exists),
            self.if_value.map(|value| Expected::Value(Comparison::Equal, value.into_vec().into())),
            self.if_revision.map(|revision| Expected::Revision(Comparison::Equal, Revision(revision))),
            self.if_version.map(|version| Expected::Version(Comparison::Equal, version)),
        ];
        all.into_iter().flatten().collect()
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct OnceArgs {
    /// Apply the write once, however often this command runs. Get the ID from raftkv session, and give each write of
    /// that session its own NUMBER
    #[arg(long, value_name = "ID:NUMBER")]
    once: Option<WriteId>,
}

impl OnceArgs {
    pub fn number(self, write: Request) -> Request {
        write.numbered(self.once)
    }
}
