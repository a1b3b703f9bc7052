//! `raftkv man-pages`. clap_mangen writes the synopsis and the options. It would fill the examples into one paragraph,
//! so this module writes the notes.

use std::io;
use std::path::Path;

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use super::notes::{self, Block};
use super::{all_commands, groups};
use crate::output::print_error;
use crate::{Arguments, Exit};

/// The width of a comment in an example. With the page's indent, it fits 80 columns.
const COMMENT_WIDTH: usize = 70;
/// Turns hyphenation and justification off, which would break the names of options. Newer versions of groff restore
/// both from `HY` and `AD` at each paragraph.
const PLAIN_LAYOUT: &str = ".nr HY 0\n.nh\n.ds AD l\n.ad l\n";

pub struct ManPage {
    pub file_name: String,
    pub roff: String,
}

pub fn run(folder: &Path) -> Exit {
    let write = |page: &ManPage| std::fs::write(folder.join(&page.file_name), &page.roff);
    match std::fs::create_dir_all(folder).and_then(|()| all()?.iter().try_for_each(write)) {
        Ok(()) => Exit::Done,
        Err(error) => {
            print_error(&format!("{}: {error}", folder.display()));
            Exit::Refused
        }
    }
}

pub fn all() -> io::Result<Vec<ManPage>> {
    let mut program = Arguments::command().disable_help_subcommand(true).mut_subcommands(|command| {
        let position = groups::position(command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    });
    program.build();
    all_commands(&program).into_iter().map(page).collect()
}

fn page(command: &Command) -> io::Result<ManPage> {
    let man = Man::new(notes::removed(command.clone()));
    let mut rendered = Vec::new();
    man.render(&mut rendered)?;
    let mut roff = String::from_utf8_lossy(&rendered).replacen(".SH NAME\n", &format!("{PLAIN_LAYOUT}.SH NAME\n"), 1);
    let (examples, others): (Vec<Block>, _) =
        notes::for_command(command).into_iter().partition(|block| matches!(block, Block::Examples(_)));
    for (title, blocks) in [("NOTES", others), ("EXAMPLES", examples)] {
        if !blocks.is_empty() {
            roff += &format!(".SH {title}\n");
            roff.extend(blocks.iter().map(block_roff));
        }
    }
    Ok(ManPage { file_name: man.get_filename(), roff })
}

fn block_roff(block: &Block) -> String {
    match block {
        Block::Prose(paragraphs) => paragraphs.iter().map(|text| format!(".PP\n{}", text_line(text))).collect(),
        Block::Examples(examples) => {
            let script: String = notes::script(examples, COMMENT_WIDTH).iter().map(|line| text_line(line)).collect();
            format!(".nf\n{script}.fi\n")
        }
        Block::Table { heading, rows } => {
            let mut roff = format!(".PP\n{}", text_line(heading));
            for row in rows {
                let meaning: Vec<String> = row.lines.iter().map(|line| text_line(line)).collect();
                roff += &format!(".TP\n{}{}", text_line(&row.term), meaning.join(".br\n"));
            }
            roff
        }
    }
}

/// A line that roff prints as it is. Without the escapes, groff prints typographic forms that a shell does not know.
fn text_line(text: &str) -> String {
    // Without this, a line that begins with a dot would be a request.
    let mut line = "\\&".to_string();
    for character in text.chars() {
        match character {
            '\\' => line += "\\e",
            '-' => line += "\\-",
            '\'' => line += "\\(aq",
            '"' => line += "\\(dq",
            '`' => line += "\\(ga",
            '~' => line += "\\(ti",
            '^' => line += "\\(ha",
            _ => line.push(character),
        }
    }
    line + "\n"
}
