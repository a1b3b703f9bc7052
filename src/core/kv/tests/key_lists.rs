//! The delete of a list of keys that comes in parts.

use bytes::Bytes;
use raftkv_api::InstructionResult::{Done, Nothing, Number};
use raftkv_api::access::{AccessChange, Caller};
use raftkv_api::routine::ListPart;
use raftkv_api::{Command, CommandKind, Instruction, InstructionResult, Routine};
use raftkv_base::Revision;
use raftkv_base::limits::{KEY_BYTES_MAX, KEY_LISTS_LEVEL};

use super::{put, reloaded};
use crate::{CommandResult, RoutineError, Store, TransactionError};

fn key(number: usize) -> Bytes {
    number.to_string().into()
}

fn filled(keys: usize) -> Store {
    let mut store = Store::new();
    store.on_level(KEY_LISTS_LEVEL);
    (0..keys).for_each(|number| drop(store.apply(&put(key(number), "v"))));
    store
}

fn routine(root: Instruction) -> Command {
    CommandKind::Routine(Routine::new(root).into()).into()
}

fn part(list: u64, number: u64, keys: impl IntoIterator<Item = Bytes>) -> Command {
    routine(Instruction::DeleteList(Box::new(ListPart { list, number, is_last: false, keys: Vec::from_iter(keys) })))
}

fn last_part(list: u64, number: u64, keys: impl IntoIterator<Item = Bytes>) -> Command {
    routine(Instruction::DeleteList(Box::new(ListPart { list, number, is_last: true, keys: Vec::from_iter(keys) })))
}

fn returned(result: CommandResult) -> InstructionResult {
    let CommandResult::Routine(Ok(result)) = result else { panic!("{result:?}") };
    result.returned
}

#[test]
fn the_last_part_deletes_all_keys_at_one_revision_in_slices_also_after_a_snapshot() {
    let mut store = filled(10_000);
    assert_eq!(returned(store.apply(&part(7, 0, (1..6000).rev().map(key)))), Done);
    assert_eq!(returned(store.apply(&part(8, 0, [key(0)]))), Done);
    assert_eq!((store.view().len(), store.view().revision()), (10_000, Revision(10_000)));
    let last = last_part(7, 1, (5000..11_000).map(key));
    let mut twin = reloaded(&store);
    assert_eq!(returned(twin.apply(&last)), Number(9999));

    let mut results = Vec::new();
    store.apply_all(&[last.into()], Some(&mut results));
    for _ in 0..2 {
        assert!(!store.is_settled());
        store.settle_some_of(results.last_mut());
    }
    assert_eq!(returned(results.remove(0)), Number(9999));
    assert_eq!((store.view().len(), store.view().revision()), (1, Revision(10_001)));
    assert_eq!(store.view().changes_from(Revision(10_001), &[]).count(), 9999);
    assert_eq!(reloaded(&store).view().digest(), twin.view().digest());
}

#[test]
fn a_list_that_has_lost_a_part_deletes_nothing() {
    let interruptions: [fn(&mut Store); 5] = [
        |store| store.on_time(60_000),
        |store| drop(store.apply(&part(7, 2, [key(1)]))),
        |store| drop(store.apply(&routine(AccessChange::AddRole { role: "new".into() }.into()))),
        |store| (100..1124).for_each(|list| drop(store.apply(&part(list, 0, [key(1)])))),
        |store| {
            (0..64).for_each(|number| drop(store.apply(&part(8, number, vec![vec![0; KEY_BYTES_MAX].into(); 256]))))
        },
    ];
    for interrupt in interruptions {
        let mut store = filled(2);
        store.apply(&part(7, 0, [key(0)]));
        interrupt(&mut store);
        assert_eq!(returned(store.apply(&last_part(7, 1, [key(1)]))), Nothing);
        assert_eq!(reloaded(&store).view().len(), 2);
    }
}

#[test]
fn only_its_caller_completes_a_list() {
    let mut store = filled(2);
    store.apply_as(Caller::NODE, &part(7, 0, [key(0)]));
    assert_eq!(returned(store.apply(&last_part(7, 1, [key(1)]))), Nothing);
    assert_eq!(returned(store.apply_as(Caller::NODE, &last_part(7, 1, [key(1)]))), Number(2));
}

#[test]
fn a_single_part_of_absent_keys_makes_no_revision() {
    let mut store = filled(1);
    assert_eq!(returned(store.apply(&last_part(7, 0, (1..100).map(key)))), Number(0));
    assert_eq!(store.view().revision(), Revision(1));
}

#[test]
fn a_large_delete_in_an_older_log_stays_refused() {
    let old = routine(Instruction::all((0..5000).map(key).map(Instruction::Delete).collect()));
    let refusal = RoutineError::Transaction(TransactionError::TooManyKeys);
    assert_eq!(filled(5000).apply(&old), CommandResult::Routine(Err(refusal.into())));
}
