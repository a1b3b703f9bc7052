//! The commands and modes of redis-cli. `GET`, `DEL` and `WATCH` share their names with commands of etcdctl, and are
//! in that table.

use raftkv_redis::{Support, support_of};

use super::Instead::{Noted, Nothing, Translate, Use};
use super::options::NO_SECRET_ARGUMENTS;
use super::typed::{Origin, Typed};
use super::{ForeignCommand, PROGRAM, Suggestion, as_own_command};

const ABOUT_DATABASES: &str = "raftkv list also has the keys of Redis's other databases; see raftkv manual redis";

pub const COMMANDS: &[ForeignCommand] = &[
    ("set KEY VALUE REST", Translate(set)),
    ("setnx KEY VALUE", Use("put --if-absent {KEY} {VALUE}")),
    ("setex KEY TIME VALUE", Use("put --ttl {TIME}s {KEY} {VALUE}")),
    ("psetex KEY TIME VALUE", Use("put --ttl {TIME}ms {KEY} {VALUE}")),
    ("mset", Nothing("raftkv txn writes several keys, with one line PUT KEY VALUE for each; see raftkv help txn")),
    ("msetnx", Nothing("raftkv txn writes several keys under conditions such as IF ABSENT KEY; see raftkv help txn")),
    ("mget", Nothing("raftkv txn reads several keys, with one line GET KEY for each; see raftkv help txn")),
    (
        "multi|exec|discard|unwatch",
        Nothing("raftkv txn reads a whole transaction from standard input; see raftkv help txn"),
    ),
    ("exists KEY", Noted("get -e {KEY}", "this prints the value, or exits with status 5 if the key is absent")),
    ("incr KEY", Use("add {KEY} 1")),
    ("decr KEY", Use("add {KEY} -1")),
    ("incrby KEY AMOUNT", Use("add {KEY} {AMOUNT}")),
    ("decrby KEY AMOUNT", Translate(subtract)),
    ("ttl KEY|pttl KEY", Noted("expiry {KEY}", "this prints the same for an absent key and for a permanent one")),
    (
        "expire|pexpire|persist",
        Nothing(
            "raftkv put changes the TTL only together with the value; to keep the value, run your command with redis-cli at the same host and port",
        ),
    ),
    ("keys PATTERN", Translate(keys)),
    ("scan REST|--scan", Translate(scan)),
    ("dbsize", Noted("list --count", ABOUT_DATABASES)),
    (
        "flushall|flushdb",
        Nothing(
            "raftkv has no command that deletes all keys; raftkv delete --prefix deletes the keys below one prefix",
        ),
    ),
    ("monitor", Noted("watch", "this shows all writes, but no reads")),
    (
        "--pipe",
        Nothing("raftkv import takes only lines such as PUT KEY VALUE; redis-cli --pipe works at a node's port"),
    ),
    ("ping|info SECTION|--stat|memory stats|memory doctor", Use("status")),
    ("role REST", Translate(role)),
    ("cluster failover", Noted("transfer ID", "ID is the node that is to lead")),
    ("sentinel failover NAME|failover", Use("transfer")),
    ("cluster nodes|sentinel replicas NAME|sentinel slaves NAME|sentinel sentinels NAME", Use("member list")),
    (
        "cluster info|cluster slots|cluster shards|cluster|sentinel masters|sentinel|--cluster",
        Noted("status", "each node has all keys; raftkv member changes the nodes"),
    ),
    (
        "replicaof|slaveof",
        Nothing("a node joins a cluster with raftkv node --join HOST:PORT; see raftkv manual members"),
    ),
    ("slowlog get|slowlog len|slowlog", Use("slow")),
    (
        "latency latest|latency doctor|latency|--latency|--latency-history|--latency-dist",
        Noted("status --latency", "this shows the latency of the present load, and sends no requests of its own"),
    ),
    (
        "client list|client info|client id|client getname|client setname|client setinfo|client help|client getredir|\
         client trackinginfo",
        Nothing("raftkv has no such command; raftkv slow shows the busiest clients"),
    ),
    (
        "client kill|client pause|client unpause",
        Nothing("raftkv has no such command; raftkv user set --rate slows a user down"),
    ),
    ("client REST", Translate(client)),
    (
        "save|bgsave",
        Nothing("each acknowledged write is on the nodes' disks already; raftkv backup FILE makes a backup"),
    ),
    ("--rdb FILE", Noted("backup {FILE}", "the file has raftkv's own format, not RDB")),
    ("restore REST", Translate(restore)),
    ("bgrewriteaof", Use("snapshot")),
    ("lastsave", Noted("status", "it shows the last backup and each node's last snapshot")),
    ("shutdown", Nothing("no command stops a node; send it SIGTERM, for example with systemctl stop raftkv")),
    (
        "config get",
        Nothing("raftkv config show --config FILE shows the options in a node's file, but asks no running node"),
    ),
    (
        "config set|config rewrite|config resetstat",
        Nothing("a node reads its options only at startup; see raftkv manual commands#configuration"),
    ),
    ("auth REST", Translate(log_in)),
    ("acl whoami", Use("user show")),
    ("acl list|acl users", Use("user list")),
    ("acl getuser USER", Use("user show {USER}")),
    ("acl deluser USER", Use("user remove {USER}")),
    ("acl setuser", Nothing("raftkv user add makes a user, and roles give it rights; see raftkv manual security")),
    ("acl", Nothing("raftkv user and raftkv role manage the rights; see raftkv manual security")),
    ("command", Use("help")),
    ("--eval", Nothing("raftkv has no command for scripts; redis-cli --eval works at a node's port, 5001 by default")),
    (
        "--bigkeys|--memkeys|--hotkeys|--keystats",
        Nothing("raftkv does not rank keys; raftkv slow shows the busiest clients"),
    ),
    (
        "--intrinsic-latency|--lru-test|--replica|--functions-rdb|lolwut|waitaof|asking|replconf|restore-asking|pfdebug|pfselftest|xsetid|\
         georadius_ro|georadiusbymember_ro|hexpire|hpexpire|hexpireat|hpexpireat|hexpiretime|hpexpiretime|httl|hpttl|\
         hpersist|hgetex|hsetex|hgetdel|json.get|json.set|ft.search",
        Nothing("raftkv has no such command; raftkv manual redis lists the commands of Redis that work"),
    ),
];

