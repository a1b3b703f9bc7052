//! Redis's protocol where a comparison can't judge it: limits, large sets of keys, faults, and Redis's own tools.

use std::io::{BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use crate::common::site::Site;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, require};
use crate::compatibility::resp::Redis;
use crate::compatibility::rest::Gateway;

fn each(count: usize, command: impl Fn(usize) -> String) -> String {
    (0..count).map(command).collect::<Vec<_>>().join(";")
}

fn single() -> (Processes, Redis) {
    let cluster = Processes::start(1);
    let redis = Redis::to(&cluster.address(1));
    (cluster, redis)
}

#[test]
fn keys_scan_and_flushdb_cover_more_keys_than_one_step_takes() {
    let (cluster, mut redis) = single();
    redis.expect(&each(10_000, |at| format!("SET k{at:04} v")), "+OK");
    let expected: Vec<_> = (0..1000).map(|at| format!("$k{at:03}7")).collect();
    redis.expect("KEYS k*7", &format!("*1000 {}", expected.join(" ")));
    let (mut cursor, mut scanned) = ("0".to_string(), Vec::new());
    while scanned.is_empty() || cursor != "0" {
        let page = Redis::to(&cluster.address(1)).ask(&format!("SCAN {cursor} MATCH *7 COUNT 300"));
        cursor = page.items[0].text[1..].to_string();
        scanned.extend(page.items[1].items.iter().map(|key| key.text.clone()));
        redis.expect(&format!("DEL {}", &scanned.last().unwrap()[1..]), ":1");
    }
    assert_eq!(scanned, expected);
    redis.expect("SCAN 17 COUNT 1", "*2 $");
    redis.expect("FLUSHDB;SET z v;KEYS *", "*1 $z");
    redis.expect("RANDOMKEY", "$z");
}

#[test]
fn a_command_beyond_a_limit_names_it_and_changes_nothing() {
    let (_cluster, mut redis) = single();
    redis.expect("SETRANGE large 1572863 x", ":1572864");
    let transaction = |count, command: fn(usize) -> String| format!("MULTI;SET new v;{};EXEC", each(count, command));
    for (commands, answer) in [
        ("SET '' v".into(), "-ERR bad_arguments: the key is empty"),
        (format!("SET {} v", "k".repeat(4097)), "-ERR key_too_large"),
        (format!("SET k {}", "v".repeat(2 << 20)), "-ERR value_too_large"),
        ("APPEND large x".into(), "-ERR string exceeds maximum"),
        (format!("KEYS {}", "*".repeat(128)), "-ERR the pattern has 128 bytes"),
        (format!("MSET {}", each(4097, |at| format!("{at} v")).replace(';', " ")), "-ERR too_many_keys"),
        (transaction(9, |_| "GET large".into()), "-ERR result_too_large"),
        (transaction(17, |at| format!("COPY large {at}")), "-ERR transaction_too_large"),
        (transaction(65, |_| "EXPIRE large 9".into()), "-ERR transaction_too_large"),
        (transaction(4096, |_| "PING".into()), "-EXECABORT"),
        ("WATCH '';MULTI;SET new v;EXEC".into(), "-EXECABORT"),
        ("LPUSH list a".into(), "-ERR unknown command 'lpush': lists are not supported"),
    ] {
        redis.expect(&commands, answer);
        redis.expect("MULTI;KEYS *;TTL large;EXEC", "*2 *1 $large :-1");
    }
}

#[test]
fn malformed_input_gets_its_cause_after_the_earlier_answers() {
    let cluster = Processes::start(1);
    for (input, cause) in [
        ("*1\n", "CR LF"),
        ("GET \"k\r\n", "unbalanced quotes"),
        ("*1\r\n$99999999\r\n", "1.5 MiB"),
        ("*99999999\r\n", "words"),
        ("*1\r\n$1\r\nab\r\n", "longer"),
    ] {
        let mut redis = Redis::to(&cluster.address(1));
        redis.send("SET k v").and_then(|()| redis.0.get_mut().write_all(input.as_bytes())).unwrap();
        let rest = std::io::read_to_string(redis.0).unwrap();
        assert!(rest.starts_with("+OK\r\n-ERR Protocol error") && rest.contains(cause), "{rest}");
    }
}

#[test]
fn a_client_may_write_a_long_pipeline_before_it_reads() {
    let ((_cluster, mut redis), word) = (single(), "w".repeat(500));
    redis.0.get_ref().set_write_timeout(Some(WAIT_MAX)).unwrap();
    redis.expect(&format!("SET {word} {word}{word}"), "+OK");
    redis.expect_each(28_000, &format!("GET {word}"), "$www");
}

