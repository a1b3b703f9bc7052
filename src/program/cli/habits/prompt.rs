//! Habits at the prompt of `raftkv client`, and in its scripts.
//!
//! The line protocol names the replacements for the common verbs by itself. This module adds the habits with options or
//! subcommands, and those that need a command of the shell. No advice repeats a key or a value, because the errors of
//! scripts end up in logs.

use raftkv_api::{Error, ErrorCode};
use raftkv_wire::instead_of;

use super::{habit_of, is_placeholder, own_command, tips};

/// A habit shows within so many words.
const WORDS_MAX: usize = 16;

/// The verbs of a habit, a word that must follow somewhere, and the advice. The first row that matches counts.
const LINE_HABITS: &[(&str, Option<&str>, &str)] = &[
    ("get", Some("--count-only"), "use COUNT prefix"),
    ("get", Some("--keys-only"), "use LIST prefix"),
    ("get", Some("--prefix"), "use SCAN prefix"),
    ("get", Some("--from-key"), "use SCAN FROM key"),
    ("get", Some("--rev"), "use AT revision GET key"),
    ("get", Some("--print-value-only"), "use GET key"),
    ("get", Some("-w"), "use STAT key, or start the prompt with raftkv client --json"),
    ("del delete", Some("--prefix"), "use PREFIX DELETE prefix"),
    ("watch", Some("--rev"), "use WATCH prefix FROM revision"),
    ("watch", Some("--prev-kv"), "use PREVIOUS WATCH prefix"),
    ("watch", Some("--prefix"), "use WATCH prefix"),
    ("lease", Some("revoke"), "use LEASE END id"),
    ("lease", Some("timetolive"), "use LEASE SHOW id"),
    ("lease", Some("keep-alive"), "use LEASE KEEP id"),
    ("set", Some("ex"), "use TTL 30s PUT key value"),
    ("set", Some("px"), "use TTL 500ms PUT key value"),
    ("set", Some("nx"), "use IF ABSENT PUT key value"),
    ("set", Some("xx"), "use IF EXISTS PUT key value"),
    ("scan", Some("match"), "use LIST prefix; it needs no cursor"),
    ("scan", Some("count"), "use LIST prefix LIMIT n; it needs no cursor"),
    ("expiretime pexpiretime", None, "use EXPIRY key"),
    ("dbsize", None, "use COUNT"),
    ("flushall flushdb", None, "use PREFIX DELETE prefix"),
    ("mget mset msetnx", None, "use TXN, then one GET or PUT for each key, then COMMIT"),
    ("unwatch", None, "use TXN with a condition such as IF REVISION 12 key"),
    (
        "publish subscribe psubscribe",
        None,
        "the prompt has no channels; use redis-cli -p 5001, or WATCH prefix for changes",
    ),
    ("etcdctl redis-cli", None, "a line begins with the command itself; HELP lists the commands"),
];

/// Replaces the message of `error` if its `line` shows a habit.
pub fn improve(error: &mut Error, line: &[u8]) {
    let words = line.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).take(WORDS_MAX);
    let words: Vec<String> = words.map(|word| String::from_utf8_lossy(word).to_lowercase()).collect();
    let Some(verb) = words.first() else { return };
    // The prompt knows SNAPSHOT, but not etcdctl's subcommands of it.
    let is_unknown = error.code == ErrorCode::UnknownCommand || verb == "snapshot";
    let Some(advice) = line_advice(&words).or_else(|| is_unknown.then(|| shell_advice(&words))?) else { return };
    error.message = if error.code == ErrorCode::UnknownCommand {
        format!("{} is not a command; {advice}", verb.to_uppercase())
    } else {
        format!("this form of {} is not a command; {advice}", verb.to_uppercase())
    };
}

fn line_advice(words: &[String]) -> Option<String> {
    let has = |wanted: &str| words[1..].iter().any(|word| word.split('=').next() == Some(wanted));
    let mut rows = LINE_HABITS.iter().filter(|(verbs, ..)| verbs.split(' ').any(|verb| verb == words[0]));
    rows.find(|(_, word, _)| word.is_none_or(has)).map(|(.., advice)| advice.to_string())
}

/// The tips that the shell would get for the name of the command alone.
fn shell_advice(words: &[String]) -> Option<String> {
    let own_length = own_command(words).map_or(0, |(_, depth)| depth);
    let habit_length =
        habit_of(words).map_or(0, |(form, _)| form.split(' ').filter(|word| !is_placeholder(word)).count());
    let name = &words[..own_length.max(habit_length).max(1)];
    if name.len() == 1 && (name[0].starts_with('-') || instead_of(name[0].as_bytes()).is_some()) {
        return None;
    }
    if name.len() == own_length {
        return Some(format!("in a shell, use: raftkv {}", name.join(" ")));
    }
    let tip = tips(name).into_iter().next()?;
    Some(if tip.starts_with("use: ") { format!("in a shell, {tip}") } else { tip })
}
