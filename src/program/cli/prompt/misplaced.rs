//! Finds an option that a line would store as its key or in its value, as in `PUT owner bob --if-absent`. Pure.
//!
//! The words that change a command stand before its verb, and a value is the rest of its line. People also write these words where
//! a shell or Redis takes them. Such a line is valid, and its write would run without the condition or the TTL.
//!
//! A terminal refuses the line. A script keeps its released meaning, and gets a warning. No message repeats a key or a value,
//! because the messages of scripts end up in logs.

use raftkv_api::{Error, ErrorCode};
use raftkv_base::parse_time;
use raftkv_wire::{parse_line, take_word, without_modifiers};

use crate::output::print_error;

/// A script gets no more warnings, because each line of a large export may have such a value.
const WARNINGS_MAX: usize = 10;
/// The options at the end of a value have fewer words.
const TRAILING_WORDS_MAX: usize = 16;
/// Word processors replace two hyphens by a dash.
const DASHES: [char; 3] = ['-', '\u{2013}', '\u{2014}'];
/// These verbs, and `PUT`, take a key or a prefix as their first argument.
const VERBS_WITH_KEY: [&str; 10] =
    ["GET", "STAT", "DELETE", "ADD", "LIST", "SCAN", "COUNT", "HISTORY", "WATCH", "EXPIRY"];

/// The options of `raftkv put` and `etcdctl put`, and the words before `PUT` that replace them. Some have no replacement.
const SHELL_OPTIONS: &[(&str, &str)] = &[
    ("if-absent if-not-exists nx", "IF ABSENT"),
    ("if-exists xx", "IF EXISTS"),
    ("if-value", "IF VALUE \"old\""),
    ("if-revision", "IF REVISION 12"),
    ("if-version", "IF VERSION 3"),
    ("ttl ex expire", "TTL 30s"),
    ("lease", "LEASE id"),
    ("once", "@id:7"),
    ("trace", "TRACE"),
    ("server certs user password-file token-file timeout-ms json prev-kv ignore-value ignore-lease", ""),
];

/// The phrases of a line and of Redis's `SET`, and their replacements. [`placeholder_length`] explains the words in capitals.
const PHRASES: &[(&str, &str)] = &[
    ("if absent", "IF ABSENT"),
    ("if not exists", "IF ABSENT"),
    ("nx", "IF ABSENT"),
    ("if exists", "IF EXISTS"),
    ("xx", "IF EXISTS"),
    ("if value SIGN VALUE", "IF VALUE \"old\""),
    ("ifeq VALUE", "IF VALUE \"old\""),
    ("if revision SIGN NUMBER", "IF REVISION 12"),
    ("if version SIGN NUMBER", "IF VERSION 3"),
    ("if created SIGN NUMBER", "IF CREATED 5"),
    ("ttl|ex|expire|expiry TIME", "TTL 30s"),
    ("px TIME", "TTL 500ms"),
    ("exat|pxat NUMBER", "TTL 30s"),
    ("lease NUMBER", "LEASE id"),
    ("keepttl", ""),
];

#[derive(Debug, PartialEq, Eq)]
pub struct MisplacedOption {
    verb: &'static str,
    place: Place,
    /// The words that belong before `PUT`. An empty one stands for an option that no line has.
    replacements: Vec<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Key,
    Value,
}

