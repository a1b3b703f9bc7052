//! A store that has loaded only some blocks of its history, or has evicted versions.

use raftkv_api::incident::HistoryCursor;
use raftkv_api::{Instruction, Routine, RoutineCondition};
use raftkv_base::Random;
use raftkv_base::limits::LEAN_STORAGE_LEVEL;

use super::*;
use crate::{
    BlockRefusal, CompressionPolicy, HistoryBlock, HistoryCompressor, HistoryLimits, HistoryRefill, RefillProgress,
    RevisionError,
};

const KEYS: u64 = 12;

/// Each revision changes up to three keys, so blocks end within revisions too.
fn write(store: &mut Store, random: &mut Random, revisions: usize) {
    for _ in 0..revisions {
        let actions = [(); 3].map(|()| {
            let key = random.below(KEYS).to_string();
            let value = vec![random.below(256) as u8; [10, 5000][random.below(2) as usize]];
            if random.below(3) == 0 { Action::delete(key) } else { Action::put(key, value) }
        });
        store.apply(&doing(actions));
    }
}

/// Its history has begun at an older level. The key `gone` was deleted at revision 4.
fn written(seed: u64) -> Store {
    let mut store = store();
    for command in [put("gone", "1"), put("gone", "2"), put("gone", "3"), doing([Action::delete("gone")])] {
        store.apply(&command);
    }
    store.apply(&CommandKind::Trim { oldest: Revision(2) }.into());
    let mut restarted = reloaded(&store);
    for store in [&mut store, &mut restarted] {
        store.on_level(LEAN_STORAGE_LEVEL);
        write(store, &mut Random::new(seed), 60);
    }
    assert_eq!(blocks(&store), blocks(&restarted));
    store
}

pub(super) fn blocks(store: &Store) -> Vec<Vec<u8>> {
    let mut history = store.freeze().take_history().unwrap();
    std::iter::from_fn(|| history.next_block()).collect()
}

pub(super) fn load<'a>(store: &Store, blocks: impl IntoIterator<Item = &'a Vec<u8>>) -> Store {
    load_with(store, blocks, |_| {})
}

fn load_with<'a>(
    store: &Store,
    blocks: impl IntoIterator<Item = &'a Vec<u8>>,
    before_blocks: impl Fn(&mut StoreBuilder),
) -> Store {
    let mut builder =
        StoreBuilder::new(store.view().revision()).level_and_time(store.view().level(), store.view().time_ms());
    let mut frozen = store.freeze();
    frozen.take_history();
    frozen.records_after(None).for_each(|record| builder.push(record.parts()).unwrap());
    frozen.auxiliary_items(&mut AuxiliaryCursor::default(), |item| builder.push_item(item).is_ok());
    before_blocks(&mut builder);
    blocks.into_iter().for_each(|block| builder.push_item(block).unwrap());
    builder.finish()
}

fn loaded_with<'a>(store: &Store, blocks: impl IntoIterator<Item = &'a Vec<u8>>) -> Store {
    checked_suffix(store, &load(store, blocks))
}

/// Checks that `partial` has the newest revisions of `store`, also after a snapshot. Returns the state from that snapshot.
fn checked_suffix(store: &Store, partial: &Store) -> Store {
    let loaded = reloaded(partial);
    assert_eq!(loaded.view().digest(), store.view().digest());
    let oldest = loaded.view().oldest_revision();
    for at in (oldest.0..=store.view().revision().0).map(Revision) {
        assert_eq!(pages(&loaded, &Scan::default(), at), pages(store, &Scan::default(), at), "at {at}");
    }
    assert!(matches!(loaded.view().scan(&Scan::default(), oldest.prev()), Err(RevisionError::Compacted { .. })));
    loaded
}

