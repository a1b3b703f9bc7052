//! `history` and `diff`.

use std::time::Duration;

use raftkv::api::{Lifetime, Request};
use raftkv::base::Operation;
use serde_json::json;

use super::{assert_has, expect, objects, write};
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{Processes, eventually, require};

#[test]
fn each_interface_lists_the_versions_of_a_key_with_their_dates_after_a_restart() {
    require!("curl");
    let mut site = Site::prepare(1).start(&[]);
    write(&site.cluster, "PUT k one\nDELETE k\nPUT k \"two\\n\"\n");
    let mut client = site.cluster.client();
    client.put_expiring("k", "short", Lifetime::Ttl(Duration::from_millis(100))).unwrap();
    eventually("the key expires", || client.get("k").unwrap().is_none());
    let before = expect(&site.cluster, "history k", 0);
    expect(&site.cluster, "snapshot", 0);
    site.cluster.kill(1);
    site.cluster.start_all();
    let cluster = &site.cluster;
    assert_eq!(expect(cluster, "history k", 0), before);

    let changes: Vec<&str> = before.lines().skip(1).map(|line| line.split_once("+05:30  ").unwrap().1).collect();
    let expected = [
        "(expiry)     EXPIRE",
        "(anonymous)  PUT short",
        "(anonymous)  PUT \"two\\n\"",
        "(anonymous)  DELETE",
        "(anonymous)  PUT one",
    ];
    assert_eq!(changes, expected);
    assert_has(&expect(cluster, "history absent", 0), &["raftkv: history takes one exact key"]);

    let versions = objects(&expect(cluster, "history k --json --limit 2", 0));
    let [expired, put] = [0, 1].map(|at| versions[at]["date"].as_str().unwrap());
    assert_eq!(versions.len(), 2);
    assert_eq!(
        versions[0],
        json!({ "revision": 5, "date": expired, "author": "expiry", "user": null, "change": "expired", "value": null })
    );
    let mut talk = netcat(cluster, 1);
    talk.say("history k limit 2\nHISTORY absent\nHISTORY a b\n");
    talk.hear(&format!("5 {expired} (expiry) EXPIRE\n4 {put} (anonymous) PUT short\nEND\nEND\n"));
    assert!(talk.line().starts_with("ERR bad_arguments write HISTORY key"));
    let page = objects(&site.succeed(&format!("curl -s 'http://{}/v1/history?key=k&limit=2'", site.http(1)))).remove(0);
    assert_eq!((&page["versions"], &page["next"]), (&json!(versions), &json!("/v1/history?key=k&until=3&limit=2")));
}

#[test]
fn a_long_history_comes_whole() {
    let cluster = Processes::start(1);
    let puts = (0..1000).map(|at| Operation::Put { key: "k".into(), value: at.to_string().into() });
    cluster.client().call(&Request::Writes(puts.collect())).unwrap();
    let listed = expect(&cluster, "history k", 0);
    assert!(
        listed.lines().skip(1).map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).eq((0..1000).rev())
    );
    let mut talk = netcat(&cluster, 1);
    talk.say("HISTORY k LIMIT 700\n");
    (300..1000).rev().for_each(|value| assert!(talk.line().trim_end().ends_with(&format!("PUT {value}"))));
    talk.hear("END\n");
}

#[test]
fn a_diff_takes_revisions_durations_and_local_dates() {
    let cluster = Processes::start(1);
    write(&cluster, "PUT p/changed 1\nPUT p/deleted 1\nPUT p/same 1\nPUT p/timed 1\n");
    // The next change must have a later date.
    let date_of = |key: &str| {
        expect(&cluster, &format!("history {key} --limit 1"), 0).lines().nth(1).unwrap()[10..33].to_string()
    };
    let date = date_of("p/timed");
    eventually("the clock goes on", || {
        write(&cluster, "PUT other 1\n");
        date_of("other") != date
    });
    write(
        &cluster,
        "PUT p/changed 2\nDELETE p/deleted\nPUT p/same 2\nPUT p/same 1\nTTL 1h PUT p/timed 1\nPUT \"p/a b\" \"\"\n",
    );

    let lines = "+ \"p/a b\" \"\"\n- p/changed 1\n+ p/changed 2\n- p/deleted 1\n~ p/timed 1\n";
    assert_has(&expect(&cluster, "diff p/ --from 4", 0), &[lines, "1 added, 2 changed, 1 deleted"]);
    let by_date = expect(&cluster, &format!("diff p/ --from {}", date.replace(' ', "_")), 0);
    assert_has(&by_date, &[lines, &format!("the state at {date}+05:30 (local time)")]);
    assert_has(
        &expect(&cluster, "diff p/ --from 1h --to 2", 0),
        &["+ p/changed 1\n+ p/deleted 1\nraftkv: from revision 0"],
    );
    let deleted = objects(&expect(&cluster, "diff p/d --from 4 --json", 0));
    let old = json!({ "value": "1", "expires": false, "lease": null });
    assert_eq!(deleted, [json!({ "key": "p/deleted", "change": "deleted", "old": old, "new": null })]);

    assert_has(&expect(&cluster, "diff p/ --from 2999-01-01", 2), &["in the future"]);
}
