//! Hides the arguments of a refused command line that may be a value, because a usage error often ends up in a log. Pure.
//!
//! | argument | why it may be a value |
//! |---|---|
//! | the word for `VALUE`, and the argument of an option for a value | it is one |
//! | each word after these that the command does not take | the shell has split a value without quotes |
//! | the part after `=` in the word before `VALUE` | the user has written `KEY=VALUE` |
//! | an unknown option, unless it has the form of a name and the line has its value | the value begins with a dash |
//! | a refused argument of an option, if the line lacks its value | a variable was empty, so the option has taken the value |

use super::typed::Typed;
use super::{arguments_max, find_command, own_command};

/// Stands for a hidden argument.
pub(super) const HIDDEN: &str = "...";
/// Stands for a hidden argument that looks like an option. The parser refuses both for the same reason.
const HIDDEN_WITH_DASH: &str = "--...";
const VALUE_OPTIONS: [&str; 2] = ["--value", "--if-value"];
/// The translation of Redis's `SET` needs these words.
const SET_FLAGS: [&str; 4] = ["nx", "xx", "get", "keepttl"];
/// The translation also needs the number after these words.
const SET_TIMES: [&str; 4] = ["ex", "px", "exat", "pxat"];

/// `arguments` lack the program's name. `refused` is the argument that the parser has called invalid.
pub fn without_values(arguments: &[String], refused: Option<&str>) -> Vec<String> {
    let mut shown = arguments.to_vec();
    let typed = Typed::parse(arguments);
    let has_value_option = hide_values_of_options(&mut shown);
    let value_index = value_index(&typed.words);
    let surplus_index =
        || own_command(&typed.words).map(|(command, depth)| depth.saturating_add(arguments_max(command)));
    let Some(first_index) = value_index.or_else(|| surplus_index().filter(|_| has_value_option)) else { return shown };

    for (index, &position) in typed.word_positions.iter().enumerate().skip(first_index) {
        if index == first_index || !is_option_of_set(&arguments[position - 1], &arguments[position]) {
            shown[position] = hidden(&arguments[position]);
        }
    }
    let lacks_value = value_index.is_some_and(|index| typed.word_positions.len() <= index);
    if let Some(&position) = value_index.and_then(|index| typed.word_positions.get(index - 1))
        && let Some((key, _)) = arguments[position].split_once('=')
    {
        shown[position] = format!("{key}={HIDDEN}");
    }
    for (position, argument) in arguments.iter().enumerate() {
        let is_unknown = typed.unknown_option_positions.contains(&position);
        let is_refused = lacks_value && refused == Some(argument);
        if is_refused || (is_unknown && (lacks_value || !has_form_of_option(argument))) {
            shown[position] = hidden(argument);
        }
    }
    shown
}

/// Returns whether the line has an option for a value.
fn hide_values_of_options(arguments: &mut [String]) -> bool {
    let mut has_option = false;
    let mut rest = arguments.iter_mut();
    while let Some(argument) = rest.next() {
        if let Some((name, _)) = argument.split_once('=').filter(|(name, _)| VALUE_OPTIONS.contains(name)) {
            *argument = format!("{name}={HIDDEN}");
            has_option = true;
        } else if VALUE_OPTIONS.contains(&argument.as_str())
            && let Some(value) = rest.next()
        {
            *value = hidden(value);
            has_option = true;
        }
    }
    has_option
}

/// Where the command that `words` begin with takes a value. It may be a command of raftkv, or a foreign one.
fn value_index(words: &[String]) -> Option<usize> {
    let of_own = own_command(words).and_then(|(command, depth)| {
        Some(depth + command.get_positionals().position(|argument| argument.get_id() == "value")?)
    });
    of_own.or_else(|| find_command(words)?.0.split(' ').position(|name| name == "VALUE"))
}

fn is_option_of_set(previous: &str, word: &str) -> bool {
    let is_among = |names: &[&str], word: &str| names.iter().any(|name| name.eq_ignore_ascii_case(word));
    is_among(&SET_FLAGS, word) || is_among(&SET_TIMES, word) || (is_among(&SET_TIMES, previous) && is_number(word))
}

fn has_form_of_option(argument: &str) -> bool {
    let name = argument.split_once('=').map_or(argument, |(name, _)| name);
    let Some(name) = name.strip_prefix("--") else { return name.len() == "-x".len() };
    !name.starts_with('-') && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
}

fn is_number(word: &str) -> bool {
    word.parse::<f64>().is_ok()
}

/// A lone dash stands for standard input.
fn hidden(argument: &str) -> String {
    match argument {
        "-" => argument,
        _ if argument.starts_with('-') && !is_number(argument) => HIDDEN_WITH_DASH,
        _ => HIDDEN,
    }
    .to_string()
}
