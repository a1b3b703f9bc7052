//! Parses the arguments, also in the form of the original program. For some usage errors, it replaces clap's tip with a more
//! useful one.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Error};
use log::Level;
use raftkv_args::addresses::without_password;
use raftkv_wire::Alternative;

use super::variables;
use crate::Exit;
use crate::help;
use crate::help::terminal::is_help;
use crate::node::config::Sources;
use crate::output::journal::{self, Reader};
use crate::output::{complain, tell};

const NO_SECRET_ARGUMENTS: &str =
    "no argument takes a password or a token, because every process can read it; --help names the files and variables";

fn is_positional(argument: &str) -> bool {
    !argument.starts_with('-')
}

/// Wrong arguments, `--help` and `--version` end the process.
pub fn parse(mut command: Command, arguments: Vec<OsString>) -> (ArgMatches, Sources) {
    let mut rewritten = rewrite_original(arguments.clone());
    let is_short_form = rewritten != arguments;
    if rewritten.get(1).is_some_and(|command| command == "node") {
        journal::enable();
    }
    let sources = Sources::complete(&mut rewritten).unwrap_or_else(|why| {
        complain(&why);
        std::process::exit(Exit::NodeConfiguration as i32)
    });
    variables::warn_client(&command, &rewritten);
    let matches = command.try_get_matches_from_mut(&rewritten).unwrap_or_else(|mut error| {
        if is_help(&error) {
            std::process::exit(help::terminal::print(&rewritten));
        }
        hide_secrets(&mut error);
        show_usage(&mut command, &mut error, &rewritten);
        let tip = match is_short_form {
            true => Some(format!("this is short for: {}", joined(&rewritten))),
            false => tip(&command, &error, &rewritten),
        };
        if tip.as_deref() == Some(NO_SECRET_ARGUMENTS)
            && text(&error, ContextKind::InvalidArg).is_some_and(is_positional)
        {
            error.insert(ContextKind::InvalidArg, ContextValue::String("...".to_string()));
        }
        if let Some(tip) = tip {
            error.remove(ContextKind::SuggestedSubcommand);
            if tip.starts_with("use '--") {
                error.remove(ContextKind::SuggestedArg);
            }
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
        }
        exit_with(&error)
    });
    (matches, sources)
}

fn exit_with(error: &Error) -> ! {
    let reader = journal::stderr_reader();
    if reader == Reader::Journal && error.use_stderr() {
        tell(reader.prioritised(Level::Error, &error.to_string()).as_bytes());
        std::process::exit(error.exit_code());
    }
    error.exit()
}

/// Rewrites `raftkv ID PORT [PEER...]`, the form of the original program, to the options of `node`. The first argument
/// of this form has only digits. Options after the peers stay as they are, and so do all other command lines.
pub fn rewrite_original(arguments: Vec<OsString>) -> Vec<OsString> {
    let digits = |argument: &OsString| {
        argument.to_str().is_some_and(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()))
    };
    if !arguments.get(1).is_some_and(digits) {
        return arguments;
    }
    let mut rewritten: Vec<OsString> = vec![arguments[0].clone(), "node".into(), "--id".into(), arguments[1].clone()];
    let mut rest = arguments.into_iter().skip(2).peekable();
    if let Some(port) = rest.next_if(digits) {
        let listen = format!("127.0.0.1:{}", port.display());
        rewritten.extend(["--listen".into(), listen.into()]);
    }
    while let Some(peer) = rest.next_if(|argument| !argument.as_encoded_bytes().starts_with(b"-")) {
        rewritten.extend(["--peer".into(), peer]);
    }
    rewritten.extend(rest);
    rewritten
}

fn joined(arguments: &[OsString]) -> String {
    let words = arguments.iter().skip(1).map(|argument| raftkv_wire::sentence(&argument.to_string_lossy()));
    std::iter::once("raftkv".to_string()).chain(words).collect::<Vec<_>>().join(" ")
}

fn text(error: &Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text),
        _ => None,
    }
}

