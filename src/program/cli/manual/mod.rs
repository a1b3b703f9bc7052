//! `raftkv manual`: prints a page or a section of the manual, the sections with a word, or the list of pages.
//!
//! | file | content |
//! |---|---|
//! | `section` | splits a page at its headings |
//! | `full_reference` | adds the help's options and examples to the sections |
//! | `names` | resolves names, abbreviations and links |
//! | `search` | finds words |
//! | `layout` | turns Markdown into text for a terminal |
//! | `pager` | shows that text |

mod full_reference;
mod layout;
mod names;
mod pager;
mod search;
mod section;

use std::io::{self, IsTerminal};

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};
use clap::Args;
use raftkv_manual::{EXAMPLES, GROUPS};

use self::section::Excerpt;
use super::Exit;
use super::help::terminal::terminal_width;
use super::output::{emit, print_error};

const LINKS_HINT: &str = "To follow a [link], run raftkv manual LINK.\n\n";

/// Prints a page of the manual, the sections with a word, or the list of pages
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv manual
  raftkv manual production
  raftkv manual keys#expiry               one section, as a link names it
  raftkv manual slow log                  the sections with these words, the best match first

On a terminal, the pages go through less, or the program in the variable PAGER. An empty PAGER turns that off, and \
NO_COLOR turns off the styles. A pipe or a file gets Markdown.")]
pub struct ManualArgs {
    /// The page's name or its first letters, a link, or words to look for [default: lists the pages]
    #[arg(allow_hyphen_values = true)]
    page: Vec<String>,
}

pub fn run(args: &ManualArgs) -> Exit {
    if args.page.is_empty() {
        return emit(list().as_bytes());
    }
    let typed = args.page.join(" ").to_lowercase();
    let wanted = without_surroundings(&typed);
    if let Some((_, source)) = EXAMPLES.iter().find(|(name, _)| *name == wanted.trim_start_matches("examples/")) {
        return emit(source.as_bytes());
    }
    match find(wanted) {
        Ok(excerpts) => print(&excerpts),
        Err(why) => {
            print_error(&why);
            Exit::Usage
        }
    }
}

/// A copied link may come with its brackets, with the end of its sentence, or with its folder in the repository.
fn without_surroundings(typed: &str) -> &str {
    let link = typed.trim().trim_start_matches(['(', '[']).trim_end_matches([')', ']', '.', ',', ';', ':']);
    link.trim_start_matches("src/manual/")
}

/// The pages and sections that `wanted` names, or else the sections that mention it.
fn find(wanted: &str) -> Result<Vec<Excerpt>, String> {
    let named = names::resolve(wanted)?;
    let found = if named.is_empty() { search::search(wanted) } else { named.iter().map(Excerpt::whole).collect() };
    if found.is_empty() {
        return Err(format!(
            "the manual has no page {wanted:?}, and does not mention this word; raftkv manual lists the pages"
        ));
    }
    Ok(found)
}

fn print(excerpts: &[Excerpt]) -> Exit {
    if !io::stdout().is_terminal() {
        return emit(Vec::from_iter(excerpts.iter().map(|excerpt| excerpt.markdown.as_str())).join("\n").as_bytes());
    }
    let mut text = LINKS_HINT.to_string();
    text.extend(excerpts.iter().map(|excerpt| layout::lay_out(excerpt, terminal_width())));
    if AutoStream::choice(&io::stdout()) == ColorChoice::Never {
        text = strip_str(&text).to_string();
    }
    pager::show(&text)
}

fn list() -> String {
    let mut list = String::new();
    for group in GROUPS {
        list += &format!("{}:\n", group.name);
        for page in group.pages {
            list += &format!("  {:<16} {}\n", page.name, page.title());
        }
        list += "\n";
    }
    list + "raftkv manual PAGE prints a page, and raftkv manual PAGE#SECTION follows a link.\n\
            raftkv manual WORD prints the sections with a word.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_link_opens_its_section_with_the_subsections() {
        for typed in ["[coordination#recipes].", " (src/manual/coordination.md#recipes),\r"] {
            let found = &find(without_surroundings(typed)).unwrap()[0].markdown;
            assert!(found.starts_with("(from raftkv manual coordination#recipes)\n\n## Recipes\n"), "{found}");
            assert!(found.contains("\n### Service discovery\n") && found.matches("\n## ").count() == 1, "{found}");
        }
    }

    #[test]
    fn a_link_into_the_reference_opens_the_options_that_the_short_page_lacks() {
        let text = |wanted: &str| find(wanted).unwrap().remove(0).markdown;
        for (link, option) in [("reference#raftkv-put", "`--if-value "), ("reference#shared-options", "`--once ")] {
            assert!(text(link).starts_with(&format!("(from raftkv manual {link})")), "{link}");
            assert!(text(link).contains(option) && !text("reference").contains(option), "{link}");
        }
        assert!(text("reference.md#raftkv-member-add").contains("\nraftkv member add [OPTIONS]"));
    }

    #[test]
    fn words_that_the_manual_lacks_are_refused() {
        for wanted in ["", "-", "xyz", "backup xyz", "xyz#expiry"] {
            assert!(find(wanted).unwrap_err().contains("does not mention"), "{wanted}");
        }
    }
}
