//! The conditions and the actions of a transaction. The actions need a draft, unless they are independent and can't fail. Pure.

use bytes::Bytes;
use raftkv_api::views::{ActionView, ExpectedView, OperationView};
use raftkv_api::{Action, ActionResult, Condition, Expected, Operation, Record, Unmet, Written};
use raftkv_base::Revision;
use raftkv_base::limits::{
    ETCD_LEVEL, NUMBER_BYTES_MAX, OLD_TRANSACTION_ANSWER_BYTES_MAX, TRANSACTION_ANSWER_BYTES_MAX,
    TRANSACTION_REPLACED_BYTES_MAX, UNMET_VALUE_BYTES_MAX, VALUE_BYTES_MAX,
};
use smallvec::SmallVec;

use super::draft::Draft;
use super::result::TransactionError;
use super::store::view::View;
use super::tree::PREFETCHED_MAX;

/// The key of each put and delete, and the position of that action in its list.
pub(super) type SortedWrites<'a> = SmallVec<(&'a [u8], usize), PREFETCHED_MAX>;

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
        ExpectedView::Number(how, number) => {
            number_in(record.map_or(b"0", Record::value)).is_some_and(|stored| how.accepts(stored.cmp(number)))
        }
    }
}

/// Sorts a few puts and deletes of distinct keys, because the history needs that order. `None`: the actions need a draft.
pub(super) fn independent_writes(actions: &[Action]) -> Option<SortedWrites<'_>> {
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
    /// Runs the actions of one branch. The transaction names `named_keys` keys in these actions and in its conditions.
    #[inline]
    pub fn run_actions(
        &mut self,
        actions: &[Action],
        named_keys: usize,
    ) -> Result<Vec<ActionResult>, TransactionError> {
        self.named_keys = named_keys;
        let results = actions.iter().map(|action| self.run(action)).collect::<Result<_, _>>()?;
        self.check_quotas().map(|()| results)
    }

    /// Runs an operation of a plain command.
    pub fn run_operation(&mut self, operation: &Operation) -> Written {
        match operation.view() {
            OperationView::Put { key, value } => {
                self.put(key, value, None);
                Written::Put
            }
            OperationView::Delete { key } => Written::Deleted { existed: self.delete(key) },
        }
    }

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
        let is_old = self.stored.level() < ETCD_LEVEL;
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

/// Reads a value as a number, for additions and conditions alike.
fn number_in(value: &[u8]) -> Option<i64> {
    if value.len() > NUMBER_BYTES_MAX {
        return None;
    }
    str::from_utf8(value).ok()?.parse().ok()
}

/// Adds to the value of `key` by the rules of transactions.
pub(super) fn sum(key: &[u8], value: &[u8], amount: i64) -> Result<i64, TransactionError> {
    let own_key = || Bytes::copy_from_slice(key);
    let Some(number) = number_in(value) else {
        // One byte more than a number can have shows that the value is too long.
        let value_start = Bytes::copy_from_slice(&value[..value.len().min(NUMBER_BYTES_MAX + 1)]);
        return Err(TransactionError::NotANumber { key: own_key(), value_start });
    };
    number.checked_add(amount).ok_or_else(|| TransactionError::Overflow { key: own_key(), number, amount })
}
