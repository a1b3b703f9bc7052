//! Redis's protocol.

use super::{Attempt, Case, Verdict, assert_covered, run};
use crate::access::guarded::PASSWORD;
use crate::common::Processes;
use crate::compatibility::resp::Redis;

const CASES: &[(&str, &str)] = &[
    ("", "readonly|readwrite|cluster info|quit|reset|auth root open-sesame-4711|hello 3 auth root open-sesame-4711"),
    ("login", "ping|echo x|time|role|select 0|hello|acl whoami|client id|command count"),
    ("login", "config get save|info|wait 0 0|unwatch|multi;discard|multi;ping;exec"),
    ("login", "slowlog help"),
    ("monitor", "slowlog get|slowlog len"),
    ("root", "slowlog reset"),
    ("read:a", "get a|getrange a 0 -1|substr a 0 -1|strlen a|type a|ttl a|pttl a|expiretime a|pexpiretime a"),
    ("read:a", "watch a;multi;exec"),
    ("read:a read:b", "mget a b|exists a b|touch a b"),
    ("read:p/", "keys p/*|scan 0 match p/*"),
    ("read:*", "keys *|scan 0|dbsize|randomkey|pubsub numpat"),
    ("write:a", "set a 1|set a 1 ex 100|set a 1 keepttl|setex a 100 1|psetex a 100000 1|del a|unlink a"),
    ("write:a write:b", "mset a 1 b 2|del a b"),
    ("write:* databases", "flushdb|flushall"),
    ("databases", "select 1"),
    ("read:a write:a databases", "move a 1"),
    ("login", "sentinel masters|script exists x|unsubscribe|punsubscribe|subscribe +switch-master"),
    ("read:a", "subscribe a"),
    ("read:p/", "psubscribe p/*"),
    ("write:a", "publish a 1"),
    ("scripts", "script load return\t1|script flush"),
    ("scripts read:a", "eval return\tredis.pcall('get','a') 0|eval_ro return\tredis.pcall('get','a') 0"),
    ("scripts write:a", "eval return\tredis.pcall('set','a',1) 0"),
    ("scripts read:a write:a", "eval return\tredis.pcall('del','a') 0"),
    (
        "scripts",
        "evalsha 2723dcfb8fef1a4dee465d432864a0d38e72d1fc 0|evalsha_ro 2723dcfb8fef1a4dee465d432864a0d38e72d1fc 0",
    ),
    ("read:a write:a", "set a 1 nx|set a 1 xx|set a 1 get|setnx a 1|getset a 1|getdel a|getex a ex 100|append a 1"),
    ("read:a write:a", "setrange a 0 1|incr a|decr a|incrby a 2|decrby a 2|incrbyfloat a 0.5"),
    ("read:a write:a", "set a 1 ifeq 1|set a 1 ifne 1|delex a ifeq 1|delex a ifne 1|delifeq a 1"),
    ("write:a", "delex a"),
    ("scripts read:a write:a", "eval return\tredis.pcall('set','a',1,'ifne',1) 0"),
    ("write:a", "expire a 100|pexpire a 100000|expireat a 4000000000|pexpireat a 4000000000000"),
    ("read:a write:a", "expire a 100 gt|persist a"),
    ("read:a write:a read:b write:b", "msetnx a 1 b 2|renamenx a b"),
    ("read:a write:a write:b", "rename a b"),
    ("read:a read:b write:b", "copy a b"),
    ("read:a write:b", "copy a b replace|multi;get a;set b 1;exec"),
];

fn send(attempt: &Attempt<'_>, commands: &str) -> (Verdict, String) {
    let mut redis = Redis::to(&attempt.address());
    if commands.starts_with("evalsha") {
        redis.expect(&format!("AUTH root {PASSWORD};SCRIPT LOAD return\t1;RESET"), "+RESET");
    }
    if let Some(user) = attempt.user {
        redis.expect(&format!("AUTH {user} {PASSWORD}"), "+OK");
    }
    let answers: Vec<String> = commands.split(';').map(|command| redis.ask(command).flat()).collect();
    let has = |kind| answers.iter().any(|answer| answer.starts_with(kind));
    let verdict = match (has("-NOAUTH"), has("-NOPERM")) {
        (true, _) => Verdict::NeedsLogin,
        (_, true) => Verdict::Denied,
        _ => Verdict::Served,
    };
    (verdict, answers.join(";"))
}

#[test]
fn each_command_of_redis_needs_exactly_its_rights() {
    let commands = CASES.iter().flat_map(|(needs, commands)| commands.split('|').map(move |command| (*needs, command)));
    let cases: Vec<Case> =
        commands.map(|(needs, command)| Case::new(needs, command, move |attempt| send(attempt, command))).collect();
    let cluster = Processes::start(1);
    let all = Redis::to(&cluster.address(1)).ask("COMMAND LIST");
    assert_covered(&cases, all.items.iter().map(|name| &name.text[1..]));
    run(&cases);
}
