//! Parses the arguments, also in the form of the original program. For some usage errors, it replaces clap's tip with a more
//! useful one.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Error};
use log::Level;
use raftkv_args::addresses::{has_password, without_password};
use raftkv_wire::Alternative;

use super::{pasted, similar, variables};
use crate::Exit;
use crate::backup;
use crate::help;
use crate::help::terminal::is_help;
use crate::node::config::Sources;
use crate::output::journal::{self, Reader};
use crate::output::values::Values;
use crate::output::{print_error, tell};
use crate::tips::{self, ABOUT_PREVIEW, NO_SECRET_ARGUMENTS};

fn is_positional(argument: &str) -> bool {
    !argument.starts_with('-')
}

/// Wrong arguments, `--help` and `--version` end the process.
pub fn parse(mut command: Command, arguments: Vec<OsString>) -> (ArgMatches, Sources) {
    let mut rewritten = rewrite_original(arguments.clone());
    if rewritten.get(1).is_some_and(|command| command == "node") {
        journal::enable();
    }
    let sources = Sources::complete(&mut rewritten).unwrap_or_else(|why| {
        print_error(&why);
        std::process::exit(Exit::NodeConfiguration as i32)
    });
    variables::warn_client(&command, &rewritten);
    let matches = match command.try_get_matches_from_mut(&rewritten) {
        Ok(matches) => matches,
        Err(error) if is_help(&error) => exit_with_help(&mut command, &rewritten),
        Err(error) if !error.use_stderr() => exit_with(&error),
        Err(error) => {
            // The error and its tips may quote any part of an argument. So they come from arguments without secrets.
            let refused = text(&error, ContextKind::InvalidValue);
            let [typed, parsed] = [&arguments, &rewritten].map(|arguments| without_secrets(arguments, refused));
            let mut error = command.try_get_matches_from_mut(&parsed).err().unwrap_or(error);
            explain(&mut command, &mut error, &typed, &parsed, pasted::tip(&arguments));
            exit_with(&error)
        }
    };
    pasted::warn(&command, &matches, &arguments);
    if let Some(warning) = tips::warning(&words(&arguments)) {
        print_error(&format!("warning: {warning}"));
    }
    (matches, sources)
}

/// Hides each password. Off a terminal, also hides each argument that may be a value.
fn without_secrets(arguments: &[OsString], refused: Option<&str>) -> Vec<OsString> {
    let mut arguments = arguments.to_vec();
    if Values::in_messages() == Values::Hidden {
        let shown = tips::without_values(&words(&arguments), refused);
        for (argument, shown) in arguments.iter_mut().skip(1).zip(shown) {
            // An argument that stays keeps its bytes, even if they are no UTF-8.
            if argument.to_string_lossy() != shown {
                *argument = shown.into();
            }
        }
    }
    without_passwords(&arguments)
}

fn without_passwords(arguments: &[OsString]) -> Vec<OsString> {
    let hide = |argument: &OsString| {
        let word = argument.to_string_lossy();
        let name_end = word.find('=').filter(|_| word.starts_with("--")).map_or(0, |at| at + 1);
        let (name, value) = word.split_at(name_end);
        if has_password(value) { format!("{name}{}", without_password(value)).into() } else { argument.clone() }
    };
    arguments.iter().map(hide).collect()
}

/// The arguments as text, without the program's name.
fn words(arguments: &[OsString]) -> Vec<String> {
    arguments.iter().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect()
}

fn exit_with_help(command: &mut Command, arguments: &[OsString]) -> ! {
    // The help and its exit status 0 would let a script believe that its write is done.
    if has_h_only_inside_word(&words(arguments)) {
        let message = "an argument begins with a dash, and is no option; only a plain -h or --help asks for help\n\n  \
                       tip: for help, use --help; before a key or value that begins with a dash, write --";
        exit_with(&command.error(ErrorKind::UnknownArgument, message));
    }
    let words = words(&without_secrets(arguments, None));
    if !tips::names_host(&words) {
        std::process::exit(help::terminal::print(arguments));
    }
    let tips: String = tips::for_words(&words).iter().map(|tip| format!("\n\n  tip: {tip}")).collect();
    let message = format!("-h asks for help, and takes no host; name a node with --server{tips}");
    exit_with(&command.error(ErrorKind::UnknownArgument, message))
}

