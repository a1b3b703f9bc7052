//! Tab completion at the prompt: commands, and keys in the cluster.
//!
//! A separate thread asks the cluster for keys, because resolving a host name may take many seconds. Tab blocks the
//! prompt for at most [`WAIT`]. If the answer arrives later, the next Tab uses it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::ReadBy;
use raftkv_base::limits::KEY_BYTES_MAX;
use raftkv_client::{Client, ClientSettings, Error};
use raftkv_wire::Quotes;
use rustyline::completion::{Completer, Pair};
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

use super::login::masked;

const VERBS: &[&str] = &[
    "ABORT", "ADD", "ANY", "AT", "COMMIT", "COUNT", "DELETE", "ELSE", "EXIT", "EXPIRY", "GET", "HELP", "HISTORY", "IF",
    "KEY", "LEASE", "LIST", "LOGIN", "PING", "PREFIX", "PREVIOUS", "PUT", "QUIT", "RANGE", "REVERSE", "SCAN", "SCRUB",
    "SESSION", "SNAPSHOT", "STAT", "STATUS", "TRACE", "TTL", "TXN", "WATCH",
];
const READS: &[&str] = &["COUNT", "GET", "LIST", "SCAN", "STAT"];
const WRITES: &[&str] = &["ADD", "DELETE", "PUT"];
const SUBJECTS: &[&str] = &["ABSENT", "CREATED", "EXISTS", "REVISION", "VALUE", "VERSION"];
const LIST_WORDS: &[&str] = &["AFTER", "LIMIT"];

/// The longest time for which Tab blocks the prompt.
const WAIT: Duration = Duration::from_millis(500);
/// The next Tab may use a late answer that is at most this old.
const FRESH: Duration = Duration::from_secs(5);
/// Most keys that Tab offers.
const KEYS_MAX: usize = 100;
/// If more than [`KEYS_MAX`] keys match: most requests to find the common prefix of all of them.
const NARROWINGS_MAX: usize = 8;

// ---- the word under the cursor -----------------------------------------------------------------------------

#[derive(Debug, PartialEq, Eq)]
enum NextWord {
    Word(&'static [&'static str]),
    /// A key. The string is inserted after a complete key.
    Key(&'static str),
    /// The beginning of a key, or one of these words.
    PrefixOrWord(&'static [&'static str]),
    Nothing,
}

/// Returns the complete words before the cursor, and the position where the word under the cursor begins. A space in
/// double quotes is part of a word.
fn split(typed: &str) -> (Vec<&str>, usize) {
    let (mut words, mut start) = (Vec::new(), 0);
    let (mut quoted, mut escaped) = (false, false);
    for (at, character) in typed.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' if quoted || at == start => quoted = !quoted,
            ' ' if !quoted => {
                words.extend((at > start).then(|| &typed[start..at]));
                start = at + 1;
            }
            _ => {}
        }
    }
    (words, start)
}

fn expected(before: &[&str]) -> NextWord {
    let is = |word: &str, command: &str| word.eq_ignore_ascii_case(command);
    match before {
        [] => NextWord::Word(VERBS),
        [trace, rest @ ..] if is(trace, "TRACE") => expected(rest),
        [any] if is(any, "ANY") => NextWord::Word(READS),
        [any, rest @ ..] if is(any, "ANY") => expected(rest),
        [at, _] if is(at, "AT") => NextWord::Word(READS),
        [at, _, rest @ ..] if is(at, "AT") => expected(rest),
        [word, rest @ ..]
            if word.starts_with('@')
                || ["REVERSE", "PREFIX", "RANGE", "KEY", "PREVIOUS"].iter().any(|front| is(word, front)) =>
        {
            expected(rest)
        }
        [lease] if is(lease, "LEASE") => NextWord::Word(&["END", "GRANT", "KEEP", "SHOW"]),
        [word, number, rest @ ..] if (is(word, "TTL") || is(word, "LEASE")) && number.starts_with(char::is_numeric) => {
            if rest.is_empty() {
                NextWord::Word(&["PUT"])
            } else {
                expected(rest)
            }
        }
        [word] if is(word, "IF") => NextWord::Word(SUBJECTS),
        [word, subject, rest @ ..] if is(word, "IF") => {
            let operands = usize::from(!is(subject, "ABSENT") && !is(subject, "EXISTS"));
            match rest.get(operands..) {
                None => NextWord::Nothing,
                Some([]) => NextWord::PrefixOrWord(WRITES),
                Some(command) => expected(command),
            }
        }
        [verb, rest @ ..] if is(verb, "SCAN") || is(verb, "COUNT") => expected(&[&["LIST"], rest].concat()),
        [verb] if is(verb, "PUT") || is(verb, "ADD") => NextWord::Key(" "),
        [verb] if ["GET", "STAT", "DELETE", "EXPIRY", "HISTORY", "WATCH"].iter().any(|name| is(verb, name)) => {
            NextWord::Key("")
        }
        [list] if is(list, "LIST") => NextWord::PrefixOrWord(LIST_WORDS),
        [list, .., after] if is(list, "LIST") && is(after, "AFTER") => NextWord::Key(""),
        [list, .., limit] if is(list, "LIST") && is(limit, "LIMIT") => NextWord::Nothing,
        [list, ..] if is(list, "LIST") => NextWord::Word(LIST_WORDS),
        _ => NextWord::Nothing,
    }
}

