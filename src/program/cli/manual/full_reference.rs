//! The page `reference` leaves most options to the help. Searches and links use the full reference instead, which this
//! file makes from the help on first use.

use std::sync::LazyLock;

use raftkv_manual::{CURRENT_PAGES, Page};

use super::section::Section;
use crate::help::reference::full_reference;

pub const REFERENCE: &str = "reference";

static TEXT: LazyLock<String> = LazyLock::new(full_reference);
static FULL_REFERENCE: LazyLock<Page> = LazyLock::new(|| Page { name: REFERENCE, text: TEXT.as_str() });

/// The sections of all pages, with the full reference in the place of the short one.
pub fn all_sections() -> impl Iterator<Item = Section> {
    let pages = CURRENT_PAGES.iter().map(|page| if page.name == REFERENCE { &*FULL_REFERENCE } else { page });
    pages.flat_map(Section::all_of)
}