/// clap reads a value such as `-hunter2` as a series of short options, and stops at the `h`.
fn has_h_only_inside_word(words: &[String]) -> bool {
    let options = || words.iter().take_while(|word| *word != "--");
    let is_short_with_h = |word: &String| word.starts_with('-') && !word.starts_with("--") && word.contains('h');
    options().any(is_short_with_h) && !options().any(|word| word == "-h" || word == "--help")
}

/// Adds the usage and the tips to `error`. `parsed` are the `typed` arguments in the long form, with a node's further options.
fn explain(
    command: &mut Command,
    error: &mut Error,
    typed: &[OsString],
    parsed: &[OsString],
    pasted_tip: Option<String>,
) {
    similar::drop_guesses(error);
    hide_secrets(error);
    show_usage(command, error, parsed);
    let mut tips = if typed.get(1) == parsed.get(1) {
        tips::for_words(&words(typed))
    } else {
        vec![format!("this is short for: {}", joined(parsed))]
    };
    let general_tip = tip(command, error, parsed);
    if tips.iter().chain(&general_tip).any(|tip| tip == NO_SECRET_ARGUMENTS) {
        hide_stray_word(error, typed);
    }
    show_carriage_returns(error);
    // With a pasted character, the general tip would guess at another cause.
    if tips.is_empty() && pasted_tip.is_none() {
        tips.extend(general_tip);
    }
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
    }
    if tips.iter().any(|tip| tip != NO_SECRET_ARGUMENTS) {
        error.remove(ContextKind::SuggestedArg);
    }
    let tips: Vec<StyledStr> = pasted_tip.into_iter().chain(tips).map(StyledStr::from).collect();
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
}

/// Removes an unexpected word from the message, because it may be a password. The name of the command is none.
fn hide_stray_word(error: &mut Error, typed: &[OsString]) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        if text(error, kind).is_some_and(|word| is_positional(word) && typed.iter().skip(2).any(|other| other == word))
        {
            error.insert(kind, ContextValue::String("...".to_string()));
        }
    }
}

/// A terminal would overwrite the start of the message.
fn show_carriage_returns(error: &mut Error) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand, ContextKind::InvalidValue] {
        if let Some(shown) = text(error, kind).map(|word| word.replace('\r', "\\r")) {
            error.insert(kind, ContextValue::String(shown));
        }
    }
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

/// The tip for a mistake that is no foreign command from etcdctl or redis-cli.
fn tip(command: &Command, error: &Error, arguments: &[OsString]) -> Option<String> {
    let name = arguments.get(1).and_then(|name| name.to_str())?;
    match error.kind() {
        // Only the first word can be a verb of another store.
        ErrorKind::InvalidSubcommand => {
            let typed = text(error, ContextKind::InvalidSubcommand).filter(|typed| *typed == name)?;
            let own = match raftkv_wire::instead_of(typed.as_bytes())? {
                Alternative::Use(own) => own.split([' ', ',']).next().unwrap_or_default(),
                Alternative::Nothing(why) => return Some(why.to_string()),
            };
            let own = own.to_lowercase();
            command.find_subcommand(&own).map(|_| format!("use: raftkv {own}"))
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
            if name == "delete" && unknown == "--dry-run" {
                return Some(ABOUT_PREVIEW.to_string());
            }
            if !is_positional(unknown) {
                return None;
            }
            if name == "delete" {
                return Some(
                    "put quotes around a key that contains spaces; for a range of keys, use '--before END'".to_string(),
                );
            }
            let asks_for = arguments.get(2).and_then(|name| name.to_str());
            if name == "backup" {
                return asks_for.and_then(backup::about_command_word);
            }
            let takes_keys = ["put", "get", "list", "add"].contains(&name);
            let takes_servers =
                ["status", "scrub", "snapshot"].contains(&name) || (name == "member" && asks_for == Some("list"));
            match (takes_keys, takes_servers) {
                (true, _) => Some("put quotes around a key or value that contains spaces".to_string()),
                _ if ["diff", "revert"].contains(&name) => Some("put quotes around a date with spaces".to_string()),
                _ if ["lock", "watch"].contains(&name) || asks_for == Some("register") => {
                    Some(format!("write -- before the command: -- {unknown}"))
                }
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

/// Removes a password from the refused value, which may come from a variable. Also makes invisible characters visible.
fn hide_secrets(error: &mut Error) {
    let Some(value) = text(error, ContextKind::InvalidValue) else { return };
    // A user may take a switch such as --passphrase for an option with a value.
    let shown = if error.kind() == ErrorKind::TooManyValues { "...".to_string() } else { without_password(value) };
    error.insert(ContextKind::InvalidValue, ContextValue::String(raftkv_wire::sentence(&shown)));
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