#[test]
fn each_subset_of_the_blocks_gives_the_history_after_its_last_gap() {
    let store = written(1);
    let blocks = blocks(&store);
    assert!(blocks.len() >= 4);
    for lost in 0..1_u32 << blocks.len() {
        let kept = (0..blocks.len()).filter(|at| lost >> at & 1 == 0).map(|at| &blocks[at]);
        let expected = match lost.checked_ilog2().map(|last| blocks.get(last as usize + 1)) {
            None => Revision(2),
            Some(Some(next)) => HistoryBlock::check(next).unwrap().after,
            Some(None) => store.view().revision(),
        };
        assert_eq!(loaded_with(&store, kept).view().oldest_revision(), expected, "{lost:b}");
    }
}

#[test]
fn trimmed_repeated_later_and_foreign_versions_are_not_loaded() {
    let mut store = written(1);
    let mut later = written(1);
    write(&mut later, &mut Random::new(9), 30);
    store.apply(&CommandKind::Trim { oldest: Revision(25) }.into());
    let twice = loaded_with(&store, blocks(&later).iter().flat_map(|block| [block, block]));
    assert_eq!(twice.view().oldest_revision(), Revision(25));
    assert_eq!(loaded_with(&store, &blocks(&written(2))).view().oldest_revision(), store.view().revision());
}

#[test]
fn the_blocks_of_two_copies_join() {
    let mut store = written(1);
    let (mut all, until) = (blocks(&store), store.view().revision());
    write(&mut store, &mut Random::new(9), 40);
    let mut history = store.freeze().take_history().unwrap();
    history.skip_until(until);
    let rest = Vec::from_iter(std::iter::from_fn(|| history.next_block()));
    assert_eq!(loaded_with(&store, &rest).view().oldest_revision(), until);
    all.extend(rest);
    assert_eq!(loaded_with(&store, &all).view().oldest_revision(), Revision(2));
}

#[test]
fn a_store_without_its_history_applies_like_the_others() {
    let mut evicted = written(1);
    while evicted.evict_history(0, 7) {}
    let limited = load_with(&written(1), &blocks(&written(1)), |builder| builder.limit_history(50_000));
    for damaged in [loaded_with(&written(1), []), evicted, limited] {
        assert_applies_alike(written(1), damaged);
    }
}

fn assert_applies_alike(mut whole: Store, mut damaged: Store) {
    let unlimited = HistoryLimits::plain(u64::MAX);
    assert_eq!(damaged.view().history().unwrap().trim_for(unlimited, 0, Revision::ZERO), None);
    for revision in (1..70).map(Revision) {
        let unchanged = RoutineCondition::Unchanged { key: "gone".into(), since: revision };
        let instructions = [
            Instruction::when(vec![unchanged], Vec::new()),
            Instruction::RequireRevision(revision),
            Instruction::Scan { scan: Box::default(), at: Some(revision) },
            Instruction::Page { scan: Box::default(), at: Some(revision) },
            Instruction::Survey("".into()),
            Instruction::Trim(revision.prev()),
        ];
        for routine in instructions.map(Routine::new) {
            assert_eq!(damaged.run_routine(&routine), whole.run_routine(&routine), "{routine:?}");
            assert_eq!(damaged.view().digest(), whole.view().digest());
        }
    }
}

#[test]
fn a_load_and_an_eviction_keep_the_newest_revisions_that_fit() {
    for seed in 0..3 {
        let whole = written(seed);
        let all_bytes = whole.view().history().unwrap().evictable_bytes();
        for bytes_max in [0, 20_000, 100_000, all_bytes - 1] {
            let loaded = load_with(&whole, &blocks(&whole), |builder| builder.limit_history(bytes_max));
            let mut evicted = written(seed);
            while evicted.evict_history(bytes_max, 7) {}
            for partial in [loaded, evicted] {
                let history = partial.view().history().unwrap();
                let kept = bytes_max.saturating_sub(20_000)..=bytes_max;
                assert!(history.has_evicted() && kept.contains(&history.evictable_bytes()), "{kept:?}");
                checked_suffix(&whole, &partial);
            }
        }
        let loaded = load_with(&whole, &blocks(&whole), |builder| builder.limit_history(all_bytes * 11 / 10));
        assert_same_history(&loaded, &whole);
    }
}

