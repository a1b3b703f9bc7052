//! Many watches on one connection, through the library. A single `Watcher` is the reference.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv::api::{Action, Change, Credentials, ErrorCode, KeyRange, Outcome, Request, Transaction, Watch};
use raftkv::base::limits::WATCH_SET_WATCHES_MAX;
use raftkv::base::{Instruction, Random, Revision, WatchSetCall};
use raftkv::client::{Client, WatchEvent, WatchId, WatchSet};

use crate::common::site::Site;
use crate::common::{Processes, WAIT_MAX};

type Received = BTreeMap<WatchId, Vec<Vec<Change>>>;

fn next(set: &mut WatchSet) -> WatchEvent {
    set.next_within(WAIT_MAX).unwrap().expect("an event comes")
}

fn next_changes(set: &mut WatchSet) -> (WatchId, Vec<Change>) {
    match next(set) {
        WatchEvent::Changed { watch, changes } => (watch, changes),
        other => panic!("{other:?}"),
    }
}

fn next_end(set: &mut WatchSet) -> (WatchId, ErrorCode) {
    match next(set) {
        WatchEvent::Ended { watch, error } => (watch, error.code),
        other => panic!("{other:?}"),
    }
}

fn random_key(random: &mut Random) -> String {
    (0..=random.below(3)).map(|_| ['a', 'b', 'c'][random.below(3) as usize]).collect()
}

fn random_watch(random: &mut Random, revision: Revision) -> Watch {
    let range = match random.below(3) {
        0 => KeyRange::key(random_key(random)),
        1 => KeyRange::prefix(random_key(random)),
        _ => KeyRange::between(random_key(random), "cc0z{"),
    };
    let range = if range.contains(&range.start) { range } else { KeyRange::default() };
    let watch = Watch::range(range).from_revision(Revision(1 + random.below(revision.0 + 1)));
    if random.below(2) == 0 { watch.with_previous() } else { watch }
}

/// Some revisions are too large for one page.
fn write_randomly(client: &mut Client, random: &mut Random) -> Revision {
    let value = vec![b'v'; if random.below(8) == 0 { 150_000 } else { 3 }];
    let keys: std::collections::BTreeSet<String> = (0..=random.below(5)).map(|_| random_key(random)).collect();
    let action = |key: String| if random.below(4) == 0 { Action::delete(key) } else { Action::put(key, value.clone()) };
    let transaction = keys.into_iter().map(action).fold(Transaction::new(), Transaction::then);
    client.transact(transaction).unwrap().revision
}

#[test]
fn each_watch_gets_the_events_of_a_single_watcher_while_watches_join_late_and_nodes_fail() {
    let (mut cluster, random) = (Processes::start(3), &mut Random::new(40));
    let (mut client, mut set) = (cluster.client(), cluster.client().watch_set());
    let (mut watches, mut received, mut revision) = (BTreeMap::new(), Received::new(), Revision::ZERO);
    let mut receive = |set: &mut WatchSet| match set.next_within(Duration::ZERO).unwrap() {
        Some(WatchEvent::Changed { watch, changes }) => received.entry(watch).or_default().push(changes),
        other => assert_eq!(other, None),
    };
    for step in 0..120 {
        revision = revision.max(write_randomly(&mut client, random));
        if step % 4 == 0 {
            let watch = random_watch(random, revision);
            watches.insert(set.add(watch.clone()).unwrap(), watch);
        }
        (0..random.below(6)).for_each(|_| receive(&mut set));
        if step % 40 == 20 {
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.spawn(leader);
            cluster.leader();
        }
    }
    // A new watch is confirmed, so the set's node has all writes afterwards.
    set.add(Watch::key("z")).unwrap();
    while let Some(event) = set.next_within(Duration::ZERO).unwrap() {
        let WatchEvent::Changed { watch, changes } = event else { panic!("{event:?}") };
        received.entry(watch).or_default().push(changes);
    }
    assert!(received.len() > 20, "{} watches had events", received.len());
    for (id, watch) in watches {
        let mut single = client.watch(watch.clone()).unwrap();
        let expected: Vec<_> = std::iter::from_fn(|| single.next_within(Duration::ZERO).unwrap()).collect();
        assert!(received.remove(&id).unwrap_or_default() == expected, "{watch:?}");
    }
}

