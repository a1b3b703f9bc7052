//! Logins and homes in Redis's protocol.

use raftkv::base::access::AccessChange;

use super::guarded::{Guarded, PASSWORD, hash_of, put, tenant};
use crate::compatibility::libraries::installed;
use crate::compatibility::resp::Redis;

fn as_user(cluster: &Guarded, node: usize, user: &str) -> Redis {
    let mut redis = Redis::to(&cluster.site.cluster.address(node));
    redis.expect(&format!("AUTH {user} {PASSWORD}"), "+OK");
    redis
}

#[test]
fn a_login_has_the_answers_of_redis() {
    let mut cluster = Guarded::start(2);
    ["shop", "default"].into_iter().for_each(|name| cluster.root.add_user(tenant(name)));
    let token = cluster.root.add_token("shop", "web");
    let mut redis = Redis::to(&cluster.site.cluster.address(cluster.follower()));
    for (commands, answer) in [
        ("PING".into(), "-NOAUTH Authentication required."),
        ("HELLO 3".into(), "-NOAUTH HELLO must be called"),
        ("AUTH shop wrong".into(), "-WRONGPASS invalid username-password pair"),
        (format!("AUTH unknown {PASSWORD}"), "-WRONGPASS invalid username-password pair"),
        ("AUTH shop wrong;SET k v".into(), "-NOAUTH"),
        (format!("AUTH {PASSWORD};ACL WHOAMI"), "$default"),
        (format!("AUTH shop {PASSWORD};SET k first;ACL WHOAMI"), "$shop"),
        ("RESET;GET k".into(), "-NOAUTH"),
        (format!("HELLO 3 AUTH shop {token} SETNAME web"), "%7 $server $redis"),
        ("GET k".into(), "$first"),
    ] {
        redis.expect(&commands, answer);
    }
    assert_eq!(cluster.value("shop/k").unwrap(), "first");
    cluster.root.change(AccessChange::RemoveToken { user: "shop".into(), label: "web".into() });
    redis.expect("GET k", "-NOAUTH");
    redis.expect(&format!("AUTH shop {PASSWORD};GET k"), "$first");
    cluster.root.change(AccessChange::SetPassword { user: "shop".into(), hash: Some(hash_of("new")) });
    redis.expect("SET k second", "-NOAUTH");
    redis.expect("AUTH shop new;GET k", "$first");
}

#[test]
fn a_home_is_a_store_of_its_own() {
    let mut cluster = Guarded::start(2);
    ["blog", "shop"].into_iter().for_each(|name| cluster.root.add_user(tenant(name)));
    let outside = ["shop", "shop.", "shop0", "blog/k1"];
    outside.into_iter().for_each(|key| assert!(cluster.root.ask(&put(key, "kept")).is_ok()));
    for node in [cluster.leader, cluster.follower()] {
        let mut shop = as_user(&cluster, node, "shop");
        shop.expect("RANDOMKEY", "$-1");
        shop.expect("MSET k1 1 k2 2;RENAME k2 k3;INCR k3", ":3");
        assert_eq!(cluster.value("shop/k3").unwrap(), "3");
        shop.expect("DBSIZE", ":2");
        shop.expect("KEYS *", "*2 $k1 $k3");
        shop.expect("WATCH k1;MULTI;KEYS k*;DBSIZE;EXEC", "*2 *2 $k1 $k3 :2");
        let cursor = shop.ask("SCAN 0 COUNT 1").items[0].text[1..].to_string();
        let of_blog = as_user(&cluster, node, "blog").ask(&format!("SCAN {cursor}")).flat();
        assert!(of_blog.starts_with("*2 $0") && !of_blog.contains("k3"), "{of_blog}");
        shop.expect(&format!("SCAN {cursor}"), "*2 $0 *1 $k3");
        shop.expect("FLUSHALL;DBSIZE", ":0");
    }
    outside.into_iter().for_each(|key| assert_eq!(cluster.value(key).unwrap(), "kept"));
}

/// The program is unchanged: its address alone has the user.
#[test]
#[ignore = "needs tools/release/clients"]
fn redis_py_works_in_a_home() {
    let mut cluster = Guarded::start(3);
    cluster.root.add_user(tenant("shop"));
    cluster.root.ask(&put("other", "kept")).unwrap();
    let (folder, address) = (installed(), cluster.site.cluster.address(cluster.follower()));
    let program = "timeout 120 python/bin/python with_redis_py.py";
    cluster.site.succeed(&format!("cd '{}'; NODE=shop:{PASSWORD}@{address} {program}", folder.display()));
    assert_eq!([cluster.value("shop/done").unwrap(), cluster.value("other").unwrap()], ["yes", "kept"]);
}
