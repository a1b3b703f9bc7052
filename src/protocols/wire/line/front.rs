//! The words in front of a command, which change how the command runs. Pure.
//!
//! They may come in any order. The command takes those that apply to it. A word that is left over is an error, because a
//! write must never run without the condition that its user has typed.

use std::mem::{replace, take};

use raftkv_api as api;
use raftkv_api::{Comparison, Error, Expected, Lifetime, ReadBy, WriteId};
use raftkv_base::Revision;

use super::encoding::without_mark;
use super::leases::{begins_with_id, take_lease_id, take_time};
use super::ordered_values::NumericOperand;
use super::words::{parsed, shown, take_verb};
use raftkv_api::quoting::{bad_arguments, take_word};

const NUMBER_AS_BYTES: &str = "IF VALUE compares bytes, so 100 is less than 50; to compare whole numbers, write IF NUMBER < 50; \
    to compare bytes, write IF BYTES < 50";
const TEXT_AS_BYTES: &str = "IF VALUE compares bytes, so 10 is less than 9.5; to compare bytes, write IF BYTES in place of IF VALUE; \
    only whole numbers of 64 bits, in plain digits, can be compared as numbers";

#[derive(Debug, Default)]
pub struct Modifiers {
    pub is_any: bool,
    pub is_reverse: bool,
    pub is_traced: bool,
    pub at: Option<Revision>,
    /// One for each `IF`.
    pub expected: Vec<Expected>,
    pub extent: Option<KeySelector>,
    pub lifetime: Option<Lifetime>,
    pub with_previous: bool,
    id: Option<WriteId>,
    confirmed: Option<u64>,
}

/// How a `DELETE` or a `WATCH` names its keys.
#[derive(Clone, Copy, Debug)]
pub enum KeySelector {
    Key,
    Prefix,
    Range,
}

impl Modifiers {
    /// Takes the words before the verb off `rest`.
    pub fn take(rest: &mut &[u8]) -> Result<Modifiers, Error> {
        let (mut front, mut after) = (Modifiers::default(), *rest);
        while let Some(word) = take_verb(&mut after) {
            let is = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
            let extent = match word {
                _ if is("PREFIX") => Some(KeySelector::Prefix),
                _ if is("RANGE") => Some(KeySelector::Range),
                _ if is("KEY") => Some(KeySelector::Key),
                _ => None,
            };
            let is_repeated = match word {
                [b'@', id @ ..] => front.id.replace(parse_id(id)?).is_some(),
                _ if is("ANY") => replace(&mut front.is_any, true),
                _ if is("TRACE") => replace(&mut front.is_traced, true),
                _ if is("REVERSE") => replace(&mut front.is_reverse, true),
                _ if is("AT") => front.at.replace(Revision(take_number("AT", &mut after)?)).is_some(),
                _ if is("CONFIRM") => front.confirmed.replace(take_number("CONFIRM", &mut after)?).is_some(),
                _ if extent.is_some() => {
                    if front.extent.is_some() {
                        return Err(bad_arguments("use only one of KEY, PREFIX and RANGE"));
                    }
                    front.extent = extent;
                    false
                }
                _ if is("PREVIOUS") => replace(&mut front.with_previous, true),
                _ if (is("TTL") || is("LEASE")) && front.lifetime.is_some() => {
                    return Err(bad_arguments("a key has either one TTL or one LEASE"));
                }
                _ if is("TTL") => front.lifetime.replace(Lifetime::Ttl(take_time("TTL", &mut after)?)).is_some(),
                _ if is("LEASE") && begins_with_id(after) => {
                    front.lifetime.replace(Lifetime::Lease(take_lease_id(&mut after)?)).is_some()
                }
                _ if is("IF") => {
                    front.expected.push(take_expected(&mut after)?);
                    api::check_size(front.expected.len(), 0)?;
                    false
                }
                _ => break,
            };
            if is_repeated {
                return Err(bad_arguments(format!("{} repeats an earlier word; only IF may stand twice", shown(word))));
            }
            *rest = after;
        }
        Ok(front)
    }

    /// Whether [`Modifiers::take`] takes `word`, with or without an error.
    pub fn has_word(mut word: &[u8]) -> bool {
        // "key" is too common as the name of a key.
        !word.eq_ignore_ascii_case(b"KEY") && (Modifiers::take(&mut word).is_err() || word.is_empty())
    }

    pub fn take_read_by(&mut self) -> ReadBy {
        if take(&mut self.is_any) { ReadBy::Any } else { ReadBy::Leader }
    }

    pub fn take_id(&mut self) -> Option<WriteId> {
        self.id.take().map(|id| WriteId { confirmed: self.confirmed.take().unwrap_or(0), ..id })
    }

