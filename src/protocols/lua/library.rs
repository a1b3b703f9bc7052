//! The functions in Rust that the prelude builds on. A script sees only those that the prelude passes on.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;

use mlua::{FromLuaMulti, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};
use raftkv_base::random::Random;
use raftkv_redis::{RespVersion, sha1_hex};

use crate::arguments::CallArguments;
use crate::budget::{Limits, ScriptBudget};
use crate::commands::{CommandBridge, ErrorMode};
use crate::errors::Errors;
use crate::{json_decode, json_encode, strings};

/// Everything outside Lua that a run reads or changes.
pub struct Host {
    pub budget: Rc<ScriptBudget>,
    pub commands: CommandBridge,
    pub errors: Errors,
    /// Each run seeds its own generator on first use. C's `rand` would carry a seed to the next script.
    random: RefCell<Option<Random>>,
}

impl Host {
    pub fn new() -> Rc<Host> {
        Rc::new(Host {
            budget: ScriptBudget::new(),
            commands: CommandBridge::default(),
            errors: Errors::default(),
            random: RefCell::new(None),
        })
    }

    pub fn start_run(&self, limits: Limits) {
        self.budget.start_run(limits);
        self.commands.version.set(RespVersion::Two);
        self.random.take();
    }

    /// A number from 0 to just below 1.
    fn random_fraction(&self) -> f64 {
        let mut random = self.random.borrow_mut();
        let bits = random.get_or_insert_with(|| Random::new(RandomState::new().hash_one(0))).next();
        (bits >> 11) as f64 / (1_u64 << 53) as f64
    }
}

pub fn functions(lua: &Lua, host: &Rc<Host>) -> Result<Table> {
    let library = Library { lua, host, table: lua.create_table()? };
    library.add_control()?;
    library.add_redis()?;
    library.add_texts()?;
    library.add_numbers()?;
    Ok(library.table)
}

struct Library<'a> {
    lua: &'a Lua,
    host: &'a Rc<Host>,
    table: Table,
}

impl Library<'_> {
    /// `body` is a pointer, so that functions with equal signatures share mlua's generic code.
    fn add<A, R>(&self, function: &'static str, body: fn(CallArguments<'_>, &Host, A) -> Result<R>) -> Result<()>
    where
        A: FromLuaMulti + 'static,
        R: IntoLuaMulti + 'static,
    {
        let host = Rc::clone(self.host);
        let callback = move |lua: &Lua, values| body(CallArguments { lua, function }, &host, values);
        self.table.raw_set(function, self.lua.create_function(callback)?)
    }

    fn add_control(&self) -> Result<()> {
        self.add("handle_error", |call, host, raised| host.errors.handle(call.lua, &host.budget, raised))?;
        self.add("rethrow_abort", |_, host, ()| host.budget.rethrow_abort())?;
        self.add("exceed_memory", |_, host, ()| Err::<(), _>(host.budget.exceed_memory()))?;
        self.add("note_collection", |call, host, ()| host.budget.note_collection(call.lua))?;
        self.add("spend", |_, host, steps: f64| host.budget.spend(steps as usize))
    }

    fn add_redis(&self) -> Result<()> {
        self.add("call", |call, host, words| host.commands.call(call.lua, &host.budget, words, ErrorMode::Raise))?;
        self.add("pcall", |call, host, words| host.commands.call(call.lua, &host.budget, words, ErrorMode::Return))?;
        self.add("set_version", |_, host, version: f64| {
            host.commands.version.set(if version == 3.0 { RespVersion::Three } else { RespVersion::Two });
            Ok(())
        })?;
        self.add("sha1hex", |call, host, text: Value| {
            let text = call.string(1, text)?.as_bytes();
            host.budget.spend_bytes(text.len())?;
            call.lua.create_string(sha1_hex(&text)).map(Value::String)
        })
    }

    fn add_texts(&self) -> Result<()> {
        self.add("find", |call, host, values| strings::find(call, &host.budget, values))?;
        self.add("match", |call, host, values| strings::first_match(call, &host.budget, values))?;
        self.add("next_match", |call, host, values| strings::next_match(call, &host.budget, values))?;
        self.add("gsub", |call, host, values| -> Result<MultiValue> {
            let results = strings::substitute(call, &host.budget, values)?;
            host.budget.adapt_hook(call.lua)?;
            Ok(results)
        })?;
        self.add("encode", |call, host, value: Value| {
            let text = call.lua.create_string(json_encode::encode(call.lua, &host.budget, &value)?)?;
            host.budget.adapt_hook(call.lua)?;
            Ok(Value::String(text))
        })?;
        self.add("decode", |call, host, text: Value| {
            json_decode::decode(call.lua, &host.budget, &call.string(1, text)?.as_bytes())
        })?;
        self.table.raw_set("null", Value::NULL)
    }

    fn add_numbers(&self) -> Result<()> {
        self.add("random", |_, host, ()| Ok(host.random_fraction()))?;
        self.add("seed", |_, host, seed: f64| {
            host.random.replace(Some(Random::new(seed as i64 as u64)));
            Ok(())
        })?;
        self.add("tobit", |call, _, a| on_bits(call, (a, Value::Integer(0)), |a, _| a))?;
        self.add("band", |call, _, operands| on_bits(call, operands, |a, b| a & b))?;
        self.add("bor", |call, _, operands| on_bits(call, operands, |a, b| a | b))?;
        self.add("bxor", |call, _, operands| on_bits(call, operands, |a, b| a ^ b))?;
        self.add("lshift", |call, _, operands| on_bits(call, operands, |a, b| a << (b & 31)))?;
        self.add("rshift", |call, _, operands| on_bits(call, operands, |a, b| (a as u32 >> (b & 31)) as i32))?;
        self.add("arshift", |call, _, operands| on_bits(call, operands, |a, b| a >> (b & 31)))?;
        self.add("rol", |call, _, operands| on_bits(call, operands, |a, b| a.rotate_left(b as u32)))?;
        self.add("ror", |call, _, operands| on_bits(call, operands, |a, b| a.rotate_right(b as u32)))
    }
}

/// The library `bit` rounds each operand, and keeps its lowest 32 bits.
fn on_bits(call: CallArguments<'_>, (a, b): (Value, Value), operation: fn(i32, i32) -> i32) -> Result<f64> {
    let bits = |position, value| call.number(position, value).map(|number| number.round_ties_even() as i64 as i32);
    Ok(operation(bits(1, a)?, bits(2, b)?).into())
}
