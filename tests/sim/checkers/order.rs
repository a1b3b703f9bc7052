//! The requests of one connection take effect, and are answered, in the order in which they were sent.

use crate::prelude::*;

const PROPERTY: &str = "order within a connection";

/// The client's observations on one connection.
#[derive(Clone, Debug, Default)]
pub struct Order {
    revision: Revision,
}

impl Order {
    /// The revision at which the last request took effect.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// `wanted` is the request whose answer is due.
    pub fn on_reply(&self, wanted: Option<u64>, found: u64) -> Verdict {
        ensure(PROPERTY, wanted == Some(found), || {
            format!("the answer to request {found} came when the answer to {wanted:?} was due")
        })
    }

    /// A write without an answer has taken effect at `revision`, if at all. It was sent after the last answered request.
    pub fn on_later_write(&self, revision: Option<Revision>) -> Verdict {
        ensure(PROPERTY, revision.is_none_or(|revision| revision > self.revision), || {
            format!("a request at revision {} precedes a write at {revision:?}", self.revision)
        })
    }

    /// The answer describes the state at `revision`. Each write has a revision of its own. A read's revision can't be
    /// older than that of an earlier write.
    pub fn on_revision(&mut self, revision: Revision, is_write: bool) -> Verdict {
        let holds = if is_write { revision > self.revision } else { revision >= self.revision };
        let before = std::mem::replace(&mut self.revision, revision);
        let kind = if is_write { "write" } else { "read" };
        ensure(PROPERTY, holds, || format!("a {kind} at revision {revision} follows a request at {before}"))
    }
}
