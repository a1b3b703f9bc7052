//! The answers of `COMMAND`. `redis-cli` takes its hints and its help from them.
//!
//! | in the syntax of a command | means |
//! |---|---|
//! | `[a]`, `a...` | an optional argument, a repeated one |
//! | `a\|b`, `a+b` | one of them, both |
//! | `NX`, `EX:seconds` | a keyword, a keyword with a value |
//! | a name that ends in `key` | a key |

use super::table::{self, Handler, ReportInput, RespCommand, unknown_subcommand};
use crate::resp::value::RespValue::{self, Array, Integer, Map, Set, Simple};
use crate::resp::words::keyword;

pub fn command(ReportInput { arguments, .. }: ReportInput) -> Result<RespValue, RespValue> {
    let (subcommand, names) = match arguments.split_first() {
        Some((first, rest)) => (keyword(first), rest),
        None => ("info".into(), arguments),
    };
    // Without names, the answer covers all commands. An unknown name gives `None`.
    let commands: Vec<_> = if names.is_empty() {
        table::all().map(Some).collect()
    } else {
        names.iter().map(|name| table::named(name)).collect()
    };
    let known = commands.iter().flatten();
    match (subcommand.as_str(), names) {
        ("info", _) => {
            Ok(Array(commands.iter().map(|found| found.map_or(RespValue::Nil, |(_, command)| info(command))).collect()))
        }
        ("docs", _) => Ok(Map(known.map(|(group, command)| (command.name, docs(group, command))).collect())),
        ("count", []) => Ok(Integer(commands.len() as i64)),
        ("list", []) => Ok(Array(known.map(|(_, command)| RespValue::bulk(command.name)).collect())),
        ("count" | "list", _) => Err(RespValue::wrong_arity(&format!("command|{subcommand}"))),
        _ => Err(unknown_subcommand(&arguments[0])),
    }
}

/// The entry of `COMMAND INFO`. It gives the positions of the keys among the command's words, which follow from the
/// syntax.
fn info(command: &RespCommand) -> RespValue {
    let keys = command.syntax.split(' ').take_while(|word| word.ends_with("key")).count() as i64;
    let [first_key, last_key, step] = match command.syntax {
        "key..." => [1, -1, 1],
        "key+value..." => [1, -1, 2],
        _ => [keys.min(1), keys, keys.min(1)],
    };
    let flags = match command.handler {
        Handler::Write(_) => vec![Simple("write")],
        Handler::Read(_) => vec![Simple("readonly")],
        _ => Vec::new(),
    };
    let mut fields = vec![
        RespValue::bulk(command.name),
        Integer(command.arity),
        Set(flags),
        Integer(first_key),
        Integer(last_key),
        Integer(step),
    ];
    // Redis's last four fields stay empty: categories, tips, specifications of keys, and subcommands.
    fields.extend(vec![Set(Vec::new()); 4]);
    Array(fields)
}

fn docs(group: &str, command: &RespCommand) -> RespValue {
    Map(vec![
        ("summary", RespValue::bulk(command.summary)),
        // redis-cli's help needs the field.
        ("since", RespValue::bulk("1.0.0")),
        ("group", RespValue::bulk(group)),
        ("arguments", Array(command.syntax.split_whitespace().map(argument).collect())),
    ])
}

/// Describes one argument for `COMMAND DOCS`, from its syntax: see the table at the top of this file.
fn argument(syntax: &str) -> RespValue {
    let bare = syntax.trim_matches(['[', ']', '.']);
    let parts = |separator| Some(("arguments", Array(bare.split(separator).map(argument).collect())));
    let (name, kind, detail) = match bare.split_once(':') {
        _ if bare.contains('|') => ("choice", "oneof", parts('|')),
        _ if bare.contains('+') => ("pair", "block", parts('+')),
        Some((token, name)) => (name, "string", Some(("token", RespValue::bulk(token)))),
        None if bare.starts_with(char::is_uppercase) => (bare, "pure-token", Some(("token", RespValue::bulk(bare)))),
        None => (bare, if bare.ends_with("key") { "key" } else { "string" }, None),
    };
    let flags = [("[", "optional"), ("...", "multiple")].into_iter().filter(|(mark, _)| syntax.contains(mark));
    let fields = [
        ("name", RespValue::bulk(name)),
        ("type", RespValue::bulk(kind)),
        ("flags", Set(flags.map(|(_, flag)| Simple(flag)).collect())),
    ];
    Map(fields.into_iter().chain(detail).collect())
}
