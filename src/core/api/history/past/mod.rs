//! Queries about the history, and their answers: who has changed a key, which revision a date has, and which keys differ
//! between two revisions. They travel as a routine. `kv::past_queries` answers them.

mod codec;

use bytes::Bytes;
use raftkv_base::limits::FOUND_OVERHEAD_BYTES;
use raftkv_base::{LeaseId, Revision};

use crate::{Instruction, InstructionResult, KeyRange, Outcome, Request, Value};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PastQuery {
    /// One page of the versions of `key` up to the revision `until`, or up to now.
    Versions { key: Bytes, until: Option<Revision> },
    /// The revision that was current at a date, in ms since 1970.
    RevisionAt { date_ms: u64 },
    /// One page of the keys whose value or expiry differs between two revisions. Without `from`, the old state is empty.
    /// Without `to`, the new state is the present one.
    Differences { range: KeyRange, from: Option<Revision>, to: Option<Revision> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PastAnswer {
    Versions(VersionPage),
    Revision(DatedRevision),
    Differences(DifferencePage),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionPage {
    /// The newest first.
    pub versions: Vec<KeyVersion>,
    /// The next page has the versions up to this revision.
    pub next: Option<Revision>,
}

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyVersion {
    pub revision: Revision,
    /// The leader's wall clock, in ms since 1970. `None`: the history does not have it.
    pub date_ms: Option<u64>,
    pub author: Author,
    /// `None`: the key was deleted, or has expired.
    pub value: Option<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Author {
    /// The change is older than the history.
    Unknown,
    /// A client without a login.
    Anonymous,
    User(String),
    RemovedUser,
    /// An operator with a node's rescue password.
    Rescue,
    /// The key's lifetime or lease was over.
    Expiry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatedRevision {
    Found(Revision),
    /// A leader's clock has gone back, so the date has passed several times.
    Ambiguous {
        first: Revision,
        last: Revision,
    },
    /// The history begins after the date.
    TooOld {
        oldest_date_ms: Option<u64>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DifferencePage {
    /// In the order of their keys. The page may be empty although another one follows.
    pub differences: Vec<Difference>,
    /// The next page begins with this key.
    pub next: Option<Bytes>,
    /// The present cluster time, to compare with deadlines.
    pub cluster_time_ms: u64,
}

/// A side without a state lacks the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub key: Bytes,
    pub old: Option<KeyState>,
    pub new: Option<KeyState>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyState {
    pub value: Value,
    pub expiry: PastExpiry,
}

/// When a version expires, or would have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastExpiry {
    Never,
    /// In cluster time.
    DeadlineMs(u64),
    Lease(LeaseId),
}

/// The versions of a key that a listing has not reached yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PagedVersions {
    pub key: Bytes,
    pub until: Option<Revision>,
    /// How many versions the reader still wants.
    pub left: Option<usize>,
}

impl PagedVersions {
    pub fn request(&self) -> Request {
        Instruction::from(PastQuery::Versions { key: self.key.clone(), until: self.until }).into()
    }

    /// Moves past the answer to [`PagedVersions::request`]. Returns its wanted versions, or `None` for an answer of another kind.
    pub fn advance<'a>(&mut self, outcome: &'a Outcome) -> Option<&'a [KeyVersion]> {
        let Outcome::Routine(result) = outcome else { return None };
        let InstructionResult::Past(answer) = &result.returned else { return None };
        let PastAnswer::Versions(VersionPage { versions, next }) = &**answer else { return None };
        let wanted = &versions[..versions.len().min(self.left.unwrap_or(usize::MAX))];
        self.until = versions.get(wanted.len()).map(|first_unwanted| first_unwanted.revision).or(*next);
        self.left = if self.until.is_some() { self.left.map(|left| left - wanted.len()) } else { Some(0) };
        Some(wanted)
    }

    pub fn is_complete(&self) -> bool {
        self.left == Some(0)
    }
}

impl KeyVersion {
    /// The most bytes that the version takes in an answer.
    pub fn cost_bytes(&self) -> usize {
        let name_bytes = if let Author::User(name) = &self.author { name.len() } else { 0 };
        self.value.as_ref().map_or(0, |value| value.len()) + name_bytes + FOUND_OVERHEAD_BYTES
    }

    /// `put`, `deleted` or `expired`.
    pub fn kind(&self) -> &'static str {
        match (&self.value, &self.author) {
            (Some(_), _) => "put",
            (None, Author::Expiry) => "expired",
            (None, _) => "deleted",
        }
    }
}

impl Author {
    /// The user's name, or a word in parentheses.
    pub fn as_str(&self) -> &str {
        match self {
            Author::Unknown => "(unknown)",
            Author::Anonymous => "(anonymous)",
            Author::User(name) => name,
            Author::RemovedUser => "(removed)",
            Author::Rescue => "(rescue)",
            Author::Expiry => "(expiry)",
        }
    }
}

impl Difference {
    /// The most bytes that the difference takes in an answer.
    pub fn cost_bytes(&self) -> usize {
        let values: usize = self.old.iter().chain(&self.new).map(|state| state.value.len()).sum();
        self.key.len() + values + 2 * FOUND_OVERHEAD_BYTES
    }
}

impl PastAnswer {
    /// The most bytes that the answer takes.
    pub fn cost_bytes(&self) -> usize {
        match self {
            PastAnswer::Versions(page) => page.versions.iter().map(KeyVersion::cost_bytes).sum(),
            PastAnswer::Revision(_) => 0,
            PastAnswer::Differences(page) => page.differences.iter().map(Difference::cost_bytes).sum(),
        }
    }
}
