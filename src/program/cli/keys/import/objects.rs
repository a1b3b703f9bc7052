//! Reads the key, the value and the TTL of one JSON object. Pure.
//!
//! The fields alone decide the format, and never their order or the look of a value: `8080` is valid base64, too.
//!
//! | format | needs | may have | base64 |
//! |---|---|---|---|
//! | plain | `key`, `value` | `ttl_ms` | none |
//! | Consul | `key`, a number in `flags` | [`CONSUL_FIELDS`] | the value |
//! | etcd | `key`, and a place in the array `kvs` or `mod_revision` | [`ETCD_FIELDS`] | the key and the value |
//!
//! The names of Consul and etcd match in any spelling, such as `ModRevision`. An object with any other field is refused, because
//! that field may declare an encoding, a lifetime or a key space.
//!
//! | value of the plain format | is stored as |
//! |---|---|
//! | `"text"` | the text |
//! | `{"hex": "00ff"}`, `{"base64": "AP8="}` | these bytes |
//! | any other object, an array, a number, `true`, `false` | its JSON text, as it is written |
//! | `null`, `{"hex": null}`, `{"base64": null}` | an error |
//! | `{"Base64": "AP8="}` and other spellings of the two tags | an error, because both the bytes and the JSON text may be meant |
//!
//! A key is one of the first two.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{self, GeneralPurpose, NO_PAD};
use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use raftkv_base::limits::TTL_MAX;
use serde_json::value::RawValue;

use super::scanner::count_fields;

const PLAIN_FIELDS: [&str; 3] = ["key", "value", "ttl_ms"];
const CONSUL_FIELDS: [&str; 9] =
    ["key", "value", "flags", "namespace", "partition", "session", "lock_index", "create_index", "modify_index"];
const ETCD_FIELDS: [&str; 6] = ["key", "value", "create_revision", "mod_revision", "version", "lease"];

const ETCD_OR_LISTING: &str = "etcd writes these fields with base64, and raftkv list writes them with plain text; import the \
                               whole output of etcdctl, or collect its entries with jq -s '{kvs: .}'; for raftkv's keys, \
                               use raftkv export";
const ETCD_LEASE: &str = "the key has a lease of etcd, whose time this text lacks, so it would never expire; leave such keys out \
                          with jq 'del(.kvs[] | select(.lease))', or pass a snapshot of etcd to raftkv export --from";
const CONSUL_SESSION: &str = "a session of Consul holds the key, and it would never expire here; leave such keys out with \
                              jq 'map(select(.Session | not))'";
const OTHER_KEY_SPACE: &str = "the key has another namespace or partition than the keys before it, so one key could replace \
                               another; import each namespace with its own --prefix";
const REPEATED_FIELD: &str = "a field occurs twice in one object, so one of its values would be lost; remove one";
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
    fields: BTreeMap<String, &'a RawValue>,
    /// `fields` has only the last value of a repeated name.
    repeats_name: bool,
}

/// Whether two names differ only in their spelling, as `mod_revision` and `modRevision` do.
pub fn is_same_name(one: &str, other: &str) -> bool {
    let [one, other] = [one, other]
        .map(|name| name.bytes().filter(|byte| !b"_-".contains(byte)).map(|byte| byte.to_ascii_lowercase()));
    one.eq(other)
}

