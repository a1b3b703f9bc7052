//! Snapshots that raftkv writes in etcd's format, as raftkv and etcd read them.

use prost::Message;
use raftkv_api::access::{AccessChange, AccessMode, Caller, NewUser, Permission, Rule, Secret};
use raftkv_api::{KeyRange, RecordParts};
use raftkv_bbolt::schema::mvccpb::KeyValue;
use raftkv_bbolt::schema::{Role, User};
use raftkv_bbolt::{SnapshotSource, SnapshotWriter};
use raftkv_kv::StoreBuilder;

use super::*;
use crate::etcd::spool::Spool;
use crate::hash::HashChecked;
use crate::image::ImageSource;

const NOW_MS: u64 = 50_000;
const REVISION: u64 = 90;
const NEGATIVE: u64 = u64::MAX - 4;
/// The first id that the writer tries for a substitute.
const TAKEN: u64 = u64::from_be_bytes(*b"raftkv\0\x01");
const KEY_WITH_DEADLINE_ITEM: u8 = 6;
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/golden/etcd-snapshot-1.db");

fn push(builder: &mut StoreBuilder, key: &[u8], value: &[u8], revision: u64) {
    let record = RecordParts { key, value, create_revision: Revision(1), mod_revision: Revision(revision), version: 3 };
    builder.push(record).unwrap();
}

fn access(mode: AccessMode) -> Access {
    let role = |role: &str| AccessChange::AddRole { role: role.into() };
    let rule = |permission, range| AccessChange::AddRule { role: "team".into(), rule: Rule { permission, range } };
    let user = |name: &str, home: &'static str, roles: &[&str]| {
        let password = (name == "root").then(|| Secret::new(format!("$2a$10${}", "a".repeat(53))));
        let roles = roles.iter().map(|role| role.to_string()).collect();
        AccessChange::AddUser(NewUser { name: name.into(), password, home: home.into(), roles, ..NewUser::default() })
    };
    let mut access = Access::default();
    for change in [
        role("team"),
        role("home-bob"),
        rule(Permission::Read, KeyRange::default()),
        rule(Permission::Write, KeyRange::key("")),
        rule(Permission::Write, KeyRange::between("a", "ada/m")),
        rule(Permission::Write, KeyRange::key("z")),
        user("ada", "ada/", &["team"]),
        user("bob", "bob/", &["home"]),
        user("eve", "", &["backup", "home", "team"]),
        user("root", "", &["root"]),
        AccessChange::AddToken { user: "eve".into(), label: "job".into(), digest: Secret::new([7; 32]) },
        AccessChange::SetMode(mode),
    ] {
        access.apply(Caller::NODE, &change).unwrap();
    }
    access
}

/// The state of the golden file has the mode `On`.
fn sample(mode: AccessMode) -> Store {
    let mut builder = StoreBuilder::new(Revision(REVISION)).level_and_time(ACCESS_LEVEL, NOW_MS);
    for (key, revision) in (b'a'..=b'g').zip([9, 1, 5, 5, 5, 80, 2]) {
        push(&mut builder, &[key], &b"value"[..revision as usize % 5], revision);
    }
    for (id, ttl_ms, deadline_ms) in [(8, 60_000, 0), (TAKEN, 1500, NOW_MS + 9), (NEGATIVE, 60_000, NOW_MS + 9)] {
        let owner = 1;
        builder
            .push_item(Vec::new().tag(LEASE_ITEM).number(id).number(ttl_ms).number(deadline_ms).number(owner))
            .unwrap();
    }
    let leased = [8, TAKEN, NEGATIVE].map(|id| (KEY_WITH_LEASE_ITEM, id));
    let timed = [30_001, 29_500, 86_401_000].map(|left_ms| (KEY_WITH_DEADLINE_ITEM, NOW_MS + left_ms));
    for (key, (tag, end)) in (b'b'..).zip([leased, timed].concat()) {
        builder.push_item(Vec::new().tag(tag).number(end).sized(&[key])).unwrap();
    }
    access(mode).items().for_each(|item| builder.push_item(item).unwrap());
    builder.finish()
}

fn origin(store: &Store) -> (ImageHead, SnapshotAbout) {
    let last = EntryId { index: LogIndex(123), term: Term(4) };
    let members = (LogIndex(1), Members::new(ClusterId(7), Vec::new()).into());
    let head = ImageHead { taken_ms: 1_790_000_000_123, cluster_name: "origin".to_string() };
    (head, SnapshotAbout::new(&store.freeze_for_backup(), last, ACCESS_LEVEL, NOW_MS, members))
}

