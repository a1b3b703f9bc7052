//! Finds an option that a line would store as its key or in its value, as in `PUT owner bob --if-absent`. Pure.
//!
//! The words that change a command stand before its verb, and a value is the rest of its line. People also write these words where
//! a shell or Redis takes them. Such a line is valid, and its write would run without the condition or the TTL.
//!
//! `raftkv client` and `raftkv txn` refuse the line, so `write_put` puts such words in quotes. A node and an import store them, because
//! the exports of older versions lack these quotes. No message repeats a key or a value, because the messages of scripts end up in logs.

use std::array;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use raftkv_api::Error;
use raftkv_api::quoting::{bad_arguments, is_graphic_ascii, take_word};
use raftkv_base::parse_time;

use super::commands::parse_line;
use super::encoding::without_mark;
use super::front::without_modifiers;
use super::option_filter::may_have_option;

/// All options of a line have fewer words together.
const OPTION_WORDS_MAX: usize = 16;
/// The longest phrase has four words, and the key may follow it.
const TRAILING_WORDS_MAX: usize = 5;
/// Word processors replace hyphens by these characters.
const DASHES: [char; 6] = ['-', '\u{2010}', '\u{2011}', '\u{2013}', '\u{2014}', '\u{2212}'];
/// These verbs, and `PUT`, take a key or a prefix as their first argument.
const VERBS_WITH_KEY: [&str; 10] =
    ["GET", "STAT", "DELETE", "ADD", "LIST", "SCAN", "COUNT", "HISTORY", "WATCH", "EXPIRY"];

/// The words before `PUT` that do the job of an option. `None`: the line protocol has no such option.
type Replacement = Option<String>;

/// The phrases of a line and of Redis's `SET`, and their replacements. [`take_argument`] explains the words in capitals.
/// A replacement keeps the user's sign, number and time, because people copy it.
/// A new first or second word also needs its letters in `option_filter`.
const PHRASES: &[(&str, Option<&str>)] = &[
    ("if absent", Some("IF ABSENT")),
    ("if not exists|exist", Some("IF ABSENT")),
    ("nx", Some("IF ABSENT")),
    ("if exists|exist", Some("IF EXISTS")),
    ("xx", Some("IF EXISTS")),
    ("if value SIGN VALUE", Some("IF VALUE {}\"old\"")),
    ("ifeq VALUE", Some("IF VALUE \"old\"")),
    ("if number SIGN NUMBER", Some("IF NUMBER {}")),
    ("if bytes SIGN VALUE", Some("IF BYTES {}\"old\"")),
    ("if revision SIGN NUMBER", Some("IF REVISION {}")),
    ("if version SIGN NUMBER", Some("IF VERSION {}")),
    ("if created SIGN NUMBER", Some("IF CREATED {}")),
    ("ttl|ex|expire|expiry TIME", Some("TTL {}")),
    ("px NUMBER", Some("TTL {}ms")),
    ("lease ID", Some("LEASE id")),
    ("exat|pxat NUMBER", None),
    ("keepttl", None),
];

/// The options of `raftkv put` and `etcdctl put` that form no phrase, or whose argument may be missing or faulty.
const SHELL_OPTIONS: &[(&str, Option<&str>)] = &[
    ("ttl ex expire", Some("TTL time")),
    ("lease", Some("LEASE id")),
    ("once", Some("@id:number")),
    ("trace", Some("TRACE")),
    ("server certs user password-file token-file timeout-ms json prev-kv ignore-value ignore-lease", None),
];

/// Refuses a line that would take an option as its key, or store an option in its value.
pub fn check_options(line: &[u8]) -> Result<(), Error> {
    MisplacedOption::find(line).map_or(Ok(()), |option| Err(option.refusal()))
}

#[derive(Debug, PartialEq, Eq)]
struct MisplacedOption {
    verb: &'static str,
    place: Place,
    replacements: Vec<Replacement>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Key,
    Value,
}

impl MisplacedOption {
    fn find(line: &[u8]) -> Option<MisplacedOption> {
        // The lines of a transaction may be indented with tabs.
        let mut rest = without_modifiers(without_mark(line).trim_ascii_start())?;
        if !may_have_option(rest) {
            return None;
        }
        let verb = take_word(&mut rest).ok()??;
        let arguments = rest;
        let key = take_word(&mut rest).ok()??;
        let key_text = String::from_utf8_lossy(&key.bytes);
        let is_key_option = !key.quoted && looks_like_option(&key_text);
        if !verb.is("PUT") {
            let verb = VERBS_WITH_KEY.into_iter().find(|known| verb.is(known))?;
            // The error of a faulty line has better advice.
            let is_misread = is_key_option && parse_line(line).is_ok();
            return is_misread.then(|| MisplacedOption { verb, place: Place::Key, replacements: Vec::new() });
        }
        let found = |place, replacements| Some(MisplacedOption { verb: "PUT", place, replacements });
        let arguments = String::from_utf8_lossy(arguments);
        if is_key_option {
            return found(Place::Key, shell_options(&Vec::from_iter(arguments.split_whitespace())));
        }
        if let Some(replacements) = phrases_before_key(&arguments) {
            return found(Place::Key, replacements);
        }
        found(Place::Value, options_in_value(rest, &key_text)?)
    }

