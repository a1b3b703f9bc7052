//! `string.find`, `string.match`, and the searches of `string.gmatch` and `string.gsub`.
//!
//! Nothing here calls a script's function. `prelude/strings.lua` does that, so errors pass through no Rust frame.

use std::ops::Range;

use mlua::{Error, Lua, MultiValue, Result, Value};

use crate::arguments::CallArguments;
use crate::budget::ScriptBudget;
use crate::pattern::{Capture, Caret, PatternMatcher, before_zero};

/// The subject, the pattern, and two arguments that depend on the function.
type Values = (Value, Value, Value, Value);

/// `string.find(subject, pattern, start, plain)`.
pub fn find(
    call: CallArguments<'_>,
    budget: &ScriptBudget,
    (subject, pattern, start, plain): Values,
) -> Result<MultiValue> {
    let subject = call.string(1, subject)?.as_bytes();
    let pattern = call.string(2, pattern)?.as_bytes();
    let from = start_index(call.optional_integer(3, start)?, subject.len());
    if is_true(&plain) || !before_zero(&pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let offset = memchr::memmem::find(&subject[from..], &pattern);
        budget.spend_bytes(offset.unwrap_or(subject.len() - from) + pattern.len())?;
        return Ok(offset.map_or_else(no_match, |offset| bounds(&(from + offset..from + offset + pattern.len()))));
    }
    let mut matcher = PatternMatcher::new(&subject, &pattern, Caret::Anchor, budget);
    let Some(whole) = matcher.search(from)? else { return Ok(no_match()) };
    let mut results = bounds(&whole);
    if !matcher.captures.is_empty() {
        push_captures(call.lua, &matcher, &whole, &mut results)?;
    }
    Ok(results)
}

/// `string.match(subject, pattern, start)`.
pub fn first_match(
    call: CallArguments<'_>,
    budget: &ScriptBudget,
    (subject, pattern, start, _): Values,
) -> Result<MultiValue> {
    let subject = call.string(1, subject)?.as_bytes();
    let pattern = call.string(2, pattern)?.as_bytes();
    let from = start_index(call.optional_integer(3, start)?, subject.len());
    let mut matcher = PatternMatcher::new(&subject, &pattern, Caret::Anchor, budget);
    let Some(whole) = matcher.search(from)? else { return Ok(no_match()) };
    let mut results = MultiValue::new();
    push_captures(call.lua, &matcher, &whole, &mut results)?;
    Ok(results)
}

/// For the prelude: the bounds of the next match, and then its captures or its text. `start` may pass the end.
pub fn next_match(
    call: CallArguments<'_>,
    budget: &ScriptBudget,
    (subject, pattern, start, anchors): Values,
) -> Result<MultiValue> {
    let subject = call.string(1, subject)?.as_bytes();
    let pattern = call.string(2, pattern)?.as_bytes();
    let caret = if is_true(&anchors) { Caret::Anchor } else { Caret::Literal };
    let mut matcher = PatternMatcher::new(&subject, &pattern, caret, budget);
    let Some(whole) = matcher.search(call.number(3, start)? as usize - 1)? else { return Ok(no_match()) };
    let mut results = bounds(&whole);
    push_captures(call.lua, &matcher, &whole, &mut results)?;
    Ok(results)
}

/// `string.gsub(subject, pattern, template, count_max)`, where the replacement is a string.
pub fn substitute(
    call: CallArguments<'_>,
    budget: &ScriptBudget,
    (subject, pattern, template, most): Values,
) -> Result<MultiValue> {
    let subject = call.string(1, subject)?.as_bytes();
    let pattern = call.string(2, pattern)?.as_bytes();
    let template = call.string(3, template)?.as_bytes();
    let count_max = call.optional_integer(4, most)?.unwrap_or(i64::MAX);
    let mut matcher = PatternMatcher::new(&subject, &pattern, Caret::Anchor, budget);
    let mut output = Output { lua: call.lua, budget, bytes: Vec::new() };
    let mut count = 0;
    let mut copied = 0;
    let mut from = 0;
    while count < count_max
        && let Some(whole) = matcher.search(from)?
    {
        count += 1;
        output.push(&subject[copied..whole.start])?;
        expand(&template, &matcher, &whole, &mut output)?;
        copied = whole.end;
        from = whole.end.max(whole.start + 1);
        if matcher.is_anchored {
            break;
        }
    }
    output.push(&subject[copied..])?;
    Ok(vec![Value::String(call.lua.create_string(output.bytes)?), Value::Integer(count)].into())
}

/// A buffer that counts against the script's limits.
pub struct Output<'a> {
    pub lua: &'a Lua,
    pub budget: &'a ScriptBudget,
    pub bytes: Vec<u8>,
}

impl Output<'_> {
    pub fn push(&mut self, bytes: &[u8]) -> Result<()> {
        self.budget.spend_bytes(bytes.len())?;
        self.budget.check_buffer(self.lua, self.bytes.len() + bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

fn expand(
    mut template: &[u8],
    matcher: &PatternMatcher<'_>,
    whole: &Range<usize>,
    output: &mut Output<'_>,
) -> Result<()> {
    while let Some(escape) = memchr::memchr(b'%', template) {
        output.push(&template[..escape])?;
        // Lua reads the string's terminator after a final `%`.
        match template.get(escape + 1).copied().unwrap_or(0) {
            b'0' => output.push(&matcher.subject[whole.clone()])?,
            digit @ b'1'..=b'9' => match captured(matcher, whole, usize::from(digit - b'1'))? {
                Captured::Text(text) => output.push(text)?,
                Captured::Position(position) => output.push(position.to_string().as_bytes())?,
            },
            other => output.push(&[other])?,
        }
        template = template.get(escape + 2..).unwrap_or_default();
    }
    output.push(template)
}

enum Captured<'a> {
    Text(&'a [u8]),
    Position(i64),
}

/// A pattern without captures has the whole match as its first capture.
fn captured<'a>(matcher: &PatternMatcher<'a>, whole: &Range<usize>, index: usize) -> Result<Captured<'a>> {
    match matcher.captures.get(index) {
        Some(&Capture::Text { start, end }) => Ok(Captured::Text(&matcher.subject[start..end])),
        Some(&Capture::Position(at)) => Ok(Captured::Position(at as i64 + 1)),
        Some(Capture::Open { .. }) => Err(Error::runtime("unfinished capture")),
        None if index == 0 => Ok(Captured::Text(&matcher.subject[whole.clone()])),
        None => Err(Error::runtime("invalid capture index")),
    }
}

fn push_captures(
    lua: &Lua,
    matcher: &PatternMatcher<'_>,
    whole: &Range<usize>,
    results: &mut MultiValue,
) -> Result<()> {
    for index in 0..matcher.captures.len().max(1) {
        results.push_back(match captured(matcher, whole, index)? {
            Captured::Text(text) => Value::String(lua.create_string(text)?),
            Captured::Position(position) => Value::Integer(position),
        });
    }
    Ok(())
}

/// Lua counts from 1, and from the end if the position is negative.
fn start_index(position: Option<i64>, length: usize) -> usize {
    let position = position.unwrap_or(1);
    let index = if position < 0 { position + length as i64 } else { position - 1 };
    index.clamp(0, length as i64) as usize
}

fn bounds(whole: &Range<usize>) -> MultiValue {
    vec![Value::Integer(whole.start as i64 + 1), Value::Integer(whole.end as i64)].into()
}

fn no_match() -> MultiValue {
    vec![Value::Nil].into()
}

fn is_true(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}