/// For a command line that no foreign command matches.
pub fn without_equivalent(typed: &mut Typed) -> Vec<Suggestion> {
    let Some(name) = typed.words.first().map(|name| name.to_uppercase()) else {
        if typed.take_flag("-v") {
            return vec![Suggestion::from_words(&["--version"])];
        }
        // Without a command, redis-cli opens a prompt.
        return if typed.has_foreign_syntax { vec![Suggestion::from_words(&["client"])] } else { Vec::new() };
    };
    match support_of(name.as_bytes()) {
        Some(Support::Supported) => typed.note(&format!(
            "raftkv has no command like {name}, but redis-cli works at a node's port: redis-cli -p 5001 {name} ..."
        )),
        Some(Support::Lacking(feature)) => typed.note(&format!(
            "raftkv has no command like {name}, because {feature} are not supported; see raftkv manual redis"
        )),
        None => {}
    }
    Vec::new()
}

/// Redis takes a time without its unit. The typed `5m` must not become `5ms`.
pub fn with_unit(time: &str, unit: &str, typed: &mut Typed) -> String {
    typed.loses_input |= time.parse::<u64>().is_err();
    format!("{time}{unit}")
}

pub fn set(typed: &mut Typed) -> Vec<Suggestion> {
    let mut put = Suggestion::from_words(&["put"]);
    let mut words = typed.words.iter().skip(2).map(|word| word.to_lowercase()).collect::<Vec<_>>().into_iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "nx" => put.push(&["--if-absent"]),
            "xx" => put.push(&["--if-exists"]),
            "ex" | "px" => {
                let unit = if word == "ex" { "s" } else { "ms" };
                put.push(&["--ttl", &words.next().map_or("TIME".to_string(), |time| with_unit(&time, unit, typed))]);
            }
            "get" | "keepttl" | "exat" | "pxat" => {
                typed.note("raftkv put lacks this form of SET, but redis-cli works at a node's port: redis-cli -p 5001 SET ...");
                return Vec::new();
            }
            _ => {
                typed.loses_input = true;
                typed.note("put quotes around a key or value that contains spaces");
            }
        }
    }
    let reads_input = typed.take_flag("-x");
    if let [key] = &typed.words[..] {
        put.push(&[key, "-"]);
        return vec![put.with_purpose("to read the value from standard input")];
    }
    let value = typed.word_or(1, "VALUE");
    // Redis stores a dash as it is.
    typed.loses_input |= reads_input || value == "-";
    put.push(&[&typed.word_or(0, "KEY"), &value]);
    vec![put]
}

