//! Checks the arguments of library functions, with the conversions and the error texts of Lua's own libraries.

use mlua::{Error, Lua, LuaString, Result, Value};

use crate::numbers::as_number;

/// The arguments of one call of the named function.
#[derive(Clone, Copy)]
pub struct CallArguments<'a> {
    pub lua: &'a Lua,
    pub function: &'a str,
}

impl CallArguments<'_> {
    pub fn string(self, position: usize, value: Value) -> Result<LuaString> {
        let found = type_name(&value);
        self.lua.coerce_string(value)?.ok_or_else(|| self.bad(position, &format!("string expected, got {found}")))
    }

    pub fn number(self, position: usize, value: Value) -> Result<f64> {
        if let Some(number) = as_number(&value) {
            return Ok(number);
        }
        let found = type_name(&value);
        self.lua.coerce_number(value)?.ok_or_else(|| self.bad(position, &format!("number expected, got {found}")))
    }

    pub fn optional_integer(self, position: usize, value: Value) -> Result<Option<i64>> {
        if value.is_nil() { Ok(None) } else { Ok(Some(self.number(position, value)? as i64)) }
    }

    pub fn bad(self, position: usize, reason: &str) -> Error {
        Error::runtime(format!("bad argument #{position} to '{}' ({reason})", self.function))
    }
}

/// The result of Lua's `type`. mlua has more names.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
