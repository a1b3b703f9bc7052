//! `FLUSHDB` and `FLUSHALL` in a store that other protocols may share.

use raftkv::base::limits::REDIS_ONLY_LEVEL;

use crate::common::Processes;
use crate::common::site::Site;
use crate::common::talk::{back_up, netcat, restore};
use crate::compatibility::resp::{Redis, eval};

const REFUSAL: &str = "-ERR bad_arguments: the store may have keys of other protocols";

/// Each way to flush database 0. A transaction and a script first write the key `before`.
fn flushes() -> Vec<String> {
    let ways = |flush: &str| {
        let script = format!("redis.call('set', 'before', 1) redis.call('{flush}')");
        [format!("{flush} ASYNC"), format!("MULTI;SET before 1;{flush};EXEC"), eval(&script, "0")]
    };
    ["FLUSHDB", "FLUSHALL"].into_iter().flat_map(ways).collect()
}

#[track_caller]
fn assert_flushes(redis: &mut Redis) {
    for flush in flushes() {
        redis.expect(&format!("SET page cached;{flush};DBSIZE"), ":0");
    }
}

#[track_caller]
fn assert_refuses(redis: &mut Redis) {
    redis.expect("SET page cached", "+OK");
    let keys = redis.ask("KEYS *").flat();
    for flush in flushes() {
        let answer = redis.ask(&flush).flat();
        assert!(answer.starts_with("-ERR") && answer.contains("--redis-flush all"), "{flush}: {answer}");
        assert!(answer.contains("raftkv manual redis#flushes") && !answer.contains("numbers"), "{flush}: {answer}");
    }
    assert_eq!(redis.ask("KEYS *").flat(), keys);
}

#[test]
fn a_key_of_any_other_protocol_bars_a_flush_until_database_0_is_empty() {
    let mut site = Site::prepare(2).start(&[]);
    let follower = site.cluster.leader() % 2 + 1;
    let mut redis = Redis::to(&site.cluster.address(follower));
    redis.expect("SELECT 1;SET other 1;SELECT 0", "+OK");
    let writes: [&dyn Fn(); 5] = [
        &|| _ = site.succeed("raftkv put k v"),
        &|| _ = site.succeed("raftkv add k 1"),
        &|| netcat(&site.cluster, follower).say("PUT k 1\nPUT k 2").hear("OK\nOK"),
        &|| _ = site.succeed("curl -X PUT -H 'X-Raftkv: 1' -d v $HTTP/v1/kv/k"),
        &|| _ = site.succeed(r#"curl -d '{"key":"aw==","value":"dg=="}' $HTTP/v3/kv/put"#),
    ];
    for write in writes {
        assert_flushes(&mut redis);
        redis.expect("SET page cached", "+OK");
        write();
        assert_refuses(&mut redis);
        redis.expect("SELECT 1;SET other 1;FLUSHDB;DBSIZE", ":0");
        redis.expect("SELECT 0;DEL page k", ":2");
    }
}

#[test]
fn reads_deletes_and_leases_of_other_protocols_bar_no_flush() {
    let site = Site::prepare(1).start(&[]);
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.expect("MSET a 1 b 2", "+OK");
    site.succeed("raftkv get a && raftkv delete a && raftkv lease grant 1m");
    redis.expect("FLUSHDB", "+OK");
}

#[test]
fn a_restart_and_a_snapshot_keep_the_origin_of_the_keys() {
    let interruptions: [fn(&mut Site); 2] = [
        |site| site.cluster.kill(1),
        |site| {
            site.succeed("raftkv snapshot");
            site.cluster.kill(1);
        },
    ];
    for interrupt in interruptions {
        for is_shared in [false, true] {
            let mut site = Site::prepare(1).start(&[]);
            Redis::to(&site.cluster.address(1)).expect("SET page cached", "+OK");
            if is_shared {
                site.succeed("raftkv put registry kept");
            }
            interrupt(&mut site);
            site.cluster.start_all();
            Redis::to(&site.cluster.address(1)).expect("FLUSHDB", if is_shared { REFUSAL } else { "+OK" });
        }
    }
}

/// A backup omits the origin of the keys, because the previous release would refuse it.
#[test]
fn a_restored_store_refuses_a_flush_until_database_0_is_empty() {
    let mut cluster = Processes::start(1);
    Redis::to(&cluster.address(1)).expect("SET page cached", "+OK");
    back_up(&cluster);
    restore(&mut cluster);
    let mut redis = Redis::to(&cluster.address(1));
    assert_refuses(&mut redis);
    redis.expect("DEL page", ":1");
    assert_flushes(&mut redis);
}

#[test]
fn keys_from_before_an_upgrade_are_flushed_only_with_consent() {
    let mut cluster = Processes::prepare(1);
    cluster.hold_at(1, "0.3.5");
    cluster.start_all();
    assert_refuses(&mut Redis::to(&cluster.address(1)));
    cluster.stop(1);
    cluster.hold_at(1, "");
    cluster.start_all();
    cluster.await_log(1, &format!("feature level {REDIS_ONLY_LEVEL}"), 1);
    assert_refuses(&mut Redis::to(&cluster.address(1)));
}

#[test]
fn the_option_allows_a_flush_of_all_keys_also_during_a_hold() {
    for release in ["0.3.5", ""] {
        let mut cluster = Processes::prepare(1);
        cluster.hold_at(1, release);
        cluster.add_options(1, &["--redis-flush", "all"]);
        cluster.start_all();
        for flush in flushes() {
            cluster.client().put("registry", "gone").unwrap();
            Redis::to(&cluster.address(1)).expect(&format!("{flush};DBSIZE"), ":0");
        }
    }
}