impl Object<'_> {
    /// `text` begins with a brace. Otherwise the error could quote it.
    pub fn parse(text: &[u8]) -> serde_json::Result<Object<'_>> {
        let fields: BTreeMap<_, _> = serde_json::from_slice(text)?;
        Ok(Object { repeats_name: count_fields(text) > fields.len(), fields })
    }

    /// Whether this is the whole answer of etcd. An answer without keys has no `kvs`.
    pub fn is_etcd_answer(&self) -> bool {
        let has_array = self.json("kvs").map_or(self.has("header"), |kvs| kvs.starts_with('['));
        has_array && self.has_only(&["header", "kvs", "more", "count"])
    }

    /// Whether this is the first line that `jq -c '.[]'` makes of etcd's answer.
    pub fn is_etcd_header(&self) -> bool {
        self.has("cluster_id") && self.has_only(&["cluster_id", "member_id", "revision", "raft_term"])
    }

    /// Whether this is the last line of an export that has failed.
    pub fn is_failure(&self) -> bool {
        self.has("error") && !self.has("key")
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.json(name) == Some("true")
    }

    /// The JSON text of a field in any spelling. As in Go and protobuf, `null` is the same as an absent field.
    fn json(&self, name: &str) -> Option<&str> {
        let (_, value) = self.fields.iter().find(|(found, _)| is_same_name(found, name))?;
        Some(value.get()).filter(|json| *json != "null")
    }

    fn has(&self, name: &str) -> bool {
        self.json(name).is_some()
    }

    /// Whether each field has one of these names, and no name occurs twice, in any spelling.
    fn has_only(&self, names: &[&str]) -> bool {
        let known = names.iter().filter(|name| self.fields.keys().any(|found| is_same_name(found, name)));
        known.count() == self.fields.len() && !self.repeats_name
    }

    /// A number or a simple string without its quotes. An absent field is empty.
    fn word(&self, name: &str) -> &str {
        self.json(name).unwrap_or_default().trim_matches('"')
    }

    /// The bytes of a field as Go reads them: base64 with padding, which may have line breaks.
    fn decoded(&self, name: &str, format: &str) -> Result<Option<Bytes>, String> {
        let Some(json) = self.json(name) else { return Ok(None) };
        let text = serde_json::from_str::<String>(json).ok();
        match text.and_then(|text| general_purpose::STANDARD.decode(text.replace(['\r', '\n'], "")).ok()) {
            Some(bytes) => Ok(Some(bytes.into())),
            None => Err(format!(
                "the object has the fields of {format}, but its {name} is not base64; for plain texts, keep only two fields \
                 with jq -c '{{key, value}}'"
            )),
        }
    }

    fn is_plain(&self) -> bool {
        let has_pair = self.fields.contains_key("key") && self.fields.contains_key("value");
        has_pair && self.fields.keys().all(|name| PLAIN_FIELDS.contains(&name.as_str()))
    }

    fn is_from_consul(&self) -> bool {
        let has_value = self.fields.keys().any(|name| is_same_name(name, "value"));
        self.has("key") && has_value && self.word("flags").parse::<f64>().is_ok() && self.has_only(&CONSUL_FIELDS)
    }

    fn is_from_etcd(&self, within: Within) -> bool {
        self.has("key") && (within == Within::Kvs || self.has("mod_revision")) && self.has_only(&ETCD_FIELDS)
    }

    /// Whether `raftkv list --values --json` could have written this entry of etcd. The JSON of protobuf has quoted numbers.
    fn may_be_from_listing(&self, within: Within) -> bool {
        within != Within::Kvs && self.fields.get("mod_revision").is_some_and(|number| !number.get().starts_with('"'))
    }
}

pub struct Entry {
    pub key: Bytes,
    /// `None`: etcd has left it out, because it is empty, or because of `--keys-only`.
    pub value: Option<Bytes>,
    pub ttl: Option<Duration>,
}

/// Reads the objects of one input.
#[derive(Debug, Default)]
pub struct Objects {
    /// The partition and the namespace of the first key of Consul.
    key_space: Option<[String; 2]>,
}

impl Objects {
    pub fn read(&mut self, object: &Object<'_>, within: Within) -> Result<Entry, String> {
        if object.repeats_name {
            Err(REPEATED_FIELD.to_string())
        } else if within != Within::Kvs && object.is_plain() {
            read_plain(object)
        } else if object.is_from_etcd(within) {
            if object.may_be_from_listing(within) { Err(ETCD_OR_LISTING.to_string()) } else { read_etcd(object) }
        } else if object.is_from_consul() {
            self.read_consul(object)
        } else {
            Err(describe_unknown(object))
        }
    }

