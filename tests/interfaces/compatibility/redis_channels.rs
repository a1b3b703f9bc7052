//! Redis's Pub/Sub and its notifications about keys.

use raftkv::api::{KeyRange, Request};
use raftkv::base::access::{AccessChange, Permission};

use crate::access::guarded::{Guarded, PASSWORD, put, tenant, user};
use crate::common::site::Site;
use crate::common::{Processes, eventually, id};
use crate::compatibility::resp::{Redis, eval};

fn subscriber(address: &str, commands: &str) -> Redis {
    let mut redis = Redis::to(address);
    let answer = redis.ask(commands);
    assert!(answer.flat().contains("subscribe"), "{answer:?}");
    redis
}

#[test]
fn the_subscribers_of_all_nodes_get_the_messages_in_one_order() {
    let cluster = Processes::start(3);
    Redis::to(&cluster.address(1)).expect("PUBLISH news early", ":0");
    let mut subscribers = [1, 2, 3].map(|node| subscriber(&cluster.address(node), "SUBSCRIBE news"));
    std::thread::scope(|scope| {
        for node in 1..=3 {
            let mut redis = Redis::to(&cluster.address(node));
            scope.spawn(move || (0..100).for_each(|at| redis.expect(&format!("PUBLISH news {node}-{at:03}"), ":")));
        }
    });
    let heard = subscribers
        .each_mut()
        .map(|redis| Vec::from_iter((0..300).map(|_| redis.receive().unwrap().items[2].text.clone())));
    assert!(heard[0] == heard[1] && heard[1] == heard[2]);
    let of_second = Vec::from_iter(heard[0].iter().filter(|message| message.starts_with("$2-")));
    assert!(of_second.len() == 100 && of_second.is_sorted());
}

#[test]
fn a_subscriber_has_the_answers_of_redis_in_both_versions() {
    let cluster = Processes::start(1);
    let (mut publisher, mut old) = (Redis::to(&cluster.address(1)), subscriber(&cluster.address(1), "PSUBSCRIBE a*"));
    let mut new = subscriber(&cluster.address(1), "HELLO 3;SUBSCRIBE ab");
    old.expect("GET k", "-ERR Can't execute 'get'");
    old.expect("PING", "*2 $pong $");
    new.expect("GET k", "_");
    publisher.expect(
        &format!("MULTI;PUBLISH ab 1;PUBLISH b 2;{};EXEC", eval("return redis.call('publish', 'ac', 3)", "0")),
        "*3 :2 :0 :1",
    );
    ["*4 $pmessage $a* $ab $1", "*4 $pmessage $a* $ac $3"].into_iter().for_each(|message| old.hear(message));
    new.hear(">3 $message $ab $1");
    publisher.expect("PUBSUB NUMSUB ab b", "*4 $ab :1 $b :0");
    publisher.expect("PUBSUB CHANNELS a?", "*1 $ab");
    old.expect("PUNSUBSCRIBE", "*3 $punsubscribe $a* :0");
    old.expect("UNSUBSCRIBE", "*3 $unsubscribe $-1 :0");
    old.expect("GET k", "$-1");
    new.expect("RESET", "+RESET");
    publisher.expect("PUBLISH ab 4", ":0");
}

#[test]
fn a_subscriber_that_reads_nothing_loses_its_connection_and_delays_nobody() {
    let cluster = Processes::start(1);
    let [mut slow, mut quick] = [(); 2].map(|()| subscriber(&cluster.address(1), "SUBSCRIBE c"));
    let (mut publisher, command) = (Redis::to(&cluster.address(1)), format!("PUBLISH c {}", "m".repeat(1 << 18)));
    let is_dropped = (0..400).any(|_| {
        let receivers = publisher.ask(&command).text;
        assert_eq!(quick.receive().unwrap().items[2].text.len(), 1 + (1 << 18));
        receivers == ":1"
    });
    assert!(is_dropped);
    slow.await_end();
}

#[test]
fn the_subscribers_of_a_node_without_a_leader_must_connect_again() {
    let mut cluster = Processes::start(2);
    let mut redis = subscriber(&cluster.address(1), "SUBSCRIBE c");
    cluster.kill(2);
    redis.await_end();
}

