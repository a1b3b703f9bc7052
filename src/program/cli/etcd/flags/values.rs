//! The values of flags, in Go's syntax.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_args::addresses::has_password;
use raftkv_base::url::Url;

use super::table::{Flag, GATES};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// The flag alone means true.
    Switch,
    Unsigned,
    Signed,
    Time,
    /// Spaces around the items, and empty items, don't count.
    List,
    /// The names that may connect. Each item counts as it is written, because a tidied list would admit more than in etcd.
    Names,
    /// Like [`Kind::Names`], but an empty value is one empty item, which admits nobody.
    Hosts,
    Urls,
    /// One of these words, or nothing.
    Choice(&'static [&'static str]),
    Gates,
    /// The flag stands alone, or has any value after `=`.
    Any,
}

impl Kind {
    pub fn check(self, text: &str) -> Result<(), String> {
        match self {
            Kind::Text | Kind::List | Kind::Names | Kind::Hosts | Kind::Any => Ok(()),
            Kind::Switch => switch(text).map(drop),
            Kind::Unsigned if text.starts_with('-') => Err("use a whole number from 0 on".to_string()),
            Kind::Unsigned | Kind::Signed => number(text).map(drop),
            Kind::Time => duration(text).map(drop),
            Kind::Urls => urls(text).map(drop),
            Kind::Choice(choices) if text.is_empty() || choices.contains(&text) => Ok(()),
            Kind::Choice(choices) => Err(format!("use {}", choices.join(" or "))),
            Kind::Gates => gates(text).map(drop),
        }
    }

    /// Whether `other` is a spelling of the valid `value`.
    pub fn are_equal(self, value: &str, other: &str) -> bool {
        match self {
            Kind::Switch => switch(value) == switch(other),
            Kind::Unsigned | Kind::Signed => number(value) == number(other),
            Kind::Time => duration(value) == duration(other),
            _ => value == other,
        }
    }
}

pub fn switch(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err("use true or false".to_string()),
    }
}

/// A prefix names the base, and a leading 0 means octal. Unsigned numbers beyond 63 bits saturate.
pub fn number(text: &str) -> Result<i64, String> {
    let unsigned = text.trim_prefix(['-', '+']).replace('_', "").to_ascii_lowercase();
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x', ..] => (16, &unsigned[2..]),
        [b'0', b'o', ..] => (8, &unsigned[2..]),
        [b'0', b'b', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, &unsigned[..]),
        _ => (10, &unsigned[..]),
    };
    let magnitude = u64::from_str_radix(digits, radix).map_err(|_| "use a whole number without a unit")?;
    let magnitude = i64::try_from(magnitude).unwrap_or(i64::MAX);
    Ok(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// Reads a duration such as `1h30m` or `0.5s`. A negative duration counts as zero.
pub fn duration(text: &str) -> Result<Duration, String> {
    let nanoseconds = nanoseconds(text.trim_prefix(['-', '+']));
    let nanoseconds = nanoseconds.ok_or("use a duration with a unit, such as 500ms, 5s or 1h30m")?;
    Ok(if text.starts_with('-') { Duration::ZERO } else { Duration::from_nanos(nanoseconds) })
}

fn nanoseconds(mut text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut total = 0.0;
    loop {
        let (count, rest) = text.split_at(text.find(|character| !is_numeric(character))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let unit_ns = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return None,
        };
        total += count.parse::<f64>().ok()? * unit_ns;
        if rest.is_empty() {
            return (total <= i64::MAX as f64).then_some(total.round() as u64);
        }
        text = rest;
    }
}

pub fn list(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

pub fn urls(text: &str) -> Result<Vec<Url>, String> {
    let sorted: BTreeSet<Url> = list(text).into_iter().map(url).collect::<Result<_, _>>()?;
    Ok(Vec::from_iter(sorted))
}

/// Replaces the reason for the refusal of `text` if it could quote a part of a password.
pub fn safe_reason(text: &str, why: String) -> String {
    if !has_password(text) {
        return why;
    }
    "the value is not valid; leave out its user and its password, which have no effect".to_string()
}

/// etcd accepts a user, a query and a fragment. They change neither the address on which it listens nor the one that it dials.
pub fn url(text: &str) -> Result<Url, String> {
    text.parse().or_else(|why| {
        let Some((scheme, rest)) = text.split_once("://") else { return Err(why) };
        let authority = rest.split(['?', '#']).next().unwrap_or_default();
        let address = authority.rsplit_once('@').filter(|(user, _)| !user.contains('/'));
        format!("{scheme}://{}", address.map_or(authority, |(_, address)| address)).parse()
    })
}

pub fn gates(text: &str) -> Result<Vec<(&'static Flag, &str)>, String> {
    let mut gates = Vec::new();
    for item in list(text) {
        let (name, value) = item.split_once('=').ok_or_else(|| format!("write {item}=true or {item}=false"))?;
        let gate = GATES.iter().find(|gate| gate.name == name.trim());
        switch(value.trim())?;
        gates.push((gate.ok_or_else(|| format!("unrecognized feature gate: {name}"))?, value.trim()));
    }
    Ok(gates)
}