impl MisplacedOption {
    pub fn find(line: &[u8]) -> Option<MisplacedOption> {
        let mut rest = without_modifiers(line)?;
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
            return found(Place::Key, arguments.split_whitespace().filter_map(shell_option).collect());
        }
        if let Some(replacements) = phrases_before_key(&arguments) {
            return found(Place::Key, replacements);
        }
        found(Place::Value, options_in_value(rest, &key_text)?)
    }

    /// The error at a terminal.
    pub fn refusal(&self) -> Error {
        let effect = match self.place {
            Place::Key => "an option would become the key",
            Place::Value => "an option would become a part of the value",
        };
        Error::new(ErrorCode::BadArguments, format!("the line was not sent, because {effect}; {}", self.advice()))
    }

    fn warning(&self) -> String {
        let effect = match self.place {
            Place::Key => "the key looks like an option, but is taken as text",
            Place::Value => "a part of the value looks like an option, but is stored as text",
        };
        format!("{effect}; {}", self.advice())
    }

    fn advice(&self) -> String {
        let mut words = self.replacements.clone();
        words.dedup();
        let right_form = if words.is_empty() || words.contains(&"") {
            "a line has no such option, and HELP shows its forms".to_string()
        } else {
            format!("write {} PUT key value", words.join(" "))
        };
        match self.place {
            Place::Key if self.verb == "PUT" => format!("{right_form}; to mean that key, quote it: PUT \"key\" value"),
            Place::Key => format!("{right_form}; to mean that key, quote it: {} \"key\"", self.verb),
            Place::Value => format!("{right_form}; to store these words, quote the value: PUT key \"all words\""),
        }
    }
}

/// The warnings of one script.
#[derive(Default)]
pub struct OptionWarnings {
    count: usize,
}

impl OptionWarnings {
    pub fn check(&mut self, number: u64, line: &[u8]) {
        if self.count == WARNINGS_MAX {
            return;
        }
        let Some(option) = MisplacedOption::find(line) else { return };
        self.count += 1;
        let more = if self.count == WARNINGS_MAX { "; later lines get no such warning" } else { "" };
        print_error(&format!("warning: line {number}: {}{more}", option.warning()));
    }
}

/// `--name`, `-n`, or a known option with other dashes.
pub fn looks_like_option(word: &str) -> bool {
    let is_long = word.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_alphabetic));
    let is_short = matches!(word.as_bytes(), [b'-', letter] if letter.is_ascii_alphabetic());
    is_long || is_short || shell_option(word).is_some()
}

/// The replacement of a known option. Other options are common in values, as in `PUT command ls --all`.
fn shell_option(word: &str) -> Option<&'static str> {
    let name = word.strip_prefix(DASHES)?.trim_start_matches(DASHES);
    let name = name.split('=').next()?.to_ascii_lowercase().replace('_', "-");
    let known = SHELL_OPTIONS.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    // A misspelt condition must not be lost either.
    known.map(|(_, replacement)| *replacement).or(name.starts_with("if-").then_some(""))
}

/// As in `PUT TTL 30s key value`. Without a key and a value after them, the words are the key and the value: `PUT ttl 30s`.
fn phrases_before_key(arguments: &str) -> Option<Vec<&'static str>> {
    let words: Vec<&str> = arguments.split_whitespace().take(TRAILING_WORDS_MAX).collect();
    let (replacements, rest) = take_phrases(&words);
    (!replacements.is_empty() && rest.len() >= 2).then_some(replacements)
}

/// Finds a shell's option anywhere in the `value`, and a phrase at one of its ends. Prose may have a phrase in its middle.
fn options_in_value(mut value: &[u8], key: &str) -> Option<Vec<&'static str>> {
    let is_quoted = value.trim_ascii_start().starts_with(b"\"") && take_word(&mut value).is_ok();
    let value = String::from_utf8_lossy(value);
    let words: Vec<&str> = value.split_whitespace().collect();
    let mut replacements: Vec<&str> = words.iter().copied().filter_map(shell_option).collect();
    // A single word, such as XX, is the value.
    if is_quoted || words.len() > 1 {
        let leading = Some(take_phrases(&words).0).filter(|phrases| !phrases.is_empty());
        replacements.extend(leading.or_else(|| trailing_phrases(&words, key)).unwrap_or_default());
    }
    (!replacements.is_empty()).then_some(replacements)
}

fn trailing_phrases(words: &[&str], key: &str) -> Option<Vec<&'static str>> {
    (words.len().saturating_sub(TRAILING_WORDS_MAX)..words.len()).find_map(|start| {
        let (replacements, rest) = take_phrases(&words[start..]);
        // A transaction's condition ends with its key, and Redis's options may end with GET.
        let is_at_end =
            matches!(rest, []) || matches!(rest, [last] if *last == key || last.eq_ignore_ascii_case("get"));
        (!replacements.is_empty() && is_at_end).then_some(replacements)
    })
}

