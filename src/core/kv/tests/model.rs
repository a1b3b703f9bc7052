//! Compares the store with a naive model, which keeps a copy of all keys for each revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::views::{ActionView, ExpectedView};
use raftkv_api::{
    ActionResult, Comparison, Condition, Expected, Found, KeyRange, Order, ScanContent, TransactionResult, Unmet,
};
use raftkv_base::Random;
use raftkv_base::limits::{LEAN_STORAGE_LEVEL, UNMET_VALUE_BYTES_MAX};

use super::*;
use crate::RevisionError;

type State = BTreeMap<Bytes, Found>;

fn holds(state: &State, Condition { key, expected }: &Condition) -> bool {
    fn compare<T: Ord>(left: T, how: Comparison, right: T) -> bool {
        [left == right, left != right, left < right, left > right][how as usize]
    }
    let found = state.get(key);
    match expected.view() {
        ExpectedView::Exists => found.is_some(),
        ExpectedView::Absent => found.is_none(),
        ExpectedView::Value(how, value) => found.is_some_and(|found| compare(&found.value[..], *how, &value[..])),
        ExpectedView::Version(how, version) => compare(found.map_or(0, |found| found.version), *how, *version),
        ExpectedView::Revision(how, at) => compare(found.map_or(0, |found| found.mod_revision.0), *how, at.0),
        ExpectedView::Created(how, at) => compare(found.map_or(0, |found| found.create_revision.0), *how, at.0),
        ExpectedView::Number(how, number) => {
            let stored = found.map_or(Ok(0), |found| String::from_utf8_lossy(&found.value).parse());
            stored.is_ok_and(|stored| compare(stored, *how, *number))
        }
    }
}

fn scanned(state: &State, scan: &Scan) -> ScanPage {
    let mut pairs: Vec<(Bytes, Found)> =
        state.clone().into_iter().filter(|(key, _)| scan.range.contains(key)).collect();
    if scan.order == Order::Descending {
        pairs.reverse();
    }
    let count = if scan.limit == 0 { pairs.len() } else { pairs.len().min(scan.limit as usize) };
    let next = pairs.get(count).map(|(key, _)| key.clone());
    pairs.truncate(if scan.content == ScanContent::Count { 0 } else { count });
    pairs.iter_mut().filter(|_| scan.content == ScanContent::Keys).for_each(|(_, found)| found.value = "".into());
    ScanPage { content: scan.content, pairs, count: count as u64, next }
}

/// `None`: the action fails.
fn act(state: &mut State, action: &Action, revision: Revision) -> Option<ActionResult> {
    Some(match action.view() {
        ActionView::Put { key, value } | ActionView::PutExpiring { key, value, .. } => {
            let (create_revision, version) =
                state.get(key).map_or((revision, 1), |old| (old.create_revision, old.version + 1));
            state.insert(
                key.clone(),
                Found { value: value.clone().into(), create_revision, mod_revision: revision, version },
            );
            ActionResult::Put
        }
        ActionView::Add { key, amount } => {
            let old: i64 = state.get(key).map_or("0".into(), |old| String::from_utf8_lossy(&old.value)).parse().ok()?;
            act(state, &Action::put(key.clone(), old.checked_add(*amount)?.to_string()), revision);
            ActionResult::Number(old + amount)
        }
        ActionView::Delete { key } => ActionResult::Deleted { existed: state.remove(key).is_some() },
        ActionView::DeleteRange(range) => {
            ActionResult::DeletedRange { count: state.extract_if(.., |key, _| range.contains(key)).count() as u64 }
        }
        ActionView::Get { key } => ActionResult::Value(state.get(key).cloned()),
        ActionView::Scan(scan) => ActionResult::Scanned(scanned(state, scan)),
    })
}

/// `states` has the state at each revision.
fn transact(states: &mut Vec<State>, transaction: &Transaction) -> Option<TransactionResult> {
    let mut state = states.last().unwrap().clone();
    let unmet = transaction.conditions.iter().position(|condition| !holds(&state, condition)).map(|condition| {
        let found = state.get(&transaction.conditions[condition].key).cloned();
        let value_bytes = found.as_ref().map_or(0, |found| found.value.len());
        let cut = |found: Found| Found { value: found.value[..value_bytes.min(UNMET_VALUE_BYTES_MAX)].into(), ..found };
        Unmet { condition, value_bytes, found: found.map(cut) }
    });
    let (mut results, mut has_changed) = (Vec::new(), false);
    for action in if unmet.is_none() { &transaction.then } else { &transaction.otherwise } {
        results.push(act(&mut state, action, Revision(states.len() as u64))?);
        has_changed |= Some(&state) != states.last();
    }
    states.extend(has_changed.then_some(state));
    Some(TransactionResult { revision: Revision(states.len() as u64 - 1), unmet, results })
}

struct Dice {
    random: Random,
    /// Few keys get many versions.
    key_bytes_max: u64,
    /// One in so many actions deletes.
    deletes: u64,
}

