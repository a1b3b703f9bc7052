//! Splits the notes of a command (clap's `after_help`) into prose, tables and examples. Pure.
//!
//! ```text
//! A line without an indent is a paragraph, however long it is.
//!
//! Examples:
//!   raftkv get greeting        two or more spaces begin a remark
//!   echo 'a deeper indent
//!         continues an example' | raftkv put poem -
//!
//! Any other line that ends in a colon begins a table:
//!   TERM   its meaning
//!          a deeper indent begins a further line of the meaning
//! ```

use clap::Command;
use unicode_width::UnicodeWidthStr;

/// The indent of an example or a row. It also separates a command from its remark, and a term from its meaning.
const INDENT: &str = "  ";

#[derive(Debug, PartialEq, Eq)]
pub enum Block {
    /// Paragraphs without an empty line between them.
    Prose(Vec<String>),
    Examples(Vec<Example>),
    Table {
        heading: String,
        rows: Vec<Row>,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub struct Example {
    /// Text for a shell. No form of the help may break these lines.
    pub lines: Vec<String>,
    pub remark: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    pub term: String,
    pub lines: Vec<String>,
}

pub fn for_command(command: &Command) -> Vec<Block> {
    parse(&command.get_after_help().map(ToString::to_string).unwrap_or_default())
}

/// `command` without notes, also in the commands below it.
pub fn removed(command: Command) -> Command {
    command.after_help(None::<&'static str>).mut_subcommands(removed)
}

pub fn parse(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut follows_empty_line = false;
    for line in text.lines() {
        match (line.strip_prefix(INDENT), blocks.last_mut()) {
            _ if line.is_empty() => {}
            (Some(line), Some(Block::Examples(examples))) => add_example(examples, line),
            (Some(line), Some(Block::Table { rows, .. })) => add_row(rows, line),
            _ if matches!(line, "Example:" | "Examples:") => blocks.push(Block::Examples(Vec::new())),
            _ if line.ends_with(':') => blocks.push(Block::Table { heading: line.to_string(), rows: Vec::new() }),
            (_, Some(Block::Prose(paragraphs))) if !follows_empty_line => paragraphs.push(line.to_string()),
            _ => blocks.push(Block::Prose(vec![line.to_string()])),
        }
        follows_empty_line = line.is_empty();
    }
    blocks
}

fn add_example(examples: &mut Vec<Example>, line: &str) {
    if let Some(begun) = examples.last_mut().filter(|_| line.starts_with(' ')) {
        begun.lines.push(line.to_string());
        return;
    }
    let (command, remark) = line.split_once(INDENT).unwrap_or((line, ""));
    let remark = Some(remark.trim().to_string()).filter(|remark| !remark.is_empty());
    examples.push(Example { lines: vec![command.to_string()], remark });
}

fn add_row(rows: &mut Vec<Row>, line: &str) {
    if let Some(begun) = rows.last_mut().filter(|_| line.starts_with(' ')) {
        begun.lines.push(line.trim().to_string());
        return;
    }
    let (term, meaning) = line.split_once(INDENT).unwrap_or((line, ""));
    rows.push(Row { term: term.to_string(), lines: vec![meaning.trim().to_string()] });
}

/// The examples as a shell script. A remark becomes a comment of at most `width` columns a line.
///
/// The comment stands above its command. An interactive zsh would take a comment behind the command for arguments.
pub fn script(examples: &[Example], width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut follows_remark = false;
    for example in examples {
        if !lines.is_empty() && (follows_remark || example.remark.is_some()) {
            lines.push(String::new());
        }
        let remark = example.remark.iter().flat_map(|remark| wrapped(remark, width.saturating_sub("# ".len())));
        lines.extend(remark.map(|line| format!("# {line}")));
        lines.extend_from_slice(&example.lines);
        follows_remark = example.remark.is_some();
    }
    lines
}

/// The columns that `text` takes on a terminal. Its ANSI styles take none.
pub fn display_width(text: &str) -> usize {
    anstream::adapter::strip_str(text).map(UnicodeWidthStr::width).sum()
}

/// The words of `text` in lines of at most `width` columns. A longer word gets a line of its own.
pub fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if display_width(line) + 1 + display_width(word) <= width => line.extend([" ", word]),
            _ => lines.push(word.to_string()),
        }
    }
    lines
}
