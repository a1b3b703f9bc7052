//! Finds the sections and the options of the manual that mention some words.

use std::cmp::Reverse;

use super::full_reference::{REFERENCE, all_sections};
use super::section::{Excerpt, Section};

/// A common word is in dozens of sections. A search prints only the headings of the further ones.
const WHOLE_SECTIONS_MAX: usize = 5;
const OPTIONS_MAX: usize = 5;

/// The sections with the phrase `wanted`, or else those with all of its words. The best match comes first.
///
/// The reference mentions nearly every word, and has long sections. A search prints its sections only if no other page
/// has the word.
pub fn search(wanted: &str) -> Vec<Excerpt> {
    let phrase = normalize(wanted);
    let (reference, others): (Vec<Section>, Vec<Section>) =
        all_sections().partition(|section| section.page.name == REFERENCE);
    let options = options_named(&phrase, &reference);
    let mut found = best_sections(&phrase, &others);
    if found.is_empty() && options.is_empty() {
        found = best_sections(&phrase, &reference);
    }
    let (best, further) = found.split_at(found.len().min(WHOLE_SECTIONS_MAX));
    let mut excerpts: Vec<Excerpt> = best.iter().map(with_list_of_subsections).collect();
    if !further.is_empty() {
        excerpts.push(Excerpt { page: "", markdown: format!("Further sections:\n\n{}", commands_for(further)) });
    }
    excerpts.extend(options);
    excerpts
}

/// The subsections can be long, so a search only names them.
fn with_list_of_subsections(section: &Section) -> Excerpt {
    let mut inner = Section::all_of(section.page);
    inner.retain(|other| section.contains(other) && other.heading != section.heading);
    if inner.is_empty() {
        return Excerpt::quoting(section, section.own_text);
    }
    Excerpt::quoting(section, &format!("{}Its sections:\n\n{}", section.own_text, commands_for(&inner)))
}

fn commands_for(sections: &[Section]) -> String {
    sections.iter().map(|section| format!("    raftkv manual {}\n", section.link())).collect()
}

fn best_sections(phrase: &str, sections: &[Section]) -> Vec<Section> {
    let found = sections_with(&[phrase], sections);
    if found.is_empty() { sections_with(&phrase.split(' ').collect::<Vec<_>>(), sections) } else { found }
}

/// One line for each option whose name has `phrase`. It begins with the first command that takes the option.
fn options_named(phrase: &str, reference: &[Section]) -> Vec<Excerpt> {
    let mut options: Vec<(&Section, &str)> = Vec::new();
    for section in reference {
        let entries = section.own_text.lines().filter_map(|line| line.strip_prefix("- "));
        // The entries of positional arguments begin with a bracket.
        let is_option = |entry: &&str| entry.strip_prefix('`').is_some_and(|name| !name.starts_with(['<', '[']));
        for entry in entries.filter(is_option) {
            if count_mentions(option_name(entry), phrase) > 0 && options.iter().all(|(_, known)| *known != entry) {
                options.push((section, entry));
            }
        }
    }
    // Longer names, such as `--token-file`, must not push `--to` out of the list.
    options.sort_by_key(|(_, entry)| !option_name(entry).split([' ', '`']).any(|name| normalize(name) == phrase));
    options.truncate(OPTIONS_MAX);
    let line = |(section, entry): &(&Section, &str)| format!("- {}, {entry}\n", section.heading);
    let by_command = options.chunk_by(|(one, _), (other, _)| one.heading == other.heading);
    by_command.map(|options| Excerpt::quoting(options[0].0, &String::from_iter(options.iter().map(line)))).collect()
}

/// The start of an entry of the reference, up to the option's value or explanation.
fn option_name(entry: &str) -> &str {
    entry.split(['<', ':']).next().unwrap_or_default()
}