fn tip(command: &Command, error: &Error, arguments: &[OsString]) -> Option<String> {
    let name = arguments.get(1).and_then(|name| name.to_str())?;
    match error.kind() {
        // The commands below `raftkv member` have no other names.
        ErrorKind::InvalidSubcommand => {
            let typed = text(error, ContextKind::InvalidSubcommand).filter(|typed| *typed == name)?;
            match typed.to_lowercase().as_str() {
                "scan" | "range" => return Some("use 'raftkv list --values'".to_string()),
                "stat" => return Some("use 'raftkv get --json' for a key, or 'raftkv status'".to_string()),
                "undo" | "rollback" => return Some("use 'raftkv revert'; see 'raftkv manual undo'".to_string()),
                "trace" => return Some("add --trace to a command, as in 'raftkv put --trace'".to_string()),
                "slowlog" => return Some("use 'raftkv slow'".to_string()),
                "diff" | "revert" | "slow" => return Some(format!("use 'raftkv {}'", typed.to_lowercase())),
                "count" => return Some("use 'raftkv list --count'".to_string()),
                "ttl" | "expire" | "setex" => return Some("use 'raftkv put --ttl', or 'raftkv expiry'".to_string()),
                _ => {}
            }
            let own = match raftkv_wire::instead_of(typed.as_bytes()) {
                Some(Alternative::Use(own)) => own.split([' ', ',']).next().unwrap_or_default(),
                Some(Alternative::Nothing(why)) => return Some(why.to_string()),
                // The prompt accepts `GET`. The shell needs `raftkv get`.
                None => typed,
            };
            let own = own.to_lowercase();
            command.find_subcommand(&own).map(|_| format!("use 'raftkv {own}'"))
        }
        ErrorKind::UnknownArgument => {
            let unknown = text(error, ContextKind::InvalidArg)?;
            if ["--password", "--new-password", "--token"].contains(&unknown)
                || (name == "user" && is_positional(unknown))
            {
                return Some(NO_SECRET_ARGUMENTS.to_string());
            }
            if name == "revert" && unknown == "--from" {
                return Some("use '--to WHEN' for the moment whose keys come back".to_string());
            }
            if !is_positional(unknown) {
                return None;
            }
            let takes_keys = ["put", "get", "delete", "list", "add"].contains(&name);
            let asks_for = arguments.get(2).and_then(|name| name.to_str());
            let takes_servers =
                ["status", "scrub", "snapshot"].contains(&name) || (name == "member" && asks_for == Some("list"));
            match (takes_keys, takes_servers) {
                (true, _) => Some("put quotes around a key or value that contains spaces".to_string()),
                _ if ["diff", "revert"].contains(&name) => Some("put quotes around a date with spaces".to_string()),
                _ if ["lock", "watch"].contains(&name) => Some(format!("write -- before the command: -- {unknown}")),
                _ if ["config", "node"].contains(&name) => Some(format!("to name a file, use '--config {unknown}'")),
                (_, true) => Some(format!("to ask another node, use '--server {unknown}'")),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Shows the command's usual usage line. clap's own line names each option that has a value as if it were required,
/// even if the value comes from `RAFTKV_SERVERS`.
fn show_usage(command: &mut Command, error: &mut Error, arguments: &[OsString]) {
    let name = arguments.get(1).and_then(|name| name.to_str());
    let Some(mut sub) = name.and_then(|name| command.find_subcommand_mut(name)) else { return };
    if let Some(name) = arguments.get(2).and_then(|name| name.to_str())
        && sub.find_subcommand(name).is_some()
    {
        sub = sub.find_subcommand_mut(name).expect("it was found");
    }
    if error.get(ContextKind::Usage).is_some() {
        error.insert(ContextKind::Usage, ContextValue::StyledStr(sub.render_usage()));
    }
}

/// Removes passwords of servers from the error message, and makes invisible characters visible.
fn hide_secrets(error: &mut Error) {
    let Some(value) = text(error, ContextKind::InvalidValue) else { return };
    let hidden = value.split(',').map(without_password);
    let shown = raftkv_wire::sentence(&hidden.collect::<Vec<_>>().join(","));
    error.insert(ContextKind::InvalidValue, ContextValue::String(shown));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> String {
        let arguments = line.split_whitespace().map(OsString::from).collect();
        rewrite_original(arguments).join(&OsString::from(" ")).into_string().unwrap()
    }

    #[test]
    fn the_originals_form_is_rewritten_and_nothing_else_is() {
        assert_eq!(
            rewritten("raftkv 1 5001 2:localhost:5002 3:localhost:5003 --log-level debug"),
            "raftkv node --id 1 --listen 127.0.0.1:5001 --peer 2:localhost:5002 --peer 3:localhost:5003 \
             --log-level debug"
        );
        assert_eq!(rewritten("raftkv 1 5001"), "raftkv node --id 1 --listen 127.0.0.1:5001");
        assert_eq!(rewritten("raftkv node --id 1"), "raftkv node --id 1");
        assert_eq!(rewritten("raftkv"), "raftkv");
    }
}