    fn refusal(&self) -> Error {
        let effect = match self.place {
            Place::Key => "an option would become the key",
            Place::Value => "an option would become a part of the value",
        };
        bad_arguments(format!("the line was not sent, because {effect}; {}", self.advice()))
    }

    fn advice(&self) -> String {
        let words: Option<Vec<&str>> = self.replacements.iter().map(Option::as_deref).collect();
        let right_form = match words.filter(|words| !words.is_empty()) {
            Some(words) => format!("write {} PUT key value", words.join(" ")),
            None => "the line protocol has no such option, see HELP".to_string(),
        };
        match self.place {
            Place::Key if self.verb == "PUT" => format!("{right_form}; to mean that key, quote it: PUT \"key\" value"),
            Place::Key => format!("{right_form}; to mean that key, quote it: {} \"key\"", self.verb),
            Place::Value => format!(
                "{right_form}; to store these words, quote the value: PUT key \"all words\", with \\\" for a quote and \\\\ for a \
                 backslash"
            ),
        }
    }
}

/// Lets the ordinary lines of an export pass. If this is false, [`check_options`] accepts the line that stores a value under `key`.
/// `after_key` is the rest of that line: a space, and the written value.
pub(super) fn may_store_option(key: &[u8], after_key: &[u8]) -> bool {
    let value = &after_key[1..];
    if !is_plain_word(key) || begins_phrase(key) {
        return true;
    }
    // An option needs a leading dash or a further word.
    if is_plain_word(value) || !may_have_option(after_key) {
        return false;
    }
    // `after_key[at]` is the byte before `value[at]`.
    let begins_word = |at: usize| after_key[at] == b' ';
    if !value.is_ascii() || memchr::memchr2_iter(b'-', b'#', value).any(begins_word) {
        return true;
    }
    // Without a comment, a phrase stands at one end of the value. Only an argument in quotes makes it longer.
    let words = value.split(|byte| *byte == b' ').filter(|word| word.iter().any(|byte| *byte != b';'));
    let is_suspect = |word: &[u8]| word.split(|byte| !byte.is_ascii_alphanumeric()).any(begins_phrase);
    let may_end_quotation = |word: &[u8]| word.contains(&b'"') || word.contains(&b'\'');
    words.clone().next().is_some_and(is_suspect)
        || words.rev().take(TRAILING_WORDS_MAX).any(|word| is_suspect(word) || may_end_quotation(word))
}

fn is_plain_word(text: &[u8]) -> bool {
    is_graphic_ascii(text) && !text.starts_with(b"-")
}

fn begins_phrase(word: &[u8]) -> bool {
    /// The first words of the phrases, by the five low bits of their first letter. These bits are the same in both cases.
    static FIRST_WORDS: LazyLock<[Vec<&str>; 32]> = LazyLock::new(|| {
        let first_parts = PHRASES.iter().filter_map(|(phrase, _)| phrase.split(' ').next());
        let words = BTreeSet::from_iter(first_parts.flat_map(|part| part.split('|')));
        array::from_fn(|bits| words.iter().copied().filter(|word| word.as_bytes()[0] % 32 == bits as u8).collect())
    });
    let Some(letter) = word.first() else { return false };
    FIRST_WORDS[usize::from(letter % 32)].iter().any(|first| first.as_bytes().eq_ignore_ascii_case(word))
}

/// `--`, `--name`, `-n`, or a known option with other dashes.
pub fn looks_like_option(word: &str) -> bool {
    let is_long = word.strip_prefix("--").is_some_and(|name| name.chars().next().is_none_or(char::is_alphabetic));
    let is_short = matches!(word.as_bytes(), [b'-', letter] if letter.is_ascii_alphabetic());
    is_long || is_short || shell_option(&[word]).is_some()
}

/// Finds only known options. Others are common in values, as in `PUT command ls --all`.
fn shell_options(words: &[&str]) -> Vec<Replacement> {
    (0..words.len()).filter_map(|start| shell_option(&words[start..])).take(OPTION_WORDS_MAX).collect()
}

