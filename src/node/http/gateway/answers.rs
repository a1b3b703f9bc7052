//! Writes answers in protobuf's JSON mapping: bytes in base64, 64-bit numbers as strings, and no field that has its
//! default. Pure.
//!
//! It reads the node's own encoding as it comes, so an answer of any size needs little memory. In that encoding, the
//! items of a list follow each other, and no list is packed.

use std::fmt::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, BytesMut};
use prost::encoding::decode_varint;
use raftkv_etcd::PREFIX_BYTES;
use raftkv_etcd::schema::{FieldDescriptor, FieldType, MessageDescriptor};

pub struct JsonWriter {
    message: &'static MessageDescriptor,
    /// Each message is the field `result` of its line.
    is_stream: bool,
    /// The open messages, the outermost first.
    open: Vec<OpenMessage>,
}

struct OpenMessage {
    message: &'static MessageDescriptor,
    /// The bytes that follow the current field.
    rest_bytes: usize,
    last_field: Option<&'static FieldDescriptor>,
}

impl JsonWriter {
    pub fn new(message: &'static MessageDescriptor, is_stream: bool) -> JsonWriter {
        JsonWriter { message, is_stream, open: Vec::new() }
    }

    pub fn is_within_message(&self) -> bool {
        !self.open.is_empty()
    }

    /// The encoded length of the next message, if `input` begins with one.
    pub fn next_bytes(&self, input: &[u8]) -> Option<usize> {
        input.get(1..PREFIX_BYTES).filter(|_| self.open.is_empty()).map(|mut length| length.get_u32() as usize)
    }

    /// Takes the complete fields off `input`, up to the end of a message. Returns whether it has reached that end.
    pub fn write_some(&mut self, input: &mut BytesMut, out: &mut String) -> bool {
        if self.open.is_empty() {
            let Some(rest_bytes) = self.next_bytes(input) else { return false };
            input.advance(PREFIX_BYTES);
            out.push_str(if self.is_stream { "{\"result\":{" } else { "{" });
            self.open.push(OpenMessage { message: self.message, rest_bytes, last_field: None });
        }
        while let Some(current) = self.open.last() {
            if current.rest_bytes == 0 {
                out.push_str(if current.last_field.is_some_and(FieldDescriptor::is_repeated) { "]}" } else { "}" });
                self.open.pop();
            } else if self.write_field(input, out).is_none() {
                return false;
            }
        }
        out.push_str(if self.is_stream { "}\n" } else { "\n" });
        true
    }

    /// `None`: the field is incomplete.
    fn write_field(&mut self, input: &mut BytesMut, out: &mut String) -> Option<()> {
        let (current, mut rest) = (self.open.last_mut()?, &input[..]);
        let (key, number) = (decode_varint(&mut rest).ok()?, decode_varint(&mut rest).ok()?);
        let field = current.message.fields.iter().find(|field| u64::from(field.number) == key >> 3);
        let field = field.expect("the node writes only fields of its schema");
        let field_type = field.field_type();
        let content = match field_type {
            FieldType::Text | FieldType::Bytes => rest.get(..number as usize)?,
            _ => &[],
        };
        let taken_bytes = input.len() - rest.len() + content.len();
        current.rest_bytes -= taken_bytes;
        current.begin_field(field, out);
        let written = match field_type {
            FieldType::Bool => write!(out, "{}", number != 0),
            FieldType::Int64 => write!(out, "\"{}\"", number.cast_signed()),
            FieldType::Uint64 => write!(out, "\"{number}\""),
            FieldType::Number32 => write!(out, "{}", number.cast_signed()),
            FieldType::Enum(choices) => match choices.values.iter().find(|choice| choice.number == number) {
                Some(choice) => write!(out, "\"{}\"", choice.name),
                None => write!(out, "{number}"),
            },
            FieldType::Text => write!(out, "{}", serde_json::Value::from(String::from_utf8_lossy(content))),
            FieldType::Bytes => {
                out.push('"');
                BASE64_STANDARD.encode_string(content, out);
                out.write_char('"')
            }
            FieldType::Message(message) => {
                current.rest_bytes -= number as usize;
                self.open.push(OpenMessage { message, rest_bytes: number as usize, last_field: None });
                out.write_char('{')
            }
        };
        written.expect("a string grows");
        input.advance(taken_bytes);
        Some(())
    }
}

impl OpenMessage {
    fn begin_field(&mut self, field: &'static FieldDescriptor, out: &mut String) {
        match self.last_field.replace(field) {
            Some(last) if last.number == field.number => return out.push(','),
            Some(last) if last.is_repeated() => out.push_str("],"),
            Some(_) => out.push(','),
            None => {}
        }
        out.extend(["\"", &field.name, if field.is_repeated() { "\":[" } else { "\":" }]);
    }
}

#[cfg(feature = "mutants")]
impl JsonWriter {
    pub fn check_invariants(&self) {
        let Some((innermost, outer)) = self.open.split_last() else { return };
        assert!(innermost.rest_bytes > 0, "a complete message is open at depth {}", outer.len());
        for open in outer {
            let field_type = open.last_field.map(FieldDescriptor::field_type);
            assert!(matches!(field_type, Some(FieldType::Message(_))), "a message is open outside a field for it");
        }
    }
}