#[test]
fn a_client_that_reads_nothing_costs_bounded_memory() {
    let (cluster, mut deaf) = single();
    deaf.expect("SETRANGE large 1048575 x", ":1048576");
    let before = cluster.memory_bytes(1, "VmHWM");
    deaf.0.get_ref().set_write_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
    let commands = each(1000, |_| format!("MGET large large;ECHO {};COMMAND DOCS", "e".repeat(1000)));
    assert_eq!(
        (0..400).find_map(|_| deaf.send(&commands).err()).map(|error| error.kind()),
        Some(ErrorKind::WouldBlock)
    );
    assert!(cluster.memory_bytes(1, "VmHWM") - before < 150 << 20);
    Redis::to(&cluster.address(1)).expect("STRLEN large", ":1048576");
    assert_eq!(deaf.receive().unwrap().items.len(), 2);
}

#[test]
fn pipelines_of_large_values_are_neither_cut_nor_refused() {
    let (cluster, value) = (Processes::start(2), "v".repeat(1 << 20));
    for mut redis in [1, 2].map(|node| Redis::to(&cluster.address(node))) {
        redis.expect_each(50, &format!("SET k {value}"), "+OK");
        redis.expect_each(50, "GET absent", "$-1");
        redis.expect_each(60, "GET k", "$vvv");
        redis.expect_each(8, "MGET k k k k k k k", "*7 $vvv");
    }
}

#[test]
fn a_full_store_takes_only_the_commands_that_add_nothing() {
    let cluster = Processes::start_with(1, &["--data-mib", "1"]);
    let (mut redis, value) = (Redis::to(&cluster.address(1)), "v".repeat(150));
    redis.expect(&format!("SET t v EX 9999;SET a {value};COPY a b"), ":1");
    assert!(
        (0..100).any(|round| redis.ask(&each(1000, |at| format!("SETNX {round}/{at} v"))).text.starts_with("-OOM"))
    );
    assert!((0..100).any(|at| redis.ask(&format!("SET {at} v")).text.starts_with("-OOM")));
    for command in [
        "EXPIRE a 9999",
        "SETRANGE t 150 x",
        "COPY a c",
        &format!("SET t {value} KEEPTTL"),
        &format!("APPEND t {value}"),
    ] {
        redis.expect(command, "-OOM no_space");
    }
    redis.expect("MULTI;EXPIRE t 8888;RENAME a c;SET t w KEEPTTL;DEL b;EXEC", "*4 :1 +OK +OK :1");
}

#[test]
fn watch_of_an_absent_key_aborts_if_the_history_cannot_tell() {
    let site = Site::prepare(1).start(&[]);
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.expect("WATCH k;SET k v;DEL k;SET other v", "+OK");
    Gateway::to(&site.http(1)).succeed(r#"kv/compaction {"revision":3}"#);
    redis.expect("MULTI;INCR n;EXEC", "*-1");
}

#[test]
fn inspect_describes_the_commands() {
    let (mut cluster, mut redis) = single();
    redis.expect("SET k v NX EX 9", "+OK");
    cluster.stop(1);
    let output = std::process::Command::new(RAFTKV)
        .args(["inspect", "--entries", "--show-data"])
        .arg(cluster.data_dir(1))
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("    IF ABSENT k\n    PUT k v (for 9000 ms)\n"),
        "{output:?}"
    );
}

#[test]
fn watch_notices_a_key_that_came_and_went_by_another_protocol() {
    let (cluster, mut redis) = single();
    redis.expect("WATCH k;MULTI;INCR n;EXEC", "*1 :1");
    redis.expect("WATCH k", "+OK");
    assert!(cluster.client().put("k", "v").is_ok() && cluster.client().delete("k").is_ok());
    redis.expect("MULTI;INCR n;EXEC", "*-1");
}

#[test]
fn a_key_expires_and_a_past_date_deletes_it() {
    let (_cluster, mut redis) = single();
    redis.expect("SET a v;SET a w EXAT 1;EXISTS a", ":0");
    redis.expect("MULTI;SET a 1 PX 1500;TTL a;PEXPIRE a 1499;TTL a;EXEC", "*4 +OK :2 :1 :1");
    redis.expect("MULTI;SET a 1 PX 20;INCR a;RENAME a b;PTTL b;EXEC", "*4 +OK :2 +OK :20");
    eventually("the key expires", || redis.ask("DBSIZE").text == ":0");
}

