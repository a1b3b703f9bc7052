//! A store that compresses its history, compared with a store that does not.

use raftkv_api::packing::{Pack, Unpacker};
use raftkv_api::past::PastQuery;
use raftkv_api::{KeyRange, Watch};
use raftkv_base::Random;
use raftkv_base::limits::{LEAN_STORAGE_LEVEL, SCAN_VISITS_MAX};
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::{Defragmentation, HistoryBlock, RevisionError, StoredRecord};

fn lean_store() -> Store {
    let mut store = Store::new();
    store.on_level(LEAN_STORAGE_LEVEL);
    store
}

/// Puts values that differ in one byte from the value before, and that only a delta can shrink.
fn put_versions(store: &mut Store, key: &str, value_bytes: usize, count: usize) {
    let random = &mut Random::new(1);
    let mut value = noise(random, value_bytes);
    for _ in 0..count {
        value[random.below(value_bytes as u64) as usize] ^= 1;
        store.apply(&put(key, value.clone()));
    }
}

fn compress_due(store: &mut Store, policy: CompressionPolicy, now_s: u64) {
    let mut compressor = HistoryCompressor::new(policy);
    while let Some(batch) = compressor.step(store.view(), now_s) {
        store.take_compressed(batch);
    }
}

fn compress_all(store: &mut Store) {
    compress_due(store, CompressionPolicy::default(), u64::MAX);
}

fn count_compressed(store: &Store) -> usize {
    let past = store.view().changes_from(Revision(1), &[]).filter_map(|change| change.previous);
    past.filter(|version| matches!(version.record, StoredRecord::Compressed(_))).count()
}

fn assert_same_past(store: &Store, plain: &Store) {
    let (view, expected) = (store.view(), plain.view());
    assert_eq!(view.digest(), expected.digest());
    assert_eq!(view.history().unwrap().bytes(), expected.history().unwrap().bytes());
    let watch = Watch::new(KeyRange::default(), Some(view.oldest_revision().next()), true);
    assert!(changes::watched(store, watch.clone()).unwrap() == changes::watched(plain, watch).unwrap());
    let differences =
        PastQuery::Differences { range: KeyRange::default(), from: Some(view.oldest_revision()), to: None };
    assert!(view.query_past(&differences, 0) == expected.query_past(&differences, 0));
    let stored = (0..=view.revision().0).map(|at| view.history().unwrap().stored_bytes_after(Revision(at)));
    assert!(stored.clone().rev().is_sorted());
    assert_eq!(stored.min(), Some(0));
}

#[test]
fn compression_changes_no_answer_through_trims_restarts_and_defragmentations() {
    for seed in 0..6 {
        let random = &mut Random::new(seed);
        let (mut store, mut plain) = (lean_store(), lean_store());
        let mut text = noise(random, 700).repeat(30);
        for step in 1..=150 {
            let actions = Vec::from_iter((0..=random.below(3)).map(|_| {
                text[random.below(2000) as usize] ^= 1;
                let key = random.below(3).to_string();
                match random.below(60) {
                    0 => Action::delete(key),
                    1 => Action::put(key, noise(random, 1500)),
                    2 => Action::put(key, text.clone()),
                    _ => Action::put(key, text[..900 + random.below(1500) as usize].to_vec()),
                }
            }));
            let command =
                if step % 40 == 0 { CommandKind::Trim { oldest: Revision(step / 2) }.into() } else { doing(actions) };
            assert_eq!(store.apply(&command), plain.apply(&command));
            match random.below(20) {
                0 => store = reloaded(&store),
                1 => {
                    let mut pass = Defragmentation::default();
                    for _ in 0..5 {
                        store.defragment(&mut pass);
                    }
                }
                2 => store = lost_history::load(&store, &lost_history::blocks(&store)),
                _ => compress_some(&mut store, random),
            }
            if step % 50 == 0 {
                assert!(count_compressed(&store) > 0, "seed {seed}");
                assert_same_past(&store, &plain);
            }
        }
    }
}

