//! Logins and keys at a node that lacks the latest users, or the prefix for Redis.

use raftkv::base::access::AccessMode;
use rustix::process::Signal;

use super::guarded::{Guarded, PASSWORD};
use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::compatibility::resp::Redis;

/// Makes node 1 miss `changes`, and then run alone.
fn miss(site: &mut Site, changes: &str) {
    site.cluster.stop(1);
    site.succeed(&format!("change() {{ raftkv \"$@\" --timeout-ms 60000; }}; {changes}"));
    signal_others(site, Signal::STOP);
    site.cluster.spawn(1);
    site.cluster.await_log(1, "ready on", 2);
}

fn signal_others(site: &Site, signal: Signal) {
    (2..=3).for_each(|node| site.cluster.signal(node, signal));
}

/// Runs the commands at the same time, because each one may wait for a leader. Each must print `part`.
fn expect_of_each(site: &Site, commands: &[&str], part: &str) {
    std::thread::scope(|scope| {
        for command in commands {
            scope.spawn(move || site.expect(&format!("{command} || true"), 0, part));
        }
    });
}

fn assert_that_ada_must_try_again(site: &Site) {
    // After some seconds without a leader, the node closes the connections of Redis. So each login gets a new one.
    for command in ["AUTH ada secret", "HELLO 3 AUTH ada secret", "AUTH secret"] {
        Redis::to(&site.cluster.address(1)).expect(command, "-ERR no_leader");
    }
    let commands = [
        "curl -i -uada:secret $HTTP/v1/kv/k",
        r#"curl -i $HTTP/v3/auth/authenticate -d '{"name":"ada","password":"secret"}'"#,
        r#"curl -i $HTTP/v3/kv/range -H "Authorization: $(cat token)" -d '{"key":"aw=="}'"#,
    ];
    expect_of_each(site, &commands, " 503 ");
    let (_, status) = site.shell("raftkv status --token-file token");
    assert!(!status.contains("login_"), "{status}");
}

const ADD_ADA: &str =
    "export RAFTKV_NEW_PASSWORD=secret; change user add ada --home ada/; change user token add ada web > token";

#[test]
fn a_node_without_users_calls_no_login_wrong_or_needless() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    site.cluster.client().put("k", "v").unwrap();
    miss(&mut site, ADD_ADA);
    assert_that_ada_must_try_again(&site);
}

#[test]
fn a_node_with_old_users_calls_no_login_wrong() {
    require!("curl");
    let mut site = Guarded::over(Site::prepare(3).start(&[]), AccessMode::On).site;
    site.cluster.await_log(1, "authentication is on", 1);
    let as_root = format!("export RAFTKV_USER=root RAFTKV_PASSWORD={PASSWORD}");
    miss(&mut site, &format!("{as_root}; {ADD_ADA}"));
    assert_that_ada_must_try_again(&site);
}

#[test]
fn only_a_node_with_a_leader_says_that_a_certificate_has_no_user() {
    require!("curl");
    let mut site = Site::prepare(2).secured().start(&[]);
    let options = "--certs certs/client --timeout-ms 60000";
    site.succeed(&format!("raftkv user add root --role root --no-password {options}; raftkv auth enable {options}"));
    (1..=2).for_each(|node| site.cluster.await_log(node, "authentication is on", 1));
    let answer = |site: &Site, node, line| site.talk_as("certs/client", &site.cluster.address(node)).say(line).line();
    let ping = "*1\r\n$4\r\nPING\r";
    for node in 1..=2 {
        eventually("the node refuses", || answer(&site, node, "GET k").starts_with("ERR login_required"));
        eventually("the node refuses Redis's client", || answer(&site, node, ping).starts_with("-NOAUTH"));
    }
    site.cluster.kill(2);
    eventually("the node is in doubt", || answer(&site, 1, "GET k").contains("none for the certificate"));
    assert!(answer(&site, 1, ping).starts_with("-ERR no_leader"));
    let commands = [
        "curl -i $AS_CLIENT https://$HTTP/v1/kv/k",
        r#"curl -i $AS_CLIENT https://$HTTP/v3/kv/put -d '{"key":"aw=="}'"#,
    ];
    expect_of_each(&site, &commands, " 503 ");
}

