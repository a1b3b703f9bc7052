//! Errors on their way through Lua. [`Errors::handle`] is the message handler of every protected call.
//!
//! mlua raises the error of a Rust function as userdata. The handler turns that userdata into the string or table that
//! Redis raises, so no script sees it. `redis.call` must raise from Rust: after `return redis.call(...)`, a wrapper in
//! Lua would replace the script's frame, and the line would be lost.

use std::cell::Cell;
use std::fmt;

use mlua::{Error, Lua, Result, Value};

use crate::budget::ScriptBudget;
use crate::to_lua::table_with;

pub const SCRIPT_CHUNK: &str = "@user_script";
pub const PRELUDE_CHUNK: &str = "@prelude";
/// How many frames the handler searches for a line of the script.
const FRAMES_MAX: usize = 32;

/// Redis raises this error as the table `{err = sentence}`.
#[derive(Debug)]
pub struct TableError(pub String);

impl fmt::Display for TableError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for TableError {}

/// The innermost error, without mlua's wrappers.
pub fn root_cause(error: &Error) -> &Error {
    match error {
        Error::CallbackError { cause, .. } | Error::BadArgument { cause, .. } => root_cause(cause),
        _ => error,
    }
}

#[derive(Default)]
pub struct Errors {
    /// The line of the latest error.
    pub line: Cell<usize>,
    /// The script's last line with text. It stands in when a tail call has removed all frames of the script.
    pub last_line: Cell<usize>,
}

impl Errors {
    pub fn handle(&self, lua: &Lua, budget: &ScriptBudget, raised: Value) -> Result<Value> {
        if budget.aborted().is_some() {
            return Ok(Value::Nil);
        }
        self.line.set(script_line(lua).unwrap_or(self.last_line.get()));
        match &raised {
            Value::Error(error) => self.unwrap_error(lua, budget, root_cause(error)),
            Value::String(text) => match without_prelude_position(&text.as_bytes()) {
                Some(sentence) => self.with_position(lua, sentence),
                None => Ok(raised.clone()),
            },
            _ => Ok(raised),
        }
    }

    fn unwrap_error(&self, lua: &Lua, budget: &ScriptBudget, error: &Error) -> Result<Value> {
        if let Some(TableError(sentence)) = error.downcast_ref() {
            return table_with(lua, "err", sentence.as_str());
        }
        match error {
            Error::MemoryError(_) => {
                budget.exceed_memory();
                Ok(Value::Nil)
            }
            // mlua appends a traceback to an error within its own protected calls.
            Error::RuntimeError(text) => self.with_position(lua, text.lines().next().unwrap_or_default().as_bytes()),
            Error::StackError => self.with_position(lua, b"stack overflow"),
            other => self.with_position(lua, other.to_string().as_bytes()),
        }
    }

    fn with_position(&self, lua: &Lua, sentence: &[u8]) -> Result<Value> {
        let position = format!("user_script:{}: ", self.line.get());
        lua.create_string([position.as_bytes(), sentence].concat()).map(Value::String)
    }
}

fn script_line(lua: &Lua) -> Option<usize> {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some(SCRIPT_CHUNK))
        })
    };
    (1..FRAMES_MAX).map_while(line_at).flatten().next()
}

fn without_prelude_position(text: &[u8]) -> Option<&[u8]> {
    let rest = text.strip_prefix(b"prelude:")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    rest[digits..].strip_prefix(b": ")
}
