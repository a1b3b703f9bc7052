//! Redis's scripts where a comparison can't judge them: contention, faults, limits and rights.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

use raftkv::api::KeyRange;
use raftkv::base::access::{AccessChange, NewUser, Permission};

use crate::access::guarded::{Guarded, PASSWORD, tenant, user};
use crate::common::{Processes, WAIT_MAX, eventually};
use crate::compatibility::resp::{Redis, eval};

/// Only its atomicity makes it a counter.
fn raise(key: &str) -> String {
    eval(
        "local n = tonumber(redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n",
        &format!("1 {key}"),
    )
}

fn number(redis: &mut Redis, command: &str) -> Option<u64> {
    redis.try_ask(command).ok()?.text.strip_prefix(':')?.parse().ok()
}

#[test]
fn scripts_and_plain_writes_on_one_key_each_count_once() {
    let cluster = Processes::start(3);
    let mut counted: Vec<u64> = std::thread::scope(|scope| {
        let clients = (0..12).map(|client| {
            let (mut redis, command) =
                (Redis::to(&cluster.address(client % 3 + 1)), if client < 9 { raise("n") } else { "INCR n".into() });
            scope.spawn(move || Vec::from_iter((0..60).map(|_| number(&mut redis, &command).expect("it succeeds"))))
        });
        Vec::from_iter(clients).into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    counted.sort_unstable();
    assert_eq!(counted, Vec::from_iter(1..=720));
}

#[test]
fn a_stream_of_plain_writes_does_not_starve_a_script() {
    let mut cluster = Processes::start(3);
    let (leader, is_done) = (cluster.leader(), AtomicBool::new(false));
    let address = cluster.address(leader);
    let answers: Vec<_> = std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut redis = Redis::to(&address);
                (0..100_000)
                    .take_while(|_| !is_done.load(Ordering::Relaxed))
                    .for_each(|_| redis.expect_each(64, "INCR n", ":"));
            });
        }
        let mut redis = Redis::to(&address);
        let answers = (0..20).map(|_| redis.ask(&raise("n")).text).collect();
        is_done.store(true, Ordering::Relaxed);
        answers
    });
    assert!(answers.iter().all(|answer| answer.starts_with(':')), "{answers:?}");
}

#[test]
fn no_number_comes_twice_while_leaders_are_killed() {
    let mut cluster = Processes::start(3);
    let (addresses, is_done, (sender, numbers)) = (cluster.addresses(), AtomicBool::new(false), mpsc::channel());
    let (mut counted, failures) = (Vec::new(), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for client in 0..6 {
            let (addresses, is_done, failures, sender) = (&addresses, &is_done, &failures, sender.clone());
            scope.spawn(move || {
                let began = std::time::Instant::now();
                for attempt in
                    (client..).take_while(|_| !is_done.load(Ordering::Relaxed) && began.elapsed() < 4 * WAIT_MAX)
                {
                    let Some(mut redis) = Redis::try_to(&addresses[attempt % 3]) else { continue };
                    for _ in 0..20 {
                        let Some(number) = number(&mut redis, &raise("n")) else {
                            failures.fetch_add(1, Ordering::Relaxed);
                            break;
                        };
                        sender.send(number).unwrap();
                    }
                }
            });
        }
        for _ in 0..3 {
            counted.extend(numbers.try_iter());
            counted.extend((0..200).map(|_| numbers.recv_timeout(WAIT_MAX).unwrap()));
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.leader();
            cluster.start_all();
        }
        is_done.store(true, Ordering::Relaxed);
    });
    counted.extend(numbers.try_iter());
    counted.sort_unstable();
    assert!(counted.is_sorted_by(|one, next| one < next), "a number came twice");
    cluster.converge();
    let runs = number(&mut Redis::to(&addresses[0]), &raise("n")).unwrap() - 1;
    assert!((counted[counted.len() - 1]..=counted.len() as u64 + failures.into_inner()).contains(&runs), "{runs}");
}

