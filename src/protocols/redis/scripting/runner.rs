//! The leader's side of scripts: runs the commands of a [`ScriptCall`] on a store that only notes their effects.

use bytes::{BufMut, Bytes, BytesMut};
use raftkv_api::access::Home;
use raftkv_api::decimal::parse_integer;
use raftkv_api::redis::{ScriptCall, ScriptForm};
use raftkv_api::{Error, ErrorCode, Instruction, InstructionResult, Routine, RoutineCondition, check_routine};
use raftkv_base::limits::ROUTINE_ANSWER_BYTES_MAX;

use super::interpreter::{Abort, Interpreter, Script, sha1_hex};
use crate::commands::databases::Scope;
use crate::commands::plan::{AnswerShape, CommandPlan};
use crate::commands::table::{self, Handler};
use crate::host::PlanHost;
use crate::resp::value::{RespValue, RespVersion};
use crate::resp::words::{keyword, shown};

/// In place of a command's name: the next word is its encoded answer.
pub const FIXED: Bytes = Bytes::new();

/// The state, as one call sees it.
pub trait ScriptStore {
    /// The inner error refuses only this command, which has then done nothing. The outer error ends the call.
    fn run(&mut self, instruction: &Instruction) -> Result<Result<InstructionResult, Error>, Error>;

    /// Fails if the call has used up its time. Each script has its own limit too.
    fn check_time(&self) -> Result<(), Error>;
}

/// Returns the encoded answer. After an error, nothing of the call may take effect.
pub fn answer_script_call(
    call: &ScriptCall,
    interpreter: &mut dyn Interpreter,
    store: &mut dyn ScriptStore,
    host: &dyn PlanHost,
) -> Result<Bytes, Error> {
    let version = if call.is_resp3 { RespVersion::Three } else { RespVersion::Two };
    let mut scope =
        Scope { key_prefix: Home(call.key_prefix.clone()), has_home: call.has_home, database: call.database };
    let mut commands = CallRunner { store, host };
    if !call.watched.is_empty() {
        let unchanged = call.watched.iter().cloned().map(|(key, since)| RoutineCondition::Unchanged { key, since });
        let checked = commands.store.run(&Instruction::when(unchanged.collect(), Vec::new()))??;
        if !checked.has_held() {
            return Ok(RespValue::NilArray.encoded(version).freeze());
        }
    }
    let mut out = BytesMut::new();
    if call.form == ScriptForm::Transaction {
        out.put_slice(format!("*{}\r\n", call.commands.len()).as_bytes());
    }
    for (at, words) in call.commands.iter().enumerate() {
        if at > 0 {
            commands.store.check_time()?;
        }
        match &words[..] {
            [name, answer] if *name == FIXED => out.put_slice(answer),
            _ => commands.run_outer(words, interpreter, &mut scope)?.write(version, &mut out),
        }
        if out.len() > ROUTINE_ANSWER_BYTES_MAX {
            let message = format!("the answer has more than {ROUTINE_ANSWER_BYTES_MAX} bytes; nothing was changed");
            return Err(Error::new(ErrorCode::ResultTooLarge, message));
        }
    }
    Ok(out.freeze())
}

/// The error is the node's refusal of one command.
type CommandAnswer = Result<RespValue, Error>;

/// Whether a script may write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScriptMode {
    ReadWrite,
    ReadOnly,
}

struct CallRunner<'a> {
    store: &'a mut dyn ScriptStore,
    host: &'a dyn PlanHost,
}

