//! The shape of a write: a plain put, or puts under a condition.

use bytes::Bytes;
use clap::ValueEnum;
use raftkv_api::{Action, Comparison, Condition, Expected, Transaction};
use raftkv_base::Revision;

/// etcd's default limit on the operations of a transaction.
pub const OPERATIONS_MAX: u64 = 128;

/// The store must read the key's record to decide this condition. An absent key meets it too, with revision 0.
const ALWAYS_MET: Expected = Expected::Revision(Comparison::Less, Revision(1 << 40));

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WriteKind {
    /// A plain put
    Put,
    /// One put under a condition on its key; the condition always holds
    Conditional,
    /// The same condition on the first key, --operations puts on distinct keys, and a get in the else branch
    Transaction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteShape {
    pub kind: WriteKind,
    /// The number of puts. Only a transaction has more than 1.
    pub operations: u64,
}

impl WriteShape {
    pub const PUT: WriteShape = WriteShape { kind: WriteKind::Put, operations: 1 };

    /// The value of `--write`.
    pub fn name(self) -> String {
        self.kind.to_possible_value().expect("no kind is hidden").get_name().to_string()
    }

    /// Replaces the content of `transaction`. Its lists keep their memory.
    pub(crate) fn fill(self, transaction: &mut Transaction, keys: impl Iterator<Item = Bytes>, value: &Bytes) {
        let Transaction { conditions, then, otherwise, .. } = transaction;
        conditions.clear();
        then.clear();
        otherwise.clear();
        then.extend(keys.map(|key| Action::Put { key, value: value.clone() }));
        let Some(Action::Put { key, .. }) = then.first() else { return };
        conditions.push(Condition { key: key.clone(), expected: ALWAYS_MET });
        if self.kind == WriteKind::Transaction {
            otherwise.push(Action::Get { key: key.clone() });
        }
    }
}
