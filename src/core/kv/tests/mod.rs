//! Tests of a store with transactions, history and sessions.

mod callers;
mod changes;
mod comparisons;
mod compression;
mod cursors;
mod etcd;
mod expiry;
mod key_lists;
mod large_deletes;
mod large_revisions;
mod limits;
mod lost_history;
mod marks;
mod model;
mod past_queries;
mod quotas;
mod scripts;
mod sessions;
mod single_key;
mod write_order;

use raftkv_api::{Action, Command, CommandKind, Operation, Scan, ScanPage, Transaction};
use raftkv_base::limits::{SNAPSHOT_CHUNK_BYTES_MAX, TRANSACTIONS_LEVEL};
use raftkv_base::{Random, Revision, SessionId};

use super::{AuxiliaryCursor, CommandResult, CompressionPolicy, Digest, HistoryCompressor, Store, StoreBuilder};

fn store() -> Store {
    let mut store = Store::new();
    store.on_level(TRANSACTIONS_LEVEL);
    store
}

fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Command {
    Operation::Put { key: key.into().into(), value: value.into().into() }.into()
}

fn doing(actions: impl IntoIterator<Item = Action>) -> Command {
    CommandKind::Transaction(
        {
            let mut transaction = Transaction::default();
            transaction.then = actions.into_iter().collect();
            transaction
        }
        .into(),
    )
    .into()
}

fn open(store: &mut Store) -> u64 {
    match store.apply(&CommandKind::OpenSession { after: SessionId(100) }.into()) {
        CommandResult::Session { id, .. } => id.0,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn noise(random: &mut Random, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|_| random.below(256) as u8).collect()
}

/// Sometimes compresses a few of the oldest plain versions.
fn compress_some(store: &mut Store, random: &mut Random) {
    let policy = CompressionPolicy { step_bytes: 1 + random.below(30_000) as usize, ..CompressionPolicy::default() };
    if random.below(4) == 0
        && let Some(batch) = HistoryCompressor::new(policy).step(store.view(), u64::MAX)
    {
        store.take_compressed(batch);
    }
}

/// All pages of a scan.
fn pages(store: &Store, scan: &Scan, at: Revision) -> Vec<ScanPage> {
    let (mut pages, mut rest) = (Vec::new(), Some(scan.clone()));
    while let Some(scan) = rest {
        let page = store.view().scan(&scan, at).unwrap();
        rest = scan.rest(&page);
        pages.push(page);
    }
    pages
}

/// The items of the auxiliary state, taken one at a time as if each filled a chunk.
fn items(store: &Store) -> Vec<Vec<u8>> {
    let (frozen, mut cursor) = (store.freeze(), AuxiliaryCursor::default());
    let next = || {
        let mut taken = None;
        frozen.auxiliary_items(&mut cursor, |item| taken.is_none() && taken.replace(item.to_vec()).is_none());
        taken
    };
    std::iter::from_fn(next).collect()
}

/// The store after its way through a snapshot.
fn reloaded(store: &Store) -> Store {
    let (view, mut digest) = (store.view(), Digest::default());
    let mut builder = StoreBuilder::new(view.revision()).level_and_time(store.view().level(), store.view().time_ms());
    for record in store.freeze().records_after(None) {
        digest.add(record.parts());
        builder.push(record.parts()).unwrap();
    }
    let mut of_backup = digest;
    store
        .freeze_for_backup()
        .auxiliary_items(&mut AuxiliaryCursor::default(), |item| of_backup.add_backup_item(item).is_ok());
    assert_eq!(of_backup.at(view.revision()), store.freeze_for_backup().digest());
    for item in items(store) {
        assert!(item.len() + 4 <= SNAPSHOT_CHUNK_BYTES_MAX);
        digest.add_item(&item).unwrap();
        builder.push_item(&item).unwrap();
    }
    let reloaded = builder.finish();
    assert_eq!([reloaded.view().digest(), digest.at(view.revision())], [view.digest(); 2]);
    assert_eq!(reloaded.view().bytes(), view.bytes());
    assert_eq!(reloaded.view().history().unwrap().bytes(), view.history().unwrap().bytes());
    reloaded
}

#[test]
fn every_damaged_item_is_refused_or_changes_the_digest() {
    let mut store = store();
    let session = open(&mut store);
    let all = [Action::add("n", 1), Action::get("n"), Action::Scan(Scan::default()), Action::delete("k")];
    for (sequence, command) in (1..).zip([put("k", "1"), put("k", "x"), doing([Action::add("k", 1)]), doing(all)]) {
        store.apply(&Command { session, sequence, ..command });
    }
    expiry::lease_with_keys(&mut store, 1000, "l", 1);
    store.apply(&doing([expiry::put_for("t", 1000)]));
    let digest = |items: &[Vec<u8>]| {
        let mut builder = StoreBuilder::new(store.view().revision()).level_and_time(TRANSACTIONS_LEVEL, 0);
        items.iter().try_for_each(|item| builder.push_item(item)).map(|()| builder.finish().view().digest())
    };
    let items = items(&store);
    let intact = digest(&items).unwrap();
    for (at, bit) in items.iter().enumerate().flat_map(|(at, item)| (0..8 * item.len()).map(move |bit| (at, bit))) {
        let mut damaged = items.clone();
        damaged[at][bit / 8] ^= 1 << (bit % 8);
        assert_ne!(digest(&damaged), Ok(intact), "item {at}, bit {bit}");
        damaged[at].truncate(bit / 8);
        assert!(digest(&damaged).is_err(), "item {at}, {} bytes", bit / 8);
    }
}