#[test]
fn a_load_counts_the_creations_of_current_keys_against_its_limit() {
    let mut whole = store();
    whole.on_level(LEAN_STORAGE_LEVEL);
    (0..3000).for_each(|key| drop(whole.apply(&put(key.to_string(), "first"))));
    let loaded = load_with(&whole, [], |builder| builder.limit_history(20_000));
    assert!((9000..=10_000).contains(&loaded.view().history().unwrap().evictable_bytes()));
    assert_eq!(loaded.view().digest(), whole.view().digest());
}

#[test]
fn a_load_that_skips_the_versions_of_a_later_trim_is_whole_after_that_trim() {
    for oldest in (3..=66).step_by(3).map(Revision) {
        let mut whole = written(1);
        let mut loaded = load_with(&whole, &blocks(&whole), |builder| builder.skip_history_until(oldest));
        assert_eq!(checked_suffix(&whole, &loaded).view().oldest_revision(), oldest.min(whole.view().revision()));
        for store in [&mut whole, &mut loaded] {
            store.apply(&CommandKind::Trim { oldest }.into());
        }
        assert_same_history(&loaded, &whole);
    }
}

#[test]
fn a_load_that_skips_all_versions_of_a_file_keeps_the_creations_at_its_end() {
    let mut whole = store();
    whole.on_level(LEAN_STORAGE_LEVEL);
    for key in ["a", "a", "a", "b", "c"] {
        whole.apply(&put(key, "1"));
    }
    let mut files = blocks(&whole);
    whole.apply(&put("a", "2"));
    let mut later = whole.freeze().take_history().unwrap();
    later.skip_until(Revision(5));
    files.extend(later.next_block());
    let loaded = load_with(&whole, &files, |builder| builder.skip_history_until(Revision(3)));
    assert_eq!(loaded.view().oldest_revision(), Revision(3));
}

#[test]
fn a_history_whose_digest_needs_each_version_evicts_none() {
    let mut old = store();
    (0..3).for_each(|_| drop(old.apply(&put("key", "value"))));
    assert!(!old.evict_history(0, 100));
}

#[test]
fn the_creations_after_the_last_replacement_need_no_block() {
    let mut store = written(1);
    let last_replacement = store.view().revision();
    for key in ["a", "b", "c"] {
        store.apply(&put(key, "new"));
    }
    let loaded = loaded_with(&store, []);
    assert_eq!(loaded.view().oldest_revision(), last_replacement);
    assert_eq!(loaded.view().changes_from(last_replacement.next(), &[]).count(), 3);
}

#[test]
fn a_copy_that_skips_a_later_trim_keeps_each_untrimmed_revision() {
    let mut store = store();
    store.on_level(LEAN_STORAGE_LEVEL);
    for key in ["a", "a", "b", "c", "b", "d", "e", "f"] {
        store.apply(&put(key, "value"));
    }
    for oldest in (1..=8).map(Revision) {
        let mut history = store.freeze().take_history().unwrap();
        history.trim(oldest);
        let mut loaded = load(&store, &Vec::from_iter(std::iter::from_fn(|| history.next_block())));
        loaded.apply(&CommandKind::Trim { oldest }.into());
        assert_eq!(loaded.view().oldest_revision(), oldest);
        assert_eq!(pages(&loaded, &Scan::default(), oldest), pages(&store, &Scan::default(), oldest));
    }
}

#[test]
fn a_copy_has_the_same_items_after_its_index_is_extracted() {
    let mut store = Store::new();
    store.on_level(LEAN_STORAGE_LEVEL);
    for _ in 0..100 {
        store.apply(&raftkv_api::Operation::Put { key: "k".into(), value: "v".into() }.into());
    }
    let items = |frozen: &crate::Frozen| {
        let mut items = Vec::new();
        frozen.auxiliary_items(&mut Default::default(), |item| {
            items.push(item.to_vec());
            true
        });
        items
    };
    let mut frozen = store.freeze();
    while !frozen.extract_index(7) {}
    assert_eq!(items(&frozen), items(&store.freeze()));
    let _history = frozen.take_history();
    drop(frozen);
    assert!(store.has_copies());
}

