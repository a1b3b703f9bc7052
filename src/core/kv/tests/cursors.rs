//! Scans that go on from a cursor of another node.

use bytes::Bytes;
use raftkv_api::redis::{Cursor, Resume};
use raftkv_api::{Instruction, InstructionResult, KeyRange, Routine};
use raftkv_base::limits::{FINITE_SCANS_LEVEL, REDIS_LEVEL};

use super::*;

fn name(position: usize) -> String {
    format!("k/{position:05}")
}

fn with_keys(count: usize) -> Store {
    with_keys_at(FINITE_SCANS_LEVEL, count)
}

fn with_keys_at(level: u32, count: usize) -> Store {
    let mut store = Store::new();
    store.on_level(level);
    for key in (0..count).map(name) {
        store.apply(&put(key, "v"));
    }
    store
}

fn delete(store: &mut Store, key: impl Into<Bytes>) {
    store.apply(&Operation::Delete { key: key.into() }.into());
}

/// Returns up to 1,000 keys, and the next cursor.
fn page_from(store: &Store, cursor: Cursor) -> (Vec<Bytes>, Cursor) {
    let scan = Box::new(Scan::keys(KeyRange::prefix("k/")).limit(1000));
    let routine = Routine::new(Instruction::ScanOn { scan, from: Resume::Cursor(cursor) });
    let returned = store.view().read_routine(&routine, 0, None).unwrap().returned;
    let InstructionResult::Branch { results, .. } = returned else { panic!("{returned:?}") };
    let [InstructionResult::Page { page, .. }, InstructionResult::Number(next)] = &results[..] else {
        panic!("{results:?}")
    };
    (page.pairs.iter().map(|(key, _)| key.clone()).collect(), Cursor(next.cast_unsigned()))
}

/// Follows the cursors to the end. `on_key` gets each key before the next page.
fn scan_all(store: &mut Store, on_key: impl Fn(&mut Store, &Bytes)) -> Vec<Bytes> {
    let (mut listed, mut cursor) = (Vec::new(), Cursor::ZERO);
    loop {
        let (keys, next) = page_from(store, cursor);
        keys.iter().for_each(|key| on_key(store, key));
        listed.extend(keys);
        if next == Cursor::ZERO || listed.len() > 10_000 {
            return listed;
        }
        cursor = next;
    }
}

#[test]
fn a_scan_lists_each_key_once_although_its_client_deletes_nearly_all_of_each_page() {
    let all = Vec::from_iter((0..4500).map(name));
    assert_eq!(scan_all(&mut with_keys(4500), |_, _| {}), all);
    let delete_most = |store: &mut Store, key: &Bytes| {
        if !key.ends_with(b"00") {
            delete(store, key.clone());
        }
    };
    for level in [REDIS_LEVEL, FINITE_SCANS_LEVEL] {
        assert_eq!(scan_all(&mut with_keys_at(level, 4500), delete_most), all);
    }
}

#[test]
fn a_scan_ends_although_each_listed_key_is_replaced_by_a_later_one() {
    let move_ahead = |store: &mut Store, key: &Bytes| {
        let position: usize = str::from_utf8(&key[2..]).unwrap().parse().unwrap();
        delete(store, key.clone());
        store.apply(&put(name(position + 4500), "v"));
    };
    let listed = scan_all(&mut with_keys(4500), move_ahead);
    assert_eq!(listed[..4500], Vec::from_iter((0..4500).map(name)));
    assert!(listed.len() < 4500 + 256, "{} keys", listed.len());
    // An old log replays with its old results.
    assert!(scan_all(&mut with_keys_at(FINITE_SCANS_LEVEL - 1, 4500), move_ahead).len() > 10_000);
}

#[test]
fn a_page_ends_within_a_long_run_of_new_keys_and_the_scan_finds_the_old_keys_after_it() {
    let mut store = with_keys(1024);
    let (_, cursor) = page_from(&store, Cursor::ZERO);
    (0..256).for_each(|_| _ = store.apply(&put(name(1023), "replaced")));
    (0..20_000).for_each(|number| _ = store.apply(&put(format!("{}/{number}", name(1000)), "v")));
    let (mut keys, mut cursor) = page_from(&store, cursor);
    assert_eq!(keys, [name(1000)]);
    while cursor != Cursor::ZERO {
        let (page, next) = page_from(&store, cursor);
        keys.extend(page);
        cursor = next;
    }
    keys.retain(|key| key.len() == name(0).len());
    assert_eq!(keys, Vec::from_iter((1000..1024).map(name)));
}

#[test]
fn a_scan_goes_on_from_a_cursor_of_the_previous_level() {
    let mut store = with_keys_at(FINITE_SCANS_LEVEL - 1, 2500);
    let (_, cursor) = page_from(&store, Cursor::ZERO);
    store.on_level(FINITE_SCANS_LEVEL);
    let (keys, cursor) = page_from(&store, cursor);
    assert!(keys[0] == name(1000) && cursor.has_horizon());
}

#[test]
fn a_cursor_holds_after_a_thousand_new_keys_before_it() {
    let mut store = with_keys(1100);
    let (_, cursor) = page_from(&store, Cursor::ZERO);
    for position in 0..1000 {
        store.apply(&put(name(position) + "+", "v"));
    }
    assert_eq!(page_from(&store, cursor).0[0], name(1000));
}

#[test]
fn a_scan_begins_again_if_the_key_of_its_cursor_is_gone() {
    let mut store = with_keys(1100);
    let (_, cursor) = page_from(&store, Cursor::ZERO);
    delete(&mut store, name(1000));
    for cursor in [cursor, Cursor(u64::MAX)] {
        assert_eq!(page_from(&store, cursor).0[0], name(0));
    }
}

#[test]
fn a_cursor_tells_nothing_about_the_keys_outside_its_range() {
    let mut store = with_keys_at(REDIS_LEVEL, 1100);
    let (_, cursor) = page_from(&store, Cursor::ZERO);
    for position in 0..3000 {
        store.apply(&put(format!("a/{position}"), "v"));
    }
    assert_eq!(page_from(&store, Cursor::ZERO).1, cursor);
    assert_eq!(page_from(&store, cursor).0[0], name(1000));
}

/// A logged scan depends on this number, and so does a scan during an upgrade.
#[test]
fn a_cursor_keeps_its_number() {
    assert_eq!(Cursor::from_key(b"a", 130), Cursor(0x2_e40c_292c));
}