impl CallRunner<'_> {
    /// A command of the client itself.
    fn run_outer(
        &mut self,
        words: &[Bytes],
        interpreter: &mut dyn Interpreter,
        scope: &mut Scope,
    ) -> Result<RespValue, Error> {
        match (&words[0][..], &words[1..]) {
            (b"eval", [source, rest @ ..]) => self.eval(source, rest, ScriptMode::ReadWrite, interpreter, scope),
            (b"eval_ro", [source, rest @ ..]) => self.eval(source, rest, ScriptMode::ReadOnly, interpreter, scope),
            (b"script", [subcommand, source]) if keyword(subcommand) == "load" => {
                let compiled = without_header(source).and_then(|(body, _)| interpreter.compile(&body));
                Ok(compiled.map_or_else(|error| error, |()| RespValue::bulk(sha1_hex(source))))
            }
            (b"script" | b"unwatch", _) => Ok(RespValue::OK),
            // As in other transactions, a missing right refuses the whole.
            _ => match self.run(words, ScriptMode::ReadWrite, scope)? {
                Err(refusal) if refusal.code == ErrorCode::PermissionDenied => Err(refusal),
                result => Ok(result.unwrap_or_else(|refusal| (&refusal).into())),
            },
        }
    }

    fn eval(
        &mut self,
        source: &Bytes,
        words: &[Bytes],
        asked: ScriptMode,
        interpreter: &mut dyn Interpreter,
        scope: &Scope,
    ) -> Result<RespValue, Error> {
        let ((keys, arguments), (source, declared)) =
            match split_keys(words).and_then(|split| Ok((split, without_header(source)?))) {
                Ok(parts) => parts,
                Err(answer) => return Ok(answer),
            };
        if asked == ScriptMode::ReadOnly && declared == Some(ScriptMode::ReadWrite) {
            return Ok(RespValue::error("Can not execute a script with write flag using *_ro command."));
        }
        // A `SELECT` holds only until the end of its script.
        let (mut scope, mut failure) = (scope.clone(), None);
        let mut run_command = |words: &[Bytes]| {
            let result = self.run(words, declared.unwrap_or(asked), &mut scope);
            let result = result.map_err(|error| Abort(failure.insert(error).message.clone()))?;
            Ok(result.unwrap_or_else(|refusal| (&refusal).into()))
        };
        interpreter.run(Script { source: &source, keys, arguments }, &mut run_command).map_err(|Abort(why)| {
            failure.unwrap_or_else(|| Error::new(ErrorCode::TransactionTooLarge, format!("{why}; nothing was changed")))
        })
    }

    fn run(&mut self, words: &[Bytes], access: ScriptMode, scope: &mut Scope) -> Result<CommandAnswer, Error> {
        let command = match table::find(words) {
            Ok(command) => command,
            Err(_) if table::named(&words[0]).is_some() => {
                return Ok(Ok(RespValue::error("Wrong number of args calling Redis command from script")));
            }
            Err(_) => {
                let unknown = || RespValue::error("Unknown Redis command called from script");
                return Ok(Ok(table::unsupported(&words[0]).unwrap_or_else(unknown)));
            }
        };
        if access == ScriptMode::ReadOnly && matches!(command.handler, Handler::Write(_)) {
            return Ok(Ok(RespValue::error("Write commands are not allowed from read-only scripts.")));
        }
        let before = scope.database;
        let plan =
            command.plan(&words[1..], self.host, scope).filter(|_| !matches!(command.handler, Handler::Control(_)));
        let Some(CommandPlan { instruction, shape, .. }) = plan else {
            return Ok(Ok(RespValue::error("This Redis command is not allowed from script")));
        };
        if let AnswerShape::Fixed(answer) = shape {
            return Ok(Ok(answer));
        }
        // A `SELECT` would put the marker key of the databases.
        if access == ScriptMode::ReadOnly && matches!(command.handler, Handler::Select) {
            return Ok(Ok(RespValue::OK));
        }
        let routine = Routine::new(instruction);
        let result = match check_routine(&routine) {
            Ok(()) => self.store.run(routine.root())?,
            Err(refusal) => Err(refusal),
        };
        if result.is_err() {
            scope.database = before;
        }
        Ok(result.map(|returned| shape.answer(&returned, self.host)))
    }
}

/// `words` begin with the number of keys.
fn split_keys(words: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), RespValue> {
    let (count, rest) = words.split_first().ok_or_else(|| RespValue::wrong_arity("eval"))?;
    let count = parse_integer(count).ok_or_else(RespValue::no_integer)?;
    let count = usize::try_from(count).map_err(|_| RespValue::error("Number of keys can't be negative"))?;
    rest.split_at_checked(count).ok_or_else(|| RespValue::error("Number of keys can't be greater than number of args"))
}

/// Empties a first line such as `#!lua flags=no-writes`, and returns the access that it declares.
fn without_header(source: &Bytes) -> Result<(Bytes, Option<ScriptMode>), RespValue> {
    const IGNORED_FLAGS: [&str; 5] = ["", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
    if !source.starts_with(b"#!") {
        return Ok((source.clone(), None));
    }
    let end = memchr::memchr(b'\n', source).ok_or_else(|| RespValue::error("Invalid script shebang"))?;
    let (header, mut access) = (shown(&source[..end]), ScriptMode::ReadWrite);
    let mut parts = header.split_whitespace();
    if let Some(engine) = parts.next().filter(|engine| *engine != "#!lua") {
        return Err(RespValue::error(format_args!("Unexpected engine in script shebang: {engine}")));
    }
    for part in parts {
        let unknown = || RespValue::error(format_args!("Unknown lua shebang option: {part}"));
        for flag in part.strip_prefix("flags=").ok_or_else(unknown)?.split(',') {
            if flag == "no-writes" {
                access = ScriptMode::ReadOnly;
            } else if !IGNORED_FLAGS.contains(&flag) {
                return Err(RespValue::error(format_args!("Unexpected flag in script shebang: {flag}")));
            }
        }
    }
    Ok((source.slice(end..), Some(access)))
}