#[test]
fn a_starting_node_holds_the_commands_of_redis_until_it_knows_the_prefix() {
    let mut site = Site::prepare(3).start(&[]);
    site.cluster.client().put("k", "other").unwrap();
    miss(&mut site, "change redis prefix redis/");
    let send = || {
        let mut redis = Redis::to(&site.cluster.address(1));
        redis.send("SET k new").unwrap();
        redis
    };
    let mut early = Some(send());
    site.cluster.client().status(&site.cluster.address(1)).unwrap();
    signal_others(&site, Signal::CONT);
    // On a slow machine, the wait for a leader may end before the others are back.
    eventually("the node writes", || early.take().unwrap_or_else(send).receive().unwrap().flat() == "+OK");
    assert_eq!(site.succeed("raftkv get k; raftkv get redis/k"), "other\nnew\n");
}

#[test]
fn a_node_that_can_not_learn_the_prefix_runs_no_command_of_redis() {
    let mut site = Site::prepare(3).start(&[]);
    miss(&mut site, "change redis prefix redis/");
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.send("MULTI;SET k v").unwrap();
    assert!(redis.receive().unwrap().flat().starts_with("-ERR no_leader"));
    assert!(redis.receive().is_err(), "the connection closes");
}

#[test]
fn a_running_node_that_lags_reaches_no_key_outside_the_new_prefix() {
    let mut site = Site::prepare(3).start(&["--election-timeout-min-ms", "3000", "--election-timeout-max-ms", "4000"]);
    site.succeed("raftkv put k outside; raftkv put redis/k inside");
    let leader = site.cluster.leader();
    let follower = leader % 3 + 1;
    let commands = ["GET k", "MGET k k", "SET k new", "INCR n", "EVAL return(redis.call('GET',KEYS[1])) 1 k"];
    let mut connections = commands.map(|_| Redis::to(&site.cluster.address(follower)));
    connections.iter_mut().for_each(|redis| redis.expect("EXISTS k", ":1"));

    site.cluster.signal(follower, Signal::STOP);
    site.succeed(&format!("raftkv redis prefix redis/ --server {} --timeout-ms 60000", site.cluster.address(leader)));
    connections.iter_mut().zip(commands).for_each(|(redis, command)| redis.send(command).unwrap());
    site.cluster.signal(follower, Signal::CONT);

    // An error and a closed connection are right too.
    let answers = Vec::from_iter(connections.iter_mut().filter_map(|redis| Some(redis.receive().ok()?.flat())));
    assert!(!answers.concat().contains("outside"), "{answers:?}");
    eventually("the follower has the prefix", || {
        let mut redis = Redis::to(&site.cluster.address(follower));
        redis.send("SET later v").is_ok() && redis.receive().is_ok_and(|answer| answer.flat() == "+OK")
    });
    assert_eq!(site.succeed("raftkv get k; raftkv get n; raftkv get redis/later"), "outside\nv\n");
}

#[test]
fn a_starting_node_holds_the_requests_of_a_certificate_until_it_knows_the_home() {
    let mut site = Site::prepare(3).secured().start(&[]);
    site.succeed("raftkv certs add-user certs ada");
    miss(&mut site, "change user add ada --home ada/ --no-password --certs certs/client");
    // `say` adds the last byte of a body.
    let http = |start: &str, body: &str| {
        let length = body.len() + 1;
        format!("{start} HTTP/1.1\r\nHost: localhost\r\nX-Raftkv: 1\r\nContent-Length: {length}\r\n\r\n{body}")
    };
    let writes = [
        (site.cluster.address(1), "PUT lines v".to_string()),
        (site.cluster.address(1), "*3\r\n$3\r\nSET\r\n$5\r\nredis\r\n$1\r\nv\r".to_string()),
        (site.http(1), http("PUT /v1/kv/http", "v")),
        (site.http(1), http("POST /v3/kv/put", r#"{"key":"ZXRjZA=="}"#)),
    ];
    let send = |(address, write): &(String, String)| {
        let mut talk = site.talk_as("certs/ada", address);
        talk.say(write);
        talk
    };
    let early = writes.each_ref().map(send);
    // The node still answers requests about itself.
    site.cluster.client().status(&site.cluster.address(1)).unwrap();
    signal_others(&site, Signal::CONT);
    for (write, talk) in writes.iter().zip(early) {
        let mut talk = Some(talk);
        eventually("the node writes", || talk.take().unwrap_or_else(|| send(write)).line().contains("OK"));
    }
    assert_eq!(site.succeed("raftkv list --certs certs/client"), "ada/etcd\nada/http\nada/lines\nada/redis\n");
}