/// The sections that mention all `terms`. They are ranked by their heading, then by their page's title, and then by their text.
fn sections_with(terms: &[&str], sections: &[Section]) -> Vec<Section> {
    let fewest_mentions = |text: &str| terms.iter().map(|term| count_mentions(text, term)).min().unwrap_or(0);
    let mut found: Vec<_> = sections.iter().copied().filter(|section| fewest_mentions(section.own_text) > 0).collect();
    let terms_in = |line: &str| terms.iter().filter(|term| count_mentions(line, term) > 0).count();
    found.sort_by_cached_key(|section| {
        Reverse((terms_in(section.heading), terms_in(section.page.title()), fewest_mentions(section.own_text)))
    });
    found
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::{Arg, CommandFactory};

    use super::*;
    use crate::Arguments;
    use crate::help::all_commands;

    fn output(wanted: &str) -> String {
        search(wanted).into_iter().map(|excerpt| excerpt.markdown).collect()
    }

    #[test]
    fn a_section_is_found_by_its_words() {
        for word in ["inspect", "verify", "passphrase", "json", "systemd", "exit status", "--every", "--data-mib"] {
            assert!(output(word).starts_with("(from raftkv manual "), "{word}");
        }
    }

    #[test]
    fn the_usual_terms_lead_to_the_page_about_them_first() {
        for (term, pages) in [
            ("point-in-time recovery", &["backups"][..]),
            ("point in time recovery", &["backups"]),
            ("acl", &["security"]),
            ("rbac", &["security"]),
            ("retention", &["backups", "keys"]),
            ("rollback", &["upgrades"]),
            ("slow log", &["monitoring"]),
            ("ttl", &["keys"]),
            ("quorum", &["how-it-works", "on-call"]),
            ("node dead replace", &["members"]),
            ("node down", &["on-call"]),
            ("permission_denied", &["messages"]),
            ("quota", &["security"]),
            ("undelete", &["backups"]),
            ("full disk", &["on-call"]),
            ("datacenter", &["questions"]),
            ("multi region", &["questions"]),
            ("S3", &["questions"]),
            ("encryption at rest", &["questions"]),
            ("single node", &["questions"]),
            ("ports", &["questions"]),
        ] {
            let page = search(term)[0].page;
            assert!(pages.contains(&page), "{term}: {page}");
        }
    }

    #[test]
    fn a_search_for_a_common_word_lists_the_further_sections() {
        let found = output("restore");
        assert_eq!(found.matches("(from raftkv manual ").count(), WHOLE_SECTIONS_MAX);
        assert!(found.contains("\nFurther sections:\n\n    raftkv manual "), "{found}");
    }

    #[test]
    fn each_option_of_the_help_is_found_by_its_name() {
        let reference = Vec::from_iter(all_sections().filter(|section| section.page.name == REFERENCE));
        let mut program = Arguments::command().disable_help_subcommand(true);
        program.build();
        let options = all_commands(&program).into_iter().flat_map(|command| command.get_arguments());
        let mut names = BTreeSet::from_iter(options.filter(|option| !option.is_hide_set()).filter_map(Arg::get_long));
        names.retain(|name| !["help", "version"].contains(name));
        assert!(names.len() > 100, "{names:?}");
        for option in names.iter().map(|name| format!("--{name}")) {
            let found = options_named(&normalize(&option), &reference);
            let entry = found.first().and_then(|excerpt| excerpt.markdown.split('`').nth(1)).unwrap_or_default();
            assert!(entry.split(' ').any(|word| word == option), "{option}: {found:?}");
        }
    }

    #[test]
    fn a_search_finds_an_option_that_only_the_help_explains() {
        let expected = "(from raftkv manual reference#raftkv-list)\n\n- raftkv list, `--reverse`: Begin with";
        assert!(output("--reverse").contains(expected), "{}", output("--reverse"));
    }

    #[test]
    fn a_search_finds_a_feature_gate_of_etcd_without_the_other_flags() {
        let found = output("LeaseCheckpoint");
        assert!(found.contains("`LeaseCheckpoint`") && !found.contains("--data-dir"), "{found}");
    }

    #[test]
    fn a_search_takes_only_the_matching_options_from_the_reference() {
        let found = output("--heartbeat-ms");
        assert!(found.contains("\n- raftkv node, `--heartbeat-ms <MS>`: Time between"), "{found}");
        for word in ["--heartbeat-ms", "json", "timeout", "backup file"] {
            assert!(!output(word).contains("\n## raftkv "), "{word}");
        }
    }
}
