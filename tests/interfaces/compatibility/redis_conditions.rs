//! The writes that depend on a key's value: `SET` and `DELEX` with `IFEQ` or `IFNE`, and `DELIFEQ`.

use std::process::Command;

use crate::access::guarded::{Guarded, PASSWORD, tenant};
use crate::common::{Processes, free_ports};
use crate::compatibility::original::Original;
use crate::compatibility::resp::{Redis, eval};

/// A script that runs `commands`, and returns the last answer.
fn scripted(commands: &str) -> String {
    let call = |command: &str| {
        let words: Vec<_> = command.split_whitespace().map(|word| format!("'{}'", word.trim_matches('\''))).collect();
        format!("last=redis.pcall({}) ", words.join(","))
    };
    eval(&format!("local last {} return last", commands.split(';').map(call).collect::<String>()), "0")
}

#[test]
fn a_write_depends_on_the_value_alone_in_a_transaction_and_in_a_script() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    // The answer and the later value, for a key that is absent, has the value `a`, and has the value `b`.
    for (command, results) in [
        ("SET k new IFEQ a", [["$-1", "$-1"], ["+OK", "$new"], ["$-1", "$b"]]),
        ("SET k new IFNE a", [["+OK", "$new"], ["$-1", "$a"], ["+OK", "$new"]]),
        ("SET k new GET ifne a", [["$-1", "$new"], ["$a", "$a"], ["$b", "$new"]]),
        ("DELEX k", [[":0", "$-1"], [":1", "$-1"], [":1", "$-1"]]),
        ("DELEX k IFEQ a", [[":0", "$-1"], [":1", "$-1"], [":0", "$b"]]),
        ("DELEX k IFNE a", [[":0", "$-1"], [":0", "$a"], [":1", "$-1"]]),
        ("DELIFEQ k a", [[":0", "$-1"], [":1", "$-1"], [":0", "$b"]]),
    ] {
        for (setup, [answer, value]) in ["DEL k", "SET k a", "SET k b"].into_iter().zip(results) {
            redis.expect(&format!("{setup};{command}"), answer);
            redis.expect("GET k", value);
            redis.expect(&format!("{setup};MULTI;{command};GET k;EXEC"), &format!("*2 {answer} {value}"));
            // The comparison must see the script's own write, and not the stored value.
            redis.expect(&format!("SET k stored;{}", scripted(&format!("{setup};{command}"))), answer);
            redis.expect("GET k", value);
        }
    }
}

#[test]
fn a_transaction_is_refused_only_if_an_earlier_command_may_write_the_compared_key() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    redis.expect("SELECT 1;MSET k a other b", "+OK");
    let writes = "SET k b|SET k b IFNE a|MSET x 1 k b|DEL x k|INCR k|APPEND k b|EXPIRE k 100|RENAME k x|RENAME other k\
                  |COPY other k REPLACE|MOVE k 2|FLUSHDB|FLUSHALL";
    for write in writes.split('|') {
        for comparison in ["SET k c IFEQ a", "SET k c IFNE a GET", "DELEX k IFNE a", "DELIFEQ k a"] {
            let refusal = "-EXECABORT Transaction discarded because its command 2 may write";
            redis.expect(&format!("MULTI;DEL other;{write};{comparison};EXEC"), refusal);
        }
    }
    redis.expect("MULTI;SELECT 2;MOVE k 1;SELECT 1;DELIFEQ k a;SELECT 3;EXEC", "-EXECABORT");
    redis.expect("MGET k other", "*2 $a $b");
    let harmless = "GET k;STRLEN k;TTL k;EXISTS k;DBSIZE;KEYS *;SCAN 0;PUBLISH k 1;COPY k x;SET kk k;\
                    SELECT 2;SET k b;FLUSHDB;SELECT 1";
    redis.expect(&format!("MULTI;{harmless};SET k b IFEQ a;APPEND k c;EXEC;GET k"), "$bc");
    redis.expect(&format!("MULTI;{};DELIFEQ k d;EXEC", scripted("SET k d")), "*2 +OK :1");
}

#[test]
fn only_one_of_several_rivals_replaces_a_value() {
    let cluster = Processes::start(1);
    let mut rivals = [(); 4].map(|()| Redis::to(&cluster.address(1)));
    rivals[0].expect("SET k 0", "+OK");
    for round in 0..20 {
        let command = format!("SET k {} IFEQ {round}", round + 1);
        let forms = [scripted(&command), command];
        for (rival, form) in rivals.iter_mut().zip(forms.iter().cycle()) {
            rival.send(form).unwrap();
        }
        let mut answers = rivals.each_mut().map(|rival| rival.receive().unwrap().flat());
        answers.sort();
        assert_eq!(answers, ["$-1", "$-1", "$-1", "+OK"]);
    }
}

