//! Warns about variables that miss their purpose: a name that is almost right, or a client's value with shell syntax.
//!
//! `node::config` checks the values of a node's variables. No warning quotes a value, because it may be a secret.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;
use raftkv_args::addresses::Servers;
use raftkv_args::tls::CERTS_VARIABLE;

use super::client::SERVERS_VARIABLE;
use super::shell_syntax::ShellSyntax;
use crate::output::print_error;
use raftkv_args::invisible::{Invisible, warn_about_secret};
use raftkv_args::login::{
    NEW_PASSWORD_VARIABLE, PASSWORD_FILE_VARIABLE, PASSWORD_VARIABLE, TOKEN_FILE_VARIABLE, TOKEN_VARIABLE,
    USER_VARIABLE,
};

/// A variable of the client commands.
struct ClientVariable {
    name: &'static str,
    /// The option that replaces the variable.
    option: &'static str,
    /// The names that users of other stores try.
    guesses: &'static [&'static str],
}

const CLIENT_VARIABLES: [ClientVariable; 10] = [
    ClientVariable {
        name: SERVERS_VARIABLE,
        option: "server",
        guesses: &["RAFTKV_ENDPOINTS", "RAFTKV_ADDR", "RAFTKV_ADDRESS", "RAFTKV_HOST", "RAFTKV_URL", "RAFTKV_NODES"],
    },
    ClientVariable { name: CERTS_VARIABLE, option: "certs", guesses: &["RAFTKV_CERTS_DIR", "RAFTKV_CACERT"] },
    ClientVariable { name: USER_VARIABLE, option: "user", guesses: &["RAFTKV_USERNAME"] },
    ClientVariable { name: PASSWORD_VARIABLE, option: "password-file", guesses: &["RAFTKV_PASS"] },
    ClientVariable { name: TOKEN_VARIABLE, option: "token-file", guesses: &[] },
    ClientVariable { name: PASSWORD_FILE_VARIABLE, option: "password-file", guesses: &[] },
    ClientVariable { name: TOKEN_FILE_VARIABLE, option: "token-file", guesses: &[] },
    ClientVariable { name: NEW_PASSWORD_VARIABLE, option: "new-password-file", guesses: &[] },
    ClientVariable { name: "RAFTKV_KEY_FILE", option: "key-file", guesses: &[] },
    ClientVariable { name: "RAFTKV_PASSPHRASE_FILE", option: "passphrase-file", guesses: &["RAFTKV_PASSPHRASE"] },
];

/// `raftkv watch` and `raftkv lock` set these variables for their commands.
const OF_SUPERVISED_COMMANDS: [&str; 6] =
    ["RAFTKV_REVISION", "RAFTKV_EVENT", "RAFTKV_KEY", "RAFTKV_KEY_HEX", "RAFTKV_FENCING", "RAFTKV_LEASE"];

/// A name that a user may write, and the variable that the program reads in its place.
pub struct Spelling {
    pub written: String,
    pub meant: String,
}

/// Warns about the variables of the client command in `arguments`.
pub fn warn_client(program: &Command, arguments: &[OsString]) {
    let mut command = program;
    for word in arguments.iter().skip(1) {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
    }
    let takes = |option: &str| command.get_arguments().any(|argument| argument.get_long() == Some(option));
    // A node has --certs too, but its own variable for it.
    if takes("listen") {
        return;
    }
    let mut spellings = Vec::new();
    for ClientVariable { name, option, guesses } in CLIENT_VARIABLES.iter().filter(|known| takes(known.option)) {
        let spelling = |written: &&str| Spelling { written: written.to_string(), meant: name.to_string() };
        spellings.push(spelling(name));
        if has_option(arguments, option) {
            continue;
        }
        match std::env::var_os(name).filter(|value| !value.is_empty()) {
            Some(value) => warn_about_value(name, &value),
            None => spellings.extend(guesses.iter().map(spelling)),
        }
    }
    for (variable, value) in foreign_variables() {
        if let Some(meant) = near_miss(&variable, &spellings).filter(|meant| !is_in_arguments(&value, meant, arguments))
        {
            let cause = invisible_in_name(&variable);
            print_error(&format!("warning: {variable} has no effect{cause}; this command reads {meant}"));
        }
    }
}