impl Dice {
    fn one_of<T, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices.into_iter().nth(self.random.below(N as u64) as usize).unwrap()
    }

    fn several<T>(&mut self, below: u64, make: impl Fn(&mut Dice) -> T) -> Vec<T> {
        (0..self.random.below(below)).map(|_| make(self)).collect()
    }

    fn key(&mut self) -> Bytes {
        (0..=self.random.below(self.key_bytes_max)).map(|_| self.one_of([0, b'a', 0xff])).collect()
    }

    fn value(&mut self) -> Bytes {
        if self.random.below(3) == 0 {
            return format!("{:.^1100}", self.random.below(9)).into();
        }
        self.one_of(["", "text", "1", "2", "-7", "30", "9223372036854775807"]).into()
    }

    fn scan(&mut self) -> Scan {
        let ranges = [KeyRange::default(), KeyRange::prefix(self.key()), KeyRange::between(self.key(), self.key())];
        let scan = self.one_of::<fn(_) -> _, _>([Scan::pairs, Scan::keys, Scan::count])(self.one_of(ranges));
        {
            let mut scan = scan.limit(self.one_of([0, 0, 1, 3]));
            scan.order = self.one_of([Order::Ascending, Order::Descending]);
            scan
        }
    }

    fn action(&mut self) -> Action {
        match (self.random.below(self.deletes), self.random.below(6)) {
            (0, 0) => Action::DeleteRange(self.scan().range),
            (0, _) => Action::delete(self.key()),
            (_, 0) => Action::get(self.key()),
            (_, 1) => Action::Scan(self.scan()),
            (_, 2) => Action::add(self.key(), self.one_of([-1, 0, 1, i64::MIN])),
            _ => Action::put(self.key(), self.value()),
        }
    }

    fn transaction(&mut self, revision: u64) -> Transaction {
        let conditions = self.several(3, |dice| {
            let (how, near) = (dice.one_of(Comparison::ALL), Revision(revision.saturating_sub(dice.random.below(4))));
            let (value, version) = (Expected::Value(how, dice.value()), Expected::Version(how, dice.random.below(3)));
            let all = [
                Expected::Exists,
                Expected::Absent,
                value,
                version,
                Expected::Revision(how, near),
                Expected::Created(how, near),
                Expected::Number(how, dice.one_of([-1, 0, 1, 10])),
            ];
            Condition { key: dice.key(), expected: dice.one_of(all) }
        });
        {
            let mut transaction = Transaction::default();
            transaction.conditions = conditions;
            transaction.then = self.several(6, Dice::action);
            transaction.otherwise = self.several(4, Dice::action);
            transaction
        }
    }
}

fn compare_the_past(store: &Store, states: &[State], oldest: Revision, dice: &mut Dice, context: &str) {
    let (asked, scan, key) = (Revision(dice.random.below(states.len() as u64)), dice.scan(), dice.key());
    let (view, state) = (store.view(), &states[asked.0 as usize]);
    if asked < oldest {
        return assert_eq!(view.scan(&scan, asked), Err(RevisionError::Compacted { asked, oldest }), "{context}");
    }
    assert_eq!(view.scan(&scan, asked), Ok(scanned(state, &scan)), "{context}: {scan:?} at {asked}");
    assert_eq!(
        view.get_at(&key, Some(asked)).unwrap().map(|record| record.found()),
        state.get(&key).cloned(),
        "{context}"
    );
}

#[test]
fn random_transactions_and_reads_of_the_past_agree_with_the_model() {
    for seed in 0..90 {
        let mut dice =
            Dice { random: Random::new(seed), key_bytes_max: 1 + seed % 3, deletes: [5, 200][seed as usize % 2] };
        let (mut store, mut states, mut oldest) = (store(), vec![State::new()], Revision::ZERO);
        let session = open(&mut store);
        for sequence in 1..400 {
            let (context, transaction) =
                (format!("seed {seed}, step {sequence}"), dice.transaction(states.len() as u64));
            let expected = transact(&mut states, &transaction);
            let command = CommandKind::Transaction(transaction.into()).into();
            let command = Command { session, sequence, confirmed: sequence.saturating_sub(5), ..command };
            let result = store.apply(&command);
            match expected {
                Some(expected) => assert_eq!(result, CommandResult::Transaction(expected.into()), "{context}"),
                None => assert!(matches!(result, CommandResult::Refused(_)), "{context}: {result:?}"),
            }
            match dice.random.below(100) {
                0 => {
                    oldest = oldest.max(Revision(dice.random.below(states.len() as u64)));
                    store.apply(&CommandKind::Trim { oldest }.into());
                }
                1..4 => store = reloaded(&store),
                4 => store.on_level(LEAN_STORAGE_LEVEL),
                _ => compress_some(&mut store, &mut dice.random),
            }
            assert_eq!(store.apply(&command), result, "{context}: sent again");
            let (now, all) = (Revision(states.len() as u64 - 1), Scan::default());
            assert_eq!(store.view().revision(), now, "{context}");
            assert_eq!(pages(&store, &all, now), [scanned(states.last().unwrap(), &all)], "{context}");
            compare_the_past(&store, &states, oldest, &mut dice, &context);
        }
    }
}
