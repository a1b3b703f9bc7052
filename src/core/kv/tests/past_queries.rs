//! Queries about the past, against a model that keeps every state.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_api::access::{AccessChange, Caller, NewUser};
use raftkv_api::past::{Author, DatedRevision, KeyVersion, PastAnswer, PastExpiry, PastQuery};
use raftkv_base::Random;
use raftkv_base::limits::{CHANGE_METADATA_LEVEL, REDIS_LEVEL};

use super::callers::{apply_entry, change};
use super::expiry::put_for;
use super::*;

fn dated_store() -> Store {
    let mut store = Store::new();
    store.on_level(CHANGE_METADATA_LEVEL);
    store
}

fn apply_at(store: &mut Store, date_ms: u64, commands: Vec<Command>) {
    store.on_date(date_ms);
    apply_entry(store, commands);
    store.settle();
}

fn delete(key: &str) -> Command {
    Operation::Delete { key: key.to_string().into() }.into()
}

fn trim(store: &mut Store, oldest: u64) {
    apply_entry(store, vec![CommandKind::Trim { oldest: Revision(oldest) }.into()]);
}

fn versions(store: &Store, key: &str) -> Vec<KeyVersion> {
    let (mut all, mut until) = (Vec::new(), None);
    loop {
        let query = PastQuery::Versions { key: key.to_string().into(), until };
        let Ok(PastAnswer::Versions(page)) = store.view().query_past(&query, 0) else { panic!("no versions") };
        all.extend(page.versions);
        until = page.next;
        if until.is_none() {
            return all;
        }
    }
}

fn revision_at(store: &Store, date_ms: u64) -> DatedRevision {
    let Ok(PastAnswer::Revision(found)) = store.view().query_past(&PastQuery::RevisionAt { date_ms }, 0) else {
        panic!()
    };
    found
}

type Values = BTreeMap<String, String>;

/// Each key with its old and its new value.
fn differences(store: &Store, from: u64, to: u64) -> Vec<(Bytes, [Option<String>; 2])> {
    let (mut all, mut start) = (Vec::new(), Some(Bytes::new()));
    while let Some(from_key) = start {
        let range = KeyRange { start: from_key, end: None };
        let query = PastQuery::Differences { range, from: Some(Revision(from)), to: Some(Revision(to)) };
        let Ok(PastAnswer::Differences(page)) = store.view().query_past(&query, 0) else { panic!("no differences") };
        for difference in page.differences {
            let sides = [difference.old, difference.new];
            all.push((difference.key, sides.map(|side| Some(String::from_utf8(side?.value.to_vec()).unwrap()))));
        }
        start = page.next;
    }
    all
}

#[test]
fn versions_dates_and_differences_agree_with_a_model_also_after_a_trim_and_a_snapshot() {
    for seed in 0..6 {
        let (random, mut store) = (&mut Random::new(seed), dated_store());
        let (mut states, mut changes) = (vec![Values::new()], Vec::new());
        for revision in 1..=1500 {
            let (key, mut state) = (format!("k{}", random.below(3)), states[states.len() - 1].clone());
            let value = (random.below(9) > 0).then(|| random.below(3).to_string());
            let command = value.as_ref().map_or_else(|| delete(&key), |value| put(key.clone(), value.clone()));
            let old = match &value {
                Some(value) => state.insert(key.clone(), value.clone()),
                None => state.remove(&key),
            };
            apply_at(&mut store, 1000 + revision / 3, vec![command]);
            changes.extend((value.is_some() || old.is_some()).then_some((revision, key, value)));
            states.push(state);
        }
        let oldest = 1 + random.below(300);
        trim(&mut store, oldest);
        let store = reloaded(&store);
        for key in ["k0", "k1", "k2"] {
            let kept = changes.iter().rev().filter(|change| change.1 == key && change.0 > oldest);
            let expected: Vec<_> = kept.map(|(at, _, value)| (*at, Some(1000 + at / 3), value.clone())).collect();
            let text = |value: &[u8]| String::from_utf8(value.to_vec()).unwrap();
            let mut found: Vec<_> = versions(&store, key)
                .iter()
                .map(|it| (it.revision.0, it.date_ms, it.value.as_deref().map(text)))
                .collect();
            let first = found.pop_if(|last| last.0 <= oldest).and_then(|last| last.2);
            assert_eq!((found, first.as_ref()), (expected, states[oldest as usize].get(key)), "seed {seed}");
        }
        for _ in 0..50 {
            let [from, to] = [0; 2].map(|_| oldest + random.below(1501 - oldest));
            let sides = |key: &str| [from, to].map(|at| states[at as usize].get(key).cloned());
            let all = ["k0", "k1", "k2"].map(|key| (Bytes::from(key), sides(key)));
            let expected: Vec<_> = all.into_iter().filter(|(_, [old, new])| old != new).collect();
            assert_eq!(differences(&store, from, to), expected, "seed {seed}");

            let DatedRevision::Found(found) = revision_at(&store, 1000 + from / 3) else { panic!("seed {seed}") };
            assert_eq!(states[found.0 as usize], states[(from / 3 * 3 + 2).min(1500) as usize], "seed {seed}");
        }
    }
}

