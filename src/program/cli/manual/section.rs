//! Splits the manual's pages at their headings.

use pulldown_cmark::{Event, HeadingLevel, Parser, Tag};
use raftkv_manual::Page;

/// A heading of any level, and the text below it.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    pub page: &'static Page,
    pub heading: &'static str,
    /// The Markdown from the heading up to the first subsection.
    pub own_text: &'static str,
    /// The Markdown from the heading on, with all subsections.
    pub whole_text: &'static str,
}

impl Section {
    /// The first section has the page's title, and contains the other sections.
    pub fn all_of(page: &'static Page) -> Vec<Section> {
        let mut headings: Vec<(HeadingLevel, usize)> = Vec::new();
        for (event, range) in Parser::new(page.text).into_offset_iter() {
            if let Event::Start(Tag::Heading { level, .. }) = event {
                headings.push((level, range.start));
            }
        }
        let mut sections = Vec::new();
        for (index, &(level, start)) in headings.iter().enumerate() {
            let later = &headings[index + 1..];
            let up_to = |next: Option<&(_, usize)>| &page.text[start..next.map_or(page.text.len(), |(_, end)| *end)];
            let own_text = up_to(later.first());
            let whole_text = up_to(later.iter().find(|(later_level, _)| *later_level <= level));
            let heading = own_text.lines().next().unwrap_or_default().trim_start_matches(['#', ' ']);
            sections.push(Section { page, heading, own_text, whole_text });
        }
        sections
    }

    /// The anchor that code hosts and rustdoc give the heading.
    pub fn anchor(&self) -> String {
        let is_dropped = |letter: char| !letter.is_alphanumeric() && !matches!(letter, ' ' | '-' | '_');
        self.heading.to_lowercase().replace(is_dropped, "").replace(' ', "-")
    }

    /// The argument with which `raftkv manual` prints this section.
    pub fn link(&self) -> String {
        if self.is_whole_page() { self.page.name.to_string() } else { format!("{}#{}", self.page.name, self.anchor()) }
    }

    /// A section also contains itself. The short page `reference` contains the sections of the full reference.
    pub fn contains(&self, other: &Section) -> bool {
        self.page.name == other.page.name && (self.is_whole_page() || self.whole_text.contains(other.whole_text))
    }

    pub fn is_whole_page(&self) -> bool {
        self.whole_text.len() == self.page.text.len()
    }
}

/// One part of the command's output, as Markdown.
#[derive(Debug, PartialEq, Eq)]
pub struct Excerpt {
    /// The page to which links like `#anchor` lead.
    pub page: &'static str,
    pub markdown: String,
}

impl Excerpt {
    /// The section with its subsections.
    pub fn whole(section: &Section) -> Excerpt {
        if section.is_whole_page() {
            return Excerpt { page: section.page.name, markdown: section.page.text.to_string() };
        }
        Excerpt::quoting(section, section.whole_text)
    }

    /// Names the `section` as the source of the `text`.
    pub fn quoting(section: &Section, text: &str) -> Excerpt {
        let markdown = format!("(from raftkv manual {})\n\n{}\n", section.link(), text.trim());
        Excerpt { page: section.page.name, markdown }
    }
}