/// The `words` that begin with `word`. They are in lower case if `word` is.
fn matching(word: &str, words: &[&str]) -> Vec<Pair> {
    let upper = word.to_ascii_uppercase();
    let lowercase = !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase());
    let cased = |word: &&str| if lowercase { word.to_ascii_lowercase() } else { (*word).to_string() };
    let matching = words.iter().filter(|candidate| candidate.starts_with(&upper)).map(cased);
    matching.map(|word| Pair { replacement: format!("{word} "), display: word }).collect()
}

/// The bytes of a partly typed key. `None` if the key has a closing quote already, or ends within an escape.
fn key_so_far(word: &str) -> Option<Bytes> {
    if !word.starts_with('"') {
        return Some(Bytes::copy_from_slice(word.as_bytes()));
    }
    let closed = format!("{word}\"");
    raftkv_wire::take_word(&mut closed.as_bytes()).ok().flatten().map(|word| word.bytes)
}

// ---- keys --------------------------------------------------------------------------------------------------

/// Keys that begin with the typed text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Matches {
    keys: Vec<Bytes>,
    more: bool,
    /// The common prefix of all these keys, including those that did not fit into `keys`.
    common: Bytes,
}

fn common<'a>(one: &'a [u8], other: &[u8]) -> &'a [u8] {
    let length = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    &one[..length]
}

fn find(client: &mut Client, prefix: Bytes) -> Result<Matches, Error> {
    let page = client.list(prefix.clone(), None, KEYS_MAX)?;
    let (Some(first), Some(last)) = (page.keys.first(), page.keys.last()) else { return Ok(Matches::default()) };
    let mut shared = Bytes::copy_from_slice(common(first, last));
    for _ in 0..NARROWINGS_MAX {
        // Keys are sorted, so a key with another prefix comes after all keys that begin with `shared`.
        let behind = [&shared[..], &[0xff; 16]].concat();
        let other = match page.more && behind.len() <= KEY_BYTES_MAX {
            true => client.list(prefix.clone(), Some(behind.into()), 1)?.keys.pop(),
            false => None,
        };
        let narrower = other.map_or(shared.len(), |other| common(&shared, &other).len());
        if narrower == shared.len() {
            return Ok(Matches { keys: page.keys, more: page.more, common: shared });
        }
        shared.truncate(narrower);
    }
    Ok(Matches { keys: page.keys, more: page.more, common: prefix })
}

struct PrefixMatches {
    prefix: Bytes,
    found: Matches,
    at: Instant,
}

/// The thread that asks the cluster for keys.
struct Keys {
    questions: Sender<Bytes>,
    answers: Receiver<PrefixMatches>,
}

impl Keys {
    fn from_client(of_prompt: &Client) -> Keys {
        let (questions, asked) = mpsc::channel::<Bytes>();
        let (answer, answers) = mpsc::channel();
        let settings = ClientSettings { timeout: FRESH, read_by: ReadBy::Any, ..ClientSettings::default() };
        let mut client = of_prompt.sibling(settings);
        std::thread::spawn(move || {
            while let Ok(first) = asked.recv() {
                // Only the last Tab still matters.
                let prefix = asked.try_iter().last().unwrap_or(first);
                // Tab reports no errors. If the cluster can't answer, the command itself will report it.
                let found = find(&mut client, prefix.clone()).unwrap_or_default();
                if answer.send(PrefixMatches { prefix, found, at: Instant::now() }).is_err() {
                    return;
                }
            }
        });
        Keys { questions, answers }
    }