#[test]
fn a_script_keeps_its_position_in_a_pipeline_and_needs_no_entry_for_reads() {
    let mut cluster = Processes::start(3);
    let follower = cluster.leader() % 3 + 1;
    let (mut redis, read) = (Redis::to(&cluster.address(follower)), eval("return redis.call('get', 'k')", "0"));
    for round in 0..50 {
        redis.send(&format!("SET k {round};{read};{};GET k", raise("k"))).unwrap();
        ["+OK".into(), format!("${round}"), format!(":{}", round + 1), format!("${}", round + 1)]
            .iter()
            .for_each(|answer: &String| redis.hear(answer));
    }
    let entries = || cluster.client().status(&cluster.address(follower)).unwrap().last.0;
    let before = entries();
    redis.expect_each(100, &read, "$50");
    assert!(entries() < before + 10, "the leader may write some entries of its own");
}

#[test]
fn an_endless_script_changes_nothing_and_plain_commands_pass_it() {
    let cluster = Processes::start(1);
    let [mut scripting, mut plain] = [(); 2].map(|()| Redis::to(&cluster.address(1)));
    let endless =
        "redis.call('set', 'a', 1) while true do pcall(function() while true do redis.call('get', 'a') end end) end";
    scripting.send(&eval(endless, "0")).unwrap();
    let mut passed = 0;
    while !scripting.has_answer() {
        plain.expect("SET b 1;GET b", "$1");
        passed += 1;
    }
    assert!(passed > 1, "the second round has begun after the script");
    let answer = scripting.receive().unwrap().text;
    assert!(answer.starts_with("-ERR transaction_too_large") && answer.contains("nothing was changed"), "{answer}");
    plain.expect("EXISTS a", ":0");
    scripting.expect(&eval("redis.call('set', 'a', 1) error('late')", "0"), "-ERR user_script:1: late");
    plain.expect("EXISTS a", ":1");
}

#[test]
fn the_scripts_of_a_transaction_share_one_limit_of_time() {
    let cluster = Processes::start(1);
    let scripts = vec![eval("for at = 1, 5e6 do end", "0"); 4000].join(";");
    let mut redis = Redis::to(&cluster.address(1));
    redis.expect(&format!("MULTI;SET k v;{scripts};EXEC"), "-ERR transaction_too_large");
    redis.expect("GET k", "$-1");
}

/// Repeats a script while a busy machine makes it exceed its time. Such a run changes nothing.
#[track_caller]
fn expect_within_time(redis: &mut Redis, script: &str, start: &str) {
    let mut answer = String::new();
    eventually("the script ends in time", || {
        answer = redis.ask(script).flat();
        !answer.contains("ms of time")
    });
    assert!(answer.starts_with(start), "{script}: expected {start}, got {answer}");
}

#[test]
fn effects_beyond_a_limit_are_refused_as_a_whole() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    expect_within_time(&mut redis, &eval("for at = 1, 4096 do redis.call('set', at, '') end return 1", "0"), ":1");
    expect_within_time(
        &mut redis,
        &eval("for at = 1, 4097 do redis.pcall('del', at) redis.pcall('set', 'k' .. at, '') end", "0"),
        "-ERR too_many_keys: the script has more than 4096 changed keys and messages",
    );
    expect_within_time(
        &mut redis,
        &eval("for at = 1, 8193 do redis.call('get', at) end", "0"),
        "-ERR too_many_keys: the script has more than 8192 reads",
    );
    expect_within_time(
        &mut redis,
        &eval("for at = 1, 2 do redis.call('set', 'k' .. at, string.rep('v', 1e6)) end", "0"),
        "-ERR bad_arguments: the writes",
    );
    redis.expect("DBSIZE", ":4096");
    redis.expect(
        &eval("return redis.call('hset', 'h', 'f', 1)", "0"),
        "-ERR unknown command 'hset': hashes are not supported",
    );
}

