//! `cjson.encode`, with the settings that Redis starts with.

use mlua::{Error, Lua, Result, Table, Value};

use crate::JSON_DEPTH_MAX;
use crate::arguments::type_name;
use crate::budget::ScriptBudget;
use crate::numbers::{JSON_DIGITS, as_number, format_number};
use crate::strings::Output;

/// An array up to this length may have any number of holes. A longer array must be at least half full.
const SPARSE_LENGTH_MAX: f64 = 10.0;

pub fn encode(lua: &Lua, budget: &ScriptBudget, value: &Value) -> Result<Vec<u8>> {
    let mut output = Output { lua, budget, bytes: Vec::new() };
    write_value(value, 0, &mut output)?;
    Ok(output.bytes)
}

fn write_value(value: &Value, depth: usize, output: &mut Output<'_>) -> Result<()> {
    match value {
        Value::Nil | Value::LightUserData(_) => output.push(b"null"),
        Value::Boolean(true) => output.push(b"true"),
        Value::Boolean(false) => output.push(b"false"),
        Value::String(text) => write_string(&text.as_bytes(), output),
        Value::Table(table) => write_table(table, depth + 1, output),
        _ => output.push(number_text(value, "type not supported")?.as_bytes()),
    }
}

fn write_table(table: &Table, depth: usize, output: &mut Output<'_>) -> Result<()> {
    if depth > JSON_DEPTH_MAX {
        return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
    }
    // A table that was large takes long to traverse, even if it is empty now.
    output.budget.check()?;
    let Some(length) = array_length(table, output.budget)? else { return write_object(table, depth, output) };
    for index in 1..=length {
        output.push(if index == 1 { b"[" } else { b"," })?;
        write_value(&table.raw_get(index)?, depth, output)?;
    }
    output.push(b"]")
}

fn write_object(table: &Table, depth: usize, output: &mut Output<'_>) -> Result<()> {
    output.push(b"{")?;
    let mut separator: &[u8] = b"";
    // mlua's `for_each` nests a C call for each table, and Lua allows only 200 of them.
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        output.push(separator)?;
        separator = b",";
        match &key {
            Value::String(name) => write_string(&name.as_bytes(), output)?,
            _ => write_string(number_text(&key, "table key must be a number or string")?.as_bytes(), output)?,
        }
        output.push(b":")?;
        write_value(&value, depth, output)?;
    }
    output.push(b"}")
}

/// A table is an array if it has keys, and all of them are positive integers.
fn array_length(table: &Table, budget: &ScriptBudget) -> Result<Option<usize>> {
    let mut length = 0.0_f64;
    let mut count = 0.0;
    for pair in table.pairs::<Value, Value>() {
        budget.spend(1)?;
        let Some(index) = as_number(&pair?.0).filter(|key| *key >= 1.0 && key.fract() == 0.0) else { return Ok(None) };
        length = length.max(index);
        count += 1.0;
    }
    if length > SPARSE_LENGTH_MAX && length > 2.0 * count {
        return Err(Error::runtime("Cannot serialise table: excessively sparse array"));
    }
    Ok((length > 0.0).then_some(length as usize))
}

/// `refusal` is the reason for a value that is no number.
fn number_text(value: &Value, refusal: &str) -> Result<String> {
    match as_number(value) {
        Some(number) if number.is_finite() => Ok(format_number(number, JSON_DIGITS)),
        Some(_) => Err(Error::runtime("Cannot serialise number: must not be NaN or Inf")),
        None => Err(Error::runtime(format!("Cannot serialise {}: {refusal}", type_name(value)))),
    }
}

fn write_string(mut text: &[u8], output: &mut Output<'_>) -> Result<()> {
    output.push(b"\"")?;
    while let Some(index) = text.iter().position(|byte| byte.is_ascii_control() || b"\"\\/".contains(byte)) {
        output.push(&text[..index])?;
        match text[index] {
            0x08 => output.push(b"\\b")?,
            0x0c => output.push(b"\\f")?,
            b'\n' => output.push(b"\\n")?,
            b'\r' => output.push(b"\\r")?,
            b'\t' => output.push(b"\\t")?,
            byte if byte.is_ascii_control() => output.push(format!("\\u{byte:04x}").as_bytes())?,
            byte => output.push(&[b'\\', byte])?,
        }
        text = &text[index + 1..];
    }
    output.push(text)?;
    output.push(b"\"")
}