/// The option in the first of `words`.
fn shell_option(words: &[&str]) -> Option<Replacement> {
    let option = words[0].strip_prefix(DASHES)?.trim_start_matches(DASHES).trim_end_matches(';');
    let (name, attached) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
    let name = name.to_ascii_lowercase().replace(DASHES, "-").replace('_', "-");
    let phrase = name.split('-').chain(attached).chain(words[1..].iter().copied());
    if let Some((replacement, _)) = take_phrase(&Vec::from_iter(phrase.take(OPTION_WORDS_MAX))) {
        return Some(replacement);
    }
    let known = SHELL_OPTIONS.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    // A misspelt condition must not be lost either.
    known.map(|(_, replacement)| replacement.map(String::from)).or(name.starts_with("if-").then_some(None))
}

/// As in `PUT TTL 30s key value`. Without a key and a value after them, the words are the key and the value: `PUT ttl 30s`.
fn phrases_before_key(arguments: &str) -> Option<Vec<Replacement>> {
    let words: Vec<&str> = arguments.split_whitespace().take(OPTION_WORDS_MAX).collect();
    let (replacements, rest) = take_phrases(&words);
    (!replacements.is_empty() && rest.len() >= 2).then_some(replacements)
}

/// Finds a shell's option anywhere in the `value`, and a phrase at one of its ends. Prose may have a phrase in its middle.
fn options_in_value(mut value: &[u8], key: &str) -> Option<Vec<Replacement>> {
    let is_quoted = value.trim_ascii_start().starts_with(b"\"") && take_word(&mut value).is_ok();
    let value = String::from_utf8_lossy(value);
    let words: Vec<&str> = value.split_whitespace().collect();
    let mut replacements = shell_options(&words);
    // A single word, such as XX, is the value.
    if is_quoted || words.len() > 1 {
        let leading = Some(take_phrases(&words).0).filter(|phrases| !phrases.is_empty());
        replacements.extend(leading.or_else(|| trailing_phrases(&words, key)).unwrap_or_default());
    }
    (!replacements.is_empty()).then_some(replacements)
}

/// Also finds the phrases before a comment or a semicolon, and in the form `ttl=30s`.
fn trailing_phrases(words: &[&str], key: &str) -> Option<Vec<Replacement>> {
    let end = words.iter().rposition(|word| word.starts_with('#')).filter(|end| *end > 1).unwrap_or(words.len());
    let last_words = words[end.saturating_sub(OPTION_WORDS_MAX)..end].iter().map(|word| word.trim_end_matches(';'));
    let parts = last_words.flat_map(|word| word.splitn(if word.starts_with(char::is_alphabetic) { 2 } else { 1 }, '='));
    let words = Vec::from_iter(parts.filter(|part| !part.is_empty()));
    (0..words.len()).find_map(|start| {
        let (replacements, rest) = take_phrases(&words[start..]);
        // A transaction's condition ends with its key, and Redis's options may end with GET.
        let is_at_end = rest.is_empty() || matches!(rest, [last] if *last == key || last.eq_ignore_ascii_case("get"));
        (!replacements.is_empty() && is_at_end).then_some(replacements)
    })
}

