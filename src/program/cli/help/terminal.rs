//! The help on a terminal. clap prints the usage and the options. This module adds the groups and the notes.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory, Error};
use terminal_size::{Width, terminal_size};

use super::asks_cluster;
use super::groups::{GROUPS, summary};
use super::node_options::with_short_help;
use super::notes::{self, Block, Row};
use crate::Arguments;
use crate::output::{emit, tell};

/// The width without a terminal, and the largest width that is easy to read.
const WIDTH_DEFAULT: usize = 100;
const WIDTH_MAX: usize = 120;
/// On a narrower terminal, a table's lines overflow instead of holding one word each.
const MEANING_WIDTH_MIN: usize = 24;
const INDENT: &str = "  ";

/// The help of one command.
pub struct Help {
    /// clap's part. It has the colours, the stream and the exit status.
    pub options: Error,
    pub notes: String,
}

/// Whether clap has answered with a help text.
pub fn is_help(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
}

/// Prints the help that `arguments` ask for, and returns the exit status.
pub fn print(arguments: &[OsString]) -> i32 {
    let Help { options, notes } = render(arguments, terminal_width());
    // The reader may have closed the pipe.
    if options.print().is_ok() {
        if options.use_stderr() {
            tell(notes.as_bytes());
        } else {
            emit(notes.as_bytes());
        }
    }
    options.exit_code()
}

/// `arguments` must ask for help.
pub fn render(arguments: &[OsString], width: usize) -> Help {
    let program = Arguments::command();
    let blocks = notes::for_command(asked_about(&program, arguments));
    let template = program_template(program.clone(), width);
    let parser = with_short_help(own_options_first(notes::removed(program))).help_template(template).term_width(width);
    let options = parser.try_get_matches_from(arguments).expect_err("these arguments ask for help");
    Help { options, notes: blocks.iter().map(|block| format!("\n{}", block_text(block, width))).collect() }
}

/// Moves the options that most commands share behind the command's own options, also in the commands below it.
fn own_options_first(command: Command) -> Command {
    const SHARED: [&str; 7] = ["server", "certs", "user", "password-file", "token-file", "timeout-ms", "json"];
    // clap numbers the options from 0, and gives `--help` the number 999.
    const FIRST_SHARED_POSITION: usize = 900;
    let is_client = asks_cluster(&command);
    let reorder = |option: Arg| match SHARED.iter().position(|name| option.get_long() == Some(name)) {
        Some(position) if is_client => option.display_order(FIRST_SHARED_POSITION + position),
        _ => option,
    };
    command.mut_args(reorder).mut_subcommands(own_options_first)
}

pub fn terminal_width() -> usize {
    terminal_size().map_or(WIDTH_DEFAULT, |(Width(columns), _)| usize::from(columns)).min(WIDTH_MAX)
}

fn asked_about<'a>(program: &'a Command, arguments: &[OsString]) -> &'a Command {
    let mut command = program;
    for word in arguments.iter().skip(1).filter(|word| *word != "help") {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
    }
    command
}

/// clap's template for the help of the whole program. clap itself can list the commands only under one heading.
fn program_template(mut program: Command, width: usize) -> String {
    // This adds the command `help`.
    program.build();
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let name_width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_string();
    for (title, names) in GROUPS {
        template += &format!("\n{header}{title}:{header:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let name = command.get_name();
            let row = row_text(&Row { term: name.to_string(), lines: vec![summary(command)] }, name_width, width);
            template += &row.replacen(name, &format!("{literal}{name}{literal:#}"), 1);
        }
    }
    template + &format!("\n{header}Options:{header:#}\n{{options}}")
}

fn block_text(block: &Block, width: usize) -> String {
    let prose = |text: &String| notes::wrapped(text, width).join("\n") + "\n";
    match block {
        Block::Prose(paragraphs) => paragraphs.iter().map(prose).collect(),
        Block::Examples(examples) => {
            let script = notes::script(examples, width.saturating_sub(INDENT.len()));
            let indented = |line: &String| format!("{INDENT}{line}").trim_end().to_string() + "\n";
            "Examples:\n".to_string() + &script.iter().map(indented).collect::<String>()
        }
        Block::Table { heading, rows } => {
            let term_width = rows.iter().map(|row| row.term.len()).max().unwrap_or(0);
            prose(heading) + &rows.iter().map(|row| row_text(row, term_width, width)).collect::<String>()
        }
    }
}

fn row_text(row: &Row, term_width: usize, width: usize) -> String {
    let meaning_width = width.saturating_sub(term_width + 2 * INDENT.len()).max(MEANING_WIDTH_MIN);
    let meaning: Vec<String> = row.lines.iter().flat_map(|line| notes::wrapped(line, meaning_width)).collect();
    let line_break = format!("\n{INDENT}{:term_width$}{INDENT}", "");
    format!("{INDENT}{:term_width$}{INDENT}{}\n", row.term, meaning.join(&line_break))
}