/// Calls `meanwhile` for both stores after each step, with the number of the step.
fn refill(
    damaged: &mut Store,
    peer: &mut Store,
    mut meanwhile: impl FnMut(&mut Store, u64),
) -> Result<(), BlockRefusal> {
    let mut refill = HistoryRefill::new(damaged.view());
    for step in 0..1000 {
        let mut block = None;
        match refill.step(damaged.view(), 9) {
            RefillProgress::NeedsBlock(cursor) => block = peer.view().history_block(cursor),
            RefillProgress::Working => {}
            RefillProgress::Ready => damaged.take_refilled(&mut refill),
            RefillProgress::Ended => return Ok(()),
        }
        meanwhile(damaged, step);
        meanwhile(peer, step);
        if let Some(block) = block {
            refill.add_block(damaged.view(), &block)?;
        }
    }
    panic!("the refill does not end");
}

fn assert_same_history(one: &Store, other: &Store) {
    let oldest = other.view().oldest_revision();
    let summary = |store: &Store| {
        let view = store.view();
        let changes =
            view.changes_from(oldest.next(), &[]).map(|change| (change.revision, change.key.to_vec(), change.is_put));
        (view.oldest_revision(), view.digest(), view.history().unwrap().bytes(), Vec::from_iter(changes))
    };
    assert_eq!(summary(one), summary(other));
    for at in (oldest.0..=other.view().revision().0).step_by(3).map(Revision) {
        assert_eq!(pages(one, &Scan::default(), at), pages(other, &Scan::default(), at), "at {at}");
    }
}

#[test]
fn a_refill_restores_the_history_beside_writes_trims_and_compression() {
    for seed in 0..9 {
        let mut whole = written(seed);
        let mut damaged = load(&whole, blocks(&whole).iter().skip([1, 3, 99][seed as usize / 3]));
        let mut compressor = HistoryCompressor::new(CompressionPolicy::default());
        let random = &mut Random::new(seed);
        let meanwhile = |store: &mut Store, step: u64| {
            write(store, &mut Random::new(step), 1);
            store.apply(&CommandKind::Trim { oldest: Revision((step * [0, 1, 30][seed as usize % 3]).min(40)) }.into());
            if random.below(3) == 0
                && let Some(batch) = compressor.step(store.view(), u64::MAX)
            {
                store.take_compressed(batch);
            }
        };
        refill(&mut damaged, &mut whole, meanwhile).unwrap();
        assert_same_history(&damaged, &whole);
        assert_same_history(&reloaded(&damaged), &whole);
    }
}

#[test]
fn a_refill_finds_the_creations_of_keys_that_change_meanwhile() {
    let mut whole = store();
    whole.on_level(LEAN_STORAGE_LEVEL);
    for key in (0..50).chain([0]) {
        whole.apply(&put(key.to_string(), "first"));
    }
    let mut damaged = load(&whole, []);
    let meanwhile = |store: &mut Store, step: u64| {
        store.apply(&put((step * 17 % 60).to_string(), "later"));
    };
    refill(&mut damaged, &mut whole, meanwhile).unwrap();
    assert_same_history(&damaged, &whole);
}

#[test]
fn a_refill_refuses_another_history() {
    let mut damaged = load(&written(1), []);
    let mut other = written(2);
    write(&mut other, &mut Random::new(9), 5);
    assert_eq!(refill(&mut damaged, &mut other, |_, _| {}), Err(BlockRefusal::OtherHistory));
    assert_eq!(damaged.view().oldest_revision(), damaged.view().revision());
}

#[test]
fn a_store_gives_no_block_outside_its_history() {
    let store = written(1);
    for (after, skipped) in [(1, 0), (u64::MAX, 0), (2, 1000), (9, u64::MAX)] {
        assert_eq!(store.view().history_block(HistoryCursor { after: Revision(after), skipped }), None);
    }
}