/// Returns the replacements of the phrases at the start of `words`, and the remaining words.
fn take_phrases<'a>(mut words: &'a [&'a str]) -> (Vec<&'static str>, &'a [&'a str]) {
    let mut replacements = Vec::new();
    while replacements.len() < TRAILING_WORDS_MAX
        && let Some((replacement, rest)) =
            PHRASES.iter().find_map(|(phrase, replacement)| Some((*replacement, after_phrase(phrase, words)?)))
    {
        replacements.push(replacement);
        words = rest;
    }
    (replacements, words)
}

fn after_phrase<'a>(phrase: &str, words: &'a [&'a str]) -> Option<&'a [&'a str]> {
    phrase.split(' ').try_fold(words, |words, part| {
        let first = words.first()?;
        if part.starts_with(char::is_uppercase) {
            return words.get(placeholder_length(part, words)?..);
        }
        part.split('|').any(|keyword| first.eq_ignore_ascii_case(keyword)).then_some(&words[1..])
    })
}

/// How many of the first `words` the placeholder stands for. `words` is not empty.
fn placeholder_length(placeholder: &str, words: &[&str]) -> Option<usize> {
    let is_number = words[0].bytes().all(|byte| byte.is_ascii_digit());
    match placeholder {
        "SIGN" => Some(usize::from(["=", "!=", "<", ">"].contains(&words[0]))),
        "VALUE" if words[0].starts_with('"') => words.iter().position(|word| word.ends_with('"')).map(|last| last + 1),
        "VALUE" => Some(1),
        "TIME" if is_number && words.len() > 1 && parse_time(&words[..2].concat()).is_some() => Some(2),
        "TIME" => (is_number || parse_time(words[0]).is_some()).then_some(1),
        _ => is_number.then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(line: &str) -> Option<String> {
        MisplacedOption::find(line.as_bytes()).map(|option| option.refusal().message)
    }

    #[test]
    fn an_option_in_the_value_gets_the_right_form() {
        for (line, form) in [
            ("put owner bob --if-absent", "IF ABSENT"),
            ("put owner --IF-ABSENT bob", "IF ABSENT"),
            ("put owner \"bob b\" --if-absent", "IF ABSENT"),
            ("put owner bob\u{a0}\u{2014}if-absent", "IF ABSENT"),
            ("put owner bob --if-value=ada --ttl 5m", "IF VALUE \"old\" TTL 30s"),
            ("put k v -ttl 30s", "TTL 30s"),
            ("put k v --lease=7", "LEASE id"),
            ("PUT k v TTL 30s", "TTL 30s"),
            ("PUT k v\tttl 30 seconds ", "TTL 30s"),
            ("PUT k TTL 30s v", "TTL 30s"),
            ("PUT k v IF ABSENT", "IF ABSENT"),
            ("PUT k v IF ABSENT k", "IF ABSENT"),
            ("PUT k v IF VALUE \"a b\"", "IF VALUE \"old\""),
            ("PUT k v IF REVISION < 12", "IF REVISION 12"),
            ("PUT k \"v\" NX", "IF ABSENT"),
            ("PUT k v EX 30", "TTL 30s"),
            ("PUT k v nx px 3000 get", "IF ABSENT TTL 500ms"),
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
            "IF ABSENT TTL 30s PUT k v",
            "LOGIN --ttl 30s",
            "GET --prefix a",
            "GET \"--raw\"",
        ] {
            assert_eq!(refusal(line), None, "{line}");
        }
    }

    #[test]
    fn each_option_of_the_command_put_is_known() {
        use clap::CommandFactory;
        let program = crate::Arguments::command();
        for name in program.find_subcommand("put").unwrap().get_arguments().filter_map(clap::Arg::get_long) {
            assert!(refusal(&format!("PUT k v --{name}")).is_some(), "{name}");
        }
    }
}