#[test]
fn a_loaded_script_runs_at_its_node_and_other_nodes_ask_for_it() {
    let cluster = Processes::start(2);
    let [mut first, mut second] = [1, 2].map(|node| Redis::to(&cluster.address(node)));
    let name = first.ask("SCRIPT LOAD return\tARGV[1]").text[1..].to_uppercase();
    first.expect(&format!("EVALSHA {name} 0 a"), "$a");
    second.expect(&format!("EVALSHA {name} 0 a"), "-NOSCRIPT");
    second.expect(
        &format!("MULTI;EVALSHA {name} 0 a;SCRIPT LOAD return\tARGV[1];EVALSHA_RO {name} 0 b;EXEC"),
        "*3 -NOSCRIPT",
    );
    second.expect(&format!("EVALSHA {name} 0 c"), "$c");
    first.expect("EVAL_RO return\tredis.call('publish','c',1) 0", "-ERR Write commands are not allowed");
    first.expect("SCRIPT LOAD return\t(", "-ERR Error compiling script");
    first.expect(&format!("SCRIPT FLUSH;SCRIPT EXISTS {name}"), "*1 :0");
    first.expect("EVAL #!lua\tflags=no-writes\nreturn\tredis.call('del','k') 0", "-ERR Write commands are not allowed");
}

#[test]
fn a_transaction_with_a_script_obeys_its_watch() {
    let cluster = Processes::start(1);
    let [mut redis, mut other] = [(); 2].map(|()| Redis::to(&cluster.address(1)));
    let transaction = format!("MULTI;SELECT 2;SET n 5;{};EXEC", raise("n"));
    redis.expect("WATCH w", "+OK");
    other.expect("SET w 1", "+OK");
    redis.expect(&transaction, "*-1");
    redis.expect("GET w", "$1");
    redis.expect(&format!("WATCH w;{transaction}"), "*3 +OK +OK :6");
    redis.expect("GET n", "$6");
}

#[test]
fn a_script_needs_its_own_right_and_each_command_passes_the_check() {
    let mut cluster = Guarded::start(2);
    cluster.root.add_role("own", [(Permission::ReadWrite, KeyRange::prefix("a/"))]);
    cluster.root.add_user(user("ann", &["own"]));
    cluster.root.add_user(NewUser { roles: vec!["home".into(), "scripts".into()], ..tenant("shop") });
    let mut redis = Redis::to(&cluster.site.cluster.address(cluster.follower()));
    redis.expect(&raise("a/n"), "-NOAUTH");
    redis.expect(&format!("AUTH ann {PASSWORD};{}", raise("a/n")), "-NOPERM the user \"ann\" may not run scripts");
    cluster.root.change(AccessChange::GrantRole { user: "ann".into(), role: "scripts".into() });
    redis.expect(&raise("a/n"), ":1");
    for command in [
        "'get', 'b'",
        "'set', 'b', 1",
        "'keys', '*'",
        "'dbsize'",
        "'flushall'",
        "'publish', 'b', 1",
        "'copy', 'a/n', 'b'",
    ] {
        redis.expect(&eval(&format!("return redis.pcall({command})"), "0"), "-NOPERM");
    }
    redis.expect(&format!("MULTI;{};SELECT 1;EXEC", raise("a/n")), "-NOPERM");
    redis.expect(&format!("AUTH shop {PASSWORD};{}", raise("n")), ":1");
    redis.expect(&eval("return redis.call('keys', '*')", "0"), "*1 $n");
    assert_eq!(cluster.value("shop/n").as_deref(), Some("1"));
    redis.expect(&eval("return redis.call('flushall')", "0"), "+OK");
    assert_eq!((cluster.value("shop/n"), cluster.value("a/n").as_deref()), (None, Some("1")));
}

#[test]
fn an_option_turns_scripts_off() {
    let cluster = Processes::start_with(1, &["--scripts", "off"]);
    Redis::to(&cluster.address(1)).expect(&raise("n"), "-ERR bad_arguments: node 1 runs no scripts");
}
