//! The keys that Redis's clients see: databases, the prefix, cursors across nodes, and dates.

use std::collections::BTreeSet;

use raftkv::api::Request;
use raftkv::base::Operation;
use raftkv::base::limits::FINITE_SCANS_LEVEL;

use crate::common::site::Site;
use crate::common::{Processes, eventually};
use crate::compatibility::resp::{Redis, eval};

const AFTER_REFUSED_SELECT: &str = "-ERR the last SELECT was refused";

fn reserved(rest: &str) -> Vec<u8> {
    [&[0xff; 12], rest.as_bytes()].concat()
}

#[test]
fn a_flush_of_one_database_leaves_the_others_alone() {
    let cluster = Processes::start(2);
    let [mut first, mut second] = [1, 2].map(|node| Redis::to(&cluster.address(node)));
    first.expect("SELECT 1;MSET a 1 b 1", "+OK");
    second.expect("SET a 0;KEYS *", "*1 $a");
    second.expect("FLUSHDB;DBSIZE", ":0");
    first.expect("KEYS *", "*2 $a $b");
    second.expect("SET c 0;SELECT 1;FLUSHDB;SELECT 0;RANDOMKEY", "$c");
    first.expect("SET a 1;FLUSHALL;SET b 1", "+OK");
    second.expect("SCAN 0", "*2 $0 *0");
    assert!(cluster.client().get(reserved("redis/1/b")).unwrap().is_some());
}

#[test]
fn after_a_refused_select_no_command_reaches_the_keys_of_the_old_database() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    redis.expect("SET a kept", "+OK");
    let script = eval("return redis.call('del', 'a')", "0");
    for (select, repair) in [("SELECT 16", "SELECT 0"), ("select x", "RESET"), ("SELECT", "SELECT 1;SELECT 0")] {
        redis.expect(select, "-ERR");
        for command in ["GET a", "SET a lost", "DEL a", "KEYS *", "DBSIZE", "FLUSHDB", "FLUSHALL", &script] {
            redis.expect(command, AFTER_REFUSED_SELECT);
        }
        redis.expect("MULTI;DEL a;EXEC", "-EXECABORT");
        redis.expect("PING", "+PONG");
        redis.expect("PUBLISH news 1", ":0");
        redis.expect(&format!("{repair};GET a"), "$kept");
    }
    for select in ["SELECT 16", "SELECT 1 2"] {
        redis.expect(&format!("MULTI;{select}"), "-ERR");
        redis.expect("FLUSHDB;EXEC", "-EXECABORT");
        redis.expect("SET a lost", AFTER_REFUSED_SELECT);
        redis.expect("SELECT 0;GET a", "$kept");
    }
    redis.expect("MULTI;SELECT 1;DISCARD;GET a", "$kept");
}

#[test]
fn a_select_before_the_login_does_not_leave_the_client_in_database_0() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("RAFTKV_NEW_PASSWORD=secret raftkv user add root --role root; RAFTKV_PASSWORD=secret raftkv auth enable --user root");
    for (select, answer) in [("SELECT 1", AFTER_REFUSED_SELECT), ("SELECT 0", "+OK")] {
        let mut redis = Redis::to(&site.cluster.address(1));
        redis.expect(select, "-NOAUTH");
        redis.expect("SET a 1", "-NOAUTH");
        redis.expect("AUTH root secret;SET a 1", answer);
    }
}

#[test]
fn keys_of_a_program_under_the_reserved_prefix_stay_visible_and_bar_select() {
    let cluster = Processes::start(1);
    let key = reserved("redis/1/old");
    cluster.client().call(&Request::Write(Operation::Put { key: key.clone().into(), value: "v".into() })).unwrap();
    let mut redis = Redis::to(&cluster.address(1));
    let refusal = redis.ask("SELECT 1").text;
    assert!(refusal.contains(&format!("\"{}\"; rename them", key.escape_ascii())), "{refusal}");
    redis.expect("SET a 1", AFTER_REFUSED_SELECT);
    redis.expect("SELECT 0;SET a 1;MOVE a 1", "-ERR bad_arguments: the databases 1 to 15 need");
    redis.expect("MULTI;SELECT 1;SET b 1;EXEC", "-ERR bad_arguments");
    redis.expect("SET b 1", AFTER_REFUSED_SELECT);
    redis.expect("SELECT 0", "+OK");
    redis.expect(&eval("redis.call('select', 1) redis.call('set', 'b', 1)", "0"), "-ERR bad_arguments");
    ["DBSIZE :2", "KEYS * *2"]
        .iter()
        .filter_map(|pair| pair.rsplit_once(' '))
        .for_each(|(ask, start)| redis.expect(ask, start));
    redis.expect("FLUSHDB", "-ERR bad_arguments: the store may have keys of other protocols");
    cluster.client().delete(key).unwrap();
    redis.expect("SELECT 1", "+OK");
}

