//! `raftkv inspect --entries`: lists the entries in the log, with their data if the user wants to see them.

use std::ops::{ControlFlow, RangeInclusive};

use bytes::{Bytes, BytesMut};
use raftkv_api::access::Caller;
use raftkv_api::views::OperationView;
use raftkv_api::{Command, CommandKind, Operation};
use raftkv_base::{EntryId, EntryKind, LogIndex, Members, decode_level};
use raftkv_disk::{InspectedEntry, Inspection, OpenError, StoppedDir};
use raftkv_json::bytes_json;
use serde_json::{Value, json};

use super::{InspectArgs, members_json, members_text};
use crate::output::table::or_dash;
use crate::output::{emit, emit_part};
use crate::{Exit, output};

/// Entries are printed in pieces of this size.
const OUTPUT_BYTES: usize = 64 * 1024;

/// Prints one entry after the other, so that a long log needs little memory.
pub fn list(
    found: &Inspection,
    directory: &StoppedDir,
    indexes: &RangeInclusive<LogIndex>,
    args: &InspectArgs,
) -> Result<Exit, OpenError> {
    let (mut out, mut exit) = (BytesMut::new(), Exit::Done);
    if !args.json {
        out.extend_from_slice(row(["INDEX", "TERM", "KIND", "BYTES", ""]).as_bytes());
    }
    found.segments.entries(directory.disk(), indexes, &mut |entry| {
        match args.json {
            true => output::line(&mut out, &entry_json(&entry, args.show_data)),
            false => entry_text(&entry, args.show_data, &mut out),
        }
        if out.len() < OUTPUT_BYTES {
            return ControlFlow::Continue(());
        }
        emit_part(&out.split()).map_break(|status| exit = status)
    })?;
    Ok(if out.is_empty() { exit } else { exit.max(emit(&out)) })
}

fn row([index, term, kind, bytes, note]: [&str; 5]) -> String {
    format!("{}\n", format!("{index:<12} {term:<8} {kind:<9} {bytes:<8} {note}").trim_end())
}

