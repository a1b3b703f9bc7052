//! Resolves the names of pages, their abbreviations, and links such as `keys.md#expiry`.

use raftkv_manual::{CURRENT_PAGES, moved_to};

use super::full_reference::all_sections;
use super::section::Section;
use crate::output::print_error;

/// The pages that each release has added, from 0.2.0 on. An abbreviation keeps the meaning that it had first.
const RELEASED_NAMES: [&str; 6] = [
    "backups cluster commands configuration data durability embedding etcd expiry export history http installing leader \
     limits lines locks members monitoring programs recovery redis retries service tls transactions troubleshooting \
     tuning watches",
    "audit channels containers glossary kubernetes scripts sizing slow undo users",
    "etcd-flags live-page overload production swap takeover upgrades",
    "go helm how-it-works on-call python reference runbooks",
    "changes clients coordination formats keys messages metrics security start",
    "etcd-operations older-versions protocols questions quick-reference",
];

/// The sections that a name or a link stands for. The result is empty if `wanted` names no page.
pub fn resolve(wanted: &str) -> Result<Vec<Section>, String> {
    let (file, anchor) = wanted.split_once('#').unwrap_or((wanted, ""));
    if file.is_empty() {
        return Ok(with_anchor(anchor));
    }
    // The module of a page has underscores.
    let start = file.trim_end_matches(".md").replace('_', "-");
    let Some(name) = complete(&start)? else { return Ok(Vec::new()) };
    let named = sections_named(name);
    if anchor.is_empty() {
        return Ok(named);
    }
    let (found, elsewhere): (Vec<Section>, Vec<Section>) =
        with_anchor(anchor).into_iter().partition(|section| named.iter().any(|outer| outer.contains(section)));
    // The link may come from another version, for example in an alert.
    if found.is_empty() && elsewhere.len() == 1 {
        return Ok(elsewhere);
    }
    if found.is_empty() {
        print_error(&format!("warning: the page {name} has no section {anchor:?}, so all its sections follow"));
        return Ok(named);
    }
    Ok(found)
}

/// The name of the present or former page that begins with `start`.
fn complete(start: &str) -> Result<Option<&str>, String> {
    if !sections_named(start).is_empty() {
        return Ok(Some(start));
    }
    let released = RELEASED_NAMES.iter().map(|names| Vec::from_iter(names.split(' ')));
    let present = CURRENT_PAGES.iter().map(|page| page.name).collect();
    let mut matches: Vec<&str> = Vec::new();
    for names in released.chain([present]) {
        matches.extend(names.into_iter().filter(|name| name.starts_with(start)));
        if let [name] = matches[..] {
            return Ok(Some(name));
        }
    }
    if matches.is_empty() {
        return Ok(None);
    }
    matches.sort_unstable();
    matches.dedup();
    Err(format!("several pages begin with {start:?}: {}", matches.join(", ")))
}

/// A whole page, or the sections that have the content of a former page.
fn sections_named(name: &str) -> Vec<Section> {
    let mut links = moved_to(name);
    links.push(name.to_string());
    links.iter().filter_map(|link| section_at(link)).collect()
}

/// The section with exactly this [`Section::link`].
fn section_at(link: &str) -> Option<Section> {
    let page = CURRENT_PAGES.iter().find(|page| link.split('#').next() == Some(page.name))?;
    Section::all_of(page).into_iter().find(|section| section.link() == link)
}

fn with_anchor(anchor: &str) -> Vec<Section> {
    all_sections().filter(|section| section.anchor() == anchor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(wanted: &str) -> Vec<String> {
        resolve(wanted).unwrap().iter().map(Section::link).collect()
    }

    #[test]
    fn each_name_and_abbreviation_of_each_release_opens_the_content_of_its_page() {
        let mut release: Vec<&str> = Vec::new();
        for (added, page_count) in RELEASED_NAMES.iter().zip([29, 39, 46, 53, 62, 67]) {
            release.extend(added.split(' '));
            assert_eq!(release.len(), page_count);
            for name in &release {
                let moved = moved_to(name);
                assert_eq!(links(name), if moved.is_empty() { vec![name.to_string()] } else { moved });
                let is_unique = |start: &&str| release.iter().filter(|other| other.starts_with(start)).count() == 1;
                for start in (1..name.len()).map(|length| &name[..length]).filter(is_unique) {
                    assert_eq!(complete(start), Ok(Some(*name)), "{start}");
                }
            }
        }
    }

    #[test]
    fn a_new_page_takes_only_the_free_abbreviations() {
        assert_eq!(links("se"), ["production#packages-and-systemd"]);
        assert_eq!(links("sec"), ["security"]);
        assert!(resolve("co").unwrap_err().ends_with("commands, configuration, containers, coordination"));
    }

    #[test]
    fn a_link_opens_its_section_also_by_a_former_page() {
        for link in ["coordination#leases", "coordination.md#leases", "expiry.md#leases"] {
            assert_eq!(links(link), ["coordination#leases"]);
        }
        assert_eq!(links("#fencing-tokens"), ["coordination#fencing-tokens"]);
        assert_eq!(links("on_call"), ["on-call"]);
    }

    #[test]
    fn a_link_to_a_missing_section_opens_its_page() {
        assert_eq!(links("keys#no-such-section"), ["keys"]);
        assert_eq!(links("watches#no-such-section"), ["coordination#watches"]);
    }

    #[test]
    fn a_released_link_finds_a_section_that_has_moved_to_another_page() {
        assert_eq!(links("etcd#etcds-runbooks"), ["etcd-operations#etcds-runbooks"]);
        assert_eq!(links("formats#frames"), ["protocols#frames"]);
    }
}