    fn read_consul(&mut self, object: &Object<'_>) -> Result<Entry, String> {
        if !object.word("session").is_empty() {
            return Err(CONSUL_SESSION.to_string());
        }
        let key_space = ["partition", "namespace"].map(|name| match object.word(name) {
            "" => "default".to_string(),
            word => word.to_string(),
        });
        if *self.key_space.get_or_insert_with(|| key_space.clone()) != key_space {
            return Err(OTHER_KEY_SPACE.to_string());
        }
        let key = object.json("key").and_then(|key| serde_json::from_str::<String>(key).ok());
        let value = object.decoded("value", "Consul")?.unwrap_or_default();
        Ok(Entry { key: key.ok_or("the key is not a valid string")?.into(), value: Some(value), ttl: None })
    }
}

fn read_etcd(object: &Object<'_>) -> Result<Entry, String> {
    if !matches!(object.word("lease"), "" | "0") {
        return Err(ETCD_LEASE.to_string());
    }
    let key = object.decoded("key", "etcd")?.unwrap_or_default();
    Ok(Entry { key, value: object.decoded("value", "etcd")?, ttl: None })
}

fn read_plain(object: &Object<'_>) -> Result<Entry, String> {
    let key = read_bytes(object.fields["key"])?;
    Ok(Entry {
        key: key.ok_or("the key is not a string; write it in quotes, or as {\"hex\": \"...\"}")?,
        value: Some(read_value(object.fields["value"])?),
        ttl: object.json("ttl_ms").map(read_ttl).transpose()?,
    })
}

/// Other programs may write the number with quotes, or with a fraction.
fn read_ttl(json: &str) -> Result<Duration, String> {
    let ms_max = TTL_MAX.as_millis() as f64;
    match json.trim_matches('"').parse::<f64>() {
        Ok(ms) if (1.0..=ms_max).contains(&ms) => Ok(Duration::from_millis(ms.ceil() as u64)),
        _ => Err(format!("\"ttl_ms\" must be a number from 1 to {ms_max}; leave it out for a permanent key")),
    }
}

/// Why an object matches no format.
fn describe_unknown(object: &Object<'_>) -> String {
    let names: Vec<&str> = object.fields.keys().take(NAMES_SHOWN_MAX).map(|name| shown(name)).collect();
    format!(
        "the object needs the fields \"key\" and \"value\", may have \"ttl_ms\", and has {names:?}; convert it with jq: write \
         encoded bytes as {{\"base64\": \"...\"}}, a lifetime as \"ttl_ms\", and a database or namespace as a prefix of the key"
    )
}

/// The name of a field, unless it may be a token.
fn shown(name: &str) -> &str {
    let is_word = name.len() <= NAME_SHOWN_BYTES_MAX && name.chars().all(|c| c.is_alphabetic() || c == '_');
    if is_word || name == "base64" { name } else { "..." }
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
    let Some(tag) = ["hex", "base64"].into_iter().find(|tag| is_same_name(name, tag)) else { return Ok(None) };
    if name != tag {
        return Err(format!(
            "an object has another spelling of \"{tag}\"; write \"{tag}\" for encoded bytes, or write the object as a string \
             to store its JSON text"
        ));
    }
    if count_fields(json.as_bytes()) > 1 {
        return Err(REPEATED_FIELD.to_string());
    }
    // jq writes null for a field that is missing.
    let text = text.as_ref().ok_or_else(|| {
        format!("there is null after \"{name}\"; write \"\" for an empty value, for example with jq: (.value // \"\")")
    })?;
    let decoded = if tag == "hex" { HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok() } else { base64(text) };
    decoded.map(|bytes| Some(bytes.into())).ok_or_else(|| format!("the text after \"{name}\" is not {name}"))
}

/// Reads both alphabets (RFC 4648), with and without padding and line breaks.
pub fn base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    LENIENT.decode(text.replace(['\r', '\n'], "").trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}
