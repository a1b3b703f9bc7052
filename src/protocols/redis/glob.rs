//! The patterns of `KEYS` and `SCAN`: `*`, `?`, `[a-c]`, `[^a]`, and `\` before a special character.
//!
//! The text before the first wildcard selects a range of keys. An automaton with one bit for each state matches the rest. So no
//! pattern takes more than one step for each byte of a key.

use bytes::Bytes;
use raftkv_api::{KeyRange, ScanPage};

use crate::resp::value::RespValue;

/// A set of states. Bit `n` means that the first `n` characters of the pattern have matched.
type States = u128;
const WILD_BYTES_MAX: usize = States::BITS as usize - 1;

#[derive(Clone, Debug)]
pub struct Glob {
    prefix: Vec<u8>,
    /// The pattern from its first wildcard on.
    wild: Vec<u8>,
}

impl Glob {
    pub fn new(mut pattern: &[u8]) -> Result<Glob, RespValue> {
        let mut prefix = Vec::new();
        while let [b'\\', byte, rest @ ..] | [byte, rest @ ..] = pattern
            && !b"*?[".contains(&pattern[0])
        {
            prefix.push(*byte);
            pattern = rest;
        }
        match pattern.len() {
            ..=WILD_BYTES_MAX => Ok(Glob { prefix, wild: pattern.to_vec() }),
            bytes => Err(RespValue::error(format_args!(
                "the pattern has {bytes} bytes from its first wildcard on, the limit is {WILD_BYTES_MAX}"
            ))),
        }
    }

    pub fn range(&self) -> KeyRange {
        if self.wild.is_empty() { KeyRange::key(&self.prefix) } else { KeyRange::prefix(&self.prefix) }
    }

    pub fn held_bytes(&self) -> usize {
        self.prefix.len() + self.wild.len()
    }

    pub fn matcher(&self) -> GlobMatcher {
        GlobMatcher { prefix: self.prefix.clone(), automaton: Automaton::new(&self.wild) }
    }

    pub fn keys_in<'a>(&'a self, page: &'a ScanPage) -> impl Iterator<Item = &'a Bytes> {
        let matcher = self.matcher();
        page.pairs.iter().map(|(key, _)| key).filter(move |key| matcher.matches(key))
    }
}

/// A pattern that is ready for many texts. It takes 4 KiB.
#[derive(Debug)]
pub struct GlobMatcher {
    prefix: Vec<u8>,
    automaton: Automaton,
}

impl GlobMatcher {
    pub fn matches(&self, text: &[u8]) -> bool {
        text.strip_prefix(&self.prefix[..]).is_some_and(|rest| self.automaton.accepts(rest))
    }
}

#[derive(Debug)]
struct Automaton {
    /// For each byte, the states that list it. It leads from them to the next state.
    listed: [States; 256],
    /// The states in which only the other bytes lead on.
    negated: States,
    /// The states before which a `*` stands.
    lasting: States,
    last: States,
}

impl Automaton {
    fn new(mut pattern: &[u8]) -> Automaton {
        let mut automaton = Automaton { listed: [0; 256], negated: 0, lasting: 0, last: 1 };
        while let Some(first) = pattern.split_off_first() {
            match first {
                b'*' => automaton.lasting |= automaton.last,
                b'?' => automaton.negated |= automaton.last,
                b'[' => pattern = automaton.add_class(pattern),
                b'\\' => automaton.list([*pattern.split_off_first().unwrap_or(first); 2]),
                byte => automaton.list([*byte; 2]),
            }
            automaton.last <<= u32::from(*first != b'*');
        }
        automaton
    }

    fn list(&mut self, [one, other]: [u8; 2]) {
        (one.min(other)..=one.max(other)).for_each(|byte| self.listed[usize::from(byte)] |= self.last);
    }

    /// Returns the pattern after the class. As in Redis, the end of the pattern closes a class too.
    fn add_class<'p>(&mut self, mut pattern: &'p [u8]) -> &'p [u8] {
        if let [b'^', rest @ ..] = pattern {
            (self.negated, pattern) = (self.negated | self.last, rest);
        }
        loop {
            let (ends, rest) = match pattern {
                [b']', rest @ ..] | rest @ [] => return rest,
                [b'\\', byte, rest @ ..] => ([*byte; 2], rest),
                [first, b'-', last, rest @ ..] => ([*first, *last], rest),
                [byte, rest @ ..] => ([*byte; 2], rest),
            };
            self.list(ends);
            pattern = rest;
        }
    }

    fn accepts(&self, text: &[u8]) -> bool {
        let step = |states: States, byte: &u8| {
            (states & (self.listed[usize::from(*byte)] ^ self.negated)) << 1 | states & self.lasting
        };
        text.iter().fold(1, step) & self.last != 0
    }
}