#[test]
fn the_changes_of_all_protocols_become_notifications() {
    let mut cluster = Processes::start(3);
    let follower = cluster.leader() % 3 + 1;
    let mut of_keys = subscriber(&cluster.address(follower), "PSUBSCRIBE __keyspace@*__:k");
    let mut of_events =
        subscriber(&cluster.address(follower), "CONFIG SET notify-keyspace-events Ex;SUBSCRIBE __keyevent@1__:expired");
    let mut of_all = subscriber(&cluster.address(follower), "PSUBSCRIBE *");
    cluster.client().put("k", "v").unwrap();
    Redis::to(&cluster.address(1)).expect("DEL k;SELECT 1;SET k v PX 1;PUBLISH last 1", ":");
    for (database, event) in [(0, "set"), (0, "del"), (1, "set"), (1, "expired")] {
        of_keys.hear(&format!("*4 $pmessage $__keyspace@*__:k $__keyspace@{database}__:k ${event}"));
    }
    of_events.hear("*3 $message $__keyevent@1__:expired $k");
    of_all.hear("*4 $pmessage $* $last $1");
}

#[test]
fn channels_need_the_rights_of_their_names_and_stay_in_the_home() {
    let mut cluster = Guarded::start(1);
    cluster.root.add_role("news", [(Permission::Read, KeyRange::prefix("news/"))]);
    cluster.root.add_user(user("ann", &["news"]));
    cluster.root.add_user(tenant("shop"));
    let address = cluster.site.cluster.address(1);
    let log_in = |name: &str, then: &str| format!("AUTH {name} {PASSWORD};{then}");
    let mut redis = Redis::to(&address);
    redis.expect("SUBSCRIBE news/a", "-NOAUTH");
    ["PSUBSCRIBE n*", "SUBSCRIBE shop/a", "PUBLISH news/a 1", "PUBSUB CHANNELS"]
        .iter()
        .for_each(|command| redis.expect(&log_in("ann", command), "-NOPERM"));
    let mut ann = subscriber(&address, &log_in("ann", "SUBSCRIBE news/a"));
    let mut of_keys = subscriber(&address, &log_in("ann", "SUBSCRIBE __keyevent@0__:set"));
    let mut shop = subscriber(&address, &log_in("shop", "PSUBSCRIBE *"));

    redis.expect(&log_in("root", "PUBLISH news/a 1;PUBLISH shop/a 2"), ":1");
    ann.hear("*3 $message $news/a $1");
    shop.hear("*4 $pmessage $* $a $2");
    ["secret", "news/b"].into_iter().for_each(|key| drop(cluster.root.ask(&put(key, "v")).unwrap()));
    of_keys.hear("*3 $message $__keyevent@0__:set $news/b");

    cluster.root.change(AccessChange::RevokeRole { user: "ann".into(), role: "news".into() });
    redis.expect("PUBLISH news/a 3", ":");
    assert_eq!(ann.receive().unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
}

#[test]
fn one_user_leaves_patterns_for_the_others() {
    let mut cluster = Guarded::start(1);
    cluster.root.add_user(user("ann", &[]));
    let patterns = Vec::from_iter((0..256).map(|at| format!("__key*{at}"))).join(" ");
    let address = cluster.site.cluster.address(1);
    let _first = subscriber(&address, &format!("AUTH ann {PASSWORD};PSUBSCRIBE {patterns}"));
    let mut second = subscriber(&address, &format!("AUTH ann {PASSWORD};PSUBSCRIBE __key*7"));
    second.expect("PSUBSCRIBE __key*new", "-ERR a node has at most 1024 different patterns, and 256 of one user");
    subscriber(&address, &format!("AUTH root {PASSWORD};PSUBSCRIBE *"));
}

#[test]
fn a_large_flush_closes_only_the_subscribers_of_keys_and_a_new_prefix_closes_all() {
    let site = Site::prepare(1).start(&[]);
    let address = site.cluster.address(1);
    let mut redis = Redis::to(&address);
    for batch in 0..9 {
        redis.expect(
            &format!("MSET {}", Vec::from_iter((0..4000).map(|at| format!("{batch}-{at} v"))).join(" ")),
            "+OK",
        );
    }
    let [mut of_keys, mut plain] =
        ["__keyevent@0__:del", "c"].map(|name| subscriber(&address, &format!("SUBSCRIBE {name}")));
    redis.expect("FLUSHALL;PUBLISH c 1", ":1");
    of_keys.await_end();
    plain.hear("*3 $message $c $1");
    site.succeed("raftkv redis prefix p/");
    plain.await_end();
}

fn await_answer(redis: &mut Redis, command: &str, answer: &str) {
    eventually(&format!("{command} answers {answer}"), || redis.ask(command).flat() == answer);
}

#[test]
fn each_node_counts_the_subscribers_of_all_running_nodes() {
    let mut cluster = Processes::start(3);
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    let subscribe_at =
        |node| ["SUBSCRIBE news", "PSUBSCRIBE n*"].map(|command| subscriber(&cluster.address(node), command));
    let [at_leader, _at_follower] = [leader, follower].map(subscribe_at);
    for node in 1..=3 {
        let mut redis = Redis::to(&cluster.address(node));
        await_answer(&mut redis, "PUBLISH news 1", ":4");
        await_answer(&mut redis, &eval("return redis.call('publish', 'now', 1)", "0"), ":2");
        await_answer(&mut redis, "PUBSUB NUMSUB news now", "*4 $news :2 $now :0");
        await_answer(&mut redis, "PUBSUB NUMPAT", ":1");
        await_answer(&mut redis, "PUBSUB CHANNELS", "*1 $news");
    }
    cluster.kill(follower);
    await_answer(&mut Redis::to(&cluster.address(leader)), "PUBLISH news 2", ":2");
    cluster.spawn(follower);
    cluster.converge();
    let mut redis = Redis::to(&cluster.address(follower));
    await_answer(&mut redis, "PUBLISH news 3", ":2");
    drop(at_leader);
    await_answer(&mut redis, "PUBLISH news 4", ":0");
}

#[test]
fn each_user_hears_of_a_new_master_by_name_and_by_pattern_and_of_no_forbidden_channel() {
    let mut cluster = Guarded::start(2);
    cluster.root.add_user(user("ann", &[]));
    cluster.root.add_user(tenant("shop"));
    let follower = cluster.follower();
    let address = cluster.site.cluster.address(follower);
    let mut listeners = Vec::new();
    for name in ["ann", "shop"] {
        for commands in ["PSUBSCRIBE *", "PSUBSCRIBE +*", "SUBSCRIBE +replica-reconf-done;SUBSCRIBE +switch-master"] {
            listeners.push(subscriber(&address, &format!("AUTH {name} {PASSWORD};{commands}")));
        }
    }
    let messages = "PUBLISH secret 1;PUBLISH +replica-reconf-done 2;PUBLISH +switch-master 3";
    Redis::to(&address).expect(&format!("AUTH root {PASSWORD};{messages}"), ":0");
    cluster.root.ask(&Request::Transfer { to: Some(id(follower as u32)) }).unwrap();
    for mut listener in listeners {
        let message = listener.receive().unwrap().flat();
        assert!(message.contains("$+switch-master") && message.contains(&address.replace(':', " ")), "{message}");
    }
}

/// valkey-go would connect to the address in `+reboot`, and log in there.
#[test]
fn no_client_can_forge_an_event_of_sentinel() {
    let cluster = Processes::start(1);
    let address = cluster.address(1);
    let listeners = ["SUBSCRIBE +reboot;SUBSCRIBE +slave;SUBSCRIBE news", "PSUBSCRIBE *"]
        .map(|commands| subscriber(&address, commands));
    let mut publisher = Redis::to(&address);
    publisher.expect("PUBLISH +reboot forged", ":0");
    publisher.expect("PUBLISH +slave forged", ":0");
    publisher.expect("PUBLISH news real", ":2");
    for mut listener in listeners {
        let first = listener.receive().unwrap().flat();
        assert!(first.ends_with("$news $real"), "{first}");
    }
}

#[test]
fn the_subscriptions_of_common_libraries_hear_of_a_new_master_with_and_without_a_home() {
    const NODE_REDIS: &str = "PSUBSCRIBE switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done";
    const RUEIDIS: &str = "SUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot";
    const LETTUCE: &str = "SUBSCRIBE +elected-leader +reset-master +switch-master +slave +sdown -sdown fix-slave-config \
                           +convert-to-slave +role-change failover-end failover-end-for-timeout +sentinel -odown";
    let mut cluster = Guarded::start(2);
    cluster.root.add_user(user("ann", &[]));
    cluster.root.add_user(tenant("shop"));
    let follower = cluster.follower();
    let [old, new] = [cluster.leader, follower].map(|node| cluster.site.cluster.address(node));
    let mut listeners = Vec::new();
    for name in ["ann", "shop"] {
        for command in [NODE_REDIS, RUEIDIS, LETTUCE] {
            listeners.push(subscriber(&new, &format!("AUTH {name} {PASSWORD};{command}")));
        }
    }
    Redis::to(&new).expect(&format!("AUTH ann {PASSWORD};PSUBSCRIBE s*"), "-NOPERM");
    Redis::to(&new).expect(&format!("AUTH root {PASSWORD};PUBLISH switch-master secret;PUBLISH +sdown secret"), ":");
    cluster.root.ask(&Request::Transfer { to: Some(id(follower as u32)) }).unwrap();
    let demotion = format!("$+slave $slave {old} {} @ mymaster {}", old.replace(':', " "), new.replace(':', " "));
    for mut listener in listeners {
        let messages = std::iter::repeat_with(|| listener.receive().unwrap().flat());
        for earlier in messages.take_while(|message| !message.ends_with(&demotion)) {
            assert!(!earlier.contains("secret"), "{earlier}");
        }
    }
}
