//! Lays out the manual's Markdown for a terminal: wrapped prose, aligned tables, and links that `raftkv manual` can follow.
//!
//! Code is neither wrapped nor indented, so that it can be pasted. An indented here-document would never end.

use std::mem::take;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::section::Excerpt;
use crate::help::notes::{self, display_width};

const BOLD: &str = "\x1b[1m";
const CYAN: &str = "\x1b[36m";
const RESET: &str = "\x1b[0m";
const COLUMN_GAP: &str = "  ";
/// A table whose last column would be narrower becomes a list.
const LAST_COLUMN_WIDTH_MIN: usize = 36;

/// The result has ANSI styles.
pub fn lay_out(excerpt: &Excerpt, width: usize) -> String {
    let mut layout = Layout { page: excerpt.page, width, ..Layout::default() };
    for event in Parser::new_ext(&excerpt.markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Start(tag) => layout.start(tag),
            Event::End(tag) => layout.end(tag),
            Event::InlineHtml(text) if text.starts_with("<!--") => {}
            Event::Text(text) | Event::InlineHtml(text) => layout.push(&text),
            Event::Code(code) => layout.push(&format!("`{code}`")),
            Event::SoftBreak | Event::HardBreak => layout.push(" "),
            _ => {}
        }
    }
    layout.output
}

#[derive(Default)]
struct Layout {
    page: &'static str,
    width: usize,
    output: String,
    /// The unfinished paragraph, cell or block of code.
    text: String,
    /// How many of the open tags ask for bold text.
    bold_depth: usize,
    /// The text that follows the open link.
    link_target: String,
    /// The next number of each open list, or `None` for bullets.
    lists: Vec<Option<u64>>,
    /// The marker of each open item. It turns into spaces after the item's first line.
    markers: Vec<String>,
    /// The cells of the open table, with its head first.
    rows: Vec<Vec<String>>,
}

impl Layout {
    fn start(&mut self, tag: Tag<'_>) {
        match tag {
            Tag::Heading { level, .. } => {
                self.bold_depth += 1;
                self.push(&format!("{} ", "#".repeat(level as usize)));
            }
            Tag::Strong => self.bold_depth += 1,
            Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. } => self.link_target = target(self.page, &dest_url),
            Tag::CodeBlock(_) | Tag::Table(_) => self.finish_block(),
            Tag::List(first_number) => {
                self.finish_text();
                self.lists.push(first_number);
            }
            Tag::Item => self.start_item(),
            Tag::TableHead | Tag::TableRow => self.rows.push(Vec::new()),
            _ => {}
        }
    }

    fn end(&mut self, tag: TagEnd) {
        match tag {
            TagEnd::Heading(_) => {
                self.bold_depth -= 1;
                self.finish_block();
            }
            TagEnd::Strong => self.bold_depth -= 1,
            TagEnd::Link | TagEnd::Image => self.text += &self.link_target,
            TagEnd::Paragraph => self.finish_block(),
            TagEnd::CodeBlock => {
                self.output.extend(take(&mut self.text).lines().map(|line| format!("{CYAN}{line}{RESET}\n")));
                self.finish_block();
            }
            TagEnd::Item => {
                self.finish_text();
                self.markers.pop();
            }
            TagEnd::List(_) => {
                self.lists.pop();
                self.finish_block();
            }
            TagEnd::TableCell => self.rows.last_mut().expect("a cell lies in a row").push(take(&mut self.text)),
            TagEnd::Table => {
                self.output += &table(&take(&mut self.rows), self.width);
                self.finish_block();
            }
            _ => {}
        }
    }

    fn push(&mut self, text: &str) {
        if self.bold_depth > 0 {
            self.text += &bold(text);
        } else {
            self.text += text;
        }
    }

    fn start_item(&mut self) {
        if let Some(Some(number)) = self.lists.last_mut() {
            self.markers.push(format!("{number}. "));
            *number += 1;
        } else {
            self.markers.push("- ".to_string());
        }
    }

    fn finish_text(&mut self) {
        if self.text.is_empty() {
            return;
        }
        self.output += &wrapped(&self.markers.concat(), &take(&mut self.text), self.width);
        for marker in &mut self.markers {
            *marker = " ".repeat(marker.len());
        }
    }

    /// Leaves one empty line.
    fn finish_block(&mut self) {
        self.finish_text();
        if !self.output.ends_with("\n\n") {
            self.output.push('\n');
        }
    }
}

