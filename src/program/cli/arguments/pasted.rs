//! Names an invisible character in the arguments.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};

use crate::input::invisible::Invisible;
use crate::output::complain;

/// Scripts put any bytes into these arguments on purpose.
const DATA: [&str; 5] = ["KEY", "VALUE", "PREFIX", "END", "COMMAND"];

/// A likely cause of a usage error. `arguments` begin with the program's name.
pub fn tip(arguments: &[OsString]) -> Option<String> {
    arguments.iter().enumerate().skip(1).find_map(|(position, argument)| {
        Some(Invisible::in_text(argument.to_str()?)?.with_column(&format!("argument {position}")))
    })
}

/// Warns about the names and paths that the parser has accepted. `typed` lacks the options from a node's variables and
/// file, which get their own warnings.
pub fn warn(command: &Command, matches: &ArgMatches, typed: &[OsString]) {
    if let Some((name, matches)) = matches.subcommand() {
        return warn(command.find_subcommand(name).expect("the parser has found it"), matches, typed);
    }
    let is_typed = |value: &&str| typed.iter().filter_map(|word| word.to_str()).any(|word| word.contains(value));
    for argument in command.get_arguments().filter(|argument| !is_data(argument)) {
        let values = matches.try_get_raw(argument.get_id().as_str()).ok().flatten().into_iter().flatten();
        if let Some(invisible) = values.filter_map(|value| value.to_str()).filter(is_typed).find_map(Invisible::in_text)
        {
            complain(&format!("warning: {}", invisible.with_column(&format!("the value of {argument}"))));
        }
    }
}

fn is_data(argument: &Arg) -> bool {
    argument.get_value_names().is_some_and(|names| DATA.contains(&names[0].as_str()))
}