#[test]
fn a_user_with_a_home_releases_its_own_lock_without_the_role_for_scripts() {
    let mut cluster = Guarded::start(2);
    cluster.root.add_user(tenant("shop"));
    let mut redis = Redis::to(&cluster.site.cluster.address(cluster.follower()));
    redis.expect(&format!("AUTH root {PASSWORD};SET lock foreign;AUTH shop {PASSWORD};SET lock own NX"), "+OK");
    redis.expect("DELIFEQ lock foreign", ":0");
    redis.expect("SET lock own IFEQ own EX 1000;PERSIST lock", ":1");
    redis.expect("DELEX lock IFEQ own", ":1");
    assert_eq!([cluster.value("lock"), cluster.value("shop/lock")], [Some("foreign".into()), None]);
}

#[test]
fn digests_tracking_and_contradicting_options_are_refused() {
    let cluster = Processes::start(1);
    let mut redis = Redis::to(&cluster.address(1));
    for command in ["SET k a IFDEQ 0", "SET k a IFDNE 0", "DELEX k IFDEQ 0", "DELEX k IFDNE 0"] {
        redis.expect(command, "-ERR digests are not supported; compare the value itself");
    }
    redis.expect("DIGEST k", "-ERR unknown command 'digest': digests are not supported");
    redis.expect("CLIENT TRACKING ON OPTIN", "-ERR unknown subcommand 'TRACKING': client-side caching is not");
    for command in ["SET k a IFEQ", "SET k a IFEQ a NX", "SET k a XX IFNE a", "SET k a IFEQ a IFNE b", "GETEX k IFEQ a"]
    {
        redis.expect(command, "-ERR syntax error");
    }
    redis.expect("COMMAND INFO delex", "*1 *10 $delex :-2 *1 +write :1 :1 :1");
    redis.expect("COMMAND INFO delifeq", "*1 *10 $delifeq :3 *1 +write :1 :1 :1");
}

/// `SET` with the option `comparison`, beside each of its other options.
fn sets_with(comparison: &str) -> Vec<String> {
    let options = ["", "GET", "EX 1000", "KEEPTTL GET", "PXAT 1", "EX 0", "NX", "XX"];
    options.map(|options| format!("SET k new {options} {comparison}")).into()
}

/// The ways to run `command` after `setup`.
fn forms(setup: &str, command: &str) -> [String; 5] {
    [
        format!("{setup};{command}"),
        format!("{setup};MULTI;GET k;{command};GET k;EXEC"),
        format!("{setup};{}", scripted(command)),
        scripted(&format!("{setup};{command}")),
        format!("MULTI;{};{command};EXEC", scripted(setup)),
    ]
}

/// Sends the same commands to a follower and to the server `program`. Each of `comparisons` still lacks its value.
fn compare_with(program: &str, comparisons: &[String], other_commands: &[&str]) {
    let mut cluster = Processes::start(3);
    let follower = cluster.leader() % 3 + 1;
    let port = free_ports(1)[0].to_string();
    let address = format!("127.0.0.1:{port}");
    let mut server = Command::new(program);
    server.args(["--bind", "127.0.0.1", "--port", &port, "--save", ""]).current_dir(cluster.directory.path());
    let _server = Original::start(&mut server, &address);
    let mut twins = [Redis::to(&cluster.address(follower)), Redis::to(&address)];
    let commands = comparisons.iter().flat_map(|start| ["a", "''"].map(|value| format!("{start} {value}")));
    for command in commands.chain(other_commands.iter().map(ToString::to_string)) {
        let setups = ["DEL k", "SET k a EX 1000", "SET k ab", "SET k ''"];
        for form in setups.into_iter().flat_map(|setup| forms(setup, &command)) {
            for settings in ["HELLO 2;SELECT 0", "HELLO 3;SELECT 1"] {
                let steps = [&format!("{settings};{form}"), "GET k", "PERSIST k"];
                let [ours, theirs] = twins.each_mut().map(|redis| steps.map(|step| redis.ask(step).flat()));
                assert_eq!(ours, theirs, "{steps:?}");
            }
        }
    }
}

#[test]
#[ignore = "needs tools/release/clients"]
fn conditional_writes_get_the_answers_of_redis_8() {
    let deletes = vec!["DELEX k IFEQ".into(), "delex k ifne".into()];
    let others = ["DELEX k", "DELEX k IFEQ", "DELEX absent IF a", "SET k new IFEQ b IFEQ a", "SET k new IFEQ a IFNE b"];
    compare_with("redis-server", &[sets_with("IFEQ"), sets_with("IFNE"), deletes].concat(), &others);
}

#[test]
#[ignore = "needs tools/release/clients"]
fn conditional_writes_get_the_answers_of_valkey_9() {
    let others = ["SET k new IFEQ", "SET k new IFEQ a NX", "SET k new IFEQ a GET PX 1000000"];
    compare_with("valkey-server", &[sets_with("IFEQ"), vec!["DELIFEQ k".into()]].concat(), &others);
}
