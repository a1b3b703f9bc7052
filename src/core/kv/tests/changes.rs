//! The pages of watches, compared with the differences between whole states.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::{Change, Found, Instruction, KeyRange, Routine, Watch, WatchPoll};
use raftkv_base::Random;
use raftkv_base::limits::FRAME_BYTES_MAX;

use super::*;
use crate::RevisionError;

pub(super) fn watched(store: &Store, watch: Watch) -> Result<Vec<Change>, RevisionError> {
    let (mut poll, mut changes) = (
        {
            let mut poll = WatchPoll::default();
            poll.watch = watch;
            poll
        },
        Vec::new(),
    );
    while poll.watch.from <= Some(store.view().revision()) {
        let page = store.view().changes(&poll, &mut 0)?;
        assert!(page.changes.iter().map(Change::cost_bytes).sum::<usize>() < FRAME_BYTES_MAX / 2);
        changes.extend(page.changes);
        (poll.watch.from, poll.from_key) = (Some(page.next), page.next_key);
    }
    Ok(changes)
}

/// Applies `command`, and returns the differences of the states.
fn differences(store: &mut Store, command: &Command) -> Vec<Change> {
    let state = |store: &Store| -> BTreeMap<Bytes, Found> {
        pages(store, &Scan::pairs(KeyRange::default()), store.view().revision())
            .into_iter()
            .flat_map(|page| page.pairs)
            .collect()
    };
    let before = state(store);
    store.apply(command);
    let (after, revision) = (state(store), store.view().revision());
    let keys: BTreeSet<_> =
        before.keys().chain(after.keys()).filter(|key| before.get(*key) != after.get(*key)).collect();
    let change = |key: &Bytes| Change::new(revision, key.clone(), after.get(key).cloned(), before.get(key).cloned());
    keys.into_iter().map(change).collect()
}

fn random_action(random: &mut Random) -> Action {
    let key = format!("{}{}", random.below(2), random.below(3));
    match random.below(8) {
        0 | 1 => Action::delete(key),
        2 => Action::DeleteRange(KeyRange::prefix(&key[..1])),
        3 => Action::add(key, 1),
        4 => expiry::put_for(&key, 100),
        _ => Action::put(key, random.below(20).to_string()),
    }
}

#[test]
fn a_watch_delivers_the_differences_between_the_states() {
    for seed in 0..100 {
        let (random, mut store, mut expected) = (&mut Random::new(seed), store(), Vec::new());
        for step in 0..200 {
            store.on_time(step * 50);
            let command = match random.below(10) {
                0 => CommandKind::Expire.into(),
                1 => CommandKind::Trim { oldest: Revision(step / 4) }.into(),
                2..5 => put("00", random.below(20).to_string()),
                _ => doing((0..=random.below(4)).map(|_| random_action(random))),
            };
            expected.extend(differences(&mut store, &command));
        }
        let from = Revision(50 + random.below(50));
        expected.retain(|change| change.revision >= from && change.key[0] == b'0');
        for store in [reloaded(&store), store] {
            assert_eq!(
                watched(&store, Watch::prefix("0").from_revision(from).with_previous()).unwrap(),
                expected,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_watch_from_a_trimmed_revision_is_refused() {
    let mut store = store();
    (0..3).for_each(|_| drop(store.apply(&put("k", "v"))));
    store.apply(&CommandKind::Trim { oldest: Revision(2) }.into());
    let count = |from| watched(&store, Watch::key("k").from_revision(Revision(from))).map(|changes| changes.len());
    assert_eq!(
        [2, 3].map(count),
        [Err(RevisionError::ChangesCompacted { asked: Revision(2), first: Revision(3) }), Ok(1)]
    );
}

#[test]
fn a_revision_that_is_larger_than_a_frame_comes_in_pages() {
    let mut store = store();
    (0..20).for_each(|key| drop(store.apply(&put([key], vec![key; 1 << 20]))));
    let expected = differences(&mut store, &doing([Action::DeleteRange(KeyRange::default())]));
    assert!(
        expected.len() == 20
            && watched(&store, Watch::default().from_revision(Revision(21)).with_previous()) == Ok(expected)
    );
}

#[test]
fn only_a_large_delete_may_exceed_the_budget_of_the_history() {
    let mut store = store();
    store.on_level(raftkv_base::limits::ETCD_LEVEL);
    (0..5000).for_each(|key| drop(store.apply(&put(key.to_string(), "v"))));
    store.apply(&CommandKind::Routine(Routine::new(Instruction::Clear(KeyRange::default())).into()).into());
    (0..2).for_each(|_| drop(store.apply(&put("later", vec![0; 2000]))));
    let history = store.view().history().unwrap();
    let fits = |revision, bytes_max| history.fits_after_large_delete(Revision(revision), bytes_max);
    assert_eq!([fits(5001, 10_000), fits(5001, 1000), fits(5003, 10_000)], [true, false, false]);
}