    /// `None`: there was no answer in time.
    fn beginning_with(&self, prefix: &Bytes, wait: Duration) -> Option<Matches> {
        let is_wanted = |answer: &PrefixMatches| answer.prefix == *prefix && answer.at.elapsed() < FRESH;
        if let Some(answer) = self.answers.try_iter().filter(is_wanted).last() {
            return Some(answer.found);
        }
        self.questions.send(prefix.clone()).ok()?;
        let until = Instant::now() + wait;
        loop {
            let answer = self.answers.recv_timeout(until.saturating_duration_since(Instant::now())).ok()?;
            if is_wanted(&answer) {
                return Some(answer.found);
            }
        }
    }
}

/// The candidates for the keys of `found`, as the user can type them. If one key needs quotes, all keys get quotes, so
/// that they keep a common prefix.
fn offer(word: &str, found: &Matches, behind: &str) -> Vec<Pair> {
    let is_list_word = |key: &Bytes| LIST_WORDS.iter().any(|word| key.eq_ignore_ascii_case(word.as_bytes()));
    let needs_quotes = |key: &Bytes| is_list_word(key) || raftkv_wire::key_text(key, Quotes::IfNeeded).starts_with('"');
    let quotes = match word.starts_with('"') || found.keys.iter().any(needs_quotes) {
        true => Quotes::Always,
        false => Quotes::IfNeeded,
    };
    if let ([key], false) = (&found.keys[..], found.more) {
        let key = raftkv_wire::key_text(key, quotes);
        return vec![Pair { replacement: format!("{key}{behind}"), display: key }];
    }
    // The common prefix may end in the middle of a character.
    let whole = match str::from_utf8(&found.common) {
        Err(error) if error.error_len().is_none() => &found.common[..error.valid_up_to()],
        _ => &found.common[..],
    };
    let mut replacement = match quotes {
        Quotes::Always => raftkv_wire::key_text(whole, quotes),
        Quotes::IfNeeded => String::from_utf8_lossy(whole).into_owned(),
    };
    // Removes the closing quote, so that the user can type the rest of the key.
    replacement.truncate(replacement.len() - usize::from(quotes == Quotes::Always));
    let displays = found.keys.iter().map(|key| raftkv_wire::key_text(key, quotes));
    let more = found.more.then(|| "... and more".to_string());
    displays.chain(more).map(|display| Pair { display, replacement: replacement.clone() }).collect()
}

// ---- the prompt's helper -----------------------------------------------------------------------------------

/// Completes the word under the cursor.
pub struct Completion {
    client: Client,
    /// Started by the first Tab that needs keys.
    keys: RefCell<Option<Keys>>,
}

impl Completion {
    pub fn new(client: &Client) -> Completion {
        Completion { client: client.sibling(ClientSettings::default()), keys: RefCell::new(None) }
    }

    fn keys(&self, word: &str, behind: &str) -> Vec<Pair> {
        let Some(prefix) = key_so_far(word).filter(|prefix| prefix.len() <= KEY_BYTES_MAX) else { return Vec::new() };
        let mut keys = self.keys.borrow_mut();
        let keys = keys.get_or_insert_with(|| Keys::from_client(&self.client));
        let found = keys.beginning_with(&prefix, WAIT).unwrap_or_default();
        if found.keys.is_empty() { Vec::new() } else { offer(word, &found, behind) }
    }

    /// The position where the word under the cursor begins, and the candidates for it.
    fn candidates(&self, line: &str, cursor: usize) -> (usize, Vec<Pair>) {
        let (before, start) = split(&line[..cursor]);
        let word = &line[start..cursor];
        let candidates = match expected(&before) {
            NextWord::Word(words) => matching(word, words),
            NextWord::Key(behind) => self.keys(word, behind),
            NextWord::PrefixOrWord(words) => {
                let keys = self.keys(word, "");
                let words = if word.is_empty() { Vec::new() } else { matching(word, words) };
                let both = !keys.is_empty() && !words.is_empty();
                let as_typed = |pair: Pair| if both { Pair { replacement: word.to_string(), ..pair } } else { pair };
                keys.into_iter().chain(words).map(as_typed).collect()
            }
            NextWord::Nothing => Vec::new(),
        };
        (start, candidates)
    }
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        Ok(self.candidates(line, cursor))
    }
}

impl Hinter for Completion {
    type Hint = String;
}
impl Highlighter for Completion {
    fn highlight<'l>(&self, line: &'l str, _: usize) -> Cow<'l, str> {
        masked(line).map_or(Cow::Borrowed(line), Cow::Owned)
    }

    /// Without this, the editor prints a typed character directly.
    fn highlight_char(&self, line: &str, _: usize, _: CmdKind) -> bool {
        masked(line).is_some()
    }
}