#[test]
fn the_prefix_confines_each_command_and_outlasts_a_restart() {
    let mut site = Site::prepare(1).start(&[]);
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.expect("SET registry kept", "+OK");
    site.succeed("raftkv redis prefix redis/");
    redis.expect("GET registry", "$-1");
    redis.expect("SET a 1;SELECT 3;SET b 1;SELECT 0;KEYS *", "*1 $a");
    redis.expect(&eval("return redis.call('scan', 0)", "0"), "*2 $0 *1 $a");
    assert_eq!(site.succeed("raftkv get redis/a; raftkv redis prefix"), "1\nredis/\n");
    site.succeed("raftkv snapshot");
    site.cluster.kill(1);
    site.cluster.start_all();
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.expect("FLUSHALL;SELECT 3;DBSIZE", ":0");
    site.succeed("raftkv backup ./copy; raftkv verify copy; raftkv redis prefix --remove");
    redis.send("SET unmarked 1").unwrap();
    redis.await_end();
    Redis::to(&site.cluster.address(1)).expect("KEYS *", "*1 $registry");
}

#[test]
fn a_scan_goes_on_at_any_node_while_its_keys_are_deleted() {
    let cluster = Processes::start(3);
    let mut nodes = [1, 2, 3].map(|node| Redis::to(&cluster.address(node)));
    nodes[0].expect(&Vec::from_iter((0..5000).map(|at| format!("SET k{at} v"))).join(";"), "+OK");
    for deletes in [false, true] {
        let (mut cursor, mut scanned) = ("0".to_string(), Vec::new());
        for step in 0.. {
            let page = nodes[step % 3].ask(&format!("SCAN {cursor} COUNT 700"));
            cursor = page.items[0].text[1..].to_string();
            let keys = Vec::from_iter(page.items[1].items.iter().map(|key| key.text[1..].to_string()));
            nodes[0].ask(&format!("{} {}", if deletes { "DEL" } else { "EXISTS" }, keys.join(" ")));
            scanned.extend(keys);
            if cursor == "0" || step == 20 {
                break;
            }
        }
        assert_eq!((scanned.len(), BTreeSet::from_iter(&scanned).len()), (5000, 5000));
    }
}

/// Each page runs on another node, which does not know the cursor.
#[test]
fn a_scan_ends_while_as_many_keys_arrive_ahead_of_it_as_it_lists() {
    let cluster = Processes::start(3);
    cluster.await_log(1, &format!("feature level {FINITE_SCANS_LEVEL}"), 1);
    let mut nodes = [1, 2, 3].map(|node| Redis::to(&cluster.address(node)));
    let job = |number: usize| format!("job:{number:08}");
    let scans: [fn(&str) -> String; 3] = [
        |cursor| format!("SCAN {cursor} COUNT 50"),
        |cursor| format!("MULTI;SET counter 1;SCAN {cursor} MATCH job:* COUNT 50;EXEC"),
        |cursor| eval("return redis.call('scan', ARGV[1], 'count', 50)", &format!("0 {cursor}")),
    ];
    for scan in scans {
        let jobs = Vec::from_iter((0..300).map(job));
        nodes[0].expect(&format!("FLUSHALL;MSET {} v", jobs.join(" v ")), "+OK");
        let (mut cursor, mut listed) = ("0".to_string(), BTreeSet::new());
        for step in 0.. {
            assert!(step < 20, "{} has not ended", scan(&cursor));
            let answer = nodes[step % 3].ask(&scan(&cursor));
            let page = if answer.items[0].text == "+OK" { &answer.items[1] } else { &answer };
            cursor = page.items[0].text[1..].to_string();
            listed.extend(page.items[1].items.iter().map(|key| key.text[1..].to_string()));
            if cursor == "0" {
                break;
            }
            let renames = (50 * step..50 * (step + 1)).map(|old| format!("RENAME {} {}", job(old), job(old + 300)));
            nodes[0].expect(&Vec::from_iter(renames).join(";"), "+OK");
        }
        assert!(listed.is_superset(&BTreeSet::from_iter(jobs)));
    }
}

#[test]
fn a_date_is_neither_greater_nor_less_than_itself() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    // In one transaction, the test does not depend on the time between two commands.
    let (own, later) = ("EXPIREAT k 9000000000", "EXPIREAT k 9000000001 GT");
    redis.expect(&format!("MULTI;SET k v;{own};{own} GT;{own} LT;{later};EXEC"), "*5 +OK :1 :0 :0 :1");
    eventually("a repeated date changes nothing", || (0..20).all(|_| redis.ask(later).text == ":0"));
}
