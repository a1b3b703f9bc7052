//! The requests of one connection take effect, and are answered, in the order in which they were sent.

use crate::prelude::*;

const PROPERTY: &str = "order within a connection";

/// The client's observations on one connection.
#[derive(Clone, Debug, Default)]
pub struct Order {
    revision: Revision,
    last_was_write: bool,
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

    /// The answer describes the state at `revision`. Each write has a revision of its own. A read's revision can't be
    /// older than that of an earlier write.
    pub fn on_revision(&mut self, revision: Revision, is_write: bool) -> Verdict {
        let holds = if is_write { revision > self.revision } else { revision >= self.revision };
        let before = std::mem::replace(&mut self.revision, revision);
        let was_write = std::mem::replace(&mut self.last_was_write, is_write);
        ensure(PROPERTY, holds, || {
            let name = |is_write| if is_write { "write" } else { "read" };
            format!("a {} at revision {revision} follows a {} at {before}", name(is_write), name(was_write))
        })
    }
}
