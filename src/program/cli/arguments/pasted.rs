//! Names the mistakes in arguments that are hard to see: invisible characters, Windows line ends, and typographic dashes
//! and quotes.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};

use crate::output::print_error;
use raftkv_args::invisible::Invisible;

/// Scripts put any bytes into these arguments on purpose.
const DATA: [&str; 5] = ["KEY", "VALUE", "PREFIX", "END", "COMMAND"];

/// A likely cause of a usage error. `arguments` begin with the program's name.
pub fn tip(arguments: &[OsString]) -> Option<String> {
    arguments.iter().enumerate().skip(1).find_map(|(position, argument)| {
        let subject = format!("argument {position}");
        let text = argument.to_str()?;
        if let Some(invisible) = Invisible::in_text(text) {
            return Some(invisible.with_column(&subject));
        }
        let first = text.chars().next()?;
        about_line_end(text, &subject)
            .or_else(|| about_typographic_dash(first, &subject))
            .or_else(|| about_typographic_quote(first, &subject))
    })
}

fn about_line_end(text: &str, subject: &str) -> Option<String> {
    text.ends_with('\r').then(|| {
        format!("{subject} ends with the invisible character U+000D (carriage return); the script may have Windows line ends")
    })
}

/// Word processors put such a character in place of a plain quote.
pub fn about_typographic_quote(character: char, subject: &str) -> Option<String> {
    let code_point = u32::from(character);
    matches!(character, '\u{2018}'..='\u{201f}')
        .then(|| format!("{subject} has the character U+{code_point:04X} (typographic quote); type plain quotes"))
}

fn about_typographic_dash(character: char, subject: &str) -> Option<String> {
    let code_point = u32::from(character);
    is_dash(character).then(|| {
        format!(
            "{subject} has the character U+{code_point:04X} (typographic dash); an option begins with two plain hyphens"
        )
    })
}

fn is_dash(character: char) -> bool {
    matches!(character, '\u{2010}'..='\u{2015}' | '\u{2212}')
}

/// Warns about the arguments that the parser has accepted. `typed` lacks the options from a node's variables and file,
/// which get their own warnings.
pub fn warn(command: &Command, matches: &ArgMatches, typed: &[OsString]) {
    if let Some((name, matches)) = matches.subcommand() {
        return warn(command.find_subcommand(name).expect("the parser has found it"), matches, typed);
    }
    let is_typed = |value: &&str| typed.iter().filter_map(|word| word.to_str()).any(|word| word.contains(value));
    for argument in command.get_arguments().filter(|argument| !is_data(argument)) {
        let values = matches.try_get_raw(argument.get_id().as_str()).ok().flatten().into_iter().flatten();
        if let Some(invisible) = values.filter_map(|value| value.to_str()).filter(is_typed).find_map(Invisible::in_text)
        {
            print_error(&format!("warning: {}", invisible.with_column(&format!("the value of {argument}"))));
        }
    }
    for (position, text) in typed.iter().enumerate().filter_map(|(position, word)| Some((position, word.to_str()?))) {
        let subject = format!("argument {position}");
        let mut mistake = about_option_with_dash(text, command, &subject);
        // The line end of a script reaches only the last argument.
        if mistake.is_none() && position + 1 == typed.len() {
            mistake = about_line_end(text, &subject);
        }
        if let Some(mistake) = mistake {
            print_error(&format!("warning: {mistake}"));
        }
    }
}

/// The parser takes an option with a typographic dash for a key.
fn about_option_with_dash(text: &str, command: &Command, subject: &str) -> Option<String> {
    let first = text.chars().next()?;
    let name = text.trim_start_matches(|character| is_dash(character) || character == '-');
    command.get_arguments().find(|option| option.get_long() == Some(name))?;
    about_typographic_dash(first, subject)
}

/// For a prefix that has matched no key, or that is meant for future keys.
pub fn warn_about_pattern(prefix: &[u8]) {
    if prefix.ends_with(b"*") {
        print_error(
            "warning: a prefix is no pattern, so it matches only keys that contain the * itself; leave the * out",
        );
    }
}

fn is_data(argument: &Arg) -> bool {
    argument.get_value_names().is_some_and(|names| DATA.contains(&names[0].as_str()))
}
