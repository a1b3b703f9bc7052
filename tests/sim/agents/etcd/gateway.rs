//! The client's side of the JSON gateway, for unary calls. It translates between protobuf and JSON, so that the agents and their
//! checks need to know only one form of each message.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, BytesMut};
use prost::encoding::{self, decode_key, decode_varint};
use raftkv_etcd::Method;
use raftkv_etcd::schema::{FieldType, MessageDescriptor, SCHEMA};
use serde_json::{Map, Value, json};

use super::channel::{Received, Status};

fn messages_of(path: &str) -> [&'static MessageDescriptor; 2] {
    SCHEMA.messages_of(path).expect("etcd has this method")
}

/// `path` names the method as in gRPC.
pub fn request(path: &str, token: Option<&str>, message: &[u8]) -> String {
    let target = Method::at(path.as_bytes()).ok().and_then(Method::gateway_path).expect("the gateway has this method");
    let body = to_json(message, messages_of(path)[0]).to_string();
    let login = token.map(|token| format!("Authorization: {token}\r\n")).unwrap_or_default();
    format!("POST /v3/{target} HTTP/1.1\r\nHost: localhost\r\n{login}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// Takes a complete response off `input`. The agents' answers are too small for chunks.
pub fn receive(path: &str, input: &mut BytesMut) -> Option<Vec<Received>> {
    let (_, body) = str::from_utf8(input).ok()?.split_once("\r\n\r\n")?;
    let answer: Value = serde_json::from_str(body.strip_suffix('\n')?).expect("the gateway answers in JSON");
    input.clear();
    let Some(message) = answer["error"].as_str() else {
        return Some(vec![Received::Message(from_json(&answer, messages_of(path)[1]).into()), Received::End(Ok(()))]);
    };
    let cause = answer["raftkv"].as_str().unwrap_or_default();
    Some(vec![Received::End(Err(Status {
        code: answer["code"].as_u64().unwrap_or_default(),
        message: message.into(),
        cause: cause.into(),
        is_in_doubt: cause.starts_with("outcome_unknown"),
    }))])
}

fn to_json(mut bytes: &[u8], message: &MessageDescriptor) -> Value {
    let mut object = Map::new();
    while let Ok((tag, _)) = decode_key(&mut bytes) {
        let field = message.fields.iter().find(|field| field.number == tag).expect("the schema has each field");
        let number = decode_varint(&mut bytes).expect("a field has a number or a length");
        let value = match field.field_type() {
            FieldType::Bool => json!(number != 0),
            FieldType::Bytes => json!(BASE64_STANDARD.encode(bytes.copy_to_bytes(number as usize))),
            FieldType::Message(inner) => to_json(&bytes.copy_to_bytes(number as usize), inner),
            _ => json!(number.cast_signed()),
        };
        match object.entry(&field.name).or_insert(json!([])) {
            Value::Array(items) if field.is_repeated() => items.push(value),
            single => *single = value,
        }
    }
    object.into()
}

fn from_json(object: &Value, message: &MessageDescriptor) -> Vec<u8> {
    let mut out = Vec::new();
    for field in &message.fields {
        let Some(value) = object.get(&field.name) else { continue };
        for item in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            let text = item.as_str().unwrap_or_default();
            match field.field_type() {
                FieldType::Bool => encoding::bool::encode(field.number, &(*item == true), &mut out),
                FieldType::Message(inner) => encoding::bytes::encode(field.number, &from_json(item, inner), &mut out),
                FieldType::Bytes => {
                    let bytes = BASE64_STANDARD.decode(text).expect("the gateway writes bytes in base64");
                    encoding::bytes::encode(field.number, &bytes, &mut out);
                }
                _ => {
                    let number: i128 = text.parse().expect("the gateway writes numbers as strings");
                    encoding::uint64::encode(field.number, &(number as u64), &mut out);
                }
            }
        }
    }
    out
}
