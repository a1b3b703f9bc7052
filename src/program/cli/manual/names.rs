//! Resolves the names of pages, their abbreviations, and links such as `keys.md#expiry`.

use raftkv_manual::{CURRENT_PAGES, PAGES, Page, moved_to};

use super::full_reference::all_sections;
use super::section::Section;
use crate::output::print_error;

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

/// The name of the page that begins with `start`. Unless `start` is a whole name, present pages go before former ones.
fn complete(start: &str) -> Result<Option<&str>, String> {
    if !sections_named(start).is_empty() {
        return Ok(Some(start));
    }
    let matching =
        |pages: &[Page]| Vec::from_iter(pages.iter().map(|page| page.name).filter(|name| name.starts_with(start)));
    let mut names = matching(CURRENT_PAGES);
    if names.is_empty() {
        names = matching(PAGES);
    }
    if names.len() > 1 {
        names.sort_unstable();
        return Err(format!("several pages begin with {start:?}: {}", names.join(", ")));
    }
    Ok(names.pop())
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
    fn the_name_of_each_present_or_former_page_opens_its_content() {
        for Page { name, .. } in PAGES {
            let moved = moved_to(name);
            assert_eq!(links(name), if moved.is_empty() { vec![name.to_string()] } else { moved });
        }
    }

    #[test]
    fn an_abbreviation_opens_a_present_page_before_a_former_one() {
        assert_eq!(links("se"), ["security"]);
        assert_eq!(links("ser"), ["production#packages-and-systemd"]);
        assert!(resolve("co").unwrap_err().ends_with(": commands, containers, coordination"));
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
