//! Leads from the commands of etcdctl and redis-cli to the commands of raftkv.
//!
//! This module only gives tips for a command line that the parser has refused. It never runs the translated command,
//! because the meanings differ in details. No tip repeats a password.
//!
//! People paste a suggested command. So a translation that would lose a word, an option, a condition or the database is
//! not suggested at all, and only notes remain. The same holds for a command with another effect. `tests/commands/tips.rs` runs
//! both commands.
//!
//! | file | content |
//! |---|---|
//! | `typed` | splits a command line into words and options |
//! | `options` | the options of both programs; the translation of those that all commands share |
//! | `etcdctl`, `redis_cli` | the commands of each program |
//! | `ids` | the hexadecimal ids of leases and members |
//! | `values` | hides the arguments that may be a value |
//! | `prompt` | the same foreign commands at the prompt of `raftkv client` |

mod etcdctl;
mod ids;
mod options;
pub(crate) mod prompt;
mod redis_cli;
#[cfg(test)]
mod tests;
mod typed;
mod values;

use std::sync::LazyLock;

use Instead::{Noted, Nothing, Translate, Use};
use clap::{Arg, ArgAction, Command, CommandFactory};
pub use options::{ABOUT_PREVIEW, NO_SECRET_ARGUMENTS};
use raftkv_base::words::shell_word;
use typed::Typed;
pub use values::without_values;

use crate::Arguments;

static PROGRAM: LazyLock<Command> = LazyLock::new(|| {
    let mut program = Arguments::command();
    program.build();
    program
});

