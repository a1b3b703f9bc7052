//! Reads requests in protobuf's JSON mapping, and encodes them. Pure.
//!
//! A field has its name from `proto/etcd`, or that name in camel case. An absent field and `null` mean the default.
//! Unknown fields are ignored, because etcd ignores them and its clients send some.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use raftkv_etcd::CallError;
use raftkv_etcd::schema::{FieldDescriptor, FieldType, MessageDescriptor};
use serde_json::{Deserializer, Map, Value};

use crate::transaction::has_too_many_values;

/// The messages of a call, which follow each other in the body.
pub fn encode_all(body: &[u8], message: &MessageDescriptor, count_max: usize) -> Result<Vec<Bytes>, CallError> {
    if has_too_many_values(body) {
        return Err(CallError::invalid("the body has too many values for one request"));
    }
    let objects = Deserializer::from_slice(raftkv_wire::without_mark(body)).into_iter();
    match objects.take(count_max + 1).collect::<Result<Vec<Map<String, Value>>, _>>() {
        Ok(objects) if objects.len() <= count_max => {
            objects.iter().map(|object| encode(object, message).map(Bytes::from)).collect()
        }
        Ok(_) => Err(CallError::invalid(format!("the body has too many messages, the limit is {count_max}"))),
        Err(error) => {
            Err(CallError::invalid(format!("the body is no JSON object in UTF-8: {:.200}", error.to_string())))
        }
    }
}

/// The parser limits the depth of `object`.
fn encode(object: &Map<String, Value>, message: &MessageDescriptor) -> Result<Vec<u8>, CallError> {
    let mut out = Vec::new();
    for field in &message.fields {
        match object.get(&field.name).or_else(|| object.get(&field.json_name)) {
            None | Some(Value::Null) => {}
            Some(Value::Array(items)) if field.is_repeated() => {
                items.iter().try_for_each(|item| put_field(field, item, &mut out))?;
            }
            Some(_) if field.is_repeated() => return Err(wrong_form(field)),
            Some(value) => put_field(field, value, &mut out)?,
        }
    }
    Ok(out)
}

enum Encoded {
    Number(u64),
    Content(Vec<u8>),
}

fn put_field(field: &FieldDescriptor, value: &Value, out: &mut Vec<u8>) -> Result<(), CallError> {
    let encoded = match field.field_type() {
        FieldType::Bool => value.as_bool().map(|flag| Encoded::Number(flag.into())),
        FieldType::Int64 | FieldType::Number32 => {
            let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
            number.map(|number| Encoded::Number(number.cast_unsigned()))
        }
        FieldType::Uint64 => value.as_u64().or_else(|| value.as_str()?.parse().ok()).map(Encoded::Number),
        FieldType::Enum(choices) => {
            let chosen = choices.values.iter().find(|choice| *value == choice.number || *value == choice.name);
            chosen.map(|choice| Encoded::Number(choice.number))
        }
        FieldType::Text => value.as_str().map(|text| Encoded::Content(text.into())),
        FieldType::Bytes => value.as_str().and_then(from_base64).map(Encoded::Content),
        FieldType::Message(inner) => {
            value.as_object().map(|object| encode(object, inner)).transpose()?.map(Encoded::Content)
        }
    };
    match encoded.ok_or_else(|| wrong_form(field))? {
        Encoded::Number(number) => {
            encode_key(field.number, WireType::Varint, out);
            encode_varint(number, out);
        }
        Encoded::Content(content) => {
            encode_key(field.number, WireType::LengthDelimited, out);
            encode_varint(content.len() as u64, out);
            out.extend_from_slice(&content);
        }
    }
    Ok(())
}

/// The program `base64` breaks its output into lines.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).or_else(|_| BASE64_STANDARD.decode(text.replace(['\r', '\n'], ""))).ok()
}

fn wrong_form(field: &FieldDescriptor) -> CallError {
    let one = match field.field_type() {
        FieldType::Message(_) if field.is_repeated() => {
            return CallError::invalid(format!("'{}' needs a list of objects", field.name));
        }
        FieldType::Message(_) => "an object".to_string(),
        FieldType::Bool => "true or false".to_string(),
        FieldType::Int64 | FieldType::Uint64 | FieldType::Number32 => "a whole number of 64 bits".to_string(),
        FieldType::Text => "a string".to_string(),
        FieldType::Bytes => "a string in base64, with padding".to_string(),
        FieldType::Enum(choices) => {
            format!("one of {}", choices.values.iter().map(|choice| &*choice.name).collect::<Vec<_>>().join(", "))
        }
    };
    let list = if field.is_repeated() { "a list, and in it " } else { "" };
    CallError::invalid(format!("'{}' needs {list}{one}", field.name))
}
