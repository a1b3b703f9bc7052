//! `redis.call` and `redis.pcall`: from a script's arguments to the caller's [`CommandRunner`], and back.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use mlua::{Error, Function, Lua, MultiValue, Result, Value};
use raftkv_redis::{Abort, CommandRunner, RespValue, RespVersion};

use crate::budget::ScriptBudget;
use crate::errors::TableError;
use crate::numbers::{COMMAND_DIGITS, format_number};
use crate::to_lua::to_lua;
use crate::{COMMAND_BYTES_MAX, COMMAND_WORDS_MAX};

/// The result that a script gets for the error of a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ErrorMode {
    Raise,
    Return,
}

/// The runner lives for one run, and the libraries live longer. A function of mlua's scope connects them: it reads
/// `words`, and writes `outcome`.
#[derive(Default)]
pub struct CommandBridge {
    /// The choice of `redis.setresp`.
    pub version: Cell<RespVersion>,
    runner: RefCell<Option<Function>>,
    words: RefCell<Vec<Bytes>>,
    outcome: Cell<Option<std::result::Result<RespValue, Abort>>>,
}

impl CommandBridge {
    pub fn with_runner<T>(
        &self,
        lua: &Lua,
        runner: &mut CommandRunner<'_>,
        run: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        lua.scope(|scope| {
            let function = scope.create_function_mut(|_, ()| {
                self.outcome.set(Some(runner(&self.words.borrow())));
                Ok(())
            })?;
            self.runner.replace(Some(function));
            let result = run();
            self.runner.take();
            result
        })
    }

    pub fn call(
        &self,
        lua: &Lua,
        budget: &Rc<ScriptBudget>,
        arguments: MultiValue,
        on_error: ErrorMode,
    ) -> Result<Value> {
        let answer = match self.collect_words(budget, arguments)? {
            Some(refusal) => refusal,
            None => self.run_words(budget)?,
        };
        self.words.borrow_mut().clear();
        budget.check()?;
        match answer {
            RespValue::Error(sentence) if on_error == ErrorMode::Raise => Err(Error::external(TableError(sentence))),
            answer => {
                let value = to_lua(lua, budget, &answer, self.version.get())?;
                budget.adapt_hook(lua)?;
                Ok(value)
            }
        }
    }

    /// Returns the refusal of arguments that form no command.
    fn collect_words(&self, budget: &ScriptBudget, arguments: MultiValue) -> Result<Option<RespValue>> {
        if arguments.is_empty() {
            return Ok(Some(RespValue::error("Please specify at least one argument for this redis lib call")));
        }
        if arguments.len() > COMMAND_WORDS_MAX {
            return Err(budget.exceed(format!("{COMMAND_WORDS_MAX} words in one command")));
        }
        let mut words = self.words.borrow_mut();
        words.clear();
        let mut bytes = 0;
        for argument in arguments {
            let word = match argument {
                Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
                Value::Integer(number) => format_number(number as f64, COMMAND_DIGITS).into(),
                Value::Number(number) => format_number(number, COMMAND_DIGITS).into(),
                _ => return Ok(Some(RespValue::error("Lua redis lib command arguments must be strings or integers"))),
            };
            bytes += word.len();
            if bytes > COMMAND_BYTES_MAX {
                return Err(budget.exceed(format!("{} MiB in one command", COMMAND_BYTES_MAX >> 20)));
            }
            words.push(word);
        }
        Ok(None)
    }

    fn run_words(&self, budget: &ScriptBudget) -> Result<RespValue> {
        self.runner.borrow().as_ref().expect("scripts run only within `with_runner`").call::<()>(())?;
        self.outcome.take().expect("the runner has stored its outcome").map_err(|abort| budget.abort(abort))
    }
}