/// The words that people type, and the answer. `|` separates several forms. A word in capitals stands for an argument.
/// The first form that matches counts. A line with more arguments than its form gets no suggestion, unless the form ends
/// with [`ANY_ARGUMENTS`].
type ForeignCommand = (&'static str, Instead);

/// Stands for any number of arguments. The translation checks them itself.
const ANY_ARGUMENTS: &str = "REST";

#[derive(Clone, Copy)]
enum Instead {
    /// A command of raftkv. It names an argument of the foreign command as `{NAME}`.
    Use(&'static str),
    /// Such a command, and how it differs.
    Noted(&'static str, &'static str),
    /// Gets the command line without the words of the foreign command.
    Translate(fn(&mut Typed) -> Vec<Suggestion>),
    /// raftkv has no such command. The text says what to do.
    Nothing(&'static str),
}

/// Words of the prompt and of other tools.
const OTHER_COMMANDS: &[ForeignCommand] = &[
    ("range PREFIX", Use("list --values {PREFIX}")),
    ("count PREFIX", Use("list --count {PREFIX}")),
    ("stat KEY", Noted("get --json {KEY}", "raftkv status shows the cluster")),
    ("undo PREFIX|rollback PREFIX", Noted("revert {PREFIX} --to WHEN", "see raftkv manual backups#undo-and-undelete")),
    ("cas", Nothing("raftkv put --if-value OLD KEY NEW replaces only the expected value")),
    ("member rm|member del|member delete", Nothing("raftkv member remove ID removes a member")),
    ("unlock", Nothing("raftkv lock releases its lock when its command ends; see raftkv manual coordination")),
    ("trace", Nothing("add --trace to a command, as in raftkv put --trace")),
    ("quit|exit", Nothing("each call of raftkv runs one command and ends; raftkv client opens a prompt")),
];

/// Each suggestion of `raftkv lock` needs this note. A team that moves host by host would otherwise have two holders.
const ABOUT_LOCKS: &str = "the locks of raftkv are separate from those of etcdctl and etcd's other clients, so one name can have \
    a holder in each; all holders must use the same kind, see raftkv manual etcd#the-locks-of-etcds-clients";
const ABOUT_WATCH_COMMANDS: &str = "unlike in etcdctl, the command gets RAFTKV_KEY and RAFTKV_EVENT, and the value on its \
    standard input; see raftkv help watch";

/// A command of raftkv, without the options that the user has typed for any command.
struct Suggestion {
    /// Tells the meanings of an ambiguous foreign command apart, as in "for one key".
    purpose: Option<&'static str>,
    words: Vec<String>,
}

impl Suggestion {
    fn from_words(words: &[&str]) -> Suggestion {
        Suggestion { purpose: None, words: words.iter().map(ToString::to_string).collect() }
    }

    fn with_purpose(self, purpose: &'static str) -> Suggestion {
        Suggestion { purpose: Some(purpose), ..self }
    }

    fn push(&mut self, words: &[&str]) {
        self.words.extend(words.iter().map(ToString::to_string));
    }
}

/// The tips for `arguments`, which lack the program's name. There are none if no foreign command shows in them.
pub fn for_words(arguments: &[String]) -> Vec<String> {
    let mut typed = Typed::parse(arguments);
    if typed.words.first().is_some_and(|word| word.eq_ignore_ascii_case("help"))
        && find_command(&typed.words[1..]).is_some()
    {
        typed.words.remove(0);
        typed.has_foreign_syntax = true;
    }
    // The parser knows the similar options. A node's options resemble etcdctl's only by chance.
    let has_typo = !typed.unknown_option_positions.is_empty() && !typed.has_foreign_syntax;
    let is_node = |command: &Command| command.get_arguments().any(|option| option.get_long() == Some("listen"));
    if own_command(&typed.words).is_some_and(|(command, _)| has_typo || is_node(command)) {
        return Vec::new();
    }
    if let Some(note) = options::about_other_database(&typed) {
        return vec![note];
    }
    let original = typed.clone();
    options::translate_shared(&mut typed);
    let suggestions = suggest(&mut typed);
    let has_same_options = typed.options == original.options && typed.after_dashes == original.after_dashes;
    let has_same_words = suggestions.iter().all(|suggestion| suggestion.words == original.words);
    if has_same_words && has_same_options && !typed.has_foreign_syntax && typed.notes.is_empty() {
        return Vec::new();
    }
    let mut tips = Vec::new();
    for suggestion in suggestions {
        match suggestion.words[0].as_str() {
            "lock" => typed.note(ABOUT_LOCKS),
            "watch" if !typed.after_dashes.is_empty() => typed.note(ABOUT_WATCH_COMMANDS),
            _ => {}
        }
        tips.extend(tip(suggestion, &original, &mut typed));
    }
    tips.append(&mut typed.notes);
    tips.iter().map(|tip| raftkv_wire::sentence(tip)).collect()
}

/// Whether a line that asks for help has redis-cli's `-h HOST`. In `raftkv -h put`, the last word is no host.
pub fn names_host(arguments: &[String]) -> bool {
    let Some(position) = arguments.iter().position(|argument| argument == "-h") else { return false };
    if arguments.get(position + 1).is_none_or(|next| next.starts_with('-')) {
        return false;
    }
    let other_words = [&arguments[..position], &arguments[position + 1..]].concat();
    own_command(&other_words).is_none_or(|(_, depth)| depth < other_words.len())
}

/// A warning for a foreign command that raftkv accepts with another meaning.
pub fn warning(arguments: &[String]) -> Option<&'static str> {
    match arguments {
        [command, verb, name, ..]
            if command == "user" && verb == "add" && name.contains(':') && !name.starts_with('-') =>
        {
            Some(
                "the colon and the text after it are a part of the user's name; unlike in etcdctl, they set no password",
            )
        }
        [command, verb, ..]
            if command == "client"
                && matches!(verb.to_lowercase().as_str(), "list" | "info" | "kill" | "setname" | "getname") =>
        {
            Some("the word after client is taken as the name of a node; raftkv slow shows the busiest clients")
        }
        _ => None,
    }
}

fn suggest(typed: &mut Typed) -> Vec<Suggestion> {
    let Some((form, instead)) = find_command(&typed.words) else {
        if own_command(&typed.words).is_some() {
            return vec![as_own_command(typed.words.clone(), typed)];
        }
        return redis_cli::without_equivalent(typed);
    };
    let (literals, names): (Vec<&str>, Vec<&str>) = form.split(' ').partition(|word| !is_placeholder(word));
    typed.command = typed.words.drain(..literals.len()).collect();
    typed.loses_input |= !has_fitting_arguments(&names, &typed.words);
    match instead {
        Use(template) => vec![fill(template, &names, typed)],
        Noted(template, note) => {
            typed.note(note);
            vec![fill(template, &names, typed)]
        }
        Translate(translate) => translate(typed),
        Nothing(advice) => {
            typed.note(advice);
            Vec::new()
        }
    }
}

/// Whether a translation can keep all `arguments` of a foreign command whose form has these `names`.
fn has_fitting_arguments(names: &[&str], arguments: &[String]) -> bool {
    if arguments.is_empty() || names.last() == Some(&ANY_ARGUMENTS) {
        return true;
    }
    // A pasted put would store the word VALUE in the user's key, or take a dash for standard input.
    let value_position = names.iter().position(|name| *name == "VALUE");
    let has_value = value_position.is_none_or(|at| arguments.get(at).is_some_and(|value| value != "-"));
    has_value && arguments.len() <= names.len()
}

/// The form that `words` begin with, and its answer.
fn find_command(words: &[String]) -> Option<(&'static str, Instead)> {
    let matches = |form: &&str| {
        let mut literals = form.split(' ').filter(|word| !is_placeholder(word)).enumerate();
        literals.all(|(at, literal)| words.get(at).is_some_and(|word| word.eq_ignore_ascii_case(literal)))
    };
    let mut commands = etcdctl::COMMANDS.iter().chain(redis_cli::COMMANDS).chain(OTHER_COMMANDS);
    commands.find_map(|(forms, instead)| Some((forms.split('|').find(matches)?, *instead)))
}

fn is_placeholder(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Puts the user's arguments into `template`. The name of a missing argument stays, except for an optional prefix.
fn fill(template: &str, names: &[&str], typed: &mut Typed) -> Suggestion {
    let fill_word = |word: &str| {
        let Some((name, unit)) = word.strip_prefix('{').and_then(|rest| rest.split_once('}')) else {
            return Some(word.to_string());
        };
        let argument = names.iter().position(|known| *known == name).and_then(|at| typed.words.get(at).cloned());
        match (name, argument) {
            ("PREFIX", None) if template.starts_with("list") => None,
            (_, None) => Some(name.to_string()),
            ("LEASE", Some(id)) => Some(ids::lease_id(&id, typed)),
            ("ID", Some(id)) => Some(ids::member_id(&id, typed)),
            ("TIME", Some(time)) => Some(redis_cli::with_unit(&time, unit, typed)),
            (_, Some(argument)) => Some(argument),
        }
    };
    Suggestion { purpose: None, words: template.split(' ').filter_map(fill_word).collect() }
}

/// The command of raftkv that `words` begin with, in any letter case, and the number of words in its name.
fn own_command(words: &[String]) -> Option<(&'static Command, usize)> {
    let mut found: (&Command, usize) = (&PROGRAM, 0);
    for word in words {
        let Some(inner) = found.0.find_subcommand(word.to_lowercase()) else { break };
        found = (inner, found.1 + 1);
    }
    Some(found).filter(|(_, depth)| *depth > 0)
}

/// `words` with the name of their command in small letters. A word that the command does not take may be a password.
fn as_own_command(mut words: Vec<String>, typed: &mut Typed) -> Suggestion {
    if let Some((command, depth)) = own_command(&words) {
        words[..depth].iter_mut().for_each(|word| word.make_ascii_lowercase());
        typed.loses_input |= words.len() - depth > arguments_max(command);
    }
    Suggestion { purpose: None, words }
}

/// How many words `command` takes before `--`.
fn arguments_max(command: &Command) -> usize {
    let positionals = command.get_positionals().filter(|argument| !argument.is_last_set());
    let counts = positionals.map(|argument| match argument.get_action() {
        ArgAction::Append => usize::MAX,
        _ => 1,
    });
    counts.fold(0, usize::saturating_add)
}

/// Whether the words after `--` keep their meaning in `suggestion`. They are a command to run, or arguments that no
/// translation has seen.
fn keeps_words_after_dashes(suggestion: &[String], command: &Command, original: &Typed) -> bool {
    let runs_command = command.get_positionals().any(Arg::is_last_set);
    let is_unchanged = suggestion.join(" ").eq_ignore_ascii_case(&original.words.join(" "));
    original.after_dashes.is_empty() || runs_command || is_unchanged
}

/// Completes a suggestion with the typed options. If it would lose a part of the line, it adds notes instead.
fn tip(Suggestion { purpose, mut words }: Suggestion, original: &Typed, typed: &mut Typed) -> Option<String> {
    if let Some((command, depth)) = own_command(&words) {
        let name = words[..depth].join(" ");
        let mut is_complete = !typed.loses_input && keeps_words_after_dashes(&words, command, original);
        for option in typed.options.clone() {
            if option.is_taken_by(command) {
                words.push(option.name);
                words.extend(option.value);
                continue;
            }
            is_complete = false;
            if name == "delete" && option.name == "--dry-run" {
                typed.note(ABOUT_PREVIEW);
            } else if !option.has_namesake_in(command) {
                typed.note(&format!("raftkv {name} has no option {}", option.name));
            }
        }
        if !is_complete {
            typed.note(&format!(
                "raftkv {name} is similar, but this line has no exact translation; see raftkv help {name}"
            ));
            return None;
        }
    }
    if !typed.after_dashes.is_empty() {
        words.push("--".to_string());
        words.extend_from_slice(&typed.after_dashes);
    }
    // A shell refuses the angle brackets, so a pasted command does not store the dots.
    let shown = |word: &String| if word == values::HIDDEN { format!("<{word}>") } else { shell_word(word).to_string() };
    let line = words.iter().map(shown).collect::<Vec<_>>().join(" ");
    Some(match purpose {
        Some(purpose) => format!("{purpose}, use: raftkv {line}"),
        None => format!("use: raftkv {line}"),
    })
}
