//! Comparisons of ranges that exceed the limits of a transaction.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{Attribute, Comparison, Expiry, Instruction, InstructionResult, KeyRange, Routine, RoutineCondition};
use raftkv_base::limits::{COMPARED_BYTES_PER_KEY, COMPARED_KEYS_MAX, COMPARISONS_LEVEL, TRANSACTION_KEYS_MAX};

use super::expiry::lease_with_keys;
use super::*;
use crate::{RoutineError, SlicedComparisons, TransactionError};

const KEYS: usize = 2 * TRANSACTION_KEYS_MAX + 7;

/// The keys below `k/` have the value `v`.
fn filled(keys: usize) -> Store {
    let mut store = Store::new();
    store.on_level(COMPARISONS_LEVEL);
    (0..keys).for_each(|number| drop(store.apply(&put(format!("k/{number:05}"), "v"))));
    store
}

fn each(prefix: &str, how: Comparison, attribute: Attribute) -> RoutineCondition {
    RoutineCondition::Each { range: KeyRange::prefix(prefix), how, attribute }
}

fn is_unchanged() -> RoutineCondition {
    each("k/", Comparison::Equal, Attribute::Version(1))
}

fn put_of(key: &'static str) -> Instruction {
    Instruction::Put { key: key.into(), value: "".into(), expiry: Expiry::Never }
}

fn in_slices(instruction: Instruction) -> Instruction {
    Instruction::all(vec![instruction, Instruction::CompareInSlices])
}

fn command(root: Instruction) -> Command {
    CommandKind::Routine(Routine::new(root).into()).into()
}

fn perform(store: &mut Store, root: Instruction) -> Result<InstructionResult, RoutineError> {
    let CommandResult::Routine(result) = store.apply(&command(root)) else { panic!("it is a routine") };
    result.map(|result| result.returned).map_err(|error| *error)
}

fn holds_in_slices(store: &mut Store, conditions: Vec<RoutineCondition>) -> Result<bool, RoutineError> {
    Ok(perform(store, Instruction::when(conditions, vec![Instruction::CompareInSlices]))?.has_held())
}

#[test]
fn the_last_key_of_a_large_range_decides_for_each_target() {
    let store = &mut filled(KEYS);
    let last = store.view().revision().0.cast_signed();
    let conditions = [
        is_unchanged(),
        each("k/", Comparison::Less, Attribute::Created(last + 1)),
        each("k/", Comparison::Less, Attribute::Modified(last + 1)),
        each("k/", Comparison::Greater, Attribute::Value("u".into())),
        each("k/", Comparison::Equal, Attribute::Lease(0)),
    ];
    assert_eq!(holds_in_slices(store, conditions.to_vec()), Ok(true));
    lease_with_keys(store, 1000, "k/z", 1);
    store.apply(&doing([Action::add("k/z0", 1)]));
    for condition in conditions {
        assert_eq!(holds_in_slices(store, vec![condition.clone()]), Ok(false), "{condition:?}");
    }
}

#[test]
fn slices_give_the_verdicts_of_a_plain_routine() {
    let store = &mut filled(3);
    store.apply(&put("k/00001", "w"));
    let numbers = [Attribute::Version, Attribute::Created, Attribute::Modified, Attribute::Lease];
    let numbers = numbers.into_iter().flat_map(|attribute| (-1..6).map(attribute));
    for attribute in numbers.chain(["", "v", "w", "x"].map(|value| Attribute::Value(value.into()))) {
        for (how, prefix) in Comparison::ALL.into_iter().flat_map(|how| ["k/", "k/00001", "none"].map(|to| (how, to))) {
            let conditions = vec![each(prefix, how, attribute.clone())];
            let plain = perform(store, Instruction::when(conditions.clone(), Vec::new())).unwrap().has_held();
            assert_eq!(holds_in_slices(store, conditions.clone()), Ok(plain), "{conditions:?}");
        }
    }
}