fn subtract(typed: &mut Typed) -> Vec<Suggestion> {
    let amount = typed.word_or(1, "AMOUNT");
    let negated = amount.strip_prefix('-').map_or(format!("-{amount}"), str::to_string);
    vec![Suggestion::from_words(&["add", &typed.word_or(0, "KEY"), &negated])]
}

fn keys(typed: &mut Typed) -> Vec<Suggestion> {
    let pattern = typed.word_or(0, "*");
    vec![list(&pattern, typed)]
}

fn scan(typed: &mut Typed) -> Vec<Suggestion> {
    // Redis's SCAN begins with a cursor. The prompt's SCAN begins with a prefix, and prints the values too.
    if let Some(prefix) = typed.words.first().filter(|word| word.parse::<u64>().is_err()) {
        typed.loses_input |= typed.words.len() > 1;
        return vec![Suggestion::from_words(&["list", "--values", prefix])];
    }
    // The count is only the size of a page.
    typed.take_value("--count");
    // Another cursor continues a scan.
    typed.loses_input |= typed.words.first().is_some_and(|cursor| cursor != "0" || typed.words.len().is_multiple_of(2));
    let is_kept = |word: &String| word.eq_ignore_ascii_case("match") || word.eq_ignore_ascii_case("count");
    typed.loses_input |= !typed.words.iter().skip(1).step_by(2).all(is_kept);
    let mut pairs = typed.words.get(1..).unwrap_or_default().as_chunks::<2>().0.iter();
    let after_match = pairs.rfind(|pair| pair[0].eq_ignore_ascii_case("match")).map(|pair| pair[1].clone());
    let pattern = typed.take_value("--pattern").or(after_match).unwrap_or_else(|| "*".to_string());
    vec![list(&pattern, typed)]
}

/// Lists the keys with the text before the first wildcard of `pattern`.
fn list(pattern: &str, typed: &mut Typed) -> Suggestion {
    let (prefix, wildcards) = pattern.split_at(pattern.find(['*', '?', '[', '\\']).unwrap_or(pattern.len()));
    if wildcards != "*" {
        typed.loses_input = true;
        typed.note("raftkv list takes a prefix, not a pattern; filter its output with grep");
    }
    if prefix.is_empty() {
        typed.note(ABOUT_DATABASES);
        return Suggestion::from_words(&["list"]);
    }
    Suggestion::from_words(&["list", prefix])
}

/// The command as it was typed, if it is one of raftkv's own.
fn unchanged(typed: &mut Typed) -> Vec<Suggestion> {
    let words = [&typed.command[..], &typed.words].concat();
    vec![as_own_command(words, typed)]
}

/// Redis's `ROLE` has no arguments, and raftkv's needs a subcommand.
fn role(typed: &mut Typed) -> Vec<Suggestion> {
    if typed.words.is_empty() { vec![Suggestion::from_words(&["status"])] } else { unchanged(typed) }
}

/// Redis's `CLIENT` takes a subcommand, which raftkv's would take for the name of a node.
fn client(typed: &mut Typed) -> Vec<Suggestion> {
    let is_for_redis = typed.origin == Origin::RedisCli || typed.command[0] != "client";
    let has_subcommand = typed.words.first().is_some_and(|word| !word.contains([':', '.']));
    if is_for_redis && has_subcommand {
        typed.note("raftkv client opens a prompt; for Redis's CLIENT, run your command with redis-cli at the same host and port");
        return Vec::new();
    }
    unchanged(typed)
}

/// Redis's `RESTORE` takes a key, a TTL and a dump. raftkv's takes one file.
fn restore(typed: &mut Typed) -> Vec<Suggestion> {
    if typed.words.len() < 3 {
        return unchanged(typed);
    }
    typed.note("raftkv restore restores a whole backup; Redis's DUMP and RESTORE of one key are not supported");
    Vec::new()
}

/// The word after `auth` is a password, unless it resembles a subcommand of raftkv's `auth`.
fn log_in(typed: &mut Typed) -> Vec<Suggestion> {
    const TYPOS_MAX: usize = 2;
    let Some(word) = typed.words.first().map(|word| word.to_lowercase()) else { return unchanged(typed) };
    let mut subcommands = PROGRAM.find_subcommand("auth").into_iter().flat_map(|auth| auth.get_subcommands());
    if subcommands.any(|subcommand| strsim::osa_distance(&word, subcommand.get_name()) <= TYPOS_MAX) {
        return unchanged(typed);
    }
    typed.note("to log in, add --user NAME to each command; raftkv then asks for the password");
    typed.note(NO_SECRET_ARGUMENTS);
    Vec::new()
}
