//! Writes answers in protobuf's JSON mapping: bytes in base64, 64-bit numbers as strings, and no field that has its default.
//!
//! An answer can have 200,000 keys. A tree of `serde_json` would take ten times the memory of their text.

use std::fmt::{self, Display, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use raftkv_base::api::Found;
use raftkv_base::{LeaseId, NodeId, Revision};

use super::super::response::HttpResponse;
use super::super::routes::{HttpStep, Site};
use super::GatewayStep;

/// The fields so far, without the braces.
#[derive(Clone, Default)]
pub struct JsonObject(String);

impl Display for JsonObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}", self.0)
    }
}

impl JsonObject {
    /// An answer that has only its header yet.
    pub fn answer(site: &Site, revision: Revision) -> JsonObject {
        let roster = site.roster.get();
        let header = JsonObject(String::with_capacity(128))
            .number("cluster_id", roster.known.members.cluster.0 as u64)
            .number("member_id", roster.own.map_or(0, NodeId::get))
            .number("revision", revision.0)
            .number("raft_term", site.served.term().0);
        JsonObject(String::with_capacity(256)).raw("header", header)
    }

    /// etcd's `KeyValue`.
    pub fn pair(key: &[u8], found: &Found, lease: Option<LeaseId>) -> JsonObject {
        JsonObject::default()
            .bytes("key", key)
            .number("create_revision", found.create_revision.0)
            .number("mod_revision", found.mod_revision.0)
            .number("version", found.version)
            .bytes("value", &found.value)
            .number("lease", lease.map_or(0, |id| id.0.cast_signed()))
    }

    /// `json` must be valid JSON.
    pub fn raw(mut self, name: &str, json: impl Display) -> JsonObject {
        let comma = if self.0.is_empty() { "" } else { "," };
        write!(self.0, "{comma}\"{name}\":{json}").expect("a string grows");
        self
    }

    pub fn optional(self, name: &str, json: Option<impl Display>) -> JsonObject {
        json.into_iter().fold(self, |object, json| object.raw(name, json))
    }

    pub fn number<N: Display + Default + PartialEq>(self, name: &str, number: N) -> JsonObject {
        if number == N::default() { self } else { self.raw(name, format_args!("\"{number}\"")) }
    }

    pub fn flag(self, name: &str, flag: bool) -> JsonObject {
        self.optional(name, flag.then_some(true))
    }

    pub fn text(self, name: &str, text: &str) -> JsonObject {
        self.optional(name, (!text.is_empty()).then(|| quoted(text)))
    }

    pub fn bytes(self, name: &str, bytes: &[u8]) -> JsonObject {
        self.optional(name, (!bytes.is_empty()).then(|| in_base64(bytes)))
    }

    pub fn list(self, name: &str, items: impl IntoIterator<Item = impl Display>) -> JsonObject {
        let mut items = items.into_iter();
        let Some(first) = items.next() else { return self };
        let JsonObject(mut fields) = self.raw(name, format_args!("[{first}"));
        items.for_each(|item| write!(fields, ",{item}").expect("a string grows"));
        JsonObject(fields + "]")
    }

    pub fn line(&self) -> String {
        ["{", &self.0, "}\n"].concat()
    }

    /// This answer as a message of a stream.
    pub fn in_stream(self) -> JsonObject {
        JsonObject::default().raw("result", self)
    }

    pub fn respond(self) -> GatewayStep {
        respond_with(self.line())
    }
}

pub fn respond_with(lines: String) -> GatewayStep {
    Ok(HttpStep::Respond(HttpResponse::new(200, "application/json", lines)))
}

pub fn quoted(text: &str) -> impl Display + use<> {
    serde_json::Value::from(text)
}

pub fn in_base64(bytes: &[u8]) -> String {
    format!("\"{}\"", Base64Display::new(bytes, &BASE64_STANDARD))
}