#[test]
fn differences_come_in_pages() {
    let mut store = dated_store();
    let puts =
        |value| (0..5000).map(|at| put(format!("{at:04}"), if at % 1000 == 999 { value } else { "same" })).collect();
    apply_at(&mut store, 1, puts("old"));
    apply_at(&mut store, 2, puts("new"));
    let keys: Vec<Bytes> = differences(&store, 5000, 10_000).into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["0999", "1999", "2999", "3999", "4999"]);
    assert_eq!(differences(&store, 0, 5000).len(), 5000);
}

#[test]
fn each_change_names_its_user_or_its_expiry() {
    let mut store = dated_store();
    let mut add_user = |name: &str| {
        change(&mut store, AccessChange::AddUser(NewUser { name: name.into(), ..NewUser::default() }));
        store.view().access().identify_certificate(name).unwrap().caller
    };
    let callers = [add_user("ada"), Caller::ANONYMOUS, add_user("bob"), Caller::RESCUE];
    let writes = callers.into_iter().flat_map(|caller| [CommandKind::Caller(caller).into(), put("k", "v")]);
    apply_at(&mut store, 7, writes.collect());
    apply_at(&mut store, 8, vec![doing([put_for("k", 100)])]);
    store.on_time(200);
    apply_at(&mut store, 9, vec![CommandKind::Expire.into()]);
    change(&mut store, AccessChange::SetPassword { user: "ada".into(), hash: None });
    change(&mut store, AccessChange::RemoveUser { user: "bob".into() });

    let found = versions(&reloaded(&store), "k");
    let authors: Vec<&Author> = found.iter().map(|version| &version.author).collect();
    use Author::*;
    assert_eq!(authors, [&Expiry, &Anonymous, &Rescue, &RemovedUser, &Anonymous, &User("ada".into())]);
    assert_eq!((found[0].kind(), found[0].date_ms), ("expired", Some(9)));
}

#[test]
fn a_past_version_keeps_its_deadline_only_from_the_level_on() {
    for (level, expiry) in [(REDIS_LEVEL, PastExpiry::Never), (CHANGE_METADATA_LEVEL, PastExpiry::DeadlineMs(501))] {
        let mut store = Store::new();
        store.on_level(level);
        apply_at(&mut store, 7, vec![doing([put_for("k", 500)]), delete("k")]);
        let query = PastQuery::Differences { range: KeyRange::default(), from: Some(Revision(1)), to: None };
        let Ok(PastAnswer::Differences(page)) = reloaded(&store).view().query_past(&query, 0) else { panic!() };
        assert_eq!(page.differences[0].old.as_ref().unwrap().expiry, expiry);
    }
}

#[test]
fn an_older_level_ignores_dates_and_its_changes_have_none() {
    let [mut store, other] = [7, 0].map(|date_ms| {
        let mut store = Store::new();
        store.on_level(REDIS_LEVEL);
        apply_at(&mut store, date_ms, vec![put("k", "1")]);
        store
    });
    assert_eq!(store.view().digest(), other.view().digest());
    store.on_level(CHANGE_METADATA_LEVEL);
    apply_at(&mut store, 20, vec![put("k", "2")]);
    let oldest = &versions(&store, "k")[1];
    assert_eq!((oldest.date_ms, &oldest.author), (None, &Author::Unknown));
    assert_eq!(revision_at(&store, 19), DatedRevision::TooOld { oldest_date_ms: Some(20) });
}

#[test]
fn a_date_that_precedes_the_history_or_has_passed_twice_names_no_revision() {
    let mut store = dated_store();
    for date_ms in [10, 20, 30, 22, 40] {
        apply_at(&mut store, date_ms, vec![put("k", "v")]);
    }
    let found = |revision| DatedRevision::Found(Revision(revision));
    let twice = DatedRevision::Ambiguous { first: Revision(2), last: Revision(4) };
    // The write with the date 30 came before 22, and so perhaps before 21.
    let doubtful = DatedRevision::Ambiguous { first: Revision(2), last: Revision(3) };
    assert_eq!(
        [9, 10, 21, 25, 30, 99].map(|date_ms| revision_at(&store, date_ms)),
        [found(0), found(1), doubtful, twice, found(4), found(5)]
    );
    trim(&mut store, 2);
    let too_old = DatedRevision::TooOld { oldest_date_ms: Some(20) };
    assert_eq!([19, 20].map(|date_ms| revision_at(&store, date_ms)), [too_old, doubtful]);
    trim(&mut store, 5);
    assert_eq!((revision_at(&store, 41), store.view().history().unwrap().bytes()), (found(5), 0));
}

#[test]
fn writes_that_change_no_key_take_no_memory() {
    let mut store = dated_store();
    (1..100).for_each(|date_ms| apply_at(&mut store, date_ms, vec![delete("absent")]));
    assert_eq!(store.view().history().unwrap().bytes(), 0);
}
