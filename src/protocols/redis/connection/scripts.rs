//! The connection's side of scripts: it turns the commands into a [`ScriptCall`] for the leader. `scripting` has the leader's side.
//!
//! Each node keeps the scripts that its own clients have loaded, and sends the whole source with each call. So the leader needs no
//! loaded script, and a client that comes to another node gets `NOSCRIPT` there.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::redis::{ScriptCall, ScriptForm};
use raftkv_api::{Outcome, ReplyResult, Request, sentences};
use raftkv_base::Revision;

use super::multi::Queued;
use super::{HandlerResult, PendingCommand, Resp};
use crate::commands::databases::parse_number;
use crate::commands::table::{Handler, RespCommand, unknown_subcommand};
use crate::resp::value::{RespValue, RespVersion};
use crate::resp::words::keyword;
use crate::scripting::interpreter::sha1_hex;
use crate::scripting::runner::FIXED;

/// A call that waits for the leader. It holds the changes to this node and connection that take effect after the call.
#[derive(Debug, Default)]
pub struct PendingCall {
    is_transaction: bool,
    forgets_scripts: bool,
    /// The scripts to keep, with their names.
    loaded: Vec<(String, Bytes)>,
    /// The connection's database after the call. A transaction may contain a `SELECT`.
    database: u8,
}

impl PendingCall {
    pub fn held_bytes(&self) -> usize {
        size_of::<PendingCall>() + self.loaded.iter().map(|(name, source)| name.len() + source.len()).sum::<usize>()
    }

    fn source_of(&self, name: &[u8], resp: &Resp) -> Option<Bytes> {
        let name = name.to_ascii_lowercase();
        let own = self.loaded.iter().find(|(own, _)| own.as_bytes() == name).map(|(_, source)| source.clone());
        own.or_else(|| resp.host.node.script(&name).filter(|_| !self.forgets_scripts))
    }

    /// Whether [`PendingCall::finish`] would only write the answer. The connection's later commands then need not wait for it.
    fn changes_nothing_here(&self, resp: &Resp) -> bool {
        !self.is_transaction
            && !self.forgets_scripts
            && self.loaded.iter().all(|(name, _)| resp.host.node.script(name.as_bytes()).is_some())
    }

    fn load(&mut self, source: &Bytes) {
        self.loaded.push((sha1_hex(source), source.clone()));
    }

