//! Transactions and their results. `api` builds and checks them, and `kv` runs them.

mod builder;

use std::cmp::Ordering;

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::{
    COMMAND_OVERHEAD_BYTES, EXPIRY_OVERHEAD_BYTES, KEY_WORK_BYTES, NUMBER_BYTES_MAX, OLD_TRANSACTION_BYTES_MAX,
    OLD_VALUE_BYTES_MAX, TRANSACTION_ANSWER_BYTES_MAX, TRANSACTION_KEYS_MAX,
};

use crate::{Found, KeyRange, Lifetime, Operation, Scan, ScanPage};

/// Conditions and two lists of actions. The cluster decides the conditions and runs one list in a single step. All changes
/// get the same new revision. A transaction that changes no key makes no revision, and one that fails changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transaction {
    pub conditions: Vec<Condition>,
    /// Runs if all conditions hold. Each action sees the changes of the actions before it.
    pub then: Vec<Action>,
    /// Runs if a condition does not hold.
    pub otherwise: Vec<Action>,
}

/// A test on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub key: Bytes,
    pub expected: Expected,
}

/// The state that a [`Condition`] expects. The stored state is the left side of a comparison. An absent key has the version
/// and the revisions 0, and meets no [`Expected::Value`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expected {
    Exists,
    Absent,
    /// Compares bytes, so `9` is greater than `10`. [`Expected::Number`] compares numbers.
    Value(Comparison, Bytes),
    Version(Comparison, u64),
    /// The revision of the key's last change.
    Revision(Comparison, Revision),
    /// The revision at which the key was created.
    Created(Comparison, Revision),
    /// Reads the value as [`Action::Add`] does, so an absent key counts as 0. A value that is no number meets no comparison.
    Number(Comparison, i64),
}

/// The numbers are part of the disk and wire formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Comparison {
    Equal = 0,
    NotEqual = 1,
    Less = 2,
    Greater = 3,
}

impl Comparison {
    #[doc(hidden)]
    pub const ALL: [Comparison; 4] = [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater];

    #[doc(hidden)]
    pub fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Comparison::Equal => ordering.is_eq(),
            Comparison::NotEqual => ordering.is_ne(),
            Comparison::Less => ordering.is_lt(),
            Comparison::Greater => ordering.is_gt(),
        }
    }

    /// The sign on a line.
    #[doc(hidden)]
    pub fn sign(self) -> &'static str {
        ["=", "!=", "<", ">"][self as usize]
    }
}

/// One operation of a transaction.
// This enum is frozen, like `Operation`: a new command is a routine (`routine.rs`). Each variant costs code in every
// codec, a version of the log entry, and a variant in the released interface.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Adds to a decimal number of 64 bits with a sign. An absent key counts as 0. The key keeps its lifetime.
    Add {
        key: Bytes,
        amount: i64,
    },
    DeleteRange(KeyRange),
    Get {
        key: Bytes,
    },
    /// The result is a single page with all keys up to the scan's limit.
    Scan(Scan),
    /// A put whose key the cluster deletes later. An expired or revoked lease fails the whole transaction.
    PutExpiring {
        key: Bytes,
        value: Bytes,
        lifetime: Lifetime,
    },
}

impl From<Operation> for Action {
    fn from(operation: Operation) -> Action {
        match operation {
            Operation::Put { key, value } => Action::Put { key, value },
            Operation::Delete { key } => Action::Delete { key },
        }
    }
}

impl Condition {
    /// The most bytes that the condition takes in a log entry.
    #[doc(hidden)]
    pub fn cost_bytes(&self) -> usize {
        let value = if let Expected::Value(_, value) = &self.expected { value.len() } else { 0 };
        self.key.len() + value + COMMAND_OVERHEAD_BYTES
    }
}

impl Action {
    /// The key of an action on a single key.
    #[doc(hidden)]
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Action::Put { key, .. }
            | Action::PutExpiring { key, .. }
            | Action::Delete { key }
            | Action::Add { key, .. }
            | Action::Get { key } => Some(key),
            Action::DeleteRange(_) | Action::Scan(_) => None,
        }
    }

    /// The most bytes that the action takes in a log entry.
    #[doc(hidden)]
    pub fn cost_bytes(&self) -> usize {
        let bytes = match self {
            Action::Put { key, value } | Action::PutExpiring { key, value, .. } => key.len() + value.len(),
            Action::Delete { key } | Action::Add { key, .. } | Action::Get { key } => key.len(),
            Action::DeleteRange(range) | Action::Scan(Scan { range, .. }) => range.bytes(),
        };
        bytes + COMMAND_OVERHEAD_BYTES
    }
}

