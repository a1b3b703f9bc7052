//! Runs a transaction. It needs a draft unless its actions are independent and can't fail. Pure.

use std::convert::Infallible;

use bytes::Bytes;
use raftkv_api::views::{ActionView, ExpectedView, OperationView};
use raftkv_api::{
    Action, ActionResult, Condition, Expected, Operation, Record, Transaction, TransactionResult, Unmet, Written,
};
use raftkv_base::Revision;
use raftkv_base::limits::{
    ETCD_LEVEL, NUMBER_BYTES_MAX, OLD_TRANSACTION_ANSWER_BYTES_MAX, TRANSACTION_ANSWER_BYTES_MAX,
    TRANSACTION_REPLACED_BYTES_MAX, UNMET_VALUE_BYTES_MAX, VALUE_BYTES_MAX,
};
use smallvec::SmallVec;

use super::draft::Draft;
use super::result::TransactionError;
use super::store::Store;
use super::tree::PREFETCHED_MAX;
use super::view::View;

/// The key of each put and delete, and the position of that action in its list.
type SortedWrites<'a> = SmallVec<[(&'a [u8], usize); PREFETCHED_MAX]>;

// So many writes can't replace too much.
const _: () = assert!(PREFETCHED_MAX * VALUE_BYTES_MAX <= TRANSACTION_REPLACED_BYTES_MAX);

impl View<'_> {
    /// The first of `conditions` that does not hold now.
    pub fn first_unmet(self, conditions: &[Condition]) -> Option<Unmet> {
        conditions
            .iter()
            .enumerate()
            .find_map(|(condition, Condition { key, expected })| unmet_by(self.get(key), condition, expected))
    }
}

/// The report about the condition with this number, if `record` does not meet it.
#[inline]
pub(super) fn unmet_by(record: Option<&Record>, condition: usize, expected: &Expected) -> Option<Unmet> {
    (!meets(record, expected)).then(|| Unmet {
        condition,
        found: record.map(|record| record.found_cut(UNMET_VALUE_BYTES_MAX)),
        value_bytes: record.map_or(0, |record| record.value().len()),
    })
}

fn meets(record: Option<&Record>, expected: &Expected) -> bool {
    match expected.view() {
        ExpectedView::Exists => record.is_some(),
        ExpectedView::Absent => record.is_none(),
        ExpectedView::Value(how, value) => record.is_some_and(|record| how.accepts(record.value().cmp(value))),
        ExpectedView::Version(how, version) => how.accepts(record.map_or(0, Record::version).cmp(version)),
        ExpectedView::Revision(how, at) => how.accepts(record.map_or(Revision::ZERO, Record::mod_revision).cmp(at)),
        ExpectedView::Created(how, at) => how.accepts(record.map_or(Revision::ZERO, Record::create_revision).cmp(at)),
    }
}

impl Store {
    pub(super) fn transact(&mut self, transaction: &Transaction) -> Result<TransactionResult, TransactionError> {
        let unmet = if let [Condition { key, expected }] = &transaction.conditions[..]
            && let Some(record) = self.records.get_at(self.next_path, key)
        {
            unmet_by(Some(record), 0, expected)
        } else {
            self.view().first_unmet(&transaction.conditions)
        };
        let actions = if unmet.is_none() { &transaction.then } else { &transaction.otherwise };
        let results = match &actions[..] {
            // Only a draft can tell the growth before it takes effect.
            actions if !self.access.quotas().is_empty() => self.run_actions(actions, transaction.conditions.len())?,
            [Action::Put { key, value }] => {
                self.put(key, value);
                vec![ActionResult::Put]
            }
            [Action::PutExpiring { key, value, lifetime }] => {
                self.put_expiring(key, value, *lifetime)?;
                vec![ActionResult::Put]
            }
            [Action::Add { key, amount }] => {
                vec![ActionResult::Number(self.add(key, |value| sum(key, value, *amount))?)]
            }
            actions => match independent_writes(actions) {
                Some(writes) => self.write_independent(actions, &writes),
                None => self.run_actions(actions, transaction.conditions.len())?,
            },
        };
        Ok(TransactionResult { revision: self.revision, unmet, results })
    }

    /// Has the same effect as [`Store::run_actions`], but searches each key once and changes the records in place.
    fn write_independent(&mut self, actions: &[Action], writes: &SortedWrites<'_>) -> Vec<ActionResult> {
        let began = self.revision;
        let mut results: Vec<_> = actions.iter().map(|_| ActionResult::Put).collect();
        let mut has_changed = false;
        for (&(key, position), path) in writes.iter().zip(self.records.prefetch(writes.iter().map(|(key, _)| *key))) {
            // Each write advances the revision, and all must get the same one.
            self.revision = began;
            self.next_path = path;
            if let Action::Put { value, .. } = &actions[position] {
                self.put(key, value);
                has_changed = true;
            } else {
                let existed = self.delete(key) == Written::Deleted { existed: true };
                results[position] = ActionResult::Deleted { existed };
                has_changed |= existed;
            }
        }
        if !has_changed {
            self.revision = began;
        }
        results
    }