#[test]
fn a_full_set_at_a_follower_wakes_for_its_keys_and_refuses_one_more_watch() {
    let mut cluster = Processes::start(3);
    let follower = cluster.leader() % 3 + 1;
    let mut reader = cluster.client_of(&[follower], WAIT_MAX);
    reader.set_read_by(raftkv::api::ReadBy::Any);
    let mut set = reader.watch_set();
    let ids = set.add_all((0..WATCH_SET_WATCHES_MAX).map(|number| Watch::key(format!("k{}", number / 2)))).unwrap();
    assert!(set.add(Watch::key("more")).unwrap_err().is(ErrorCode::TooManyKeys));
    assert!(set.remove(ids[14]) && !set.remove(ids[14]));
    set.add(Watch::key("instead")).unwrap();
    assert_eq!(set.next_within(Duration::ZERO).unwrap(), None);
    let mut writer = cluster.client();
    std::thread::scope(|scope| {
        scope.spawn(|| ["k7x", "k7", "k49999"].map(|key| writer.put(key, "v").unwrap()));
        assert_eq!([(); 3].map(|()| next_changes(&mut set).0), [ids[15], ids[99_998], ids[99_999]]);
    });
}

#[test]
fn a_watch_before_the_history_ends_alone() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let revisions = [(); 3].map(|()| client.put("a", "v").unwrap());
    client.call(&Instruction::Trim(revisions[1]).into()).unwrap();
    let mut set = client.watch_set();
    let ids = set.add_all([Watch::key("a").from_revision(revisions[0]), Watch::key("a")]).unwrap();
    assert_eq!(next_end(&mut set), (ids[0], ErrorCode::RevisionCompacted));
    let revision = client.put("a", "w").unwrap();
    let (watch, changes) = next_changes(&mut set);
    assert_eq!((watch, changes[0].revision, set.len()), (ids[1], revision, 1));
}

#[test]
fn a_poll_after_a_lost_page_is_refused() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let mut call =
        |number, add| client.call(&Request::WatchSet(Box::new(WatchSetCall { number, add, ..Default::default() })));
    assert!(call(1, Vec::new()).unwrap_err().is(ErrorCode::SessionExpired));
    call(0, vec![(7, Watch::prefix(""))]).unwrap();
    assert!(matches!(call(1, Vec::new()), Ok(Outcome::WatchSet { .. })));
    assert!(call(1, Vec::new()).unwrap_err().is(ErrorCode::SessionExpired));
}

#[test]
fn a_watch_ends_with_its_right_also_while_the_node_is_away() {
    let mut site = Site::prepare(1).start(&[]);
    site.succeed(
        "export RAFTKV_NEW_PASSWORD=secret-of-root; raftkv user add root --role root; raftkv role add readers
         for prefix in a b c; do raftkv role grant readers read --prefix $prefix; done
         export RAFTKV_NEW_PASSWORD=secret-of-ann; raftkv user add ann --role readers",
    );
    site.succeed(
        "RAFTKV_USER=root RAFTKV_PASSWORD=secret-of-root; export RAFTKV_USER RAFTKV_PASSWORD; raftkv auth enable",
    );
    let as_root = |site: &Site, command: &str| {
        site.succeed(&format!("export RAFTKV_USER=root RAFTKV_PASSWORD=secret-of-root; raftkv {command}"))
    };
    let mut set = site.cluster.client().with_credentials(Credentials::password("ann", "secret-of-ann")).watch_set();
    let ids = set.add_all(["a", "b", "c"].map(Watch::prefix)).unwrap();
    assert!(set.add(Watch::prefix("d")).unwrap_err().is(ErrorCode::PermissionDenied));
    as_root(&site, "role revoke readers --prefix a; raftkv put a 1");
    assert_eq!(next_end(&mut set), (ids[0], ErrorCode::PermissionDenied));
    site.cluster.kill(1);
    site.cluster.spawn(1);
    as_root(&site, "role revoke readers --prefix b; raftkv put b 1; raftkv put c 1");
    assert_eq!(next_end(&mut set), (ids[1], ErrorCode::PermissionDenied));
    assert_eq!(next_changes(&mut set).0, ids[2]);
}