/// Returns the replacements of the phrases at the start of `words`, and the remaining words.
fn take_phrases<'a>(mut words: &'a [&'a str]) -> (Vec<Replacement>, &'a [&'a str]) {
    let mut replacements = Vec::new();
    while replacements.len() < OPTION_WORDS_MAX
        && let Some((replacement, rest)) = take_phrase(words)
    {
        replacements.push(replacement);
        words = rest;
    }
    (replacements, words)
}

fn take_phrase<'a>(words: &'a [&'a str]) -> Option<(Replacement, &'a [&'a str])> {
    if !begins_phrase(words.first()?.as_bytes()) {
        return None;
    }
    /// The parts of each phrase, and the alternatives of each part.
    static PARTS: LazyLock<Vec<Vec<Vec<&str>>>> = LazyLock::new(|| {
        let parts = |phrase: &'static str| phrase.split(' ').map(|part| part.split('|').collect()).collect();
        PHRASES.iter().map(|(phrase, _)| parts(phrase)).collect()
    });
    PARTS.iter().zip(PHRASES).find_map(|(parts, (_, replacement))| {
        let (mut rest, mut arguments) = (words, String::new());
        for part in parts {
            let first = rest.first()?;
            let (length, shown) = if part[0].starts_with(|letter: char| letter.is_ascii_uppercase()) {
                take_argument(part[0], rest)?
            } else {
                part.iter().any(|keyword| first.eq_ignore_ascii_case(keyword)).then(|| (1, String::new()))?
            };
            arguments += &shown;
            rest = &rest[length..];
        }
        Some((replacement.map(|template| template.replace("{}", &arguments)), rest))
    })
}

/// How many of the first `words` the placeholder stands for, and their text in a message. `words` is not empty.
fn take_argument(placeholder: &str, words: &[&str]) -> Option<(usize, String)> {
    let first = words[0];
    let is_number = first.parse::<u64>().is_ok();
    match placeholder {
        "SIGN" if ["=", "!=", "<", ">"].contains(&first) => Some((1, format!("{first} "))),
        "SIGN" => Some((0, String::new())),
        "VALUE" if first.starts_with(['"', '\'']) => {
            let last = words.iter().position(|word| word.ends_with(&first[..1]))?;
            Some((last + 1, String::new()))
        }
        "VALUE" => Some((1, String::new())),
        "ID" => {
            let is_hexadecimal =
                u64::from_str_radix(first, 16).is_ok() && first.contains(|it: char| it.is_ascii_digit());
            (is_number || is_hexadecimal).then(|| (1, String::new()))
        }
        "NUMBER" => is_number.then(|| (1, first.to_string())),
        "TIME" if !is_number => parse_time(first).map(|_| (1, first.to_string())),
        "TIME" => {
            let with_unit = words.get(..2).map(<[&str]>::concat).filter(|time| parse_time(time).is_some());
            Some(with_unit.map_or_else(|| (1, format!("{first}s")), |time| (2, time)))
        }
        _ => unreachable!("PHRASES has no placeholder {placeholder}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(line: &str) -> Option<String> {
        check_options(line.as_bytes()).err().map(|error| error.message)
    }

    #[test]
    fn an_option_in_the_value_gets_the_right_form() {
        for (line, form) in [
            ("put owner bob --if-absent", "IF ABSENT"),
            ("put owner --IF-ABSENT bob", "IF ABSENT"),
            ("put owner \"bob b\" --if-absent", "IF ABSENT"),
            ("put owner bob\u{a0}\u{2014}if-absent", "IF ABSENT"),
            ("put owner bob --if-value=ada --ttl 5m", "IF VALUE \"old\" TTL 5m"),
            ("put k v -ttl 30s", "TTL 30s"),
            ("put k v --lease=7", "LEASE id"),
            ("PUT k v TTL 30s", "TTL 30s"),
            ("PUT k v\tttl 30 seconds ", "TTL 30seconds"),
            ("PUT k TTL 30s v", "TTL 30s"),
            ("PUT k v IF ABSENT", "IF ABSENT"),
            ("PUT k v IF ABSENT k", "IF ABSENT"),
            ("PUT k v IF VALUE \"a b\"", "IF VALUE \"old\""),
            ("PUT k v IF REVISION < 12", "IF REVISION < 12"),
            ("PUT k \"v\" NX", "IF ABSENT"),
            ("PUT k v EX 30", "TTL 30s"),
            ("PUT k v nx px 3000 get", "IF ABSENT TTL 3000ms"),
            ("PUT k v EX 60 NX; # a lock", "TTL 60s IF ABSENT"),
            ("PUT k v ttl=1h;", "TTL 1h"),
            ("PUT k v IF VERSION=3", "IF VERSION 3"),
            ("PUT k v IF VALUE != 'a b'", "IF VALUE != \"old\""),
            ("PUT k v LEASE 694d77aa9e38260f", "LEASE id"),
            ("PUT k v --ttl", "TTL time"),
            ("\tPUT k v \u{2011}\u{2011}if\u{2011}absent", "IF ABSENT"),
            ("TRACE IF EXISTS PUT k v TTL 30s", "TTL 30s"),
            ("\u{feff}TTL 30s PUT k v --if-absent", "IF ABSENT"),
        ] {
            let message = refusal(line).unwrap_or_else(|| panic!("{line} is sent"));
            assert!(
                message.contains(&format!("a part of the value; write {form} PUT key value;")),
                "{line}: {message}"
            );
        }
    }

    #[test]
    fn an_option_in_place_of_the_key_is_found_after_each_verb() {
        for (line, advice) in [
            ("put --if-absent owner bob", "write IF ABSENT PUT key value"),
            ("put --ttl 30s a b", "write TTL 30s PUT key value"),
            ("PUT IF ABSENT owner bob", "write IF ABSENT PUT key value"),
            ("PUT TTL 30s a b", "write TTL 30s PUT key value"),
            ("put --force a b", "no such option"),
            ("put -- a b", "no such option"),
            ("put -e a b", "no such option"),
            ("RANGE DELETE --prefix user/", "DELETE \"key\""),
            ("any list --values", "LIST \"key\""),
        ] {
            let message = refusal(line).unwrap_or_else(|| panic!("{line} is sent"));
            assert!(message.contains("become the key") && message.contains(advice), "{line}: {message}");
        }
    }

    #[test]
    fn no_right_form_leaves_out_an_option() {
        for line in ["put k v --ttl 30s --prev-kv", "put k v --if-absnt", "PUT k v NX KEEPTTL"] {
            assert!(refusal(line).is_some_and(|message| message.contains("no such option")), "{line}");
        }
    }

    #[test]
    fn ordinary_values_and_quoted_words_are_sent() {
        for line in [
            "PUT owner \"bob --if-absent\"",
            "PUT \"--ttl\" \"TTL 30s\"",
            "PUT ttl 30s",
            "PUT lease 7",
            "PUT size XX",
            "PUT method http GET",
            "PUT command ls --all -l",
            "PUT note delete it if exists and is old",
            "PUT note my ex wife",
            "PUT -5 -7",
            "PUT conf ttl=30",
            "PUT rule - -",
            "IF ABSENT TTL 30s PUT k v",
            "LOGIN --ttl 30s",
            "GET --prefix a",
            "GET \"--raw\"",
        ] {
            assert_eq!(refusal(line), None, "{line}");
        }
    }

    #[test]
    fn the_filter_lets_no_phrase_pass_at_any_position() {
        for (phrase, _) in PHRASES {
            let mut parts = phrase.split(' ');
            let (firsts, seconds) = (parts.next().unwrap(), parts.next().unwrap_or(""));
            for (first, second) in firsts.split('|').flat_map(|first| seconds.split('|').map(move |it| (first, it))) {
                for (key_bytes, gap) in (1..40).flat_map(|bytes| [" ", "=", "\t", "\u{a0}"].map(|gap| (bytes, gap))) {
                    let line = format!("PUT {}{gap}{first}{gap}{second}", "k".repeat(key_bytes));
                    assert!(
                        may_have_option(line.as_bytes()) && may_have_option(line.to_uppercase().as_bytes()),
                        "{line}"
                    );
                }
            }
        }
        for dash in DASHES {
            assert!(may_have_option(format!("PUT k v {dash}ttl").as_bytes()), "{dash}");
        }
        assert!(!may_have_option(b"PUT k a well-kept text - if it is little, let it pass"));
    }

    #[test]
    fn a_written_put_has_no_option_whichever_words_it_stores() {
        let words =
            ["k", "nx", "ttl", "30s", "ttl=30s", "--ttl", "-n", "\u{2013}ttl", "\"a\"--ttl", "a nx", "a\t--ttl", ""];
        for key in words.into_iter().filter(|key| !key.is_empty()) {
            for value in words {
                let mut line = bytes::BytesMut::new();
                crate::write_put(key.as_bytes(), value.as_bytes(), &mut line);
                assert_eq!(check_options(line.trim_ascii_end()), Ok(()), "{line:?}");
            }
        }
    }

    #[test]
    fn a_written_put_has_no_option_at_either_end_of_a_longer_value() {
        let phrases = [
            "nx",
            "IF value != old",
            "ifeq 'a b c d e f g'",
            "ttl 5 s",
            "a=ex 5;",
            "ttl=5s",
            "--ttl",
            "Lease 1f",
            "nx=",
            "ifeq {}",
            "IF  BYTES < a.",
            "if=value ?",
            "if; value ?",
            "px 5 k/",
            "if not EXIST",
            "KeepTTL",
            "if absent",
            "ex 5 min",
            "ttl 5 s=",
        ];
        let fillers = ["", "k", "get", "; ; ; ; ; ;", "# a b c d e f g", "a b c d e f g", "a  b", "{\"a\": \"b\"}"];
        let mut quoted = 0;
        for (key, phrase) in ["k", "k/", "ttl", "a b"].into_iter().flat_map(|key| phrases.map(|phrase| (key, phrase))) {
            for (before, after) in fillers.into_iter().flat_map(|before| fillers.map(|after| (before, after))) {
                let mut line = bytes::BytesMut::new();
                crate::write_put(key.as_bytes(), format!("{before} {phrase} {after}").trim().as_bytes(), &mut line);
                assert_eq!(check_options(line.trim_ascii_end()), Ok(()), "{line:?}");
                quoted += usize::from(line.ends_with(b"\"\n"));
            }
        }
        assert!(quoted > 500, "only {quoted} values have needed quotes");
    }
}
