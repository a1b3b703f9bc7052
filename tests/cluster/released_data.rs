//! The directory and each kind of backup of every release since 0.2.0 open whole. `formats.rs` covers 0.1.0, which has no backups.
//!
//! The released programs have made the files in `tests/golden/releases`, in the form that `formats.rs` describes. Never make them again.
//!
//! A single node has served two rounds of writes. Between the rounds, it has taken a snapshot and begun the continuous backup. The other
//! backups follow the second round. In round N, the release's own commands have done this:
//!
//! - They have put plain, empty and binary keys, replaced `changedN`, deleted a prefix, run a transaction, and added in a session.
//! - They have put `timedN` with a TTL, and `leasedN` with a lease that has then got two keep-alives.
//! - Since 0.3.0, they have added `userN` with a home, a role for the prefix `a`, and a quota of one key. The key `tokenN` holds its token.
//! - Since 0.3.0, a Redis client has set keys in the databases 0 and 3, under the prefix `redis/`. Authentication is on.
//!
//! | folder | first round | second round and backups |
//! |---|---|---|
//! | `A` | release A | release A |
//! | `A-restored` | release A | release A, after it has restored its own backup. The revisions have 16 digits |
//! | `A-held-at-B` | release B | release A, with `RAFTKV_NODE_COMPATIBLE_WITH=B` |

use std::fs;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use raftkv::api::{Credentials, ErrorCode};
use raftkv::base::limits::DATA_FORMAT_VERSION;
use raftkv::client::Client;
use serde_json::Value;

use crate::common::commands::text;
use crate::common::golden::{expand, read};
use crate::common::{Processes, RAFTKV, eventually};
use crate::formats::{ask_redis, check_contents};

const ALL_BACKUPS: &[&str] = &["backup", "continuous", "etcd-snapshot"];

/// Each folder, with the data format of its directory and with its backups.
const FOLDERS: [(&str, u32, &[&str]); 10] = [
    ("0.2.0", 6, &["backup", "encrypted"]),
    ("0.3.0", 11, &["backup", "continuous"]),
    ("0.3.0-restored", 11, &["backup"]),
    ("0.3.1", 14, ALL_BACKUPS),
    ("0.3.2", 17, ALL_BACKUPS),
    ("0.3.3", 18, ALL_BACKUPS),
    ("0.3.4", 18, ALL_BACKUPS),
    ("0.3.5", 19, ALL_BACKUPS),
    ("0.3.5-held-at-0.3.1", 14, ALL_BACKUPS),
    ("0.3.5-held-at-0.3.2", 17, ALL_BACKUPS),
];

const ROOT_PASSWORD: &str = "password of root";
const ENCRYPTION_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\n";
const DAY_SECONDS: u64 = 24 * 3600;
const KEY_TTL: Duration = Duration::from_secs(3650 * DAY_SECONDS);
const LEASE_TTL: Duration = Duration::from_secs(100 * DAY_SECONDS);
/// The start of 2027, as Unix time. All backups are younger. A restore subtracts their age from the TTLs of keys.
const MADE_AFTER: Duration = Duration::from_secs(1_798_761_600);

fn has_users(folder: &str) -> bool {
    folder != "0.2.0"
}

/// A node without a hold. It does not run yet.
fn prepare(folder: &str) -> Processes {
    let mut cluster = Processes::prepare(1);
    cluster.credentials = has_users(folder).then(|| Credentials::password("root", ROOT_PASSWORD));
    cluster
}

/// Compares the keys, the lifetimes and the users with those of the release, and changes none of them.
fn check_data(cluster: &Processes, folder: &str, contents: &str) {
    check_contents(cluster, contents);
    for round in 1..=2 {
        check_lifetimes(&mut cluster.client(), round);
        if has_users(folder) {
            check_user(cluster, round);
            let get_in_database_3: [&[&str]; 2] = [&["SELECT", "3"], &["GET", &format!("three{round}")]];
            assert_eq!(ask_redis(cluster, "root", ROOT_PASSWORD, &get_in_database_3), "3");
        }
    }
}

