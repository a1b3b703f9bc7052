//! `raftkv manual`: prints a page of the manual, the sections with a word, or the list of pages.

use std::cmp::Reverse;

use clap::Args;
use raftkv_manual::{GROUPS, PAGES, Page};

use super::Exit;
use super::output::{complain, emit};

/// A common word is in dozens of sections. A search prints only the headings of the further ones.
const WHOLE_SECTIONS_MAX: usize = 5;
/// This page mentions nearly every word, and has long sections. A search prints its sections only if no other page has
/// the word.
const REFERENCE: &str = "reference";
const OPTIONS_MAX: usize = 5;

/// Prints a page of the manual, the sections with a word, or the list of pages
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv manual
  raftkv manual troubleshooting | less
  raftkv manual slow log | less           the sections with these words, the best match first")]
pub struct ManualArgs {
    /// The page's name or its first letters, or words to look for [default: lists the pages]
    #[arg(allow_hyphen_values = true)]
    page: Vec<String>,
}

pub fn run(args: &ManualArgs) -> Exit {
    if args.page.is_empty() {
        return emit(list().as_bytes());
    }
    let wanted = args.page.join(" ").trim().to_lowercase();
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
    // Released versions take these abbreviations, which the pages `production`, `python` and `go` would make ambiguous.
    let wanted = match wanted {
        "p" | "pr" | "pro" => "programs",
        "g" => "glossary",
        other => other,
    };
    let names = |pages: &[&Page]| pages.iter().map(|page| page.name).collect::<Vec<_>>().join(", ");
    let pages: Vec<&Page> = PAGES.iter().filter(|page| !wanted.is_empty() && page.name.starts_with(wanted)).collect();
    match &pages[..] {
        [page, longer @ ..] if longer.iter().all(|other| other.name.starts_with(page.name)) => {
            Ok(page.text.to_string())
        }
        [] => sections(wanted).ok_or_else(|| {
            format!("the manual has no page {wanted:?}, and does not mention this word; raftkv manual lists the pages")
        }),
        several => Err(format!("several pages begin with {wanted:?}: {}", names(several))),
    }
}

/// The sections with the phrase `wanted`, or else those with all of its words. The best match comes first.
fn sections(wanted: &str) -> Option<String> {
    let phrase = normalize(wanted);
    let (reference, others): (Vec<&Page>, Vec<&Page>) = PAGES.iter().partition(|page| page.name == REFERENCE);
    let options = options_named(&phrase, &reference);
    let mut found = best_sections(&phrase, &others);
    if found.is_empty() && options.is_empty() {
        found = best_sections(&phrase, &reference);
    }
    let shown = |(page, text): &(&Page, &str)| format!("(from raftkv manual {})\n\n{}\n", page.name, text.trim());
    let (best, further) = found.split_at(found.len().min(WHOLE_SECTIONS_MAX));
    let mut output = best.iter().map(shown).collect::<Vec<_>>().join("\n");
    if !further.is_empty() {
        output += "\nFurther sections, by page:\n";
    }
    for (page, text) in further {
        output += &format!("  {:<16} {}\n", page.name, heading_of(text));
    }
    if !options.is_empty() {
        let separator = if output.is_empty() { "" } else { "\n" };
        output += &format!("{separator}(from raftkv manual {REFERENCE})\n\n{}", options.concat());
    }
    (!output.is_empty()).then_some(output)
}