#[test]
fn similar_versions_take_a_tenth_and_no_plain_record_stays_also_after_a_restart() {
    let mut store = lean_store();
    (0..10).for_each(|key| put_versions(&mut store, &key.to_string(), 6000, 10));
    compress_all(&mut store);
    let stored_bytes = store.view().history().unwrap().stored_bytes();
    for store in [reloaded(&store), store] {
        let history = store.view().history().unwrap();
        assert_eq!(history.stored_bytes(), stored_bytes);
        assert!(stored_bytes < history.bytes() / 10, "{stored_bytes}");
        assert!(items(&store).concat().len() < stored_bytes as usize);
        assert!(history.shared_records().all(|record| record.value().is_empty()));
    }
}

#[test]
fn a_plain_version_on_disk_is_compressed_against_a_compressed_successor() {
    let (mut store, mut plain) = (lean_store(), lean_store());
    put_versions(&mut store, "k", 2000, 5);
    let mut blocks = lost_history::blocks(&store);
    put_versions(&mut store, "k", 2000, 5);
    compress_all(&mut store);
    blocks.extend(lost_history::blocks(&store));
    let mut loaded = lost_history::load(&store, &blocks);
    assert_eq!(count_compressed(&loaded), 5);
    compress_all(&mut loaded);
    assert_eq!(count_compressed(&loaded), 9);
    (0..2).for_each(|_| put_versions(&mut plain, "k", 2000, 5));
    assert_same_past(&loaded, &plain);
}

#[test]
fn a_short_history_waits_for_the_age_and_a_long_history_keeps_only_its_tail_plain() {
    let short = CompressionPolicy { plain_tail_bytes: 13_000, ..CompressionPolicy::default() };
    let long = CompressionPolicy { short_history_bytes: 50_000, ..short };
    let mut store = store();
    put_versions(&mut store, "k", 4000, 21);
    compress_all(&mut store);
    assert_eq!(count_compressed(&store), 0, "the level is too low");
    store.on_level(LEAN_STORAGE_LEVEL);
    for (policy, now_s, compressed) in [(short, 9, 0), (long, 9, 17), (short, 10, 20)] {
        compress_due(&mut store, policy, now_s);
        assert_eq!(count_compressed(&store), compressed);
    }
}

#[test]
fn the_blocks_of_many_snapshots_and_a_restart_take_no_more_than_the_stored_size() {
    let policy =
        CompressionPolicy { short_history_bytes: 0, plain_tail_bytes: 150_000, ..CompressionPolicy::default() };
    let (mut store, mut plain) = (lean_store(), lean_store());
    let mut blocks = Vec::new();
    for _ in 0..6 {
        let written_until = store.view().revision();
        for key in 0..15 {
            put_versions(&mut store, &key.to_string(), 6000, 2);
            put_versions(&mut plain, &key.to_string(), 6000, 2);
        }
        put_versions(&mut store, "hot", 6000, 15);
        put_versions(&mut plain, "hot", 6000, 15);
        compress_due(&mut store, policy, 0);
        let mut history = store.freeze().take_history().unwrap();
        history.skip_until(written_until);
        blocks.extend(std::iter::from_fn(|| history.next_block()));
    }
    let loaded = lost_history::load(&store, &blocks);
    compress_all(&mut store);
    let stored_bytes = store.view().history().unwrap().stored_bytes();
    assert_eq!(loaded.view().history().unwrap().stored_bytes(), stored_bytes);
    assert!(blocks.concat().len() < stored_bytes as usize);
    assert_same_past(&loaded, &plain);
}

#[test]
fn a_copy_compresses_its_tail_across_blocks_and_trims_but_only_if_the_store_compresses() {
    let mut store = lean_store();
    put_versions(&mut store, "k", 1024, 2);
    assert_eq!(count_compressed(&lost_history::load(&store, &lost_history::blocks(&store))), 0);
    compress_all(&mut store);
    let random = &mut Random::new(1);
    for _ in 0..50 {
        store.apply(&put("k", noise(random, 4000).repeat(3)));
    }
    let mut history = store.freeze().take_history().unwrap();
    history.trim(Revision(12));
    let blocks = Vec::from_iter(std::iter::from_fn(|| history.next_block()));
    assert!(blocks.len() > 2);
    assert_eq!(count_compressed(&lost_history::load(&store, &blocks)), 40);
}