fn check_lifetimes(client: &mut Client, round: u32) {
    let age_max = UNIX_EPOCH.elapsed().unwrap().saturating_sub(MADE_AFTER) + Duration::from_secs(DAY_SECONDS);
    let timed = client.key_time_left(format!("timed{round}")).unwrap().expect("the key expires");
    assert!(timed.lease.is_none() && (KEY_TTL - age_max..=KEY_TTL).contains(&timed.time), "{timed:?}");

    let leased = client.key_time_left(format!("leased{round}")).unwrap().expect("the key expires");
    assert!(leased.time.abs_diff(LEASE_TTL).as_secs() < DAY_SECONDS, "{leased:?}");
    assert_eq!(client.keep_lease(leased.lease.expect("the key has a lease")), Ok(LEASE_TTL));
}

fn check_user(cluster: &Processes, round: u32) {
    let anonymous = Client::new(cluster.addresses(), Default::default()).get("last");
    assert!(anonymous.unwrap_err().is(ErrorCode::LoginRequired));
    let token = cluster.client().get(format!("token{round}")).unwrap().expect("the key is there").value;
    let password = Credentials::password(format!("user{round}"), format!("password of user{round}"));
    for credentials in [password, Credentials::token(text(&token))] {
        let mut user = cluster.client().with_credentials(credentials);
        let found = user.get("a").unwrap().expect("the home has the key");
        assert_eq!(text(&found.value), format!("own{round}"));
        assert!(user.put("b", "v").unwrap_err().is(ErrorCode::PermissionDenied));
        assert!(user.put("a-more", "v").unwrap_err().is(ErrorCode::QuotaExceeded));
    }
}

/// The first start raises the feature level, so the second one replays the old entries before those of the new level.
#[test]
fn the_directory_of_each_release_opens_whole_and_gets_the_new_format() {
    for (folder, format, _) in FOLDERS {
        println!("{folder}");
        let contents = read(&format!("releases/{folder}/contents.jsonl"));
        let mut cluster = prepare(folder);
        expand(&read(&format!("releases/{folder}/directory.txt")), &cluster.data_dir(1));
        assert_eq!(cluster.data_format(1), format);
        for _ in 0..2 {
            cluster.start_all();
            check_data(&cluster, folder, &contents);
            // The restore has dropped the history of the first round.
            let keys: &[&str] = if folder.ends_with("restored") { &["changed2"] } else { &["changed1", "changed2"] };
            let mut client = cluster.client();
            for &key in keys {
                let created = client.get(key).unwrap().expect("the key is there").create_revision;
                assert_eq!(text(&client.get_at(key, created).unwrap().expect("the key has existed").value), "old");
            }
            eventually("the directory has the new format", || cluster.data_format(1) == DATA_FORMAT_VERSION);
            assert_eq!(cluster.stop(1), Some(0));
        }
    }
}

/// Restores the file or folder `backup` in the cluster's directory. Returns the first revision of the new cluster.
fn restore(cluster: &Processes, kind: &str) -> u64 {
    let mut restore = Command::new(RAFTKV);
    restore.current_dir(cluster.directory.path()).args(["restore", "backup", "--json"]);
    restore.args(["--address", &cluster.address(1), "--data-dir"]).arg(cluster.data_dir(1));
    if kind == "encrypted" {
        fs::write(cluster.directory.path().join("key"), ENCRYPTION_KEY).unwrap();
        restore.args(["--key-file", "key"]);
    }
    let output = restore.output().expect("raftkv runs");
    assert!(output.status.success(), "{output:?}");
    revision_in(text(&output.stdout))
}

/// The revision in the first line of JSON.
fn revision_in(lines: &str) -> u64 {
    let first: Value = lines.lines().next().expect("there is a line").parse().expect("it is an object");
    first["revision"].as_u64().expect("it names a revision")
}

#[test]
fn each_backup_of_each_release_is_restored_whole() {
    for (folder, _, kinds) in FOLDERS {
        let contents = read(&format!("releases/{folder}/contents.jsonl"));
        for kind in kinds {
            println!("{folder}/{kind}");
            let mut cluster = prepare(folder);
            expand(&read(&format!("releases/{folder}/{kind}.txt")), cluster.directory.path());
            let last = revision_in(&contents);
            let first = restore(&cluster, kind);
            assert!(first > last, "{first}");
            cluster.start_all();
            let field = |revision: u64| format!("\"revision\":{revision},");
            check_data(&cluster, folder, &contents.replace(&field(last), &field(first)));
            assert_eq!(cluster.client().put("next", "v").unwrap().0, first + 1);
        }
    }
}