fn has_option(arguments: &[OsString], option: &str) -> bool {
    let own = arguments.iter().take_while(|word| *word != "--");
    own.filter_map(|word| word.to_str()?.strip_prefix("--")?.split('=').next()).any(|name| name == option)
}

/// Names the cause if the command can't use the value. The command itself reports the failure.
fn warn_about_value(name: &str, value: &OsStr) {
    // A password may look like shell syntax on purpose, and a warning would tell something about it.
    if [PASSWORD_VARIABLE, NEW_PASSWORD_VARIABLE].contains(&name) {
        return warn_about_secret(value.as_encoded_bytes(), name);
    }
    let text = value.to_string_lossy();
    if let Some(invisible) = Invisible::in_text(&text) {
        print_error(&format!("warning: {}", invisible.with_column(name)));
    }
    let syntax = if name == SERVERS_VARIABLE {
        ShellSyntax::find(text.trim()).filter(|_| text.parse::<Servers>().is_err())
    } else {
        ShellSyntax::find(&text).filter(|_| !Path::new(value).exists())
    };
    if let Some(syntax) = syntax {
        print_error(&format!("warning: {}", syntax.explain(name)));
    }
}

/// A clause for a sentence about an unknown variable. It is empty unless the name has an invisible character.
pub fn invisible_in_name(variable: &str) -> String {
    Invisible::in_text(variable).map_or(String::new(), |invisible| format!(", because {}", invisible.about("its name")))
}

/// The variables with a value, except for those of clients and those that no user has set.
pub fn foreign_variables() -> impl Iterator<Item = (String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value))).filter(|(name, value)| {
        let is_known =
            CLIENT_VARIABLES.iter().any(|known| known.name == name) || OF_SUPERVISED_COMMANDS.contains(&name.as_str());
        !value.trim().is_empty() && !is_known && !is_service_link(name, value)
    })
}

/// Kubernetes describes each Service to each pod, in variables that begin with the name of the Service.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_of_port = |(_, rest): (&str, &str)| rest.starts_with(|c: char| c.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.split_once("_PORT_").is_some_and(is_of_port)
        || (name.ends_with("_PORT") && value.contains("://"))
}

/// Whether a script has given the value of its own variable to the command.
pub fn is_in_arguments(value: &str, meant: &str, arguments: &[OsString]) -> bool {
    let is_value = |word: &str| word == value || word.split_once('=').is_some_and(|(_, rest)| rest == value);
    std::env::var(meant).is_ok_and(|right| right == value)
        || arguments.iter().filter_map(|word| word.to_str()).any(is_value)
}

/// The variable that `name` most likely stands for.
pub fn near_miss<'a>(name: &str, spellings: &'a [Spelling]) -> Option<&'a str> {
    let name = letters(name);
    let distance = |spelling: &'a Spelling| {
        let written = letters(&spelling.written);
        // One other letter makes another word of a short name: ID and PID.
        let typos_max = match written.len() - "RAFTKV".len() {
            0..=3 => 0,
            4..=7 => 1,
            _ => 2,
        };
        let is_in_reach = name.len().abs_diff(written.len()) <= typos_max;
        let typos = is_in_reach.then(|| strsim::osa_distance(&name, &written))?;
        (typos <= typos_max).then_some((typos, spelling.meant.as_str()))
    };
    spellings.iter().filter_map(distance).min().map(|(_, meant)| meant)
}

/// A name in capitals, without separators, and without the `export` or the byte-order mark of an env file.
fn letters(name: &str) -> String {
    let letters: String = name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_uppercase()).collect();
    letters.trim_start_matches("EXPORT").to_string()
}
