//! Reads the key and the value of one JSON object. Pure.
//!
//! | origin | recognized by | base64 |
//! |---|---|---|
//! | `consul kv export` | `key`, `flags`, `value`, and no unknown field | the value |
//! | Consul's HTTP API | `Key`, `Flags`, `Value`, `ModifyIndex` | the value |
//! | `etcdctl get -w json` | the array `kvs`; or `key`, `create_revision`, `mod_revision` | the key and the value |
//! | any other | `key`, `value` | none |
//!
//! Other programs use the same names for plain text. `raftkv list --json` shows by the order of its fields. Otherwise, outside its own array, the first
//! such object decides for the whole input. A decision for each object would decode a plain `8080` beside other texts.
//!
//! | value of another origin | is stored as |
//! |---|---|
//! | `"text"` | the text |
//! | `{"hex": "00ff"}`, `{"base64": "AP8="}` | these bytes |
//! | any other object, an array, a number, `true`, `false` | its JSON text, as it is written |
//! | `null`, `{"hex": null}`, `{"base64": null}` | an error |
//!
//! A key is one of the first two. Other fields of the object have no effect.

use std::collections::BTreeMap;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{self, GeneralPurpose, NO_PAD};
use bytes::Bytes;
use raftkv_json::hex;
use serde_json::value::RawValue;

use super::commands::FAILED_EXPORT;

const CONSUL_FIELDS: [&str; 5] = ["key", "flags", "value", "namespace", "partition"];
/// Most names of fields that a message shows, and the longest one.
const NAMES_SHOWN_MAX: usize = 8;
const NAME_SHOWN_BYTES_MAX: usize = 16;

/// The container of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Within {
    Nothing,
    Array,
    /// The array of etcd's answer.
    Kvs,
}

pub struct Object<'a> {
    text: &'a [u8],
    fields: BTreeMap<String, &'a RawValue>,
}

impl Object<'_> {
    /// `text` begins with a brace. Otherwise the error could quote it.
    pub fn parse(text: &[u8]) -> serde_json::Result<Object<'_>> {
        serde_json::from_slice(text).map(|fields| Object { text, fields })
    }

    pub fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    /// Whether this is the whole answer of etcd. An answer without keys has no `kvs`.
    pub fn is_etcd_answer(&self) -> bool {
        (self.has("kvs") || self.has("header")) && self.has_only(&["header", "kvs", "more", "count"])
    }

    /// Whether this is the first line that `jq -c '.[]'` makes of etcd's answer.
    pub fn is_etcd_header(&self) -> bool {
        self.has("cluster_id") && self.has_only(&["cluster_id", "member_id", "revision", "raft_term"])
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.fields.get(name).is_some_and(|value| value.get() == "true")
    }

    fn has_only(&self, names: &[&str]) -> bool {
        self.fields.keys().all(|name| names.contains(&name.as_str()))
    }

    fn has_string(&self, name: &str) -> bool {
        self.fields.get(name).is_some_and(|value| value.get().starts_with('"'))
    }

    fn string(&self, name: &str) -> Option<String> {
        serde_json::from_str(self.fields.get(name)?.get()).ok()
    }

    /// The bytes of a field as Go writes them: base64 with padding, or `null` for no bytes.
    fn decoded(&self, name: &str) -> Option<Bytes> {
        let text: Option<String> = serde_json::from_str(self.fields.get(name)?.get()).ok()?;
        general_purpose::STANDARD.decode(text.unwrap_or_default()).ok().map(Bytes::from)
    }

    fn is_like_consul(&self, within: Within) -> bool {
        let is_number = |flags: &RawValue| flags.get().trim_matches('"').parse::<f64>().is_ok();
        let has_flags = self.fields.get("flags").is_some_and(|flags| within == Within::Array || is_number(flags));
        has_flags && self.has_string("key") && self.has_string("value") && self.has_only(&CONSUL_FIELDS)
    }

    fn is_like_etcd(&self) -> bool {
        let has_revisions = self.has("create_revision") && self.has("mod_revision");
        has_revisions && self.has_string("key") && (self.has_string("value") || !self.has("value"))
    }
}

pub struct Entry {
    pub key: Bytes,
    /// `None`: etcd has left it out, because it is empty, or because of `--keys-only`.
    pub value: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spelling {
    Base64,
    Text,
}

/// The decisions about the objects that look like those of Consul or etcd.
#[derive(Debug, Default)]
pub struct Objects {
    consul: Option<Spelling>,
    etcd: Option<Spelling>,
}

impl Objects {
    pub fn read(&mut self, object: &Object<'_>, within: Within) -> Result<Entry, String> {
        if within == Within::Kvs || (object.is_like_etcd() && self.etcd_spelling(object)? == Spelling::Base64) {
            return read_etcd(object);
        }
        if object.is_like_consul(within) && self.consul_spelling(object, within) == Spelling::Base64 {
            return read_consul(object, "key", "value");
        }
        if ["Key", "Flags", "Value", "ModifyIndex"].iter().all(|name| object.has(name)) && !object.has("key") {
            return read_consul(object, "Key", "Value");
        }
        read_plain(object)
    }

