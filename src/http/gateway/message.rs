//! Reads requests in protobuf's JSON mapping. Pure.
//!
//! A field has its name from `rpc.proto`, or that name in camel case. An absent field and `null` mean the default. Unknown
//! fields are ignored, because etcd ignores them and its clients send some.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use raftkv_base::LeaseId;
use raftkv_base::api::KeyRange;
use serde_json::{Deserializer, Map, Value};

use super::super::transaction::has_too_many_values;
use super::error::GatewayError;

#[derive(Default)]
pub struct JsonMessage(Map<String, Value>);

type Decoded<T> = Result<T, GatewayError>;

impl JsonMessage {
    /// The messages of a stream, which follow each other in the body.
    pub fn all(body: &[u8], count_max: usize) -> Decoded<Vec<JsonMessage>> {
        if has_too_many_values(body) {
            return Err(GatewayError::invalid("the body has too many values for one request"));
        }
        let messages =
            Deserializer::from_slice(raftkv_wire::without_mark(body)).into_iter().map(|fields| fields.map(JsonMessage));
        match messages.take(count_max + 1).collect::<Result<Vec<_>, _>>() {
            Ok(messages) if messages.len() <= count_max => Ok(messages),
            Ok(_) => Err(GatewayError::invalid(format!("the body has too many messages, the limit is {count_max}"))),
            Err(error) => {
                Err(GatewayError::invalid(format!("the body is no JSON object in UTF-8: {:.200}", error.to_string())))
            }
        }
    }

    pub fn only(body: &[u8]) -> Decoded<JsonMessage> {
        Ok(JsonMessage::all(body, 1)?.pop().unwrap_or_default())
    }

    fn take<T: Default>(&mut self, name: &str, kind: &str, convert: impl FnOnce(Value) -> Option<T>) -> Decoded<T> {
        let value =
            self.0.remove(name).or_else(|| if self.0.is_empty() { None } else { self.0.remove(&camel_case(name)) });
        match value {
            None | Some(Value::Null) => Ok(T::default()),
            Some(value) => convert(value).ok_or_else(|| GatewayError::invalid(format!("'{name}' needs {kind}"))),
        }
    }

    /// The program `base64` breaks its output into lines.
    pub fn bytes(&mut self, name: &str) -> Decoded<Bytes> {
        self.take(name, "a string in base64, with padding", |value| {
            let text = value.as_str()?;
            BASE64_STANDARD
                .decode(text)
                .or_else(|_| BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")))
                .ok()
                .map(Bytes::from)
        })
    }

    pub fn number(&mut self, name: &str) -> Decoded<i64> {
        self.take(name, "a whole number of 64 bits", |value| value.as_i64().or_else(|| value.as_str()?.parse().ok()))
    }

    pub fn lease(&mut self, name: &str) -> Decoded<LeaseId> {
        self.number(name).map(|id| LeaseId(id.cast_unsigned()))
    }

    pub fn flag(&mut self, name: &str) -> Decoded<bool> {
        self.take(name, "true or false", |value| value.as_bool())
    }

    /// `choices` are in the order of their numbers.
    pub fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Decoded<T> {
        self.take(name, &one_of(choices), |value| position(&value, choices)).map(|at| choices[at].1)
    }

    pub fn choices<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Decoded<Vec<T>> {
        let convert =
            |value: Value| value.as_array()?.iter().map(|item| Some(choices[position(item, choices)?].1)).collect();
        self.take(name, &format!("a list, and in it {}", one_of(choices)), convert)
    }

    pub fn message(&mut self, name: &str) -> Decoded<Option<JsonMessage>> {
        self.take(name, "an object", |value| as_message(value).map(Some))
    }

    pub fn messages(&mut self, name: &str) -> Decoded<Vec<JsonMessage>> {
        self.take(name, "a list of objects", |mut value| value.as_array_mut()?.drain(..).map(as_message).collect())
    }

    pub fn key(&mut self) -> Decoded<Bytes> {
        Some(self.bytes("key")?)
            .filter(|key| !key.is_empty())
            .ok_or_else(|| GatewayError::invalid("etcdserver: key is not provided"))
    }

    pub fn range(&mut self) -> Decoded<KeyRange> {
        self.key().and_then(|key| self.range_from(key))
    }

    /// No `range_end` selects one key, and a zero byte selects all keys from `start` on.
    pub fn range_from(&mut self, start: Bytes) -> Decoded<KeyRange> {
        let end = self.bytes("range_end")?;
        Ok(if end.is_empty() {
            KeyRange::key(start)
        } else {
            KeyRange { start, end: Some(end).filter(|end| end != "\0") }
        })
    }
}

fn as_message(value: Value) -> Option<JsonMessage> {
    if let Value::Object(fields) = value { Some(JsonMessage(fields)) } else { None }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_string();
    words.fold(first, |name, word| name + &word[..1].to_ascii_uppercase() + &word[1..])
}

fn position<T>(value: &Value, choices: &[(&str, T)]) -> Option<usize> {
    (0..choices.len()).find(|at| *value == *at || *value == choices[*at].0)
}

fn one_of<T>(choices: &[(&str, T)]) -> String {
    format!("one of {}", choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "))
}
