//! Tests of puts, deletes and reads in a store without history.

use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::views::OperationView;
use raftkv_api::{Command, Operation, Scan, Written};
use raftkv_base::{Random, Revision};

use super::*;
use crate::store::view::KEY_OVERHEAD_BYTES;
use crate::tree::PREFETCHED_MAX;
use crate::{CommandResult, Digest, KeyPage, RevisionError, StoreBuilder, record_bytes};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put { key: bytes(key), value: bytes(value) }
}

fn delete(key: &str) -> Operation {
    Operation::Delete { key: bytes(key) }
}

fn command(operations: Vec<Operation>) -> Command {
    Command { operations: operations.into(), ..Command::default() }
}

fn written(revision: u64, written: &[Written]) -> CommandResult {
    CommandResult::Written { revision: Revision(revision), written: written.into() }
}

fn store(commands: impl IntoIterator<Item = Operation>) -> Store {
    let mut store = Store::new();
    for operation in commands {
        store.apply(&command(vec![operation]));
    }
    store
}

#[test]
fn every_command_makes_one_revision_also_a_delete_of_nothing() {
    let mut store = Store::new();
    assert_eq!(store.apply(&command(vec![put("a", "1"), put("b", "2")])), written(1, &[Written::Put; 2]));
    let applied = store.apply(&command(vec![delete("absent")]));
    assert_eq!(applied, written(2, &[Written::Deleted { existed: false }]));
    assert_eq!(store.view().revision(), Revision(2));
}

#[test]
fn the_digest_depends_on_every_part_of_the_stored_records() {
    let digest = |store: &Store| store.view().digest();
    let one = store([put("a", "1"), put("b", "2")]);
    assert_ne!(digest(&one), digest(&store([put("a", "1"), put("b", "3")])));
    assert_ne!(digest(&one), digest(&store([put("a", "1"), put("c", "2")])));
    assert_ne!(digest(&one), digest(&store([put("b", "2"), put("a", "1")])), "the revisions differ");
    assert_ne!(digest(&one), digest(&store([put("a", "1"), put("b", "2"), delete("absent")])));
    assert_ne!(digest(&store([put("ab", "c")])), digest(&store([put("a", "bc")])));
}

#[test]
fn the_digest_and_the_size_that_are_kept_are_those_of_the_state_made_anew() {
    let mut random = Random::new(5);
    let mut store = Store::new();
    for step in 0..500 {
        let key = format!("k{}", random.below(8));
        let operation =
            if random.below(3) == 0 { delete(&key) } else { put(&key, &"v".repeat(random.below(300) as usize)) };
        store.apply(&command(vec![operation]));
        let mut anew = Digest::default();
        store.records.tree().iter_from(Bound::Unbounded).for_each(|record| anew.add(record.parts()));
        assert_eq!(store.records.digest(), anew, "step {step}");
        let records = store.records.tree().iter_from(Bound::Unbounded);
        let bytes: u64 = records.map(|record| record_bytes(record.key().len(), record.value().len())).sum();
        assert_eq!(store.view().bytes(), bytes, "step {step}");
    }
}

#[test]
fn a_key_knows_when_it_was_created_when_it_changed_and_how_often() {
    let mut store = store([put("a", "1"), put("b", "x"), put("a", "2")]);
    let record = store.view().get(b"a").unwrap().clone();
    assert_eq!((record.create_revision(), record.mod_revision(), record.version()), (Revision(1), Revision(3), 2));
    let again = store.apply(&command(vec![delete("a"), put("a", "3"), put("a", "4")]));
    let record = store.view().get(b"a").unwrap();
    assert_eq!((record.create_revision(), record.mod_revision(), record.version()), (Revision(4), Revision(4), 2));
    assert_eq!(again, written(4, &[Written::Deleted { existed: true }, Written::Put, Written::Put]));
}

#[test]
fn a_stored_record_shares_no_memory_with_its_command() {
    let frame = Bytes::from(vec![b'x'; 4096]);
    let mut store = Store::new();
    for _ in 0..2 {
        store.apply(&command(vec![Operation::Put { key: frame.slice(10..12), value: frame.slice(20..23) }]));
    }
    drop(store.apply(&command(vec![Operation::Delete { key: frame.slice(0..1) }])));
    assert!(frame.is_unique(), "the store keeps the buffer alive");
    assert_eq!(store.view().get(b"xx").unwrap().value(), b"xxx");
}