#[test]
fn small_values_give_the_compressor_no_work() {
    let mut store = lean_store();
    put_versions(&mut store, "k", 1000, 10);
    assert!(HistoryCompressor::new(CompressionPolicy::default()).step(store.view(), u64::MAX).is_none());
}

#[test]
fn values_that_do_not_shrink_are_skipped_and_other_prefixes_are_not() {
    let (mut store, random) = (lean_store(), &mut Random::new(1));
    for _ in 0..20 {
        (0..30).for_each(|_| drop(store.apply(&put("/registry/secrets/a", noise(random, 1024)))));
        put_versions(&mut store, "/registry/pods/a", 1024, 1);
    }
    let batch = HistoryCompressor::new(CompressionPolicy::default()).step(store.view(), u64::MAX).unwrap();
    assert!(!batch.is_full, "one step passes 600 KiB");
    store.take_compressed(batch);
    assert_eq!(count_compressed(&store), 19);
}

#[test]
fn the_delta_chain_of_a_read_is_bounded_in_versions_and_in_bytes() {
    for (value_kib, versions, links_max) in [(10, 70, 32), (300, 10, 4)] {
        let mut store = lean_store();
        store.apply(&put("k", vec![0; 1024]));
        (0..versions).for_each(|_| drop(store.apply(&put("k", vec![0; value_kib * 1024]))));
        compress_all(&mut store);
        let decompressed_kib = |at: u64| {
            let view = store.view();
            let version = view.version_at(b"k", Revision(at), &mut 0).unwrap();
            view.chain_of(version, &mut 0).unwrap().visits()
        };
        assert_eq!((2..=versions).map(decompressed_kib).max(), Some(links_max * value_kib));
        assert!(decompressed_kib(1) <= 512);
    }
}

#[test]
fn decompression_ends_a_page_and_keys_and_counts_need_none() {
    let mut store = lean_store();
    for _ in 0..30 {
        store.apply(&doing((0..20).map(|key| Action::put(key.to_string(), vec![0; 8192]))));
    }
    let read = |store: &Store, scan: fn(KeyRange) -> Scan| {
        let mut visits = 0;
        let page = store.view().scan_within(&scan(KeyRange::default()), Revision(1), usize::MAX, &mut visits).unwrap();
        (page.count, visits)
    };
    let plain = read(&store, Scan::pairs);
    compress_all(&mut store);
    assert_eq!([read(&store, Scan::keys), read(&store, Scan::count)], [plain; 2]);
    let (count, visits) = read(&store, Scan::pairs);
    assert!(count < 20 && visits < SCAN_VISITS_MAX + 300, "{count} pairs, {visits} visits");
}

/// Gives each compressed version of `block` a matching checksum.
fn reseal(block: &[u8]) -> Option<Vec<u8>> {
    let mut from = Unpacker(block);
    let mut sealed = from.array::<17>()?.to_vec();
    while from.0.len() > 8 {
        let (head, rest) = from.sized()?.split_at_checked(9)?;
        sealed.sized(Vec::new().tag(head[0]).number(xxh3_64(rest)).raw(rest));
    }
    sealed.raw(from.0);
    Some(sealed)
}

#[test]
fn a_flipped_bit_is_refused_and_gives_no_wrong_value_even_with_a_matching_checksum() {
    let mut store = lean_store();
    put_versions(&mut store, "k", 1024, 3);
    compress_all(&mut store);
    let block = lost_history::blocks(&store).remove(0);
    let mut failed_reads = 0;
    // The tag and `after` come first.
    for bit in 8 * 9..8 * block.len() {
        let mut damaged = block.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(HistoryBlock::check(&damaged).is_err(), "bit {bit}");
        let Some(damaged) = reseal(&damaged).filter(|block| HistoryBlock::check(block).is_ok()) else { continue };
        let loaded = lost_history::load(&store, &[damaged]);
        for change in loaded.view().changes_from(Revision(1), &[]) {
            let Some(version) = change.previous else { continue };
            match loaded.view().plain(version, &mut 0) {
                Ok(record) => assert_eq!(Ok(Some(record)), store.view().get_at(b"k", Some(change.revision.prev()))),
                Err(RevisionError::Compacted { .. }) => failed_reads += 1,
                Err(other) => panic!("bit {bit}: {other}"),
            }
        }
    }
    assert!(failed_reads > 0);
}