impl Transaction {
    /// The actions of both lists.
    #[doc(hidden)]
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.then.iter().chain(&self.otherwise)
    }

    /// The number of conditions and actions.
    #[doc(hidden)]
    pub fn parts(&self) -> usize {
        self.conditions.len() + self.then.len() + self.otherwise.len()
    }

    /// The most bytes that the transaction takes in a log entry.
    pub fn cost_bytes(&self) -> usize {
        self.conditions.iter().map(Condition::cost_bytes).chain(self.actions().map(Action::cost_bytes)).sum()
    }

    /// Whether it exceeds the limits of the versions before [`ETCD_LEVEL`](raftkv_base::limits::ETCD_LEVEL).
    pub(crate) fn needs_etcd_level(&self) -> bool {
        let compared = self.conditions.iter().filter_map(|condition| match &condition.expected {
            Expected::Value(_, value) => Some(value.len()),
            _ => None,
        });
        let mut values = compared.chain(self.puts().map(|(_, bytes)| bytes));
        let bytes = self.cost_bytes();
        bytes > OLD_VALUE_BYTES_MAX
            && (bytes > OLD_TRANSACTION_BYTES_MAX || values.any(|bytes| bytes > OLD_VALUE_BYTES_MAX))
    }

    pub(crate) fn compares_numbers(&self) -> bool {
        self.conditions.iter().any(|condition| matches!(condition.expected, Expected::Number(..)))
    }

    pub(crate) fn has_lifetimes(&self) -> bool {
        self.actions().any(|action| matches!(action, Action::PutExpiring { .. }))
    }

    /// The range, if the transaction only deletes this range. The leader logs such a delete in a form without a limit.
    #[doc(hidden)]
    #[inline]
    pub fn lone_range_delete(&self) -> Option<&KeyRange> {
        match &self.then[..] {
            [Action::DeleteRange(range)] if self.conditions.is_empty() && self.otherwise.is_empty() => Some(range),
            _ => None,
        }
    }

    /// Whether the answer can be much larger than the transaction.
    #[doc(hidden)]
    pub fn reads(&self) -> bool {
        self.actions().any(|action| matches!(action, Action::Get { .. } | Action::Scan(_)))
    }

    /// The most keys that the transaction can touch. A session copies the answer, so reads count as further keys.
    #[doc(hidden)]
    pub fn keys_max(&self) -> usize {
        if self.actions().any(|action| action.key().is_none()) {
            return TRANSACTION_KEYS_MAX;
        }
        self.parts().max(if self.reads() { TRANSACTION_ANSWER_BYTES_MAX / KEY_WORK_BYTES } else { 1 })
    }

    /// Each key that may get a value, and the greatest length of that value. A lifetime counts as further bytes.
    #[doc(hidden)]
    pub fn puts(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.actions().filter_map(|action| match action {
            Action::Put { key, value } => Some((&key[..], value.len())),
            Action::PutExpiring { key, value, .. } => Some((&key[..], value.len() + key.len() + EXPIRY_OVERHEAD_BYTES)),
            Action::Add { key, .. } => Some((&key[..], NUMBER_BYTES_MAX)),
            _ => None,
        })
    }
}

/// The result of a transaction that has run one of its two lists.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the conditions may be unmet"]
pub struct TransactionResult {
    /// The revision of the state after the transaction.
    pub revision: Revision,
    /// `None`: all conditions held.
    pub unmet: Option<Unmet>,
    /// One result for each action of the list that has run.
    pub results: Vec<ActionResult>,
}

impl TransactionResult {
    /// Whether all conditions held.
    pub fn is_committed(&self) -> bool {
        self.unmet.is_none()
    }

    /// The most bytes that the results of reads take in an answer.
    #[doc(hidden)]
    pub fn read_bytes(&self) -> usize {
        self.results.iter().map(ActionResult::read_bytes).sum()
    }
}

/// The first condition that did not hold, and the state of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmet {
    /// The position in [`Transaction::conditions`].
    pub condition: usize,
    /// `None`: the key was absent. The value is cut after [`UNMET_VALUE_BYTES_MAX`](raftkv_base::limits::UNMET_VALUE_BYTES_MAX)
    /// bytes. [`Action::Get`] in [`Transaction::otherwise`] reads a value of any length.
    pub found: Option<Found>,
    /// The length of the whole value.
    pub value_bytes: usize,
}

/// The result of one [`Action`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ActionResult {
    Put,
    Deleted {
        existed: bool,
    },
    /// The number after the addition.
    Number(i64),
    DeletedRange {
        count: u64,
    },
    Value(Option<Found>),
    Scanned(ScanPage),
}

impl ActionResult {
    /// The most bytes that the keys and values of a read take in an answer.
    #[doc(hidden)]
    pub fn read_bytes(&self) -> usize {
        match self {
            ActionResult::Value(Some(found)) => found.cost_bytes(),
            ActionResult::Scanned(page) => page.cost_bytes() + COMMAND_OVERHEAD_BYTES,
            _ => 0,
        }
    }
}
