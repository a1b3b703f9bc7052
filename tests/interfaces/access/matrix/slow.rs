//! Which keys and users the list of slow requests shows to which user.

use raftkv::api::{KeyRange, Outcome, Request, SlowCommand};
use raftkv::base::access::AccessMode;
use raftkv::base::access::Permission::Read;

use crate::access::guarded::{Guarded, PASSWORD, put, tenant, user};
use crate::common::require;
use crate::common::site::Site;

/// The puts in the list, oldest first, each as `key user`. A dash stands for a withheld part.
fn seen_by(cluster: &Guarded, name: &str) -> Vec<String> {
    let Ok(Outcome::Slow(list)) = cluster.link(1, Some(name)).ask(&Request::Slow(SlowCommand::List)) else {
        panic!("{name}")
    };
    let puts = list.requests.iter().rev().filter(|slow| slow.command == "put");
    puts.map(|slow| {
        assert_eq!(slow.client.is_some(), slow.user.is_some(), "the address would tell the user");
        let key = slow.key.as_ref().map_or("-".into(), |key| String::from_utf8_lossy(&key[..key.len().min(9)]));
        format!("{key} {}", slow.user.as_deref().unwrap_or("-"))
    })
    .collect()
}

#[test]
fn the_list_shows_only_readable_keys_and_the_own_name() {
    require!("curl");
    let mut cluster = Guarded::over(Site::prepare(1).start(&["--slow-ms", "0"]), AccessMode::On);
    let long = "k".repeat(100);
    cluster.root.add_role("reader", [(Read, KeyRange::key("a")), (Read, KeyRange::key(&long[..64]))]);
    cluster.root.add_user(user("watcher", &["monitor"]));
    cluster.root.add_user(user("reader", &["monitor", "reader"]));
    for name in ["ann", "bob"] {
        let mut tenant = tenant(name);
        tenant.roles.push("monitor".to_string());
        cluster.root.add_user(tenant);
        cluster.link(1, Some(name)).ask(&put(&name[..1], "1")).unwrap();
    }
    for key in ["a", &long] {
        cluster.root.ask(&put(key, "1")).unwrap();
    }
    assert_eq!(seen_by(&cluster, "root"), ["ann/a ann", "bob/b bob", "a root", "kkkkkkkkk root"]);
    assert_eq!(seen_by(&cluster, "watcher"), ["- -"; 4]);
    assert_eq!(seen_by(&cluster, "reader"), ["- -", "- -", "a -", "- -"]);
    assert_eq!(seen_by(&cluster, "bob"), ["- -", "b bob", "- -", "- -"]);

    cluster.link(1, Some("ann")).ask(&put("a", &"v".repeat(500_000))).unwrap();
    let named = r#"{rank="1",user="ann",address="127.0.0.1"}"#;
    let withheld = r#"{rank="1",user="",address=""}"#;
    for (name, labels) in [("root", named), ("ann", named), ("bob", withheld), ("watcher", withheld)] {
        cluster.site.expect(&format!("curl -f -u{name}:{PASSWORD} $HTTP/metrics"), 0, labels);
    }
}
