//! Matches Lua 5.1's patterns by backtracking. Unlike Lua's own matcher, it counts its steps and bounds its depth.
//!
//! Like Lua, the matcher reports a malformed part of a pattern only when it reaches that part.

use std::ops::Range;

use mlua::{Error, Result};

use crate::PATTERN_DEPTH_MAX;
use crate::budget::ScriptBudget;

const CAPTURES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub enum Capture {
    Open {
        start: usize,
    },
    Text {
        start: usize,
        end: usize,
    },
    /// The capture `()`.
    Position(usize),
}

/// Whether a leading `^` is an anchor. In `gmatch`, it is a plain character.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Caret {
    Anchor,
    Literal,
}

/// In all methods, `at` is an index into the subject, and `item` is an index into the pattern.
pub struct PatternMatcher<'a> {
    pub subject: &'a [u8],
    pub captures: Vec<Capture>,
    pub is_anchored: bool,
    pattern: &'a [u8],
    budget: &'a ScriptBudget,
    depth: usize,
}

/// The end of a match.
type MatchEnd = Result<Option<usize>>;

/// In Lua 5.1, a zero byte ends a pattern.
pub fn before_zero(pattern: &[u8]) -> &[u8] {
    &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())]
}

impl<'a> PatternMatcher<'a> {
    pub fn new(subject: &'a [u8], pattern: &'a [u8], caret: Caret, budget: &'a ScriptBudget) -> PatternMatcher<'a> {
        let is_anchored = caret == Caret::Anchor && pattern.starts_with(b"^");
        let pattern = &before_zero(pattern)[usize::from(is_anchored)..];
        PatternMatcher { subject, captures: Vec::new(), is_anchored, pattern, budget, depth: 0 }
    }

    /// Finds the first match that begins at `from` or later.
    pub fn search(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            self.captures.clear();
            if let Some(end) = self.descend(start, 0)? {
                return Ok(Some(start..end));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    fn descend(&mut self, at: usize, item: usize) -> MatchEnd {
        if self.depth > PATTERN_DEPTH_MAX {
            return Err(Error::runtime("pattern too complex"));
        }
        self.depth += 1;
        let end = self.match_rest(at, item);
        self.depth -= 1;
        end
    }

    fn match_rest(&mut self, mut at: usize, mut item: usize) -> MatchEnd {
        loop {
            self.budget.spend(1)?;
            let (end, next) = match self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', ..] => return self.open_capture(Capture::Position(at), at, item + 2),
                [b'(', ..] => return self.open_capture(Capture::Open { start: at }, at, item + 1),
                [b')', ..] => return self.close_capture(at, item + 1),
                [b'%', b'b', open, close, ..] => (self.balanced(at, open, close)?, item + 4),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let set = self.class_at(item + 2)?;
                    (self.is_frontier(at, set).then_some(at), item + 2 + set.len())
                }
                [b'%', b'f', ..] => return Err(Error::runtime("missing '[' after '%f' in pattern")),
                [b'%', digit @ b'0'..=b'9', ..] => (self.back_reference(at, digit)?, item + 2),
                _ => {
                    let class = self.class_at(item)?;
                    let next = item + class.len();
                    match self.pattern.get(next) {
                        Some(b'*') => return self.longest(at, class, 0, next + 1),
                        Some(b'+') => return self.longest(at, class, 1, next + 1),
                        Some(b'-') => return self.shortest(at, class, next + 1),
                        Some(b'?') => {
                            if self.accepts(at, class)?
                                && let Some(end) = self.descend(at + 1, next + 1)?
                            {
                                return Ok(Some(end));
                            }
                            (Some(at), next + 1)
                        }
                        _ => (self.accepts(at, class)?.then_some(at + 1), next),
                    }
                }
            };
            let Some(end) = end else { return Ok(None) };
            at = end;
            item = next;
        }
    }

    /// The part of the pattern that describes one byte: a character, `.`, an escape, or a set.
    fn class_at(&self, item: usize) -> Result<&'a [u8]> {
        let rest = &self.pattern[item..];
        let length = match rest {
            [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
            [b'%', ..] => 2,
            [b'[', ..] => set_length(rest).ok_or_else(|| Error::runtime("malformed pattern (missing ']')"))?,
            _ => 1,
        };
        self.budget.spend(length / 4)?;
        Ok(&rest[..length])
    }

    fn accepts(&self, at: usize, class: &[u8]) -> Result<bool> {
        self.budget.spend(1 + class.len() / 4)?;
        Ok(self.subject.get(at).is_some_and(|byte| is_in_class(*byte, class)))
    }

    fn longest(&mut self, at: usize, class: &[u8], count_min: usize, next: usize) -> MatchEnd {
        let mut count = 0;
        while self.accepts(at + count, class)? {
            count += 1;
        }
        for count in (count_min..=count).rev() {
            if let Some(end) = self.descend(at + count, next)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], next: usize) -> MatchEnd {
        loop {
            let end = self.descend(at, next)?;
            if end.is_some() || !self.accepts(at, class)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open_capture(&mut self, capture: Capture, at: usize, next: usize) -> MatchEnd {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(capture);
        let end = self.descend(at, next)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close_capture(&mut self, at: usize, next: usize) -> MatchEnd {
        for index in (0..self.captures.len()).rev() {
            if let Capture::Open { start } = self.captures[index] {
                self.captures[index] = Capture::Text { start, end: at };
                let end = self.descend(at, next)?;
                if end.is_none() {
                    self.captures[index] = Capture::Open { start };
                }
                return Ok(end);
            }
        }
        Err(Error::runtime("invalid pattern capture"))
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> MatchEnd {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1;
        for (index, byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.budget.spend(1)?;
            if *byte == close {
                unclosed -= 1;
                if unclosed == 0 {
                    return Ok(Some(index + 1));
                }
            } else if *byte == open {
                unclosed += 1;
            }
        }
        Ok(None)
    }

    /// A zero byte stands before and after the subject.
    fn is_frontier(&self, at: usize, set: &[u8]) -> bool {
        let before = at.checked_sub(1).map_or(0, |index| self.subject[index]);
        !is_in_class(before, set) && is_in_class(self.subject.get(at).copied().unwrap_or(0), set)
    }

    fn back_reference(&self, at: usize, digit: u8) -> MatchEnd {
        match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))) {
            Some(&Capture::Text { start, end }) => {
                self.budget.spend_bytes(end - start)?;
                Ok(self.subject[at..].starts_with(&self.subject[start..end]).then_some(at + end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open { .. }) | None => Err(Error::runtime("invalid capture index")),
        }
    }
}

/// The length of the set that begins `pattern`, with both brackets. The first member may be `]`.
fn set_length(pattern: &[u8]) -> Option<usize> {
    let mut index = if pattern.starts_with(b"[^") { 2 } else { 1 };
    loop {
        index += if *pattern.get(index)? == b'%' { 2 } else { 1 };
        if *pattern.get(index)? == b']' {
            return Some(index + 1);
        }
    }
}

fn is_in_class(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_in_escape(byte, *letter),
        [b'[', b'^', members @ ..] => !is_in_set(byte, members),
        [b'[', members @ ..] => is_in_set(byte, members),
        _ => class == [byte],
    }
}

/// `members` ends with the closing bracket.
fn is_in_set(byte: u8, mut members: &[u8]) -> bool {
    loop {
        let (is_member, length) = match *members {
            [] | [_] => return false,
            [b'%', letter, ..] => (is_in_escape(byte, letter), 2),
            [low, b'-', high, _, ..] => ((low..=high).contains(&byte), 3),
            [member, ..] => (member == byte, 1),
        };
        if is_member {
            return true;
        }
        members = &members[length..];
    }
}

fn is_in_escape(byte: u8, letter: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_member == letter.is_ascii_lowercase()
}