    fn run_actions(&mut self, actions: &[Action], conditions: usize) -> Result<Vec<ActionResult>, TransactionError> {
        let keys = || actions.iter().filter_map(Action::key).map(|key| &key[..]);
        self.records.prefetch(keys());
        let named_keys = conditions + keys().count();
        self.drafted(|draft| {
            draft.named_keys = named_keys;
            let results = actions.iter().map(|action| draft.run(action)).collect::<Result<_, _>>()?;
            draft.check_quotas().map(|()| results)
        })
    }

    /// Runs `operations` at one new revision, even if they change nothing.
    pub(super) fn write_together(&mut self, operations: &[Operation]) -> SmallVec<[Written; 1]> {
        let revision = self.revision.next();
        let Ok(written) = self.drafted::<_, Infallible>(|draft| {
            let written = operations.iter().map(|operation| match operation.view() {
                OperationView::Put { key, value } => {
                    draft.put(key, value, None);
                    Written::Put
                }
                OperationView::Delete { key } => Written::Deleted { existed: draft.delete(key) },
            });
            Ok(written.collect())
        });
        self.revision = revision;
        written
    }
}

/// Sorts a few puts and deletes of distinct keys, because the history needs that order. `None`: the actions need a draft.
fn independent_writes(actions: &[Action]) -> Option<SortedWrites<'_>> {
    if actions.len() > PREFETCHED_MAX {
        return None;
    }
    let mut writes = SortedWrites::new();
    for (position, action) in actions.iter().enumerate() {
        let (Action::Put { key, .. } | Action::Delete { key }) = action else { return None };
        let key = &key[..];
        if writes.last().is_none_or(|(last, _)| *last < key) {
            writes.push((key, position));
        } else {
            let at = writes.binary_search_by_key(&key, |(other, _)| other).err()?;
            writes.insert(at, (key, position));
        }
    }
    Some(writes)
}

impl Draft<'_> {
    fn run(&mut self, action: &Action) -> Result<ActionResult, TransactionError> {
        let result = match action.view() {
            ActionView::Put { key, value } => {
                self.put(key, value, None);
                ActionResult::Put
            }
            ActionView::PutExpiring { key, value, lifetime } => {
                self.put(key, value, Some(self.expiry_for(*lifetime)?));
                ActionResult::Put
            }
            ActionView::Delete { key } => ActionResult::Deleted { existed: self.delete(key) },
            ActionView::Add { key, amount } => ActionResult::Number(self.add(key, *amount)?),
            ActionView::DeleteRange(range) => ActionResult::DeletedRange { count: self.delete_range(range)? },
            ActionView::Get { key } => ActionResult::Value(self.get(key).map(Record::found)),
            ActionView::Scan(scan) => ActionResult::Scanned(self.scan(scan)?),
        };
        self.read_bytes += result.read_bytes();
        let is_old = self.stored.store.level < ETCD_LEVEL;
        if self.read_bytes > if is_old { OLD_TRANSACTION_ANSWER_BYTES_MAX } else { TRANSACTION_ANSWER_BYTES_MAX } {
            return Err(TransactionError::ReadsTooMuch);
        }
        if self.replaced_bytes > TRANSACTION_REPLACED_BYTES_MAX {
            return Err(TransactionError::ReplacesTooMuch);
        }
        Ok(result)
    }

    fn add(&mut self, key: &Bytes, amount: i64) -> Result<i64, TransactionError> {
        let sum = sum(key, self.get(key).map_or(b"0", Record::value), amount)?;
        self.put(key, itoa::Buffer::new().format(sum).as_bytes(), self.expiry_of(key));
        Ok(sum)
    }
}

/// Adds to the value of `key` by the rules of transactions.
fn sum(key: &[u8], value: &[u8], amount: i64) -> Result<i64, TransactionError> {
    // One byte more than a number can have shows that the value is too long.
    let value = &value[..value.len().min(NUMBER_BYTES_MAX + 1)];
    let text = str::from_utf8(value).ok().filter(|text| text.len() <= NUMBER_BYTES_MAX);
    let own_key = || Bytes::copy_from_slice(key);
    let Some(number) = text.and_then(|text| text.parse::<i64>().ok()) else {
        return Err(TransactionError::NotANumber { key: own_key(), value_start: Bytes::copy_from_slice(value) });
    };
    number.checked_add(amount).ok_or_else(|| TransactionError::Overflow { key: own_key(), number, amount })
}