/// Raises the counter by a read and a guarded write. Returns the new number if the cluster has acknowledged it.
fn raise(redis: &mut Redis) -> Option<u64> {
    let next = redis.try_ask("WATCH n;GET n").ok()?.text.strip_prefix('$')?.parse::<u64>().unwrap() + 1;
    let done = redis.try_ask(&format!("MULTI;SET n {next};INCR check;EXEC")).ok()?;
    done.items.last().map(|check| assert_eq!(check.text, format!(":{next}"), "an update was lost")).map(|()| next)
}

/// Raises the counter a few times on each node in turn, until `is_done`.
fn keep_raising(addresses: &[String], is_done: impl Fn() -> bool, raised: &mpsc::Sender<u64>) {
    for stream in addresses.iter().cycle().take_while(|_| !is_done()).flat_map(TcpStream::connect) {
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let mut redis = Redis(BufReader::new(stream));
        (0..10).filter_map(|_| raise(&mut redis)).for_each(|number| raised.send(number).unwrap());
    }
}

#[test]
fn transactions_lose_no_update_while_leaders_are_killed() {
    let (mut cluster, mut numbers) = (Processes::start(3), Vec::new());
    cluster.client().put("n", "0").unwrap();
    let (addresses, is_done, begun) = (cluster.addresses(), AtomicBool::new(false), Instant::now());
    let (sender, raised) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                keep_raising(&addresses, || is_done.load(Ordering::Relaxed) || begun.elapsed() > 2 * WAIT_MAX, &sender)
            });
        }
        for _ in 0..3 {
            let leader = cluster.leader();
            numbers.extend((0..40).map(|_| raised.recv_timeout(WAIT_MAX).unwrap()));
            cluster.kill(leader);
            numbers.extend(raised.try_iter());
            numbers.extend((0..40).map(|_| raised.recv_timeout(WAIT_MAX).unwrap()));
            cluster.spawn(leader);
        }
        is_done.store(true, Ordering::Relaxed);
    });
    numbers.extend(raised.try_iter());
    numbers.sort_unstable();
    assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    assert!(cluster.client().add("n", 0).unwrap().unsigned_abs() >= *numbers.last().unwrap());
}

/// Neither Debian nor the other registries of these tests have the two libraries.
#[test]
fn the_greetings_of_jedis_and_lettuce_are_accepted() {
    let (_cluster, mut redis) = single();
    redis.expect(
        "HELLO 3 SETNAME app",
        "%7 $server $redis $version $7.0.15 $proto :3 $id :1 $mode $standalone $role $master",
    );
    for command in ["CLIENT SETINFO LIB-NAME jedis", "CLIENT SETINFO lib-ver 6.5.0.RELEASE/7f455ec", "SELECT 0"] {
        redis.expect(command, "+OK");
    }
    redis.expect("COMMAND INFO mset nothing", "*2 *10 $mset :-3 ~1 +write :1 :-1 :2 ~0 ~0 ~0 ~0 _");
}

#[test]
fn the_tools_of_redis_work_inside_tls() {
    require!("redis-cli", "script");
    let site = Site::prepare(1).secured().start(&[]);
    let plain = format!("-h 127.0.0.1 -p {}", site.cluster.ports[0]);
    let to = site.succeed(&format!(
        "cd certs/client; echo -n {plain} --tls --cacert $PWD/ca.pem --cert $PWD/cert.pem --key $PWD/key.pem"
    ));
    site.expect(&format!("redis-cli {plain} SET k v"), 0, "tls_required");
    site.expect(
        &format!(r"printf '*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n' | redis-cli {to} --pipe"),
        0,
        "errors: 0, replies: 1",
    );
    site.expect(&format!("redis-cli {to} --bigkeys"), 0, "1 strings with 1 bytes");
    site.expect(&format!("redis-cli {to} -3 INFO raftkv"), 0, "raftkv_role:leader");
    let report =
        site.expect(&format!("redis-benchmark {to} -n 200 -c 4 -P 5 -q -t set,get,incr,mset,ping_mbulk"), 0, "MSET");
    assert!(!report.contains("WARN") && !report.contains("ERR"), "{report}");
    let mut terminal =
        Terminal::run(&format!("stty cols 200; REDISCLI_HISTFILE=/dev/null redis-cli {to}"), &site.path(""));
    terminal.expect("> ");
    terminal.type_in("set");
    terminal.expect("key value [NX|XX|IFEQ value|IFNE value] [GET] [EX seconds|PX ms|");
}