fn all_of(mut source: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes).unwrap();
    bytes
}

fn image_of(store: &Store) -> Vec<u8> {
    let (head, about) = origin(store);
    all_of(ImageSource::new(&head, about, store.freeze_for_backup()))
}

fn snapshot_from(store: &Store, source: impl SnapshotSource) -> Vec<u8> {
    let (head, about) = origin(store);
    let mut writer = SnapshotWriter::new(&head, &about, source);
    let mut file = Vec::new();
    while !writer.is_complete() {
        let bytes = writer.step().unwrap();
        assert!(bytes.len() <= 256 * 1024);
        file.extend_from_slice(&bytes);
    }
    assert_eq!(file.len() as u64, writer.total_bytes());
    file
}

fn without_hash(file: &[u8]) -> Vec<u8> {
    let database = all_of(HashChecked::new(file));
    assert_eq!(database.len() + 32, file.len());
    database
}

/// Returns the size of the file.
fn assert_lossless(store: &Store) -> usize {
    let image = image_of(store);
    let file = snapshot_from(store, store.freeze_for_backup());
    let spool = Spool::fill(&mut ImageReader::open(&image[..]).unwrap(), &std::env::temp_dir(), |_| Ok(()));
    assert!(snapshot_from(store, spool.unwrap()) == file, "a node and the command write different files");
    let back = converted(&without_hash(&file)).unwrap();
    assert!(back.is_original && back.warnings.is_empty());
    assert!(all_of(back.source) == image, "the image has changed");
    file.len()
}

fn buckets_of(store: &Store) -> Etcd {
    let file = without_hash(&snapshot_from(store, store.freeze_for_backup()));
    let mut database = EtcdDatabase::open(Cursor::new(&file), file.len() as u64).unwrap();
    let mut etcd = Etcd::new();
    for name in ["auth", "authRoles", "authUsers", "key", "lease", "meta", "raftkv"] {
        etcd.buckets.insert(name, database.read_bucket(name).unwrap());
    }
    etcd.revision = REVISION;
    etcd
}

#[test]
fn a_snapshot_converts_back_into_the_same_image() {
    assert_lossless(&sample(AccessMode::Trial));
    for revision in [0, 1, 2, 1 << 50] {
        assert_lossless(&StoreBuilder::new(Revision(revision)).finish());
    }
}

#[test]
fn many_keys_and_large_values_survive_and_are_stored_once() {
    let mut random = Random::new(1);
    let mut builder = StoreBuilder::new(Revision(REVISION)).level_and_time(ACCESS_LEVEL, NOW_MS);
    let keys: Vec<_> = (0..9000).map(|key| format!("a key with a long name {key:05}").into_bytes()).collect();
    for key in &keys {
        let bytes = if random.below(10) == 0 { 2100 } else { random.below(100) };
        push(&mut builder, key, &vec![random.next() as u8; bytes as usize], 1 + random.below(REVISION));
    }
    push(&mut builder, &[b'k'; KEY_BYTES_MAX], &vec![1; VALUE_BYTES_MAX], 7);
    for key in &keys[1000..] {
        builder.push_item(Vec::new().tag(KEY_WITH_DEADLINE_ITEM).number(random.below(1 << 30)).sized(key)).unwrap();
    }
    let store = builder.finish();
    assert!(assert_lossless(&store) < image_of(&store).len() * 5 / 4);
}

/// The golden file never changes. If the writer's pages change, drop only the second assertion.
#[test]
fn the_golden_snapshot_is_still_read_and_written() {
    let store = sample(AccessMode::On);
    let golden = std::fs::read(GOLDEN).unwrap();
    assert!(all_of(converted(&without_hash(&golden)).unwrap().source) == image_of(&store));
    assert!(snapshot_from(&store, store.freeze_for_backup()) == golden);
}

#[test]
fn each_expiring_key_gets_a_lease_that_is_not_shorter() {
    let etcd = buckets_of(&sample(AccessMode::Off));
    let lease_of = |key: u8| {
        let mut versions = etcd.buckets["key"].values().map(|value| KeyValue::decode(&value[..]).unwrap());
        let id = versions.find(|version| version.key[..] == [key]).unwrap().lease;
        if id == 0 {
            return None;
        }
        let lease = Lease::decode(&etcd.buckets["lease"][&id.to_be_bytes()[..]][..]).unwrap();
        assert_eq!(lease.remaining_s, 0, "etcd would renew the lease only by this time");
        Some((lease.id, lease.ttl_s))
    };
    assert_eq!(b"acd".map(lease_of), [None, Some((TAKEN, 2)), Some((NEGATIVE, 60))]);
    assert_eq!(
        b"befg".map(lease_of),
        [(TAKEN + 1, 1), (TAKEN + 3, 30), (TAKEN + 3, 30), (TAKEN + 2, 86_528)].map(Some)
    );
    assert_eq!(etcd.buckets["lease"].len(), 5, "the ended lease is back");
}

