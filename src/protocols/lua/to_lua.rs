//! A command's answer as a Lua value, by Redis's rules for each version of the protocol.

use mlua::{IntoLua, Lua, Result, Value};
use raftkv_redis::{RespValue, RespVersion};

use crate::budget::ScriptBudget;

pub fn to_lua(lua: &Lua, budget: &ScriptBudget, answer: &RespValue, version: RespVersion) -> Result<Value> {
    use RespValue::*;
    use RespVersion::{Three, Two};
    match (answer, version) {
        (Simple(text), _) => table_with(lua, "ok", *text),
        (Status(text), _) => table_with(lua, "ok", text.as_str()),
        (Error(sentence), _) => table_with(lua, "err", sentence.as_str()),
        (Integer(number), _) => Ok(Value::Number(*number as f64)),
        (Boolean(is_true), Two) => Ok(Value::Number(u8::from(*is_true).into())),
        (Boolean(is_true), Three) => Ok(Value::Boolean(*is_true)),
        (Bulk(bytes), _) => {
            // The hook does not run here, and strings with equal hashes take quadratic time.
            budget.spend_bytes(bytes.len())?;
            lua.create_string(bytes).map(Value::String)
        }
        (Double(text) | Verbatim(text), Two) => text.as_str().into_lua(lua),
        (Double(text), Three) => table_with(lua, "double", text.parse().unwrap_or(f64::NAN)),
        (Verbatim(text), Three) => {
            table_with(lua, "verbatim_string", lua.create_table_from([("format", "txt"), ("string", text)])?)
        }
        (Nil | NilArray, Two) => Ok(Value::Boolean(false)),
        (Nil | NilArray, Three) => Ok(Value::Nil),
        (Array(items) | Push(items), _) | (Set(items), Two) => array(lua, budget, &mut items.iter(), version),
        (Set(items), Three) => keyed(lua, budget, "set", &mut items.iter().map(|item| (item, &Boolean(true)))),
        (Pairs(pairs), Two) => array(lua, budget, &mut pairs.iter().flat_map(|(key, value)| [key, value]), version),
        (Pairs(pairs), Three) => keyed(lua, budget, "map", &mut pairs.iter().map(|(key, value)| (key, value))),
        (Map(fields), _) => {
            let pairs = fields.iter().map(|(name, value)| (RespValue::bulk(*name), value.clone()));
            to_lua(lua, budget, &Pairs(pairs.collect()), version)
        }
        (Several(_), _) => unreachable!("no script can subscribe"),
        (Written { count, elements }, _) => to_lua(lua, budget, &read_array(*count, &mut &elements[..]), version),
    }
}

pub fn table_with(lua: &Lua, field: &str, value: impl IntoLua) -> Result<Value> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set(field, value)?;
    Ok(Value::Table(table))
}

fn array(
    lua: &Lua,
    budget: &ScriptBudget,
    items: &mut dyn Iterator<Item = &RespValue>,
    version: RespVersion,
) -> Result<Value> {
    let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    for (index, item) in items.enumerate() {
        table.raw_seti(index + 1, to_lua(lua, budget, item, version)?)?;
    }
    Ok(Value::Table(table))
}

fn keyed(
    lua: &Lua,
    budget: &ScriptBudget,
    kind: &str,
    pairs: &mut dyn Iterator<Item = (&RespValue, &RespValue)>,
) -> Result<Value> {
    let table = lua.create_table()?;
    for (key, value) in pairs {
        table
            .raw_set(to_lua(lua, budget, key, RespVersion::Three)?, to_lua(lua, budget, value, RespVersion::Three)?)?;
    }
    table_with(lua, kind, table)
}

fn read_array(count: usize, written: &mut &[u8]) -> RespValue {
    RespValue::Array((0..count).map(|_| read_element(written).unwrap_or_else(RespValue::unexpected)).collect())
}

/// Reads one element of [`RespValue::Written`]: a value of version 2, or the nil of version 3.
fn read_element(written: &mut &[u8]) -> Option<RespValue> {
    let end = memchr::memchr(b'\r', written)?;
    let (mark, line) = str::from_utf8(&written[..end]).ok()?.split_at_checked(1)?;
    *written = written.get(end + 2..)?;
    match (mark, line) {
        ("_", _) | ("$" | "*", "-1") => Some(RespValue::Nil),
        ("+", _) => Some(RespValue::Status(line.into())),
        ("-", _) => Some(RespValue::Error(line.into())),
        (":", _) => line.parse().ok().map(RespValue::Integer),
        ("*", _) => Some(read_array(line.parse().ok()?, written)),
        ("$", _) => {
            let (bytes, rest) = written.split_at_checked(line.parse().ok()?)?;
            *written = rest.get(2..)?;
            Some(RespValue::bulk(bytes))
        }
        _ => None,
    }
}