fn best_sections(phrase: &str, pages: &[&'static Page]) -> Vec<(&'static Page, &'static str)> {
    let found = sections_with(&[phrase], pages);
    if found.is_empty() { sections_with(&phrase.split(' ').collect::<Vec<_>>(), pages) } else { found }
}

/// One line for each option whose name has `phrase`. It begins with the first command that takes the option.
fn options_named(phrase: &str, reference: &[&'static Page]) -> Vec<String> {
    let mut options: Vec<(&str, &str)> = Vec::new();
    for (_, section) in reference.iter().copied().flat_map(sections_of) {
        for entry in section.lines().filter_map(|line| line.strip_prefix("- ")).filter(|entry| entry.starts_with("`-"))
        {
            let name = entry.split(['<', ':']).next().unwrap_or_default();
            if count_mentions(name, phrase) > 0 && options.iter().all(|(_, known)| *known != entry) {
                options.push((heading_of(section), entry));
            }
        }
    }
    options.iter().take(OPTIONS_MAX).map(|(command, entry)| format!("- {command}, {entry}\n")).collect()
}

fn heading_of(section: &str) -> &str {
    section.lines().next().unwrap_or_default().trim_start_matches(['#', ' '])
}

/// The sections that mention all `terms`. They are ranked by their heading, then by their page's title, and then by their text.
fn sections_with(terms: &[&str], pages: &[&'static Page]) -> Vec<(&'static Page, &'static str)> {
    let fewest_mentions = |text: &str| terms.iter().map(|term| count_mentions(text, term)).min().unwrap_or(0);
    let mut found: Vec<_> =
        pages.iter().copied().flat_map(sections_of).filter(|(_, text)| fewest_mentions(text) > 0).collect();
    let terms_in = |line: &str| terms.iter().filter(|term| count_mentions(line, term) > 0).count();
    found.sort_by_cached_key(|(page, text)| {
        Reverse((terms_in(heading_of(text)), terms_in(page.title()), fewest_mentions(text)))
    });
    found
}

/// The beginning of the page, and each section from its heading on.
fn sections_of(page: &'static Page) -> impl Iterator<Item = (&'static Page, &'static str)> {
    let ends = page.text.match_indices("\n## ").map(|(at, _)| at + 1).chain([page.text.len()]);
    ends.scan(0, move |begin, end| Some((page, &page.text[std::mem::replace(begin, end)..end])))
}

/// Lower case, with one space between words. A hyphen separates words too, except at the start of an option.
fn normalize(text: &str) -> String {
    let words = text.split_whitespace().map(|word| word.replace('-', " ").replace("  ", "--"));
    words.collect::<Vec<_>>().join(" ").trim().to_lowercase()
}

/// How many words of `text` begin with the normalized `term`, which may be a phrase.
fn count_mentions(text: &str, term: &str) -> usize {
    if term.is_empty() {
        return 0;
    }
    let text = normalize(text);
    text.match_indices(term).filter(|(at, _)| !text[..*at].ends_with(char::is_alphanumeric)).count()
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
    list + "raftkv manual PAGE prints a page, and raftkv manual WORD the sections with a word.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_found_by_its_first_letters_and_a_section_by_its_words() {
        assert!(find("trouble").unwrap().starts_with("# Troubleshooting"));
        assert_ne!(find("etcd").unwrap(), find("etcd-").unwrap());
        for word in ["inspect", "verify", "passphrase", "json", "systemd", "exit status", "--every", "--data-mib"] {
            assert!(find(word).unwrap().starts_with("(from raftkv manual "), "{word}");
        }
        assert!(find("con").unwrap_err().contains("configuration, containers"));
        for none in ["", "-", "xyz", "backup xyz"] {
            assert!(find(none).unwrap_err().contains("does not mention"), "{none}");
        }
    }

    #[test]
    fn the_usual_terms_lead_to_the_page_about_them_first() {
        for (term, pages) in [
            ("point-in-time recovery", &["backups", "undo"][..]),
            ("point in time recovery", &["backups", "undo"]),
            ("acl", &["users"]),
            ("rbac", &["users"]),
            ("retention", &["backups", "history"]),
            ("rollback", &["upgrades"]),
            ("slow log", &["slow"]),
            ("ttl", &["expiry"]),
            ("quorum", &["cluster", "recovery"]),
            ("node dead replace", &["members"]),
            ("node down", &["troubleshooting"]),
            ("permission_denied", &["troubleshooting"]),
            ("quota", &["users"]),
            ("undelete", &["undo"]),
            ("full disk", &["data"]),
        ] {
            let found = find(term).unwrap();
            let source = found.lines().next().unwrap();
            assert!(pages.iter().any(|page| source == format!("(from raftkv manual {page})")), "{term}: {source}");
        }
    }

    #[test]
    fn a_search_for_a_common_word_lists_the_further_sections() {
        let found = find("restore").unwrap();
        assert_eq!(found.matches("(from raftkv manual ").count(), WHOLE_SECTIONS_MAX);
        assert!(found.contains("\nFurther sections, by page:\n  "), "{found}");
    }

    #[test]
    fn a_search_takes_only_the_matching_options_from_the_reference() {
        let found = find("--heartbeat-ms").unwrap();
        assert!(found.contains("\n- raftkv node, `--heartbeat-ms <MS>`: Time between"), "{found}");
        for word in ["--heartbeat-ms", "json", "timeout", "backup file"] {
            assert!(!find(word).unwrap().contains("\n## raftkv "), "{word}");
        }
    }

    #[test]
    fn the_released_names_of_pages_and_their_abbreviations_stay() {
        let released = "audit backups channels cluster commands configuration containers data durability embedding \
                        etcd expiry export glossary history http installing kubernetes leader limits lines locks \
                        members monitoring programs recovery redis retries scripts service sizing slow tls \
                        transactions troubleshooting tuning undo users watches";
        for name in released.split(' ') {
            assert!(find(name).unwrap().starts_with("# "), "{name}");
            assert!(list().contains(&format!("\n  {name} ")), "{name}");
            let is_unique = |start: &&str| released.split(' ').filter(|other| other.starts_with(start)).count() == 1;
            for start in (1..name.len()).map(|length| &name[..length]).filter(is_unique) {
                assert_eq!(find(start), find(name), "{start}");
            }
        }
    }
}