fn kind(entry: &InspectedEntry<'_>) -> &'static str {
    match entry.content {
        Some((EntryKind::Noop, _)) => "noop",
        Some((EntryKind::Members, _)) => "members",
        Some((EntryKind::Commands, _)) => "commands",
        Some((EntryKind::Level, _)) => "level",
        None => "lost",
    }
}

fn entry_text(entry: &InspectedEntry<'_>, with_data: bool, out: &mut BytesMut) {
    let EntryId { index, term } = entry.id;
    let bytes = or_dash(entry.content.as_ref().map(|(_, data)| data.len()));
    let note = if entry.is_replaced { "replaced by a later entry" } else { "" };
    out.extend_from_slice(row([&index.to_string(), &term.to_string(), kind(entry), &bytes, note]).as_bytes());
    let Some((kind, data)) = entry.content.as_ref().filter(|_| with_data) else { return };
    let shown = match kind {
        EntryKind::Noop => return,
        EntryKind::Members => Members::decode(data).map(|members| members_text(&members)),
        EntryKind::Level => decode_level(data).map(|level| level.to_string()),
        EntryKind::Commands => match commands(data) {
            Ok(commands) => return commands.iter().for_each(|command| write_command(command, out)),
            Err(why) => Err(why),
        },
    };
    let shown = raftkv_wire::sentence(&shown.unwrap_or_else(|why| format!("unreadable: {why}")));
    out.extend_from_slice(format!("  {shown}\n").as_bytes());
}

/// Writes the command that makes the same change.
fn write_operation(operation: &Operation, out: &mut BytesMut) {
    out.extend_from_slice(b"  ");
    match operation.view() {
        OperationView::Put { key, value } => raftkv_wire::write_put(key, value, out),
        OperationView::Delete { key } => {
            out.extend_from_slice(b"DELETE ");
            raftkv_wire::write_key(key, out);
            out.extend_from_slice(b"\n");
        }
    }
}

fn commands(data: &Bytes) -> Result<Vec<Command>, String> {
    Ok(raftkv_wire::decode_envelope(data.clone())?.commands)
}

fn write_command(command: &Command, out: &mut BytesMut) {
    command.operations.iter().for_each(|operation| write_operation(operation, out));
    let mut write_line = |line: &str| out.extend_from_slice(format!("  {line}\n").as_bytes());
    match &command.kind {
        CommandKind::Plain | CommandKind::List => {}
        CommandKind::Transaction(transaction) => {
            write_line("TXN");
            raftkv_wire::describe_transaction(transaction).for_each(|line| write_line(&format!("  {line}")));
            write_line("COMMIT");
        }
        CommandKind::Lease { command, .. } => write_line(&raftkv_wire::describe_lease(*command)),
        CommandKind::Routine(routine) => {
            super::routines::describe(routine.root()).iter().for_each(|line| write_line(line))
        }
        CommandKind::Expire => write_line("(end the keys and leases whose time is over)"),
        CommandKind::OpenSession { .. } => write_line("SESSION"),
        CommandKind::Trim { oldest } => write_line(&format!("(trim the history before revision {oldest})")),
        CommandKind::Caller(caller) => {
            write_line(&format!("(the following commands come from {})", caller_text(*caller)))
        }
    }
    if command.session != 0 {
        write_line(&format!("(write {} of session {})", command.sequence, command.session));
    }
}

/// The log has only the number of a credential. The state knows its user.
fn caller_text(caller: Caller) -> String {
    match caller {
        Caller::ANONYMOUS => "a client without a user".to_string(),
        Caller::NODE => "a node".to_string(),
        Caller::RESCUE => "a rescue password".to_string(),
        Caller(number) => format!("credential {number}"),
    }
}

/// One object for each operation, or for the command itself.
fn command_json(command: &Command) -> Vec<Value> {
    let mut objects = match &command.kind {
        CommandKind::Plain | CommandKind::List => command.operations.iter().map(operation_json).collect(),
        CommandKind::Transaction(transaction) => {
            vec![json!({ "transaction": raftkv_wire::describe_transaction(transaction).collect::<Value>() })]
        }
        CommandKind::Lease { command, .. } => vec![json!({ "lease": raftkv_wire::describe_lease(*command) })],
        CommandKind::Routine(routine) => vec![json!({ "routine": super::routines::describe(routine.root()) })],
        CommandKind::Expire => vec![json!({ "expire": true })],
        CommandKind::OpenSession { .. } => vec![json!({ "open_session": true })],
        CommandKind::Trim { oldest } => vec![json!({ "trim": oldest.0 })],
        CommandKind::Caller(caller) => vec![json!({ "caller": caller_text(*caller) })],
    };
    for object in objects.iter_mut().filter(|_| command.session != 0) {
        object["once"] = json!(format!("{}:{}", command.session, command.sequence));
    }
    objects
}

fn entry_json(entry: &InspectedEntry<'_>, with_data: bool) -> Value {
    let mut object = json!({
        "index": entry.id.index.0,
        "term": entry.id.term.0,
        "kind": kind(entry),
        "bytes": entry.content.as_ref().map(|(_, data)| data.len()),
        "file": entry.file,
        "replaced": entry.is_replaced,
    });
    if let Some((kind, data)) = entry.content.as_ref().filter(|_| with_data) {
        let shown = match kind {
            EntryKind::Noop => return object,
            EntryKind::Members => Members::decode(data).map(|members| ("members", members_json(&members))),
            EntryKind::Level => decode_level(data).map(|level| ("level", json!(level))),
            EntryKind::Commands => {
                commands(data).map(|commands| ("operations", commands.iter().flat_map(command_json).collect::<Value>()))
            }
        };
        let (name, value) = shown.unwrap_or_else(|why| ("unreadable", json!(why)));
        object[name] = value;
    }
    object
}

fn operation_json(operation: &Operation) -> Value {
    match operation.view() {
        OperationView::Put { key, value } => json!({ "put": bytes_json(key), "value": bytes_json(value) }),
        OperationView::Delete { key } => json!({ "delete": bytes_json(key) }),
    }
}
