//! The help in its three forms: on a terminal, as man pages, and as the manual's page `reference`.
//!
//! All forms come from clap's definitions of the commands. clap would wrap the examples like prose, and a wrapped
//! command can't be pasted. So this module lays out the notes of a command (clap's `after_help`) by itself.
//!
//! | file | content |
//! |---|---|
//! | `groups` | the commands by task |
//! | `node_options` | the options of a node by subject |
//! | `notes` | splits the notes of a command into prose, tables and examples |
//! | `terminal` | `--help` and `raftkv help` |
//! | `man_pages` | `raftkv man-pages` |
//! | `reference` | the manual's page, and the full reference |

mod groups;
pub(crate) mod man_pages;
pub(crate) mod node_options;
pub(crate) mod notes;
pub(crate) mod reference;
pub(crate) mod terminal;
#[cfg(test)]
mod tests;

use clap::Command;

/// `command` and all commands below it, each parent before its children. `command` must be built.
pub(crate) fn all_commands(command: &Command) -> Vec<&Command> {
    let children = command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set());
    std::iter::once(command).chain(children.flat_map(all_commands)).collect()
}

fn asks_cluster(command: &Command) -> bool {
    command.get_arguments().any(|option| option.get_long() == Some("server"))
}
