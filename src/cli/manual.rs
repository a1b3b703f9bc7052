//! `raftkv manual`: prints a page of the manual, the sections with a word, or the list of pages.

use clap::Args;
use raftkv_manual::{PAGES, Page};

use super::Exit;
use super::output::{complain, emit};

/// Prints a page of the manual, the sections with a word, or the list of pages
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv manual
  raftkv manual troubleshooting | less
  raftkv manual snapshots | less          the sections with this word, first those about it")]
pub struct ManualArgs {
    /// The page's name or its first letters, or a word to look for [default: lists the pages]
    page: Option<String>,
}

pub fn run(args: &ManualArgs) -> Exit {
    let Some(wanted) = &args.page else { return emit(list().as_bytes()) };
    let wanted = wanted.trim().to_lowercase();
    match find(wanted.strip_suffix(".md").unwrap_or(&wanted)) {
        Ok(text) => emit(text.as_bytes()),
        Err(why) => {
            complain(&why);
            Exit::Usage
        }
    }
}

/// The page whose name begins with `wanted`, or else the sections that mention it.
fn find(wanted: &str) -> Result<String, String> {
    let names = |pages: &[&Page]| pages.iter().map(|page| page.name).collect::<Vec<_>>().join(", ");
    let pages: Vec<&Page> = PAGES.iter().filter(|page| !wanted.is_empty() && page.name.starts_with(wanted)).collect();
    match &pages[..] {
        [page, longer @ ..] if longer.iter().all(|other| other.name.starts_with(page.name)) => {
            Ok(page.text.to_string())
        }
        [] => sections(wanted).ok_or_else(|| {
            let all = names(&PAGES.iter().collect::<Vec<_>>());
            format!("the manual has no page {wanted:?}, and does not mention this word; its pages are {all}")
        }),
        several => Err(format!("several pages begin with {wanted:?}: {}", names(several))),
    }
}

/// The sections with a word that begins with `wanted`: first those that have it in their headings. `None`: there are none.
fn sections(wanted: &str) -> Option<String> {
    let mut found: Vec<(&Page, &str)> =
        PAGES.iter().flat_map(sections_of).filter(|(_, text)| has(text, wanted)).collect();
    found.sort_by_key(|(_, text)| !has(text.lines().next().unwrap_or_default(), wanted));
    let shown = |(page, text): &(&Page, &str)| format!("(from raftkv manual {})\n\n{}\n", page.name, text.trim());
    (!found.is_empty()).then(|| found.iter().map(shown).collect::<Vec<_>>().join("\n"))
}

/// The beginning of the page, and each section from its heading on.
fn sections_of(page: &'static Page) -> impl Iterator<Item = (&'static Page, &'static str)> {
    let ends = page.text.match_indices("\n## ").map(|(at, _)| at + 1).chain([page.text.len()]);
    ends.scan(0, move |begin, end| Some((page, &page.text[std::mem::replace(begin, end)..end])))
}

/// Whether a word of `text` begins with `wanted`, which may be several words.
fn has(text: &str, wanted: &str) -> bool {
    let text = text.to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ");
    let begins_word = |at: usize| !text[..at].ends_with(char::is_alphanumeric);
    !wanted.is_empty() && text.match_indices(wanted).any(|(at, _)| begins_word(at))
}

fn list() -> String {
    let lines = PAGES.iter().map(|page| format!("{:<16} {}\n", page.name, page.title()));
    let end = "\nraftkv manual PAGE prints a page, and raftkv manual WORD the sections with a word.\n";
    lines.chain([end.to_string()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_found_by_its_first_letters_and_a_section_by_its_words() {
        assert!(find("trouble").unwrap().starts_with("# Troubleshooting"));
        assert_ne!(find("etcd").unwrap(), find("etcd-").unwrap());
        for (word, heading) in
            [("snapshot", "## Snapshots\n"), ("memory", "## Memory\n"), ("full disk", "## Full disk\n")]
        {
            assert!(find(word).unwrap().contains(heading), "{word}");
        }
        // The pages before this one mention the word, too.
        assert!(find("restore").unwrap().starts_with("(from raftkv manual backups)\n\n## Restore a backup\n"));
        for word in ["inspect", "verify", "passphrase", "json", "systemd", "exit status", "--every"] {
            assert!(find(word).unwrap().starts_with("(from raftkv manual "), "{word}");
        }
        assert!(find("l").unwrap_err().contains("lines, locks, leader, limits"));
        for none in ["", "xyz"] {
            assert!(find(none).unwrap_err().contains("its pages are commands, lines"), "{none}");
        }
    }
}
