//! Takeovers that released programs have begun or finished. This version completes or opens each of them, without a hold.
//!
//! `tests/golden/takeovers` has the directories, in the form that `tests/cluster/formats.rs` describes. Never make them again.
//! etcd 3.4.23 has written the keys in `keys.json`, the lease 7, and the users `root` and `ada`. It has then enabled authentication.
//! A name begins with the release that has last run on the directory:
//!
//! | name | state |
//! |---|---|
//! | `0.3.1-staged` | strace has killed the member before its fence |
//! | `0.3.1-fenced` | strace has killed the member after its fence, before any staged file had moved |
//! | `0.3.1-moving` | strace has killed the member when all staged files except the identity had moved |
//! | `0.3.1-pair-m1`, `0.3.1-pair-m2` | two members of one cluster: the first has finished, and the second is only fenced |
//! | `0.3.1-finished` | a finished takeover in the flat layout, and then a put of `written` |
//! | `0.3.2-finished`, `0.3.5-finished` | the same in the folder `member` |
//! | `0.3.5-held-at-0.3.1` | 0.3.1 has taken over, and the held 0.3.5 has put `written` |
//! | `0.3.5-held-at-0.3.2` | the held 0.3.5 has taken over, and has put `written` |

use serde_json::{Value, json};

use super::layout::wait_for_newest_level;
use super::programs::content;
use super::{Member, initial_cluster, start_all};
use crate::common::golden::{expand, read};
use crate::common::{require, secluded};

const AS_ROOT: &str = "--user=root:secret";
const AS_ADA: &str = "--user=ada:lovelace";
const LAST_REVISION_OF_ETCD: u64 = 7;

fn member_with(name: &str, directory: &str) -> Member {
    println!("{directory}");
    let member = Member::new(name);
    expand(&read(&format!("takeovers/{directory}.txt")), &member.data_dir());
    member
}

/// The result of [`content`] in etcd.
fn content_of_etcd() -> (u64, Value) {
    (LAST_REVISION_OF_ETCD, read("takeovers/keys.json").parse().unwrap())
}

/// The result of [`content`] after the put of `written`.
fn content_after_put() -> (u64, Value) {
    let (last, mut keys) = content_of_etcd();
    let revision = last + 1;
    let written = json!({
        "key": "d3JpdHRlbg==", "value": "MQ==", "create_revision": revision, "mod_revision": revision, "version": 1
    });
    keys.as_array_mut().unwrap().push(written);
    (revision, keys)
}

fn put_written(member: &Member) {
    member.etcdctl(&["put", "written", "1", AS_ROOT]);
}

/// Expects etcd's keys, lease and users, and the key `written`.
fn assert_has_all_data(member: &Member) {
    assert_eq!(content(member, &[AS_ROOT]), content_after_put());
    let lease = member.etcdctl(&["lease", "timetolive", "7", "--keys", AS_ROOT]);
    assert!(lease.contains("TTL(8640000s)") && lease.contains("keys([leased])"), "{lease}");
    assert_eq!(member.etcdctl(&["get", "app/plain", AS_ADA]), "app/plain\nnew\n");
    assert!(!member.try_etcdctl(&["get", "leased", AS_ADA]).status.success());
}

/// After the feature level has risen, a restart leaves each layout in the folder `member`, with etcd's database.
fn assert_ends_in_member_folder(member: &mut Member) {
    wait_for_newest_level(member);
    member.stop();
    member.start();
    for name in ["member/raftkv/identity", "member/before-raftkv/snap/db"] {
        assert!(member.data_dir().join(name).is_file(), "{name}");
    }
    assert_has_all_data(member);
}

#[test]
fn a_takeover_that_0_3_1_has_left_unfinished_is_completed() {
    require!("etcdctl");
    for directory in ["0.3.1-staged", "0.3.1-fenced", "0.3.1-moving"] {
        let mut member = member_with("m1", directory);
        member.start();
        assert_eq!(content(&member, &[AS_ROOT]), content_of_etcd());
        put_written(&member);
        assert_ends_in_member_folder(&mut member);
    }
}

#[test]
fn a_finished_takeover_of_a_release_opens_whole() {
    require!("etcdctl");
    for directory in
        ["0.3.1-finished", "0.3.2-finished", "0.3.5-finished", "0.3.5-held-at-0.3.1", "0.3.5-held-at-0.3.2"]
    {
        let mut member = member_with("m1", directory);
        member.start();
        assert_has_all_data(&member);
        assert_ends_in_member_folder(&mut member);
    }
}

/// The second member must keep the files that 0.3.1 has staged, because the first member has finished with their cluster id.
/// etcd's data fix the ports, so the test needs its own network.
#[test]
fn a_member_that_0_3_1_has_only_fenced_joins_the_member_that_has_finished() {
    require!("etcdctl", "ip");
    secluded::run(secluded::NETWORK, || {
        secluded::shell("ip link set lo up");
        let mut all = [("m1", 26510), ("m2", 26512)].map(|(name, port)| {
            let mut member = member_with(name, &format!("0.3.1-pair-{name}"));
            member.peer_url = format!("http://127.0.0.1:{port}");
            member
        });
        let flag = format!("--initial-cluster={}", initial_cluster(&all));
        all.iter_mut().for_each(|member| _ = member.flag(&flag));
        start_all(&mut all);
        assert_eq!(content(&all[1], &[AS_ROOT]), content_of_etcd());
        put_written(&all[1]);
        all.iter().for_each(assert_has_all_data);
    });
}
