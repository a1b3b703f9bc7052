//! The Lua state, its compiled scripts, and the course of one run.

use std::collections::HashMap;
use std::rc::Rc;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, LuaOptions, LuaString, StdLib, Table, Value};
use raftkv_redis::{Abort, CommandRunner, Interpreter, RespValue, Script, sha1_hex};

use crate::answer::{SpecialFields, to_answer};
use crate::budget::Limits;
use crate::errors::{PRELUDE_CHUNK, SCRIPT_CHUNK, root_cause};
use crate::library::{self, Host};
use crate::{MEMORY_BYTES_MAX, SOURCE_BYTES_MAX};

/// Each part gets the functions in Rust, and the globals that the earlier parts have defined.
const PRELUDE: [&str; 5] = [
    include_str!("prelude/collector.lua"),
    include_str!("prelude/base.lua"),
    include_str!("prelude/strings.lua"),
    include_str!("prelude/tables.lua"),
    include_str!("prelude/redis.lua"),
];
const SANDBOX: &str = include_str!("prelude/sandbox.lua");

/// Compiled scripts share mlua's 8,000 references with the words of a command.
pub const CACHED_SCRIPTS_MAX: usize = 400;
const CACHED_SOURCE_BYTES_MAX: usize = 1 << 20;
/// A state that holds more between two runs is collected.
pub const IDLE_BYTES_MAX: usize = 4 << 20;
/// A state that holds more after that collection is replaced.
const KEPT_BYTES_MAX: usize = 3 << 20;

#[derive(Clone)]
struct Compiled {
    function: Function,
    last_line: usize,
}

pub struct Engine {
    limits: Limits,
    lua: Lua,
    host: Rc<Host>,
    fields: SpecialFields,
    /// The function that `sandbox.lua` returns.
    run_in_sandbox: Function,
    cache: HashMap<Box<[u8]>, Compiled>,
    cached_source_bytes: usize,
    /// Lua's parser does not protect the name from the collector (CVE-2025-49844). Equal strings are one object.
    _chunk_name: LuaString,
}

impl Engine {
    pub fn new(limits: Limits) -> Engine {
        Engine::build(limits).expect("the prelude is correct, and runs without limits")
    }

    fn build(limits: Limits) -> mlua::Result<Engine> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        let host = Host::new();
        let parts = (library::functions(&lua, &host)?, lua.create_table()?);
        for part in PRELUDE {
            lua.load(part).set_name(PRELUDE_CHUNK).call::<()>(parts.clone())?;
        }
        let run_in_sandbox = lua.load(SANDBOX).set_name(PRELUDE_CHUNK).call(parts)?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(Engine {
            limits,
            host,
            fields: SpecialFields::new(&lua)?,
            run_in_sandbox,
            cache: HashMap::new(),
            cached_source_bytes: 0,
            _chunk_name: lua.create_string(SCRIPT_CHUNK)?,
            lua,
        })
    }

    fn compiled(&mut self, source: &[u8]) -> Result<Compiled, RespValue> {
        if source.len() > SOURCE_BYTES_MAX {
            let bytes = source.len();
            return Err(compile_error(&format!("the script has {bytes} bytes, and the limit is {SOURCE_BYTES_MAX}")));
        }
        if let Some(compiled) = self.cache.get(source) {
            return Ok(compiled.clone());
        }
        let chunk = self.lua.load(source).set_name(SCRIPT_CHUNK).set_mode(ChunkMode::Text);
        let function = chunk.into_function().map_err(|error| match error {
            Error::SyntaxError { message, .. } => compile_error(&message),
            other => compile_error(&other.to_string()),
        })?;
        if self.cache.len() == CACHED_SCRIPTS_MAX || self.cached_source_bytes + source.len() > CACHED_SOURCE_BYTES_MAX {
            self.cache.clear();
            self.cached_source_bytes = 0;
        }
        let last_line = 1 + memchr::memchr_iter(b'\n', source.trim_ascii_end()).count();
        let compiled = Compiled { function, last_line };
        self.cache.insert(source.into(), compiled.clone());
        self.cached_source_bytes += source.len();
        Ok(compiled)
    }

    fn call(&self, function: Function, script: Script<'_>, runner: &mut CommandRunner<'_>) -> mlua::Result<RespValue> {
        let Engine { lua, host, .. } = self;
        // With a limit, mlua protects each allocation by a call of its own. The size of a request bounds the next few.
        lua.set_memory_limit(0)?;
        let keys = self.strings(script.keys)?;
        let arguments = self.strings(script.arguments)?;
        host.budget.adapt_hook(lua)?;
        let (has_returned, value): (bool, Value) = host.commands.with_runner(lua, runner, || {
            lua.set_memory_limit(MEMORY_BYTES_MAX)?;
            self.run_in_sandbox.call((function, keys, arguments))
        })?;
        match to_answer(&value, &self.fields, &host.budget, host.commands.version.get())? {
            RespValue::Error(sentence) if !has_returned => Ok(self.script_error(&sentence, script)),
            answer => Ok(answer),
        }
    }

    fn strings(&self, words: &[Bytes]) -> mlua::Result<Table> {
        let table = self.lua.create_table_with_capacity(words.len(), 0)?;
        for (index, word) in words.iter().enumerate() {
            table.raw_seti(index + 1, self.lua.create_string(word)?)?;
            // Words with one hash make each further string slower.
            if index % 64 == 63 {
                self.host.budget.check()?;
            }
        }
        Ok(table)
    }

    fn script_error(&self, sentence: &str, script: Script<'_>) -> RespValue {
        let line = self.host.errors.line.get();
        RespValue::Error(format!("{sentence} script: {}, on @user_script:{line}.", sha1_hex(script.source)))
    }

    /// Gives memory back. An abort can interrupt the prelude anywhere, so the state is not used after one.
    fn release_memory(&mut self) {
        let budget = &self.host.budget;
        if budget.aborted().is_none() {
            if budget.memory_bytes(&self.lua) <= IDLE_BYTES_MAX {
                return;
            }
            if self.lua.gc_collect().is_ok() && budget.memory_bytes(&self.lua) <= KEPT_BYTES_MAX {
                return;
            }
        }
        *self = Engine::new(self.limits);
    }

    #[cfg(test)]
    pub fn budget(&self) -> &crate::budget::ScriptBudget {
        &self.host.budget
    }

    #[cfg(test)]
    pub fn memory_bytes(&self) -> usize {
        self.lua.used_memory()
    }
}

impl Interpreter for Engine {
    fn compile(&mut self, source: &Bytes) -> Result<(), RespValue> {
        let result = self.compiled(source).map(drop);
        self.release_memory();
        result
    }

    fn run(&mut self, script: Script<'_>, run_command: &mut CommandRunner<'_>) -> Result<RespValue, Abort> {
        self.host.start_run(self.limits);
        let answer = match self.compiled(script.source) {
            Ok(Compiled { function, last_line }) => {
                self.host.errors.last_line.set(last_line);
                self.call(function, script, run_command).unwrap_or_else(|error| {
                    match root_cause(&error) {
                        Error::MemoryError(_) => self.host.budget.exceed_memory(),
                        other => self.host.budget.abort(Abort(format!("the interpreter failed: {other}"))),
                    };
                    RespValue::Nil
                })
            }
            Err(refusal) => refusal,
        };
        let result = self.host.budget.aborted().map_or(Ok(answer), Err);
        self.release_memory();
        result
    }
}

fn compile_error(reason: &str) -> RespValue {
    RespValue::error(format_args!("Error compiling script (new function): {reason}"))
}
