//! The frame in which a node tells a peer its numbers of Redis's subscribers. The crate `redis` counts them.
//!
//! ```text
//! report  | is the first one, one byte | list of: key prefix, is a pattern (one byte), name, subscribers |
//! ```

use bytes::Bytes;
use raftkv_api::packing::{Pack, Unpacker};

/// The memory of a topic without its texts.
pub const TOPIC_OVERHEAD_BYTES: usize = 128;

/// A report has one page of changes, and one page of the list of all topics.
pub const PAGE_BYTES_MAX: usize = 1024 * 1024;

const REPORT_TOPICS_MAX: usize = 2 * PAGE_BYTES_MAX / TOPIC_OVERHEAD_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    Channel,
    Pattern,
}

/// A channel or a pattern with a key prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    pub key_prefix: Bytes,
    pub kind: TopicKind,
    pub name: Bytes,
}

impl Topic {
    pub fn bytes(&self) -> usize {
        self.key_prefix.len() + self.name.len() + TOPIC_OVERHEAD_BYTES
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CountReport {
    /// The receiver forgets the sender's earlier reports.
    pub is_first: bool,
    pub counts: Vec<(Topic, u32)>,
}

impl CountReport {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.tag(self.is_first.into()).list(&self.counts, |out, (Topic { key_prefix, kind, name }, count)| {
            out.sized(key_prefix).tag((*kind == TopicKind::Pattern).into()).sized(name).number((*count).into())
        });
        out.into()
    }

    pub fn decode(code: &[u8]) -> Option<CountReport> {
        let mut from = Unpacker(code);
        let is_first = from.flag()?;
        let counts = from.list(REPORT_TOPICS_MAX, |from| {
            let key_prefix = from.bytes()?;
            let kind = if from.flag()? { TopicKind::Pattern } else { TopicKind::Channel };
            Some((Topic { key_prefix, kind, name: from.bytes()? }, from.number()?.try_into().ok()?))
        })?;
        from.end(CountReport { is_first, counts })
    }
}
