//! A script's value as an answer, by Redis's rules. The conversion calls no metamethod, so no script runs here.

use mlua::{Lua, LuaString, Result, Table, Value};
use raftkv_redis::{RespValue, RespVersion};

use crate::budget::ScriptBudget;
use crate::numbers::{COMMAND_DIGITS, as_number, format_number, truncate};
use crate::{ANSWER_BYTES_MAX, ANSWER_DEPTH_MAX};

/// The cost of a value without its text. It bounds an answer that repeats one small table many times.
const VALUE_BYTES: usize = 16;

#[derive(Clone, Copy)]
enum SpecialField {
    Err,
    Ok,
    Double,
    BigNumber,
    Verbatim,
    Map,
    Set,
}

/// The fields that give a table a special meaning, in the order in which Redis tries them.
pub struct SpecialFields(Vec<(SpecialField, LuaString)>);

impl SpecialFields {
    pub fn new(lua: &Lua) -> Result<SpecialFields> {
        let names = [
            (SpecialField::Err, "err"),
            (SpecialField::Ok, "ok"),
            (SpecialField::Double, "double"),
            (SpecialField::BigNumber, "big_number"),
            (SpecialField::Verbatim, "verbatim_string"),
            (SpecialField::Map, "map"),
            (SpecialField::Set, "set"),
        ];
        names
            .into_iter()
            .map(|(field, name)| Ok((field, lua.create_string(name)?)))
            .collect::<Result<_>>()
            .map(SpecialFields)
    }
}

pub fn to_answer(
    value: &Value,
    fields: &SpecialFields,
    budget: &ScriptBudget,
    version: RespVersion,
) -> Result<RespValue> {
    Conversion { fields, budget, version, bytes: 0 }.value(value, 0)
}

struct Conversion<'a> {
    fields: &'a SpecialFields,
    budget: &'a ScriptBudget,
    version: RespVersion,
    bytes: usize,
}

impl Conversion<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<RespValue> {
        self.count(VALUE_BYTES)?;
        Ok(match value {
            Value::String(text) => self.bulk(text)?,
            Value::Integer(number) => RespValue::Integer(*number),
            Value::Number(number) => RespValue::Integer(truncate(*number)),
            Value::Boolean(is_true) if self.version == RespVersion::Three => RespValue::Boolean(*is_true),
            Value::Boolean(true) => RespValue::Integer(1),
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => RespValue::Nil,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<RespValue> {
        if depth > ANSWER_DEPTH_MAX {
            return Err(self.budget.exceed(format!("{ANSWER_DEPTH_MAX} nested tables in its answer")));
        }
        for (field, name) in &self.fields.0 {
            if let Some(answer) = self.special(*field, table.raw_get(name)?, depth)? {
                return Ok(answer);
            }
        }
        let mut items = Vec::new();
        loop {
            match table.raw_get(items.len() + 1)? {
                Value::Nil => return Ok(RespValue::Array(items)),
                item => items.push(self.value(&item, depth)?),
            }
        }
    }

    fn special(&mut self, field: SpecialField, content: Value, depth: usize) -> Result<Option<RespValue>> {
        Ok(match (field, content) {
            (SpecialField::Err, Value::String(text)) => Some(RespValue::Error(self.text(&text)?)),
            (SpecialField::Ok, Value::String(text)) => Some(RespValue::Status(self.text(&text)?)),
            (SpecialField::Double, number) => {
                as_number(&number).map(|n| RespValue::Double(format_number(n, COMMAND_DIGITS)))
            }
            (SpecialField::BigNumber, Value::String(text)) => Some(self.bulk(&text)?),
            (SpecialField::Verbatim, Value::Table(parts)) => match (parts.raw_get("format")?, parts.raw_get("string")?)
            {
                (Value::String(_), Value::String(text)) => Some(RespValue::Verbatim(self.text(&text)?)),
                _ => None,
            },
            (SpecialField::Map, Value::Table(map)) => {
                let mut pairs = Vec::new();
                self.for_each(&map, &mut |this, key, value| {
                    pairs.push((this.value(&key, depth)?, this.value(&value, depth)?));
                    Ok(())
                })?;
                Some(RespValue::Pairs(pairs))
            }
            (SpecialField::Set, Value::Table(set)) => {
                let mut members = Vec::new();
                self.for_each(&set, &mut |this, key, _| this.value(&key, depth).map(|member| members.push(member)))?;
                Some(RespValue::Set(members))
            }
            _ => None,
        })
    }

    fn for_each(&mut self, table: &Table, visit: &mut dyn FnMut(&mut Self, Value, Value) -> Result<()>) -> Result<()> {
        // A table that was large takes long to traverse, even if it is empty now.
        self.budget.check()?;
        table.pairs().try_for_each(|pair| pair.and_then(|(key, value)| visit(self, key, value)))
    }

    fn bulk(&mut self, text: &LuaString) -> Result<RespValue> {
        let bytes = text.as_bytes();
        self.count(bytes.len())?;
        Ok(RespValue::bulk(&bytes[..]))
    }

    fn text(&mut self, text: &LuaString) -> Result<String> {
        let text = text.to_string_lossy();
        self.count(text.len())?;
        Ok(text)
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > ANSWER_BYTES_MAX {
            return Err(self.budget.exceed(format!("{} MiB in its answer", ANSWER_BYTES_MAX >> 20)));
        }
        self.budget.spend(1)
    }
}
