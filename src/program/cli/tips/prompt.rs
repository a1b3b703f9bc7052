//! Foreign commands at the prompt of `raftkv client`, and in its scripts.
//!
//! The line protocol names the replacements for the common verbs by itself. This module adds the foreign commands with options or
//! subcommands, and those that need a command of the shell. No advice repeats a key or a value, because the errors of
//! scripts end up in logs.

use raftkv_api::{Error, ErrorCode, sentences};
use raftkv_wire::instead_of;

use super::{find_command, for_words, is_placeholder, own_command};

/// A foreign command shows within so many words.
const WORDS_MAX: usize = 16;

/// The verbs of a foreign command, all of its [`modifiers`] in alphabetical order, and the advice. A line with further modifiers
/// has another meaning, so it does not match.
pub(super) const LINE_COMMANDS: &[(&str, &str, &str)] = &[
    ("get", "--count-only --prefix", "use COUNT prefix"),
    ("get", "--keys-only --prefix", "use LIST prefix"),
    ("get", "--keys-only --limit --prefix", "use LIST prefix LIMIT n"),
    ("get", "--prefix", "use SCAN prefix"),
    ("get", "--limit --prefix", "use SCAN prefix LIMIT n"),
    ("get", "--prefix --rev", "use AT revision SCAN prefix"),
    ("get", "--from-key", "use SCAN FROM key"),
    ("get", "--from-key --keys-only", "use LIST FROM key"),
    ("get", "--rev", "use AT revision GET key"),
    ("get", "--print-value-only", "use GET key"),
    ("get", "-w", "use STAT key, or start the prompt with raftkv client --json"),
    ("del delete", "--prefix", "use PREFIX DELETE prefix"),
    ("watch", "--rev", "use KEY WATCH key FROM revision"),
    ("watch", "--prev-kv", "use PREVIOUS KEY WATCH key"),
    ("watch", "--prefix", "use WATCH prefix"),
    ("watch", "--prefix --rev", "use WATCH prefix FROM revision"),
    ("watch", "--prefix --prev-kv", "use PREVIOUS WATCH prefix"),
    ("lease", "revoke", "use LEASE END id, with the id in decimal"),
    ("lease", "timetolive", "use LEASE SHOW id, with the id in decimal"),
    ("lease", "--once keep-alive", "use LEASE KEEP id, with the id in decimal"),
    ("lease", "keep-alive", "no line keeps a lease alive; LEASE KEEP id renews it once, with the id in decimal"),
    ("set", "ex", "use TTL 30s PUT key value"),
    ("set", "px", "use TTL 500ms PUT key value"),
    ("set", "nx", "use IF ABSENT PUT key value"),
    ("set", "xx", "use IF EXISTS PUT key value"),
    ("set", "ex nx", "use IF ABSENT TTL 30s PUT key value"),
    ("set", "nx px", "use IF ABSENT TTL 500ms PUT key value"),
    ("set", "ex xx", "use IF EXISTS TTL 30s PUT key value"),
    ("set", "px xx", "use IF EXISTS TTL 500ms PUT key value"),
    ("scan", "match", "use LIST prefix; it needs no cursor, and takes no pattern"),
    ("scan", "count", "use LIST; it needs no cursor"),
    ("scan", "count match", "use LIST prefix; it needs no cursor, and takes no pattern"),
    ("expiretime pexpiretime", "", "no line shows the date; EXPIRY key shows the time that is left"),
    ("flushall flushdb", "", "no line deletes all keys; PREFIX DELETE prefix deletes the keys below one prefix"),
    ("msetnx", "", "use TXN, then IF ABSENT key for each key, then one PUT for each key, then COMMIT"),
    ("unwatch", "", "the prompt needs no UNWATCH; a TXN has conditions such as IF REVISION 12 key"),
    ("etcdctl redis-cli", "", "a line begins with the command itself; HELP lists the commands"),
];

/// The words that change the meaning of these verbs, beside the options.
const KEYWORDS: [(&str, &str); 3] = [
    ("lease", "revoke timetolive keep-alive"),
    ("set", "ex px nx xx get keepttl exat pxat"),
    ("scan", "match count type"),
];

const NO_COUNTERPART: &str = "the prompt has no exact counterpart; HELP lists the commands";

/// Replaces the message of `error` if its `line` shows a foreign command.
pub fn improve(error: &mut Error, line: &[u8]) {
    // These errors say that later writes don't run, or how to store the words of an option.
    if raftkv_wire::blocks_writes(line) || raftkv_wire::check_options(line).is_err() {
        return;
    }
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
    let rows = || LINE_COMMANDS.iter().filter(|(verbs, ..)| verbs.split(' ').any(|verb| verb == words[0]));
    let modifiers = modifiers(words).join(" ");
    let exact = rows().find(|(_, wanted, _)| wanted.is_empty() || *wanted == modifiers).map(|(.., advice)| *advice);
    let is_foreign = !modifiers.is_empty() && rows().next().is_some();
    exact.or(is_foreign.then_some(NO_COUNTERPART)).map(str::to_string)
}

/// The options and keywords of a line, sorted. An option that is turned off counts as one that no foreign command has.
fn modifiers(words: &[String]) -> Vec<&str> {
    let keywords = KEYWORDS.iter().find(|(verb, _)| *verb == words[0]).map_or("", |(_, keywords)| *keywords);
    // The key and the value of SET may look like keywords.
    let first = if words[0] == "set" { 3 } else { 1 };
    let mut modifiers = Vec::new();
    for (position, word) in words.iter().enumerate().skip(first) {
        let next = words.get(position + 1).map_or("", String::as_str);
        let (name, value) = word.split_once('=').unwrap_or((word, next));
        if name.starts_with("--") || name == "-w" {
            let is_off = matches!(value, "0" | "f" | "false") && (name != word || matches!(name, "--rev" | "--limit"));
            modifiers.push(if is_off { "=0" } else { name });
        } else if keywords.split(' ').any(|keyword| keyword == word) {
            modifiers.push(word);
        }
    }
    modifiers.sort_unstable();
    modifiers
}

/// The tips that the shell would get for the name of the command alone.
fn shell_advice(words: &[String]) -> Option<String> {
    let own_length = own_command(words).map_or(0, |(_, depth)| depth);
    let command_length =
        find_command(words).map_or(0, |(form, _)| form.split(' ').filter(|word| !is_placeholder(word)).count());
    let name = &words[..own_length.max(command_length).max(1)];
    if name.len() == 1 && (name[0].starts_with('-') || instead_of(name[0].as_bytes()).is_some()) {
        return None;
    }
    if name.len() == own_length {
        return Some(format!("in a shell, use: raftkv {}", name.join(" ")));
    }
    let tip = for_words(name).into_iter().next()?;
    Some(if sentences::is_command_tip(&tip) { format!("in a shell, {tip}") } else { tip })
}
