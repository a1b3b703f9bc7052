//! Writes the manual's page `reference`. A test compares the result with the checked-in page.
//!
//! The page has only what the definitions of the commands say. It shows no value of a variable, and no version.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};

use super::all_commands;
use super::groups::{GROUPS, summary};
use super::notes::{self, Block};
use crate::Arguments;

/// An option that so many commands share is explained only once.
const SHARING_COMMANDS_MIN: usize = 20;
const COMMENT_WIDTH: usize = 100;

const INTRODUCTION: &str = "\
# Reference of all commands and node options

This page lists every command with its options and examples. [`raftkv node`](#raftkv-node) has the options of a node.
`raftkv help COMMAND` prints the same text for one command.

Other pages explain [addresses and units](commands.md), [exit statuses](messages.md#exit-statuses-exit-codes), the node's
[configuration file and variables](commands.md#configuration), and [etcd's flags](etcd-flags.md).
";

/// An option or a positional argument.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// As in `--ttl <TIME>`.
    syntax: String,
    help: String,
    /// The heading of a node's option.
    group: Option<String>,
}

/// The entries that the page explains in one place, and that other sections only refer to.
struct SharedEntries {
    of_clients: Vec<Entry>,
    of_node: Vec<Entry>,
}

/// The text of `src/manual/reference.md`.
pub fn reference_page() -> String {
    let mut program = Arguments::command().disable_help_subcommand(true);
    program.build();
    let shared = SharedEntries {
        of_clients: common_entries(&program),
        of_node: entries(program.find_subcommand("node").expect("the program has this command")),
    };
    let mut page = INTRODUCTION.to_string() + &index(&program);
    page += "\n## Common options\n\nMost commands that ask a cluster take these options.\n";
    page += &list(&shared.of_clients);
    let names = GROUPS.iter().flat_map(|(_, names)| *names);
    for command in names.filter_map(|name| program.find_subcommand(name)).flat_map(all_commands) {
        page += &section(command, &shared);
    }
    page
}

fn index(program: &Command) -> String {
    let mut table = "\n| task | command | purpose |\n|---|---|---|\n".to_string();
    for (title, names) in GROUPS {
        for (row, command) in names.iter().filter_map(|name| program.find_subcommand(name)).enumerate() {
            let task = if row == 0 { title } else { "" };
            let name = command.get_name();
            table += &format!("| {task} | [`{name}`](#raftkv-{name}) | {} |\n", markdown(&summary(command)));
        }
    }
    table
}

fn common_entries(program: &Command) -> Vec<Entry> {
    let all: Vec<Entry> = all_commands(program).into_iter().flat_map(entries).collect();
    let mut counts = BTreeMap::new();
    let mut common = Vec::new();
    for entry in &all {
        let count = counts.entry(entry).or_insert(0);
        *count += 1;
        if *count == SHARING_COMMANDS_MIN {
            common.push(entry.clone());
        }
    }
    common
}

fn section(command: &Command, shared: &SharedEntries) -> String {
    let name = command.get_bin_name().expect("the program is built");
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let mut text = format!("\n## {name}\n\n{}.\n\n```text\n{usage}\n```\n", markdown(&summary(command)));
    let (common, mut own): (Vec<Entry>, Vec<Entry>) =
        entries(command).into_iter().partition(|entry| shared.of_clients.contains(entry));
    if command.get_name() != "node" && shared.of_node.iter().all(|entry| own.contains(entry)) {
        own.retain(|entry| !shared.of_node.contains(entry));
        text += "\nThe command takes all options of [`raftkv node`](#raftkv-node).\n";
    }
    text += &list(&own);
    if !common.is_empty() {
        let names: Vec<&str> = common.iter().filter_map(|entry| entry.syntax.split(' ').next()).collect();
        text += &format!("\n[Common options](#common-options): `{}`.\n", names.join("`, `"));
    }
    text.extend(notes::for_command(command).iter().map(block_markdown));
    text
}

/// The positional arguments come first.
fn entries(command: &Command) -> Vec<Entry> {
    let is_listed = |argument: &&Arg| !argument.is_hide_set() && argument.get_id() != "help";
    let mut arguments: Vec<&Arg> = command.get_arguments().filter(is_listed).collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    arguments.into_iter().map(entry).collect()
}

fn entry(argument: &Arg) -> Entry {
    let mut help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    // Some texts name a default or a variable by themselves, in the brackets that clap uses for them.
    if help.ends_with(']') {
        help = help.replace(" [default", ". Default").replace(" [env:", ". Variable:").replace(']', "");
    }
    let mut sentences = vec![help];
    if argument.get_action().takes_values() {
        let choices: Vec<String> =
            argument.get_possible_values().iter().map(|choice| format!("`{}`", choice.get_name())).collect();
        if !choices.is_empty() {
            sentences.push(format!("Values: {}", choices.join(", ")));
        }
        let default = argument.get_default_values().first().filter(|_| !argument.is_hide_default_value_set());
        if let Some(value) = default {
            sentences.push(format!("Default: `{}`", value.display()));
        }
    }
    if let Some(name) = argument.get_env() {
        sentences.push(format!("Variable: {}", name.display()));
    }
    sentences.retain(|sentence| !sentence.is_empty());
    let syntax = match argument.get_short() {
        Some(letter) => format!("-{letter}, {argument}"),
        None => argument.to_string(),
    };
    Entry { syntax, help: sentences.join(". ") + ".", group: argument.get_help_heading().map(String::from) }
}

/// Each entry has one line, so that `grep` and `raftkv manual OPTION` show it whole.
fn list(entries: &[Entry]) -> String {
    let mut entries_by_group = Vec::from_iter(entries);
    entries_by_group.sort_by_key(|entry| entries.iter().position(|first| first.group == entry.group));
    let mut text = String::new();
    for members in entries_by_group.chunk_by(|one, other| one.group == other.group) {
        if let Some(heading) = &members[0].group {
            text += &format!("\n**{heading}**\n");
        }
        text += "\n";
        text.extend(members.iter().map(|entry| format!("- `{}`: {}\n", entry.syntax, markdown(&entry.help))));
    }
    text
}

fn block_markdown(block: &Block) -> String {
    match block {
        Block::Prose(paragraphs) => paragraphs.iter().map(|text| format!("\n{}\n", markdown(text))).collect(),
        Block::Examples(examples) => format!("\n```sh\n{}\n```\n", notes::script(examples, COMMENT_WIDTH).join("\n")),
        Block::Table { heading, rows } => {
            let mut table = format!("\n{}\n\n| name | meaning |\n|---|---|\n", markdown(heading));
            for row in rows {
                let meaning = markdown(&row.lines.join(". ")).replace('|', "\\|");
                table += &format!("| `{}` | {meaning} |\n", row.term);
            }
            table
        }
    }
}

/// Marks options, variables and JSON as code. Markdown would otherwise read some of their characters as markup, and
/// rustdoc would print two hyphens as a dash.
fn markdown(text: &str) -> String {
    let is_open =
        |span: &str| span.matches('`').count() % 2 == 1 || span.matches('{').count() > span.matches('}').count();
    let mut spans: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match spans.last_mut() {
            Some(span) if is_open(span) => span.extend([" ", word]),
            _ => spans.push(word.to_string()),
        }
    }
    spans.iter().map(|span| marked_if_code(span)).collect::<Vec<_>>().join(" ")
}

fn marked_if_code(span: &str) -> String {
    let bare = span.trim_start_matches('(').trim_end_matches(['.', ',', ';', ':', ')']);
    let has_markup = bare.contains(|character| "_*<>[]{}$\\~|@#&".contains(character));
    let is_code = has_markup || bare.starts_with(['-', '+']) || bare.contains("://") || bare == "''";
    if is_code && !span.contains('`') { span.replacen(bare, &format!("`{bare}`"), 1) } else { span.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_that_markdown_would_change_is_marked_as_code() {
        assert_eq!(
            markdown(r#"A line-end (with --json), RAFTKV_* or {"hex": "..."}. See `a -b`, and '' or ~/x."#),
            r#"A line-end (with `--json`), `RAFTKV_*` or `{"hex": "..."}`. See `a -b`, and `''` or `~/x`."#
        );
    }
}