#[test]
fn no_user_gets_a_key_beyond_its_home_or_its_rules() {
    let etcd = buckets_of(&sample(AccessMode::On));
    let user = |name: &str| User::decode(&etcd.buckets["authUsers"][name.as_bytes()][..]).unwrap();
    let rules = |name| {
        let [role] = &user(name).roles[..] else { panic!("{name} must have one role") };
        let rules = Role::decode(&etcd.buckets["authRoles"][role][..]).unwrap().permissions;
        let texts = rules
            .iter()
            .map(|rule| format!("{} {}..{}", rule.perm_type, rule.key.escape_ascii(), rule.range_end.escape_ascii()));
        format!("{}: {}", role.escape_ascii(), Vec::from_iter(texts).join(", "))
    };
    assert_eq!(rules("ada"), "home-ada: 1 ada/..ada/m, 0 ada/..ada0");
    assert_eq!(rules("bob"), "home-1-0: 2 bob/..bob0");
    assert_eq!(rules("eve"), r"team: 0 \x00..\x00, 1 a..ada/m, 1 z..");
    assert!(user("eve").options.unwrap().no_password);
    assert_eq!((user("root").password.len(), user("root").roles), (60, vec![b"root".to_vec()]));
    for (mode, switch) in [(AccessMode::On, 1), (AccessMode::Trial, 0), (AccessMode::Off, 0)] {
        assert_eq!(buckets_of(&sample(mode)).buckets["auth"][&b"authEnabled"[..]], [switch]);
    }
}

#[test]
fn each_sign_of_a_running_etcd_makes_the_bucket_stale() {
    let changes: [fn(&mut Etcd); 8] = [
        |etcd| etcd.set("cluster", b"clusterVersion", b"3.5.0"),
        |etcd| etcd.put(b"a", b"", 0),
        |etcd| etcd.delete(b"a"),
        |etcd| etcd.set("meta", b"finishedCompactRev", &revision_key(REVISION + 1)),
        |etcd| etcd.grant(99, 60, 0),
        |etcd| etcd.set("auth", b"authEnabled", &[0]),
        |etcd| drop(etcd.buckets.get_mut("authUsers").unwrap().pop_first()),
        |etcd| drop(etcd.buckets.get_mut("authRoles").unwrap().pop_first()),
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut etcd = buckets_of(&sample(AccessMode::On));
        change(&mut etcd);
        let (store, warnings) = restored(&etcd);
        assert!(warnings.contains("etcd has run on it"), "case {case}");
        etcd.buckets.remove("raftkv");
        assert_eq!(store.view().digest(), restored(&etcd).0.view().digest(), "case {case}");
    }
}

#[test]
fn a_restore_with_a_bump_changes_only_the_revision() {
    let store = sample(AccessMode::On);
    let mut etcd = buckets_of(&store);
    etcd.set("members", b"1", b"{}");
    etcd.set("meta", b"consistent_index", &1_u64.to_be_bytes());
    etcd.set("meta", b"scheduledCompactRev", &revision_key(1000));
    etcd.set("key", &revision_key(1000), b"");
    let (bumped, warnings) = restored(&etcd);
    assert_eq!((bumped.view().revision(), &warnings[..]), (Revision(1000), ""));
    assert_eq!(
        bumped.view().digest(),
        Digest::from_state(store.view().digest(), Revision(REVISION)).at(Revision(1000))
    );
}

#[test]
fn a_damaged_or_newer_bucket_and_a_lost_key_are_refused() {
    let cases: [(&str, &[u8], &[u8], &str); 5] = [
        ("raftkv", b"version", &[0, 0, 0, 2], "another version"),
        ("raftkv", b"head", b"raftkvBK", "it ends early"),
        ("raftkv", b"items9", &[0, 0, 0, 1, 17], "is malformed"),
        ("raftkv", b"items9", &[255; 4], "is malformed"),
        ("key", &revision_key(9), b"", WRONG_DIGEST),
    ];
    for (bucket, key, value, cause) in cases {
        let mut etcd = buckets_of(&sample(AccessMode::On));
        etcd.set(bucket, key, value);
        assert_refused(&etcd.file(), cause);
    }
}