/// Only a target that `raftkv manual` opens stands in square brackets.
fn target(page: &str, url: &str) -> String {
    if url.contains("://") {
        format!(" ({url})")
    } else if let Some(path) = url.strip_prefix("../../") {
        format!(" ({path} in raftkv's source)")
    } else if url.starts_with("../") || url.ends_with(".png") {
        format!(" (src/manual/{url} in raftkv's source)").replace("manual/../", "")
    } else if url.starts_with('#') {
        format!(" [{page}{url}]")
    } else {
        format!(" [{}]", url.replacen(".md", "", 1))
    }
}

/// Styles each word by itself, because a pager resets the style at the end of a line.
fn bold(text: &str) -> String {
    let styled = |word: &str| if word.is_empty() { String::new() } else { format!("{BOLD}{word}{RESET}") };
    Vec::from_iter(text.split(' ').map(styled)).join(" ")
}

/// The later lines are indented as far as the `prefix` reaches. No option or link is split.
fn wrapped(prefix: &str, text: &str, width: usize) -> String {
    let indent = " ".repeat(display_width(prefix));
    let lines = notes::wrapped(text, width.saturating_sub(indent.len())).join(&format!("\n{indent}"));
    format!("{prefix}{lines}").trim_end().to_string() + "\n"
}

fn table(rows: &[Vec<String>], width: usize) -> String {
    let (head, body) = rows.split_first().expect("a table has a head");
    let width_of = |column: usize| rows.iter().map(|row| display_width(&row[column])).max().unwrap_or(0);
    let last = head.len() - 1;
    let widths: Vec<usize> = (0..last).map(|column| width_of(column) + COLUMN_GAP.len()).collect();
    if widths.iter().sum::<usize>() + width_of(last).min(LAST_COLUMN_WIDTH_MIN) > width {
        return body.iter().map(|row| row_as_list(head, row, width)).collect();
    }
    let padded = |(cell, width): (&String, &usize)| cell.clone() + &" ".repeat(width - display_width(cell));
    let line = |row: &Vec<String>| wrapped(&String::from_iter(row.iter().zip(&widths).map(padded)), &row[last], width);
    line(&head.iter().map(|cell| bold(cell)).collect()) + &String::from_iter(body.iter().map(line))
}

/// The first cell is the title. Each other cell follows the name of its column.
fn row_as_list(head: &[String], row: &[String], width: usize) -> String {
    let mut text = wrapped("- ", &bold(&row[0]), width);
    for (name, cell) in head.iter().zip(row).skip(1).filter(|(_, cell)| !cell.is_empty()) {
        text += &wrapped("    ", &format!("{name}: {cell}"), width);
    }
    text
}

#[cfg(test)]
mod tests {
    use anstream::adapter::strip_str;
    use raftkv_manual::CURRENT_PAGES;

    use super::*;

    fn shown(markdown: &str, width: usize) -> String {
        strip_str(&lay_out(&Excerpt { page: "keys", markdown: markdown.to_string() }, width)).to_string()
    }

    #[test]
    fn prose_is_wrapped_and_code_can_be_pasted() {
        let markdown =
            "3. **Use**\n   `--data-dir` here:\n   ```sh\n   cat <<END # a long line\n   END\n   ```\n4. Go\n   - on";
        let expected = "3. Use\n   `--data-dir`\n   here:\n\ncat <<END # a long line\nEND\n\n4. Go\n   - on\n\n";
        assert_eq!(shown(markdown, 16), expected);
    }

    #[test]
    fn a_link_shows_the_argument_that_opens_it() {
        let markdown = "[a](#expiry), [b](http.md#errors), [c](../../bench/README.md)";
        assert_eq!(shown(markdown, 80), "a [keys#expiry], b [http#errors], c (bench/README.md in raftkv's source)\n\n");
    }

    #[test]
    fn a_table_that_is_too_wide_becomes_a_list() {
        let markdown = "| key | size |\n|---|---|\n| a long name | 4 KiB |\n| b | |";
        assert_eq!(shown(markdown, 18).trim(), "key          size\na long name  4 KiB\nb");
        assert_eq!(shown(markdown, 17).trim(), "- a long name\n    size: 4 KiB\n- b");
    }

    #[test]
    fn no_page_loses_a_word() {
        for page in CURRENT_PAGES {
            let output = shown(page.text, 80);
            let mut rest = output.as_str();
            // A table in the form of a list has no head.
            let lines = Vec::from_iter(page.text.lines().chain([""]));
            let kept = lines.windows(2).filter(|pair| !pair[1].contains("|---")).map(|pair| pair[0]);
            for word in kept.flat_map(|line| line.split(' ')).filter(|word| word.chars().all(char::is_alphabetic)) {
                rest = rest.split_once(word).unwrap_or_else(|| panic!("{}: {word}", page.name)).1;
            }
        }
    }
}