impl Validator for Completion {}
impl Helper for Completion {}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> (usize, Vec<String>) {
        let (start, candidates) =
            Completion::new(&Client::new(Vec::new(), ClientSettings::default())).candidates(line, line.len());
        (start, candidates.into_iter().map(|pair| pair.replacement).collect())
    }

    #[test]
    fn commands_complete_in_any_case() {
        assert_eq!(words("pu"), (0, vec!["put ".to_string()]));
        assert_eq!(
            words("P"),
            (0, vec!["PING ".to_string(), "PREFIX ".to_string(), "PREVIOUS ".to_string(), "PUT ".to_string()])
        );
        assert_eq!(words("Li"), (0, vec!["LIST ".to_string()]));
        assert_eq!(words("").1.len(), VERBS.len());
        assert_eq!(words("any l"), (4, vec!["list ".to_string()]));
        assert_eq!(words("list a li"), (7, vec!["limit ".to_string()]));
        assert_eq!(words("list \"a b\" "), (11, vec!["AFTER ".to_string(), "LIMIT ".to_string()]));
        assert_eq!(words("@1:2 if ab"), (8, vec!["absent ".to_string()]));
        assert_eq!(words("at 12 sc"), (6, vec!["scan ".to_string()]));
        assert_eq!(words("x"), (0, vec![]));
        assert_eq!(words("put a b"), (6, vec![]), "values are not completed");
    }

    #[test]
    fn keys_stand_where_a_command_takes_them() {
        for (line, expects) in [
            ("GET ", NextWord::Key("")),
            ("  any get ", NextWord::Key("")),
            ("delete \"a b", NextWord::Key("")),
            ("PUT a", NextWord::Key(" ")),
            ("PUT \"a b\" ", NextWord::Nothing),
            ("LIST ", NextWord::PrefixOrWord(LIST_WORDS)),
            ("LIST a AFTER ", NextWord::Key("")),
            ("LIST LIMIT ", NextWord::Nothing),
            ("STATUS ", NextWord::Nothing),
        ] {
            assert_eq!(expected(&split(line).0), expects, "{line}");
        }
    }

    #[test]
    fn the_typed_part_of_a_key_is_read_also_in_an_open_quote() {
        for (word, key) in [
            ("a", Some("a")),
            ("\"", Some("")),
            ("\"a b", Some("a b")),
            ("\"a\\\"", Some("a\"")),
            ("\"a\\x41", Some("aA")),
            ("\"a\\x4", None),
            ("\"a\\", None),
            ("\"a\"", None),
        ] {
            assert_eq!(key_so_far(word).as_deref(), key.map(str::as_bytes), "{word}");
        }
    }

    #[test]
    fn keys_are_offered_as_they_can_be_typed() {
        let offered = |word: &str, keys: &[&'static str], more: bool| {
            let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::from(*key)).collect();
            let common = Bytes::copy_from_slice(common(&keys[0], keys.last().unwrap()));
            let pairs = offer(word, &Matches { keys, more, common }, " ");
            (pairs[0].replacement.clone(), pairs.into_iter().map(|pair| pair.display).collect::<Vec<_>>())
        };
        let offer = |replacement: &str, displays: &[&str]| {
            (replacement.to_string(), displays.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(offered("a", &["ab"], false), offer("ab ", &["ab"]));
        assert_eq!(offered("a", &["a b"], false), offer("\"a b\" ", &["\"a b\""]));
        assert_eq!(offered("\"a", &["ab"], false), offer("\"ab\" ", &["\"ab\""]));
        assert_eq!(offered("a", &["abc", "abd"], false), offer("ab", &["abc", "abd"]));
        assert_eq!(offered("a", &["ab c", "abd"], false), offer("\"ab", &["\"ab c\"", "\"abd\""]));
        assert_eq!(offered("c", &["caf\u{e8}", "caf\u{e9}"], false).0, "caf", "no half of a character");
        assert_eq!(offered("l", &["limit"], false).0, "\"limit\" ", "no word of LIST");
        assert_eq!(offered("a", &["ab"], true), offer("ab", &["ab", "... and more"]));
    }

    #[test]
    fn a_silent_cluster_does_not_block_the_completion() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let keys =
            Keys::from_client(&Client::new(vec![silent.local_addr().unwrap().to_string()], ClientSettings::default()));
        assert_eq!(keys.beginning_with(&Bytes::from("a"), Duration::from_millis(1)), None);
    }
}