    /// Returns the words that the leader runs for the command. `Err` holds the answer of a command that needs no
    /// leader, which need not be an error.
    fn prepare(&mut self, resp: &Resp, command: &RespCommand, arguments: &[Bytes]) -> Result<Vec<Bytes>, RespValue> {
        // The leader gets the command's arguments, with `first` in place of the first one.
        let words = |name: &'static str, first: Option<&Bytes>| {
            [name.into()].into_iter().chain(first.cloned()).chain(arguments.iter().skip(1).cloned()).collect()
        };
        match command.name {
            "evalsha" | "evalsha_ro" => {
                let unknown = || RespValue::Error("NOSCRIPT No matching script. Please use EVAL.".into());
                let source = self.source_of(&arguments[0], resp).ok_or_else(unknown)?;
                return Ok(words(if command.name == "evalsha" { "eval" } else { "eval_ro" }, Some(&source)));
            }
            "eval" | "eval_ro" => self.load(&arguments[0]),
            "script" => self.prepare_subcommand(resp, arguments)?,
            _ if matches!(command.handler, Handler::Select) => {
                self.database = parse_number(&arguments[0])?;
            }
            _ => {}
        }
        Ok(words(command.name, arguments.first()))
    }

    /// Prepares `SCRIPT`. `LOAD` and `FLUSH` go on to the leader, which checks the right for them, and compiles the
    /// source.
    fn prepare_subcommand(&mut self, resp: &Resp, arguments: &[Bytes]) -> Result<(), RespValue> {
        let subcommand = keyword(&arguments[0]);
        match (subcommand.as_str(), &arguments[1..]) {
            ("load", [source]) => self.load(source),
            ("flush", modes)
                if modes.len() <= 1 && modes.iter().all(|mode| ["sync", "async"].contains(&&*keyword(mode))) =>
            {
                self.forgets_scripts = true;
                self.loaded.clear();
            }
            ("flush", _) => return Err(RespValue::error("SCRIPT FLUSH only support SYNC|ASYNC option")),
            ("exists", names @ [_, ..]) => {
                let flag = |name: &Bytes| RespValue::Integer(self.source_of(name, resp).is_some().into());
                return Err(RespValue::Array(names.iter().map(flag).collect()));
            }
            // The limits of the sandbox end each script, so none needs to be killed.
            ("kill", []) => return Err(RespValue::Error("NOTBUSY No scripts in execution right now.".into())),
            ("load" | "exists" | "kill", _) => return Err(RespValue::wrong_arity(&format!("script|{subcommand}"))),
            _ => return Err(unknown_subcommand(&arguments[0])),
        }
        Ok(())
    }

    /// Writes the leader's answer, which is already encoded, and applies the call's changes unless it has failed.
    pub fn finish(self, resp: &mut Resp, outcome: &Outcome, out: &mut BytesMut) -> Result<(), RespValue> {
        let Outcome::Script(answer) = outcome else { return Err(RespValue::unexpected()) };
        out.extend_from_slice(answer);
        let is_aborted_transaction = self.is_transaction && (answer == "*-1\r\n" || answer == "_\r\n");
        if sentences::is_compile_error(answer) || is_aborted_transaction {
            return Ok(());
        }
        if self.forgets_scripts {
            resp.host.node.forget_scripts();
        }
        self.loaded.into_iter().for_each(|(name, source)| resp.host.node.keep_script(name, source));
        if self.database != resp.scope.database {
            resp.use_database(self.database);
        }
        Ok(())
    }
}

/// Writes the answer to a [`PendingCommand::KnownScript`].
pub fn write_answer(result: &ReplyResult, version: RespVersion, out: &mut BytesMut) {
    match result {
        Ok(Outcome::Script(answer)) => out.extend_from_slice(answer),
        Ok(_) => RespValue::unexpected().write(version, out),
        Err(error) => RespValue::from(error).write(version, out),
    }
}

pub fn run(resp: &mut Resp, command: &RespCommand, arguments: &[Bytes]) -> HandlerResult {
    let mut pending = PendingCall { database: resp.scope.database, ..PendingCall::default() };
    let commands = vec![pending.prepare(resp, command, arguments)?];
    send(resp, pending, commands, Vec::new())
}

pub fn run_transaction(resp: &mut Resp, queue: Vec<Queued>, watched: Vec<(Bytes, Revision)>) -> HandlerResult {
    let mut pending = PendingCall { database: resp.scope.database, is_transaction: true, ..PendingCall::default() };
    let fixed = |answer: RespValue| vec![FIXED, answer.encoded(resp.version).freeze()];
    let commands =
        queue.iter().map(|(command, arguments)| pending.prepare(resp, command, arguments).unwrap_or_else(fixed));
    let commands = commands.collect();
    send(resp, pending, commands, watched)
}

fn send(
    resp: &mut Resp,
    pending: PendingCall,
    commands: Vec<Vec<Bytes>>,
    watched: Vec<(Bytes, Revision)>,
) -> HandlerResult {
    let call = ScriptCall {
        commands,
        form: if pending.is_transaction { ScriptForm::Transaction } else { ScriptForm::Single },
        watched,
        key_prefix: resp.scope.key_prefix.0.clone(),
        has_home: resp.scope.has_home,
        database: resp.scope.database,
        is_resp3: resp.version == RespVersion::Three,
        client: None,
    };
    let awaited = if pending.changes_nothing_here(resp) {
        PendingCommand::KnownScript
    } else {
        PendingCommand::Script(Box::new(pending))
    };
    resp.ask(Request::Script(Arc::new(call)), awaited)
}