#[test]
fn many_commands_at_once_have_the_same_effect_as_one_by_one() {
    let mut random = Random::new(3);
    let (mut one_by_one, mut at_once) = (Store::new(), Store::new());
    for _ in 0..50 {
        let operation = |random: &mut Random| match random.below(4) {
            0 => delete(&format!("k{}", random.below(3000))),
            kind => put(&format!("k{}", random.below(3000)), &format!("{kind}")),
        };
        let command = |random: &mut Random| command((0..random.below(4)).map(|_| operation(random)).collect());
        let commands: Vec<Command> = (0..random.below(80)).map(|_| command(&mut random)).collect();
        let mut applied = Vec::new();
        at_once.apply_all(&commands.iter().cloned().map(LoggedCommand::from).collect::<Vec<_>>(), Some(&mut applied));
        assert_eq!(applied, commands.iter().map(|command| one_by_one.apply(command)).collect::<Vec<_>>());
        assert_eq!(at_once.view().digest(), one_by_one.view().digest());
    }
}

#[test]
fn a_read_as_of_a_revision_is_answered_only_if_it_can_be_known() {
    let store = store([put("old", "1"), put("new", "2"), put("gone", "3"), delete("gone")]);
    let view = store.view();
    let (asked, current) = (Revision(1), Revision(4));
    assert_eq!(view.get_at(b"old", Some(asked)).unwrap().unwrap().parts().value, b"1");
    assert_eq!(view.get_at(b"new", Some(asked)), Err(RevisionError::Compacted { asked, oldest: view.revision() }));
    let asked_then = Revision(3);
    assert_eq!(
        view.get_at(b"gone", Some(asked_then)),
        Err(RevisionError::Compacted { asked: asked_then, oldest: current })
    );
    assert_eq!(view.get_at(b"gone", Some(current)), Ok(None));
    assert_eq!(view.get_at(b"gone", None), Ok(None));
    let asked = Revision(5);
    assert_eq!(view.get_at(b"old", Some(asked)), Err(RevisionError::Future { asked, current }));
    assert_eq!(view.scan(&Scan::default(), asked), Err(RevisionError::Future { asked, current }));
    let asked = Revision(3);
    assert_eq!(view.scan(&Scan::default(), asked), Err(RevisionError::Compacted { asked, oldest: view.revision() }));
    assert_eq!(view.scan(&Scan::default(), current).unwrap().count, 2);
}

/// The record has not changed since the asked revisions, but they mean something else in the cluster of the backup.
#[test]
fn nothing_is_told_as_of_a_revision_before_the_first_readable_one() {
    let mut builder = StoreBuilder::new(Revision(100)).readable_from(Revision(100));
    builder.push(store([put("old", "1")]).view().get(b"old").unwrap().parts()).unwrap();
    let mut restored = builder.finish();
    restored.apply(&command(vec![put("new", "2")]));
    let view = restored.view();
    for asked in [0, 1, 99].map(Revision) {
        assert_eq!(view.get_at(b"old", Some(asked)), Err(RevisionError::Compacted { asked, oldest: view.revision() }));
        assert_eq!(
            view.get_at(b"absent", Some(asked)),
            Err(RevisionError::Compacted { asked, oldest: view.revision() })
        );
        assert_eq!(
            view.scan(&Scan::default(), asked),
            Err(RevisionError::Compacted { asked, oldest: view.revision() })
        );
    }
    for at in [Some(Revision(100)), Some(Revision(101)), None] {
        let found = view.get_at(b"old", at).unwrap().unwrap();
        assert_eq!((found.parts().value, found.parts().mod_revision), (&b"1"[..], Revision(1)));
    }
    assert_eq!((view.readable_from(), restored.freeze().readable_from()), (Revision(100), Revision(100)));
}

#[test]
fn a_page_stops_at_its_byte_limit_but_holds_at_least_one_key() {
    let store = store([put("aaaa", ""), put("aabb", ""), put("aacc", "")]);
    let page = store.view().list(b"aa", None, 0, 2 * (4 + KEY_OVERHEAD_BYTES));
    assert_eq!((page.keys.len(), page.more), (2, true));
    let page = store.view().list(b"aa", None, 0, 1);
    assert_eq!((page.keys.len(), page.more), (1, true));
    let page = store.view().list(b"aa", None, 0, 3 * (4 + KEY_OVERHEAD_BYTES));
    assert_eq!((page.keys.len(), page.more), (3, false));
}

/// A model that is too simple to be wrong: a list of keys and rows, which each call searches and sorts.
#[derive(Default)]
struct Model {
    rows: Vec<(Bytes, Row)>,
    revision: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    value: Bytes,
    create_revision: Revision,
    mod_revision: Revision,
    version: u64,
}

impl Model {
    fn apply(&mut self, command: &Command) -> Vec<Written> {
        self.revision = self.revision.next();
        command.operations.iter().map(|operation| self.operate(operation)).collect()
    }

