//! `DEL` and `UNLINK` beyond the limits of a transaction.

use raftkv::api::KeyRange;
use raftkv::base::access::{AccessMode, Permission};

use crate::access::guarded::{Guarded, PASSWORD, put, tenant, user};
use crate::common::Processes;
use crate::common::site::Site;
use crate::compatibility::resp::Redis;

fn keys(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("cache/views.decorators.cache.cache_page.GET.{number}")).collect()
}

fn fill(redis: &mut Redis, keys: &[String]) {
    keys.chunks(2000).for_each(|keys| redis.expect(&format!("MSET {} v", keys.join(" v ")), "+OK"));
}

#[test]
fn a_follower_deletes_100_000_keys_of_a_database_in_a_home_at_one_revision() {
    // A loaded machine must not cause an election, after which the outcome is unknown.
    let long_timeouts = ["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "1500"];
    let mut cluster = Guarded::over(Site::prepare(2).start(&long_timeouts), AccessMode::On);
    cluster.root.add_user(tenant("shop"));
    let keys = keys(100_000);
    let mut redis = Redis::to(&cluster.site.cluster.address(cluster.follower()));
    redis.expect(&format!("AUTH shop {PASSWORD};SET {} kept;SELECT 3;SET other kept", keys[0]), "+OK");
    fill(&mut redis, &Vec::from_iter(keys.iter().step_by(10).cloned()));
    let mut client = cluster.site.cluster.client();
    let before = client.put("mark", "1").unwrap();
    redis.send(&format!("UNLINK {} {};DBSIZE", keys.join(" "), keys[0])).unwrap();
    redis.hear(":10000");
    redis.hear(":1");
    assert_eq!(client.put("mark", "2").unwrap(), before.next().next());
    redis.expect(&format!("SELECT 0;GET {}", keys[0]), "$kept");
    cluster.site.cluster.converge();
}

#[test]
fn one_forbidden_key_refuses_a_whole_large_delete() {
    let mut cluster = Guarded::start(1);
    cluster.root.add_role("cache", [(Permission::Write, KeyRange::prefix("cache/"))]);
    cluster.root.add_user(user("ann", &["cache"]));
    let keys = keys(9000);
    for key in [&keys[0], &keys[8999], "secret"] {
        cluster.root.ask(&put(key, "v")).unwrap();
    }
    let keys = keys.join(" ");
    let mut redis = Redis::to(&cluster.site.cluster.address(1));
    redis.expect(&format!("DEL {keys}"), "-NOAUTH");
    redis.expect(&format!("AUTH ann {PASSWORD};DEL secret {keys}"), "-NOPERM");
    redis.expect(&format!("DEL {keys} secret"), "-NOPERM");
    redis.expect(&format!("DEL {keys}"), ":2");
    assert!(cluster.value("secret").is_some());
}

#[test]
fn a_delete_has_no_limit_on_its_values_and_other_commands_keep_their_limit_on_words() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    let keys = keys(45);
    keys.iter().for_each(|key| redis.expect(&format!("SETRANGE {key} 1500000 v"), ":1500001"));
    redis.expect(&format!("DEL {}", keys.join(" ")), ":45");
    redis.expect(
        &format!("MGET{}", " k".repeat(65_536)),
        "-ERR Protocol error: the command has 65537 words, the limit is 65536",
    );
}
