//! Writes the reference in two lengths. Tests compare both with their checked-in copies.
//!
//! | form | content | readers |
//! |---|---|---|
//! | short | the common options, the node's main options, and one line for each command | the manual's page `reference` |
//! | full | all options and examples | the site; searches and links of `raftkv manual` |
//!
//! Each heading of the short form is also in the full form, so one link serves both.
//!
//! The reference has only what the definitions of the commands say. It shows no value of a variable, and no version.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};

use super::groups::{GROUPS, summary};
use super::node_options::MAIN_GROUP;
use super::notes::{self, Block};
use super::{all_commands, asks_cluster};
use crate::Arguments;

/// An option of so many commands is common: a section names it only if its command lacks it.
const COMMON_COMMANDS_MIN: usize = 20;
/// An option that so many commands share is explained only once.
const SHARING_COMMANDS_MIN: usize = 4;
const COMMENT_WIDTH: usize = 100;

const TITLE: &str = "# Reference of all commands and node options\n";

const FULL_INTRODUCTION: &str = "
This page lists every command with its options and examples. [`raftkv node`](#raftkv-node) has the options of a node.
`raftkv help COMMAND` prints all options of one command.
";

const SHORT_INTRODUCTION: &str = "
This page lists every command, the options that most commands share, and the [main options of a node](#raftkv-node).
`raftkv help COMMAND` prints all options and examples of one command. `raftkv manual OPTION` explains any option, such as
`--if-absent`. The [full reference](../../tools/src/site/reference.md) has them all on one page.
";

const OTHER_PAGES: &str = "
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

impl Entry {
    fn name(&self) -> &str {
        self.syntax.split(' ').find(|word| word.starts_with("--")).unwrap_or(&self.syntax)
    }
}

/// The entries that the page explains in one place, and that other sections only refer to.
struct ExplainedOnce {
    common: Vec<Entry>,
    shared: Vec<Entry>,
    of_node: Vec<Entry>,
}

/// The short reference, which is the text of `src/manual/reference.md`.
pub fn short_reference_page() -> String {
    let program = built_program();
    let mut page = opening(SHORT_INTRODUCTION, &program);
    page.extend(listed_commands(&program).map(short_section));
    page
}

/// The full reference, with the options and examples of each command.
pub fn full_reference() -> String {
    let program = built_program();
    let common = options_of_at_least(COMMON_COMMANDS_MIN, &program);
    let mut shared = options_of_at_least(SHARING_COMMANDS_MIN, &program);
    shared.retain(|entry| !common.contains(entry));
    let of_node = entries(program.find_subcommand("node").expect("the program has this command"));
    let explained = ExplainedOnce { common, shared, of_node };
    let mut page = opening(FULL_INTRODUCTION, &program);
    page += "\n## Shared options\n\nSeveral commands take these options, and name them in their sections.\n";
    page += &list(&explained.shared);
    page.extend(listed_commands(&program).flat_map(all_commands).map(|command| section(command, &explained)));
    page + &crate::etcd::reference_section()
}

fn built_program() -> Command {
    let mut program = Arguments::command().disable_help_subcommand(true);
    program.build();
    program
}

/// The commands directly below the program, in the order of their groups.
fn listed_commands(program: &Command) -> impl Iterator<Item = &Command> {
    GROUPS.iter().flat_map(|(_, names)| *names).filter_map(|name| program.find_subcommand(name))
}

/// The page up to the end of the common options.
fn opening(introduction: &str, program: &Command) -> String {
    let mut text = [TITLE, introduction, OTHER_PAGES, &index(program)].concat();
    text += &format!("\n## Common options\n\n{}\n", about_common_options(program));
    text += &list(&options_of_at_least(COMMON_COMMANDS_MIN, program));
    text
}

fn index(program: &Command) -> String {
    let mut table = "\n| task | commands |\n|---|---|\n".to_string();
    for (title, names) in GROUPS {
        let links =
            Vec::from_iter(names.iter().filter(|name| program.find_subcommand(name).is_some()).copied().map(link));
        table += &format!("| {title} | {} |\n", links.join(", "));
    }
    table
}

fn link(name: &str) -> String {
    format!("[`{name}`](#raftkv-{name})")
}

fn about_common_options(program: &Command) -> String {
    let commands = program.get_subcommands().filter(|command| !all_commands(command).into_iter().any(asks_cluster));
    let exceptions = Vec::from_iter(commands.map(Command::get_name)).join("`, `");
    format!("All commands take these options, except `{exceptions}`.")
}

fn options_of_at_least(commands_min: usize, program: &Command) -> Vec<Entry> {
    let all = all_commands(program).into_iter().flat_map(entries);
    let mut counts = BTreeMap::new();
    let mut options = Vec::new();
    for entry in all.filter(|entry| entry.syntax.starts_with('-')) {
        let count = counts.entry(entry.clone()).or_insert(0);
        *count += 1;
        if *count == commands_min {
            options.push(entry);
        }
    }
    options
}

/// As in `` `--ttl`, `--lease` ``.
fn names<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    Vec::from_iter(entries.into_iter().map(|entry| format!("`{}`", entry.name()))).join(", ")
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().expect("the program is built")
}

fn heading_and_summary(command: &Command) -> String {
    format!("\n## {}\n\n{}.\n", full_name(command), markdown(&summary(command)))
}

fn short_section(command: &Command) -> String {
    let mut text = heading_and_summary(command);
    if command.get_name() == "node" {
        let mut options = entries(command);
        options.retain(|entry| entry.group.as_deref() == Some(MAIN_GROUP));
        text += &list(&options);
        text += "\n`raftkv help node` explains the further options.\n";
    }
    if command.has_subcommands() {
        let leaves = all_commands(command).into_iter().filter(|inner| !inner.has_subcommands());
        let prefix = format!("{} ", full_name(command));
        let names = Vec::from_iter(leaves.map(|inner| full_name(inner).trim_start_matches(prefix.as_str())));
        text += &format!("\nSubcommands: `{}`.\n", names.join("`, `"));
    }
    text
}

fn section(command: &Command, explained: &ExplainedOnce) -> String {
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let mut text = heading_and_summary(command);
    // The sections of the subcommands follow, with their own usage.
    if !command.has_subcommands() {
        text += &format!("\n```text\n{usage}\n```\n");
    }
    let mut own = entries(command);
    let is_taken = |common: &&Entry| own.iter().any(|entry| entry.name() == common.name());
    let lacking = names(explained.common.iter().filter(|common| asks_cluster(command) && !is_taken(common)));
    let shared = names(own.iter().filter(|entry| explained.shared.contains(entry)));
    own.retain(|entry| !explained.shared.contains(entry));
    if asks_cluster(command) {
        own.retain(|entry| !explained.common.contains(entry));
    }
    if command.get_name() != "node" && explained.of_node.iter().all(|entry| own.contains(entry)) {
        own.retain(|entry| !explained.of_node.contains(entry));
        text += "\nThe command takes all options of [`raftkv node`](#raftkv-node).\n";
    }
    text += &list(&own);
    if !shared.is_empty() {
        text += &format!("\n[Shared options](#shared-options): {shared}.\n");
    }
    if !lacking.is_empty() {
        text += &format!("\nThe command does not take the common option {lacking}.\n");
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
