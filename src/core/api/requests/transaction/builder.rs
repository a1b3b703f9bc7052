//! Builds transactions from text and other kinds of bytes.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_base::Revision;

use crate::{Action, Comparison, Condition, Expected, IntoBytes, Lifetime, Operation, Request, Transaction};

impl Transaction {
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Adds a condition.
    pub fn when(mut self, condition: Condition) -> Transaction {
        self.conditions.push(condition);
        self
    }

    /// Adds an action that runs if all conditions hold.
    pub fn then(mut self, action: Action) -> Transaction {
        self.then.push(action);
        self
    }

    /// Adds an action that runs if a condition does not hold.
    pub fn otherwise(mut self, action: Action) -> Transaction {
        self.otherwise.push(action);
        self
    }
}

impl From<Transaction> for Request {
    fn from(transaction: Transaction) -> Request {
        Request::Transaction(Arc::new(transaction))
    }
}

impl Action {
    pub fn put(key: impl IntoBytes, value: impl IntoBytes) -> Action {
        Action::Put { key: key.into_bytes(), value: value.into_bytes() }
    }

    pub fn put_expiring(key: impl IntoBytes, value: impl IntoBytes, lifetime: Lifetime) -> Action {
        Action::PutExpiring { key: key.into_bytes(), value: value.into_bytes(), lifetime }
    }

    pub fn delete(key: impl IntoBytes) -> Action {
        Action::Delete { key: key.into_bytes() }
    }

    pub fn add(key: impl IntoBytes, amount: i64) -> Action {
        Action::Add { key: key.into_bytes(), amount }
    }

    pub fn get(key: impl IntoBytes) -> Action {
        Action::Get { key: key.into_bytes() }
    }

    /// The request that runs this action if its key meets all of `expected`. An action on a range has no conditions.
    /// A put or delete without conditions is a plain write, which nodes of all versions know.
    #[doc(hidden)]
    pub fn into_request(self, expected: Vec<Expected>) -> Request {
        match self {
            Action::Put { key, value } if expected.is_empty() => Request::Write(Operation::Put { key, value }),
            Action::Delete { key } if expected.is_empty() => Request::Write(Operation::Delete { key }),
            other => other.into_transaction(expected).into(),
        }
    }

    /// A put, which expires if it has a `lifetime`.
    #[doc(hidden)]
    pub fn put_for(key: Bytes, value: Bytes, lifetime: Option<Lifetime>) -> Action {
        match lifetime {
            Some(lifetime) => Action::PutExpiring { key, value, lifetime },
            None => Action::Put { key, value },
        }
    }

    fn into_transaction(self, expected: Vec<Expected>) -> Transaction {
        let key = || self.key().expect("only an action on one key has conditions").clone();
        let conditions = expected.into_iter().map(|expected| Condition { key: key(), expected }).collect();
        Transaction { conditions, then: vec![self], otherwise: Vec::new() }
    }
}

impl Condition {
    pub fn new(key: impl IntoBytes, expected: Expected) -> Condition {
        Condition { key: key.into_bytes(), expected }
    }

    pub fn exists(key: impl IntoBytes) -> Condition {
        Condition::new(key, Expected::Exists)
    }

    pub fn absent(key: impl IntoBytes) -> Condition {
        Condition::new(key, Expected::Absent)
    }

    /// The key has this value.
    pub fn value(key: impl IntoBytes, value: impl IntoBytes) -> Condition {
        Condition::new(key, Expected::Value(Comparison::Equal, value.into_bytes()))
    }

    /// The key has this version. An absent key has version 0.
    pub fn version(key: impl IntoBytes, version: u64) -> Condition {
        Condition::new(key, Expected::Version(Comparison::Equal, version))
    }

    /// The key was last changed at this revision. An absent key has revision 0.
    pub fn revision(key: impl IntoBytes, revision: Revision) -> Condition {
        Condition::new(key, Expected::Revision(Comparison::Equal, revision))
    }
}
