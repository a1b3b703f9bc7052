//! `revert` changes no TTL without the user's consent.

use super::{expect, objects, write};
use crate::common::{Processes, eventually};

#[test]
fn a_revert_changes_a_ttl_only_with_the_users_consent() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    write(&cluster, "TTL 1h PUT p/released old\nTTL 1h PUT p/passed old\nTTL 1h PUT p/persisted old\n");
    write(&cluster, "PUT p/deleted old\nPUT p/expired old\nPUT p/expiring old\n");
    let to = client.put("marker", "").unwrap();
    expect(&cluster, "backup old.backup", 0);
    let before = expect(&cluster, "list p/ --values", 0);
    write(&cluster, "TTL 2h PUT p/acquired new\nDELETE p/released\nTTL 2h PUT p/passed new\nPUT p/persisted new\n");
    write(&cluster, "DELETE p/deleted\nTTL 100ms PUT p/expired new\nTTL 2h PUT p/expiring new\n");
    let lease = client.grant_lease(std::time::Duration::from_secs(3600)).unwrap();
    write(&cluster, &format!("LEASE {lease} PUT p/with-lease new\n"));
    eventually("the key expires", || client.get("p/expired").unwrap().is_none());

    for source in [format!("--to {to}"), "--from-backup old.backup".to_string()] {
        let said = objects(&expect(&cluster, &format!("revert p/ {source} --yes --json"), 6));
        let skipped = |reason: &str| {
            Vec::from_iter(said.iter().filter(|line| line["left_alone"] == reason).map(|line| &line["key"]))
        };
        assert_eq!(skipped("ttl"), ["p/acquired", "p/expiring", "p/passed", "p/persisted", "p/released"]);
        assert_eq!(skipped("expired"), ["p/expired"]);
        assert_eq!(
            expect(&cluster, "list p/ --values", 0),
            "p/acquired new\np/deleted old\np/expiring new\np/passed new\np/persisted new\np/with-lease new\n"
        );
    }

    expect(&cluster, &format!("revert p/expiring --exact --to {to} --yes"), 0);
    assert_eq!(client.key_time_left("p/expiring").unwrap(), None);
    expect(&cluster, &format!("revert p/ --with-ttls --to {to} --yes"), 6);
    assert_eq!(expect(&cluster, "list p/ --values", 0), before + "p/with-lease new\n");
    assert!(client.key_time_left("p/released").unwrap().is_some());
}

/// The larger reverts pass over the range's changes, instead of reading each key.
#[test]
fn a_key_that_has_expired_after_a_delete_of_many_keys_needs_the_consent_too() {
    for (keys, is_range_delete) in [(2, true), (600, true), (600, false)] {
        let cluster = Processes::start(1);
        let mut client = cluster.client();
        let for_each_key = |line: fn(usize) -> String| write(&cluster, &String::from_iter((0..keys).map(line)));
        for_each_key(|key| format!("PUT p/{key:03} old\n"));
        let to = client.put("marker", "").unwrap();
        expect(&cluster, "backup old.backup", 0);
        if is_range_delete {
            expect(&cluster, "delete --prefix p/", 0);
        } else {
            for_each_key(|key| format!("DELETE p/{key:03}\n"));
        }
        let last = format!("p/{:03}", keys - 1);
        write(&cluster, &format!("TTL 100ms PUT {last} lock\n"));
        eventually("the key expires", || client.get(&last).unwrap().is_none());

        for source in [format!("--to {to}"), "--from-backup old.backup".to_string()] {
            let said = objects(&expect(&cluster, &format!("revert p/ {source} --dry-run --json"), 0));
            let expired = said.iter().filter(|line| line["left_alone"] == "expired").map(|line| &line["key"]);
            assert_eq!(Vec::from_iter(expired), [last.as_str()], "{keys} keys, {source}");
        }
    }
}
