//! Random commands of Redis and random requests of etcd. The comparisons and the fuzz targets share them.
//!
//! In a template, `<name>` stands for one choice of the rule with that name. `|` separates the choices.

use raftkv::base::Random;

pub type Rules = [(&'static str, &'static str)];

pub fn expand(template: &str, rules: &Rules, random: &mut Random) -> String {
    let Some((before, (name, after))) =
        template.split_once('<').and_then(|(before, rest)| Some((before, rest.split_once('>')?)))
    else {
        return template.to_string();
    };
    let (_, rule) = rules.iter().find(|(known, _)| *known == name).expect("the rule exists");
    let choices: Vec<_> = rule.split('|').map(str::trim).collect();
    let choice = choices[random.below(choices.len() as u64) as usize];
    [before.to_string(), expand(choice, rules, random), expand(after, rules, random)].concat()
}

/// Spaces separate the words of `command`, and `''` is an empty word.
pub fn resp_bytes(command: &str) -> String {
    let words: Vec<_> =
        command.split(' ').filter(|word| !word.is_empty()).map(|word| word.trim_start_matches("''")).collect();
    words.iter().fold(format!("*{}\r\n", words.len()), |bytes, word| bytes + &format!("${}\r\n{word}\r\n", word.len()))
}

/// Lifetimes lie far apart, and `GT` and `LT` get a new one each time. So no answer depends on the speed of the test.
pub const REDIS: &Rules = &[
    ("command", "<string>|<string>|<string>|<counter>|<generic>|<generic>|<expiry>|<expiry>|<transaction>|<other>"),
    ("string", "GET <k>|get <k>|SET <k> <v>|SET <k> <v>|set <k> <v> <set>|SET <k> <v> <set> <set>|SET <k> <v> <set> <set> <set>
        |SETNX <k> <v>|SETEX <k> <s> <v>|PSETEX <k> <ms> <v>|GETSET <k> <v>|GETDEL <k>|GETEX <k>|GETEX <k> <set>
        |GETEX <k> <set> <set>|MGET <k> <k> <k>|MSET <k> <v> <k> <v>|MSETNX <k> <v> <k> <v>|APPEND <k> <v>|STRLEN <k>
        |GETRANGE <k> <i> <i>|SUBSTR <k> <i> <n>|SETRANGE <k> <i> <v>"),
    ("counter", "INCR <k>|DECR <k>|INCRBY <k> <n>|DECRBY <k> <n>|INCRBYFLOAT f <f>|INCRBYFLOAT f <f>|SET f <f> <set>|INCR f|TTL f"),
    ("generic", "DEL <k>|UNLINK <k> <k>|EXISTS <k> <k> <k>|TOUCH <k> <k>|TYPE <k>|RENAME <k> <k>|RENAMENX <k> <k>|DBSIZE
        |COPY <k> <k>|MOVE <k> <i>|COPY <k> <k> <copy> <copy>|KEYS <p>|KEYS <p><p>|KEYS <p><p><p>|SCAN 0 COUNT 99 <scan>"),
    ("expiry", "EXPIRE <k> <s> <if>|PEXPIRE <k> <ms> <if>|EXPIREAT <k> <date> <if>|PEXPIREAT <k> <date>000 <if>|PERSIST <k>
        |EXPIRE <k> <d><d><d><d><d><d>500 <than> <if>|EXPIRE <k> -1 <than> <than>|TTL <k>|TTL <k>|PTTL <k>|EXPIRETIME <k>|PEXPIRETIME <k>"),
    ("transaction", "MULTI|MULTI|MULTI|EXEC|EXEC|EXEC|EXEC|EXEC|DISCARD|WATCH <k>|WATCH <k>|WATCH <k> <k>|UNWATCH"),
    ("other", "PING|PING <v>|ECHO <v>|SELECT <db>|SELECT 1|SELECT 0|PUBLISH <k> <v>|<flush>|<wrong>|<setting>|<setting>"),
    ("scripted", "<string>|<string>|<counter>|<generic>|<expiry>|<expiry>|SELECT <i>|<flush>|ECHO <v>|GET|Nothing|MULTI"),
    ("flush", "FLUSHDB|FLUSHALL async|FLUSHDB x|FLUSHDB SYNC SYNC"),
    ("wrong", "GET|SET <k>|MSET <k> <v> <k>|PING a b|Nothing <k> <v>|EXEC now|SCAN x|READONLY|DEL|SET <k> <v> EX"),
    ("setting", "HELLO <i>|HELLO 3|HELLO 3 AUTH default x SETNAME n|HELLO 2 AUTH x y|HELLO 3 x|RESET|AUTH x|AUTH default x
        |AUTH a b c|CLIENT SETNAME <v>|CLIENT GETNAME|CLIENT SETNAME|CONFIG GET databases"),
    ("k", "a|b|ab|a*|ké|b]"),
    ("v", "<n>|<i>|<i>|''|text|two\r\nlines|é\0"),
    ("i", "0|1|2|3|9|-1|-2|-9|-20|x"),
    ("db", "0|1|2|3|9"),
    ("n", "1|-7|100|9223372036854775807|-9223372036854775808|9223372036854775808|+1|01|-0|1.0|''"),
    ("f", "0.5|-1.25|3|2e3|+.125|5.|-25E-2|''|x|1e|nan"),
    ("d", "1|2|3|4|5|6|7|8|9"),
    ("s", "<d>00000000|<d>00000000|<d>00000000|0|-5|x|9223372036854775807"),
    ("ms", "<d>00000000000|<d>00000000000|0|-5|9223372036854775807"),
    ("date", "9<d>00000000|9<d>00000000|0|-1"),
    ("set", "NX|xx|GET|GET|KEEPTTL|PERSIST|EX <s>|px <ms>|EXAT <date>|PXAT <date>000"),
    ("if", "|||NX|xx|NX XX|soon"),
    ("than", "GT|lt"),
    ("copy", "|REPLACE|replace|DB 0|DB 1|x"),
    ("p", "*|*|*|?|a|b|k|[ab]|[^a]|[a-c]|[c-a]|\\*|[\\]]|[b|[]|]"),
    ("scan", "|MATCH <p><p>|TYPE string|TYPE list|COUNT 0|COUNT x|MATCH"),
];

/// A request is a method and a body. `#3` stands for the revision three before the current one.
pub const ETCD: &Rules = &[
    (
        "request",
        "kv/put <put>|kv/put <put>|kv/put <put>|kv/range <range>|kv/range <range>|kv/deleterange <delete>
        |kv/txn <txn>|kv/txn <txn>|kv/txn <txn>|<lease call>|<past>",
    ),
    (
        "past",
        r#"kv/range {<keys>,"revision":<rev>}|kv/range {<keys>,"revision":<rev>}|kv/range {<keys>,"revision":9999999}
        |kv/compaction {"revision":<rev>}|kv/compaction {"revision":9999999}|kv/put {}|kv/range {"key":null}"#,
    ),
    (
        "lease call",
        r#"lease/grant {"ID":<lease>,"TTL":"9000"}|lease/grant {"ID":<lease>,"TTL":7000}|lease/revoke {"ID":<lease>}
        |lease/keepalive {"ID":<lease>}|kv/lease/timetolive {"ID":<lease>,"keys":<flag>}|lease/leases {}
        |lease/grant {"TTL":9000000001}"#,
    ),
    (
        "put",
        r#"{"key":<k>,"value":<v><previous>}|{"key":<k>,"value":<v>}|{"key":<k>,"value":<v>,"lease":<lease><previous>}
        |{"key":<k>,"value":<v>,"unknown":1}|{"key":<k>,<keeping><previous>}"#,
    ),
    (
        "keeping",
        r#""ignore_value":true|"ignoreLease":true,"value":<v>|"ignore_value":true,"lease":<lease>
        |"ignore_value":true,"value":<v>|"ignore_lease":true,"lease":1"#,
    ),
    ("delete", "{<bounded><previous>}"),
    ("range", "{<keys><limit><sort><only><filter>}"),
    ("txn", r#"{"compare":[<compares>],"success":[<operations>],"failure":[<operations>]}"#),
    (
        "operations",
        "|<operation>|<operation>,<operation>|<operation>,<operation>,<operation>|<nested>|<operation>,<nested>",
    ),
    ("nested", r#"{"request_txn":<txn>}"#),
    (
        "operation",
        r#"{"request_put":<put>}|{"requestPut":<put>}|{"request_range":<range>}|{"request_range":<range>}
        |{"request_delete_range":<delete>}"#,
    ),
    ("compares", "|<compare>|<compare>|<compare>,<compare>"),
    ("compare", r#"{<keys>,"result":<result>,<target>}"#),
    ("result", r#""EQUAL"|"GREATER"|"LESS"|"NOT_EQUAL"|1|2|null"#),
    (
        "target",
        r#""version":<n>|"target":"VERSION"|"target":"CREATE","createRevision":<rev>|"target":1,"create_revision":"0"
        |"target":"MOD","mod_revision":<rev>|"target":"VALUE","value":<v>|"target":"LEASE","lease":<lease>|"target":4"#,
    ),
    ("keys", r#"<bounded>|"key":<k>,"range_end":"AA=="|"key":"AA==","rangeEnd":"AA==""#),
    ("bounded", r#""key":<k>|"key":<k>|"key":<k>,"range_end":<k>"#),
    ("limit", r#"|,"limit":<n>"#),
    (
        "sort",
        r#"|,"sort_order":"DESCEND"|,"sort_order":"ASCEND","sort_target":<by>|,"sort_order":2,"sort_target":<by>"#,
    ),
    ("by", r#""KEY"|"VERSION"|"CREATE"|"MOD"|"VALUE""#),
    ("only", r#"||,"keys_only":<flag>|,"count_only":<flag>"#),
    (
        "filter",
        r#"|||,"min_mod_revision":<rev>|,"max_mod_revision":<rev>|,"min_create_revision":<rev>|,"max_create_revision":<rev>"#,
    ),
    ("previous", r#"|,"prev_kv":<flag>"#),
    ("flag", "true|true|false"),
    ("k", r#""YQ=="|"YQA="|"YWI="|"Yg=="|"Yw=="|"ZA=="|"ZQ=="|"//8=""#),
    ("v", r#"""|"MQ=="|"Mg=="|"AP8K""#),
    ("n", r#"0|1|"2"|3|-1"#),
    ("rev", r##"#0|#1|"#2"|#4|#9"##),
    ("lease", r#"1|"2"|-3"#),
];
