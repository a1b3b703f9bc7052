//! The quota and compaction.

use serde_json::Value;

use super::{Member, members, start_all};
use crate::common::{eventually, require};

fn status(member: &Member) -> Value {
    serde_json::from_str::<Value>(&member.etcdctl(&["endpoint", "status", "-w", "json"])).unwrap()[0]["Status"].take()
}

fn fails_with(member: &Member, arguments: &[&str], sentence: &str) -> bool {
    String::from_utf8_lossy(&member.try_etcdctl(arguments).stderr).contains(sentence)
}

fn has_alarm(member: &Member) -> bool {
    member.etcdctl(&["alarm", "list"]).contains("NOSPACE")
}

#[test]
fn etcds_routine_at_a_follower_ends_the_alarm_of_a_full_quota_on_all_members() {
    require!("etcdctl");
    let mut members = members(3);
    for member in &mut members {
        member.flag("--quota-backend-bytes=100000");
    }
    start_all(&mut members);
    let follows = |status: Value| status["leader"] != status["header"]["member_id"];
    let follower = members.iter().find(|member| follows(status(member))).unwrap();
    let value = "v".repeat(25_000);
    assert!((0..5).any(|_| fails_with(follower, &["put", "k", &value], "database space exceeded")));
    eventually("all members show the alarm", || members.iter().all(has_alarm));
    follower.etcdctl(&["del", "k"]);
    let full = status(follower);
    assert!(full["dbSize"].as_u64() > Some(75_000), "{full}");

    follower.etcdctl(&["compact", &full["header"]["revision"].to_string()]);
    follower.etcdctl(&["defrag"]);
    follower.etcdctl(&["alarm", "disarm"]);
    eventually("no member shows the alarm", || !members.iter().any(has_alarm));
    assert!(status(follower)["dbSize"].as_u64().unwrap() < 1000);
    follower.etcdctl(&["put", "k", &value]);
}

#[test]
fn a_store_with_users_compacts_by_itself_and_limits_its_requests() {
    require!("etcdctl");
    let mut member = Member::new("a");
    member.flag("--auto-compaction-retention=100ms").flag("--max-request-bytes=100").start();
    assert_eq!(status(&member)["header"]["revision"], 1);
    member.etcdctl(&["user", "add", "nobody", "--no-password"]);
    assert!(fails_with(&member, &["put", "k", &"v".repeat(100)], "request is too large"));
    member.etcdctl(&["put", "k", "old"]);
    member.etcdctl(&["put", "k", "new"]);
    eventually("the old version is gone", || fails_with(&member, &["get", "k", "--rev=2"], "has been compacted"));
    assert_eq!(member.etcdctl(&["get", "k", "--rev=3"]), "k\nnew\n");
}
