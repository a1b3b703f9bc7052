//! Released versions exported some hidden items under other names. This file keeps those names, so that older programs still
//! compile.

pub use crate::requests::request::{MemberRequest as MemberQuestion, ReplyResult as Answer};
pub use run::*;

pub mod run {
    pub use crate::requests::write_group::{
        GROUP_WRITES_MAX as RUN_WRITES_MAX, GroupAdmission as RunAdmission, WriteGroup as WriteRun,
    };
}
