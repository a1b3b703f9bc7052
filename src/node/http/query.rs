//! The parameters in the address of a request. Pure.

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use raftkv_api::Lifetime;
use raftkv_base::{LeaseId, parse_time};

use super::response::HttpError;

pub struct Query(Vec<(&'static str, Bytes)>);

/// A lone `%` is an error, because `100%` and `100%25` would otherwise name the same key.
pub fn decoded(text: &str) -> Result<Bytes, HttpError> {
    let is_escape =
        |rest: &str| rest.get(..2).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    match text.split('%').skip(1).all(is_escape) {
        true => Ok(percent_decode_str(text).collect()),
        false => Err(HttpError::bad("two hexadecimal digits must follow each % in the address; write % itself as %25")),
    }
}

/// The values of a parameter that may be repeated. Other parameters and malformed values are ignored, as probes expect.
pub fn values_of(query: &str, name: &str) -> impl Iterator<Item = Bytes> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter(move |(given, _)| *given == name).filter_map(|(_, value)| decoded(value).ok())
}

/// The lifetime for the texts of `ttl` and `lease`.
pub fn lifetime(ttl: Option<Bytes>, lease: Option<Bytes>) -> Result<Option<Lifetime>, HttpError> {
    let (parsed, advice) =
        match (ttl.as_deref().map(String::from_utf8_lossy), lease.as_deref().map(String::from_utf8_lossy)) {
            (None, None) => return Ok(None),
            (Some(ttl), None) => {
                (parse_time(&ttl).map(Lifetime::Ttl), "ttl needs a number with a unit: 500ms, 30s, 1h30m, 7d")
            }
            (None, Some(id)) => (id.parse().ok().map(LeaseId).map(Lifetime::Lease), "lease needs the id of a lease"),
            (Some(_), Some(_)) => (None, "a key has either a ttl or a lease"),
        };
    parsed.map(Some).ok_or_else(|| HttpError::bad(advice))
}

impl Query {
    /// Refuses other names than `known`, because a mistyped `ttl` would make a key permanent.
    pub fn parse(query: &str, known: &[&'static str]) -> Result<Query, HttpError> {
        let mut parsed = Query(Vec::new());
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(name) =
                known.iter().find(|known| known.eq_ignore_ascii_case(name) && parsed.bytes(known).is_none())
            else {
                return Err(HttpError::bad(format!(
                    "the parameter '{name:.40}' is unknown or repeated; this request takes [{}]",
                    known.join(", ")
                )));
            };
            parsed.0.push((name, decoded(&value.replace('+', " "))?));
        }
        Ok(parsed)
    }

    pub fn bytes(&self, name: &str) -> Option<Bytes> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone())
    }

    pub fn is(&self, name: &str, word: &str) -> bool {
        self.0.iter().any(|(known, value)| *known == name && value.eq_ignore_ascii_case(word.as_bytes()))
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>, HttpError> {
        self.bytes(name).map(|digits| number(name, &String::from_utf8_lossy(&digits))).transpose()
    }

    pub fn flag(&self, name: &str) -> Result<bool, HttpError> {
        match self.bytes(name).map(|word| word.to_ascii_lowercase()).as_deref() {
            Some(b"" | b"true" | b"1") => Ok(true),
            None | Some(b"false" | b"0") => Ok(false),
            Some(_) => Err(HttpError::bad(format!("{name} is true or false"))),
        }
    }
}

/// Frames carry only the lower half of the range of `u64`.
pub fn number(name: &str, digits: &str) -> Result<u64, HttpError> {
    let number = digits.parse().ok().filter(|number| *number < u64::MAX / 2);
    number.ok_or_else(|| HttpError::bad(format!("{name} needs one whole number, not '{digits:.40}'")))
}