    /// Refuses a word that the command has not taken.
    pub fn check_all_used(&self) -> Result<(), Error> {
        let left = [
            (self.is_any, "ANY stands before a read of keys: ANY GET key, or ANY LIST"),
            (self.at.is_some(), "AT stands before a read of keys: AT 12 GET key, AT 12 LIST or AT 12 SCAN"),
            (self.is_reverse, "REVERSE stands before LIST or SCAN"),
            (
                !self.expected.is_empty(),
                "IF stands before a PUT, DELETE or ADD of one key, or on its own line after TXN",
            ),
            (
                self.extent.is_some(),
                "PREFIX and RANGE stand before DELETE or WATCH, and KEY before WATCH; SCAN reads a range",
            ),
            (self.lifetime.is_some(), "TTL and LEASE id stand before PUT: TTL 30s PUT key value"),
            (self.with_previous, "PREVIOUS stands before WATCH"),
            (
                self.id.is_some(),
                "@id:number stands before PUT, DELETE, ADD, LEASE or TXN; a read is always safe to repeat",
            ),
            (self.confirmed.is_some(), "CONFIRM goes with a write of a session: @id:7 CONFIRM 6 PUT key value"),
        ];
        left.iter().find(|(is_left, _)| *is_left).map_or(Ok(()), |(_, message)| Err(bad_arguments(*message)))
    }
}

/// The line from its verb on. `None`: a word before the verb is faulty.
pub fn without_modifiers(line: &[u8]) -> Option<&[u8]> {
    let mut rest = without_mark(line);
    Modifiers::take(&mut rest).ok().map(|_| rest)
}

fn parse_id(id: &[u8]) -> Result<WriteId, Error> {
    parsed(id).ok_or_else(|| {
        bad_arguments(format!("@ needs the id from SESSION, a colon and the write's number, not {}", shown(id)))
    })
}

fn take_number(keyword: &str, rest: &mut &[u8]) -> Result<u64, Error> {
    let word = take_verb(rest).unwrap_or_default();
    parsed(word).ok_or_else(|| bad_arguments(format!("{keyword} needs a whole number, 0 or more, not {}", shown(word))))
}

fn take_signed_number(rest: &mut &[u8]) -> Result<i64, Error> {
    let word = take_verb(rest).unwrap_or_default();
    parsed(word).ok_or_else(|| bad_arguments(format!("IF NUMBER needs a whole number of 64 bits, not {}", shown(word))))
}

fn take_value(keyword: &str, rest: &mut &[u8]) -> Result<Expected, Error> {
    let how = take_comparison(rest)
        .map_err(|Error { message, .. }| bad_arguments(format!("{message}, or a value in double quotes")))?;
    let missing = || bad_arguments(format!("{keyword} needs the expected value: {keyword} \"old\""));
    Ok(Expected::Value(how, take_word(rest)?.ok_or_else(missing)?.bytes))
}

/// Takes the words after `IF`, up to the command or the key.
pub fn take_expected(rest: &mut &[u8]) -> Result<Expected, Error> {
    let subject = take_verb(rest).unwrap_or_default();
    Ok(match subject.to_ascii_uppercase().as_slice() {
        b"EXISTS" => Expected::Exists,
        b"ABSENT" => Expected::Absent,
        b"VERSION" => Expected::Version(take_comparison(rest)?, take_number("IF VERSION", rest)?),
        b"REVISION" => Expected::Revision(take_comparison(rest)?, Revision(take_number("IF REVISION", rest)?)),
        b"CREATED" => Expected::Created(take_comparison(rest)?, Revision(take_number("IF CREATED", rest)?)),
        b"NUMBER" => Expected::Number(take_comparison(rest)?, take_signed_number(rest)?),
        b"BYTES" => take_value("IF BYTES", rest)?,
        b"VALUE" => {
            let expected = take_value("IF VALUE", rest)?;
            match NumericOperand::find(&expected) {
                Some(NumericOperand::Whole) => return Err(bad_arguments(NUMBER_AS_BYTES)),
                Some(NumericOperand::Other) => return Err(bad_arguments(TEXT_AS_BYTES)),
                None => expected,
            }
        }
        _ => {
            let wrong = shown(subject);
            return Err(bad_arguments(format!(
                "IF takes ABSENT, EXISTS, VALUE, NUMBER, BYTES, REVISION, VERSION or CREATED, not {wrong}"
            )));
        }
    })
}

/// Without a sign, the comparison is for equality.
fn take_comparison(rest: &mut &[u8]) -> Result<Comparison, Error> {
    let mut after = *rest;
    let Some(sign) = take_verb(&mut after).filter(|word| b"=!<>".contains(&word[0])) else {
        return Ok(Comparison::Equal);
    };
    *rest = after;
    let known = Comparison::ALL.into_iter().find(|how| how.sign().as_bytes() == sign);
    known.ok_or_else(|| {
        let wrong = shown(sign);
        bad_arguments(format!("{wrong} is no comparison; write =, !=, < or > and a space"))
    })
}
