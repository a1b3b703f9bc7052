//! `HISTORY key`: reads the line, and writes the versions. Pure.

use std::fmt::Write as _;

use bytes::{BufMut, BytesMut};
use jiff::Timestamp;
use raftkv_api::past::{Author, KeyVersion, PagedVersions};
use raftkv_api::{Error, check_key};

use super::ranges::parse_limit;
use raftkv_api::quoting::{Quotes, bad_arguments, key_text, take_word, write_value};

pub(super) fn parse_history(mut rest: &[u8]) -> Result<PagedVersions, Error> {
    let usage = || bad_arguments("write HISTORY key, or HISTORY key LIMIT n; put a key with spaces in double quotes");
    let no_count = || bad_arguments("LIMIT needs a number of versions, 1 or more");
    let key = take_word(&mut rest)?.ok_or_else(usage)?.bytes;
    let left = match (take_word(&mut rest)?, take_word(&mut rest)?, take_word(&mut rest)?) {
        (None, ..) => None,
        (Some(keyword), Some(limit), None) if keyword.is("LIMIT") => {
            Some(parse_limit(&limit.bytes).map_err(|_| no_count())?)
        }
        _ => return Err(usage()),
    };
    check_key(&key).map(|()| PagedVersions { key, until: None, left })
}

/// `2026-12-24T17:30:05.123Z`.
pub fn utc_date(unix_ms: u64) -> String {
    let date = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", date.unwrap_or(Timestamp::MAX))
}

/// One word. Only a user's name can have quotes.
pub fn author_text(author: &Author) -> String {
    let Author::User(name) = author else { return author.as_str().to_string() };
    key_text(name.as_bytes(), if name.starts_with('(') { Quotes::Always } else { Quotes::IfNeeded })
}

/// Appends `PUT value`, `DELETE` or `EXPIRE`.
pub fn write_version_change(version: &KeyVersion, out: &mut BytesMut) {
    match &version.value {
        Some(value) => {
            out.put_slice(b"PUT ");
            write_value(value, out);
        }
        None if version.author == Author::Expiry => out.put_slice(b"EXPIRE"),
        None => out.put_slice(b"DELETE"),
    }
}

/// Appends `13 2026-12-24T17:30:05.123Z ada PUT value`. An unknown date is `-`.
pub fn write_version(version: &KeyVersion, out: &mut BytesMut) {
    let date = version.date_ms.map_or("-".to_string(), utc_date);
    write!(out, "{} {date} {} ", version.revision, author_text(&version.author)).expect("the buffer grows");
    write_version_change(version, out);
    out.put_u8(b'\n');
}