    fn consul_spelling(&mut self, object: &Object<'_>, within: Within) -> Spelling {
        if within == Within::Array {
            return Spelling::Base64;
        }
        if let Some(decided) = self.consul {
            return decided;
        }
        match object.decoded("value") {
            // An empty value is the same in both spellings.
            Some(value) if value.is_empty() => Spelling::Text,
            Some(_) => *self.consul.insert(Spelling::Base64),
            None => *self.consul.insert(Spelling::Text),
        }
    }

    fn etcd_spelling(&mut self, object: &Object<'_>) -> Result<Spelling, String> {
        const UNCLEAR: &str = "the object has the fields of etcd, and its key may be base64 or plain text; import the whole output \
                               of etcdctl, or keep only the plain texts with jq -c '{key, value}'";
        let key = read_etcd(object).ok().map(|entry| entry.key);
        let is_padded = key.is_some() && object.string("key").is_some_and(|key| key.ends_with('='));
        // `raftkv list --json` sorts the fields, and writes revisions as numbers. `jq -S` makes that of etcd's objects, too.
        let begins_with_key = object.text[1..].trim_ascii_start().starts_with(b"\"key\"");
        if !begins_with_key && !object.has_string("mod_revision") {
            return if is_padded { Err(UNCLEAR.to_string()) } else { Ok(Spelling::Text) };
        }
        if let Some(decided) = self.etcd {
            return Ok(decided);
        }
        let Some(key) = key else { return Ok(*self.etcd.insert(Spelling::Text)) };
        if str::from_utf8(&key).is_ok() || is_padded || !object.has("value") {
            return Ok(*self.etcd.insert(Spelling::Base64));
        }
        Err(UNCLEAR.to_string())
    }
}

fn read_etcd(object: &Object<'_>) -> Result<Entry, String> {
    let decoded = |name| {
        object.decoded(name).ok_or_else(|| {
            format!(
                "the object has the form of etcd, but its {name} is not base64; for plain texts, keep only two fields with \
                 jq -c '{{key, value}}'"
            )
        })
    };
    Ok(Entry { key: decoded("key")?, value: object.has("value").then(|| decoded("value")).transpose()? })
}

fn read_consul(object: &Object<'_>, key: &str, value: &str) -> Result<Entry, String> {
    let key = object.string(key).ok_or("the key is not a valid string")?;
    let value = object.decoded(value).ok_or(
        "the object has the form of Consul, but its value is not base64; for plain texts, keep only two fields with \
         jq -c '{key, value}'",
    )?;
    Ok(Entry { key: key.into(), value: Some(value) })
}

fn read_plain(object: &Object<'_>) -> Result<Entry, String> {
    match (object.fields.get("key"), object.fields.get("value")) {
        (Some(key), Some(value)) => Ok(Entry {
            key: read_bytes(key)?.ok_or("the key is not a string; write it in quotes, or as {\"hex\": \"...\"}")?,
            value: Some(read_value(value)?),
        }),
        _ if object.has("error") => Err(FAILED_EXPORT.to_string()),
        _ => {
            let names: Vec<&str> = object.fields.keys().take(NAMES_SHOWN_MAX).map(|name| shown(name)).collect();
            Err(format!("the object needs the fields \"key\" and \"value\", and has {names:?}; jq can rename them"))
        }
    }
}

/// The name of a field, unless it may be a token.
fn shown(name: &str) -> &str {
    let is_word = name.len() <= NAME_SHOWN_BYTES_MAX && name.chars().all(|c| c.is_alphabetic() || c == '_');
    if is_word { name } else { "..." }
}

/// The parser's message without the position. It would mislead, because the parser sees only a part of the text.
pub fn why(error: &serde_json::Error) -> String {
    raftkv_api::sentences::without_json_position(&error.to_string()).to_string()
}

fn read_value(value: &RawValue) -> Result<Bytes, String> {
    match read_bytes(value)? {
        Some(bytes) => Ok(bytes),
        None if value.get() == "null" => Err("the value is null; leave the line out, or store a text".to_string()),
        None => Ok(Bytes::copy_from_slice(value.get().as_bytes())),
    }
}

/// The bytes of a string, or of an object that spells them. `None`: it is another value.
fn read_bytes(value: &RawValue) -> Result<Option<Bytes>, String> {
    let json = value.get();
    if json.starts_with('"') {
        let text: String =
            serde_json::from_str(json).map_err(|error| format!("a string is not valid: {}", why(&error)))?;
        return Ok(Some(text.into()));
    }
    let spelled: BTreeMap<String, Option<String>> = match json.starts_with('{') {
        true => serde_json::from_str(json).unwrap_or_default(),
        false => return Ok(None),
    };
    let mut fields = spelled.iter();
    let (Some((name, text)), None) = (fields.next(), fields.next()) else { return Ok(None) };
    let decode: fn(&str) -> Option<Vec<u8>> = match name.as_str() {
        "hex" => |text: &str| hex::decode(text.as_bytes()),
        "base64" => base64,
        _ => return Ok(None),
    };
    // jq writes null for a field that is missing.
    let text = text.as_ref().ok_or_else(|| {
        format!("there is null after \"{name}\"; write \"\" for an empty value, for example with jq: (.value // \"\")")
    })?;
    decode(text).map(|bytes| Some(bytes.into())).ok_or_else(|| format!("the text after \"{name}\" is not {name}"))
}

/// Reads both alphabets (RFC 4648), with and without padding.
pub fn base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    LENIENT.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}