#[test]
fn a_nested_comparison_gets_its_own_verdict_and_sees_no_change_of_its_routine() {
    let store = &mut filled(KEYS);
    let fails = || each("k/", Comparison::NotEqual, Attribute::Version(1));
    let branch = |condition, then, otherwise| Instruction::If { conditions: vec![condition], then, otherwise };
    let skipped = branch(fails(), vec![put_of("wrong")], vec![put_of("wrong")]);
    let taken = branch(is_unchanged(), vec![put_of("right")], vec![put_of("wrong")]);
    perform(store, in_slices(branch(fails(), vec![skipped], vec![put_of("k/00000"), taken]))).unwrap();
    assert_eq!([b"right", b"wrong"].map(|key| store.view().get(key).is_some()), [true, false]);
}

/// The delete leaves a second backlog. The digest covers the date of the revision.
#[test]
fn a_logged_comparison_takes_several_slices_and_ends_like_a_plain_routine() {
    let (mut sliced, mut plain) = (filled(KEYS), filled(KEYS));
    let clear = || vec![Instruction::Clear(KeyRange::prefix("k/"))];
    let begin = |store: &mut Store, root| {
        let mut results = Vec::new();
        store.on_date(77);
        store.apply_all(&[LoggedCommand::from(command(root))], Some(&mut results));
        results.remove(0)
    };
    let mut result = begin(&mut sliced, in_slices(Instruction::when(vec![is_unchanged()], clear())));
    for _ in 0..2 {
        sliced.settle_some_of(Some(&mut result));
        assert_eq!((sliced.is_settled(), sliced.view().len()), (false, KEYS));
    }
    sliced.settle_of(Some(&mut result));
    let as_plain = Instruction::all(vec![Instruction::all(clear()), Instruction::RequireRead(KeyRange::default())]);
    assert_eq!(result, begin(&mut plain, as_plain));
    plain.settle();
    assert_eq!((sliced.view().len(), sliced.view().digest()), (0, plain.view().digest()));
}

#[test]
fn all_comparisons_of_a_routine_share_one_limit() {
    const KEYS_PER_COMPARISON: usize = 2048;
    let store = &mut filled(0);
    let value = Bytes::from(vec![0; (KEYS_PER_COMPARISON - 1) * COMPARED_BYTES_PER_KEY]);
    store.apply(&put("k/", value.to_vec()));
    let mut conditions =
        vec![each("k/", Comparison::Equal, Attribute::Value(value)); COMPARED_KEYS_MAX / KEYS_PER_COMPARISON];
    assert_eq!(holds_in_slices(store, conditions.clone()), Ok(true));
    conditions.push(is_unchanged());
    let digest = store.view().digest();
    let refused = perform(store, in_slices(Instruction::when(conditions, vec![put_of("a")])));
    assert_eq!((refused, store.view().digest()), (Err(RoutineError::ComparesTooMuch), digest));
}

/// Old logs have such routines.
#[test]
fn a_routine_without_slices_keeps_its_limit() {
    let refused = perform(&mut filled(KEYS), Instruction::when(vec![is_unchanged()], vec![put_of("a")]));
    assert_eq!(refused, Err(TransactionError::TooManyKeys.into()));
}

#[test]
fn a_reader_compares_one_revision_while_writes_go_on() {
    let store = &mut filled(KEYS);
    let at = store.view().revision();
    let conditions = vec![is_unchanged(), each("k/", Comparison::Equal, Attribute::Value("v".into()))];
    let routine = Arc::new(Routine::new(Instruction::when(conditions, Vec::new())));
    let mut comparisons = SlicedComparisons::new(Arc::clone(&routine));
    let decided = loop {
        if let Some(decided) = comparisons.advance(store.view(), at, &mut 0).unwrap() {
            break decided;
        }
        store.apply(&doing([Action::put(format!("k/{:05}", KEYS - 1), "new"), Action::put("k/z", "new")]));
    };
    assert!(store.view().revision() > at);
    assert!(store.view().read_routine(&decided, 0, None).unwrap().returned.has_held());

    store.apply(&CommandKind::Trim { oldest: at.next() }.into());
    let too_late = SlicedComparisons::new(routine).advance(store.view(), at, &mut 0);
    assert!(matches!(too_late, Err(RoutineError::Revision(_))), "{too_late:?}");
}