    fn operate(&mut self, operation: &Operation) -> Written {
        let revision = self.revision;
        let key_of = |key: &Bytes| key.clone();
        match operation.view() {
            OperationView::Put { key, value } => {
                let old = self.rows.iter().find(|row| row.0 == key).map(|row| row.1.clone());
                self.rows.retain(|row| row.0 != key);
                let row = Row {
                    value: value.clone(),
                    create_revision: old.as_ref().map_or(revision, |old| old.create_revision),
                    mod_revision: revision,
                    version: old.map_or(1, |old| old.version + 1),
                };
                self.rows.push((key_of(key), row));
                Written::Put
            }
            OperationView::Delete { key } => {
                let before = self.rows.len();
                self.rows.retain(|row| row.0 != key);
                Written::Deleted { existed: self.rows.len() < before }
            }
        }
    }

    fn list(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> KeyPage {
        let mut keys: Vec<Bytes> = self.rows.iter().map(|row| row.0.clone()).collect();
        keys.sort();
        keys.retain(|key| key.starts_with(prefix) && after.is_none_or(|after| &key[..] > after));
        let more = limit != 0 && keys.len() > limit;
        keys.truncate(if limit == 0 { usize::MAX } else { limit });
        KeyPage { keys, more, revision: self.revision }
    }
}

/// One of few possible keys, so that operations often meet the same key. The keys share prefixes and have bytes
/// from both ends of the range.
fn random_key(random: &mut Random, length_min: u64) -> Bytes {
    let length = length_min + random.below(4 - length_min);
    (0..length).map(|_| [0, b'a', b'b', 0xff][random.below(4) as usize]).collect()
}

fn random_operation(random: &mut Random) -> Operation {
    let key = random_key(random, 1);
    match random.below(3) {
        0 => Operation::Delete { key },
        _ => Operation::Put { key, value: Bytes::from(random.next().to_string()) },
    }
}

#[test]
fn the_store_behaves_like_a_naive_model() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let (mut store, mut model) = (Store::new(), Model::default());
        for step in 0..100 {
            if random.below(10) == 0 {
                store = rebuilt(&store);
            }
            let operations = (0..random.below(4)).map(|_| random_operation(&mut random)).collect();
            let command = command(operations);
            let applied = store.apply(&command);
            let expected = model.apply(&command);
            assert_eq!(applied, written(model.revision.0, &expected), "seed {seed}, step {step}");
            compare(&store, &model, &mut random, &format!("seed {seed}, step {step}"));
        }
    }
}

fn rebuilt(store: &Store) -> Store {
    let view = store.view();
    let mut builder = StoreBuilder::new(view.revision()).readable_from(view.readable_from());
    for record in store.freeze().records_after(None) {
        builder.push(record.parts()).unwrap();
    }
    let rebuilt = builder.finish();
    assert_eq!(rebuilt.view().digest(), view.digest());
    rebuilt
}

fn compare(store: &Store, model: &Model, random: &mut Random, context: &str) {
    let view = store.view();
    assert_eq!(view.len(), model.rows.len(), "{context}");
    assert_eq!(view.is_empty(), model.rows.is_empty(), "{context}");
    let key = random_key(random, 1);
    let expected = model.rows.iter().find(|row| row.0 == key).map(|row| row.1.clone());
    let found = view.get(&key).map(|record| Row {
        value: Bytes::copy_from_slice(record.value()),
        create_revision: record.create_revision(),
        mod_revision: record.mod_revision(),
        version: record.version(),
    });
    assert_eq!(found, expected, "{context}, key {key:?}");
    let prefix = random_key(random, 0);
    let after = (random.below(2) == 0).then(|| random_key(random, 0));
    let limit = random.below(5) as usize;
    let page = view.list(&prefix, after.as_deref(), limit, usize::MAX);
    let expected = model.list(&prefix, after.as_deref(), limit);
    assert_eq!(page, expected, "{context}, prefix {prefix:?}, after {after:?}, limit {limit}");
}

/// The first writes of a batch move the keys that the later ones have searched for.
#[test]
fn a_put_finds_its_key_after_its_path_has_become_wrong() {
    let mut random = Random::new(4);
    let (mut one_by_one, mut at_once) = (Store::new(), Store::new());
    for round in 0..2000 {
        let (frozen, near) = (at_once.freeze(), random.below(300));
        let before: Vec<_> = frozen.records_after(None).map(|record| record.mod_revision()).collect();
        let write = |_| {
            let key = format!("k{:03}", near + random.below(12));
            Command::from(if random.below(3) == 0 { delete(&key) } else { put(&key, &round.to_string()) })
        };
        let commands: Vec<Command> = (0..PREFETCHED_MAX).map(write).collect();
        commands.iter().for_each(|command| drop(one_by_one.apply(command)));
        at_once.apply_all(&commands.into_iter().map(LoggedCommand::from).collect::<Vec<_>>(), None);
        assert_eq!(at_once.view().digest(), one_by_one.view().digest(), "round {round}");
        assert!(frozen.records_after(None).map(|record| record.mod_revision()).eq(before), "a frozen copy has changed");
    }
}
