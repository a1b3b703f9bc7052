//! The manual, one topic a page. `raftkv manual` prints the same pages.
//!
//! Each page is a file of this folder. Tests compare its tables with the code.

mod moved;

pub use moved::*;

/// A page of the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Page {
    /// The name that `raftkv manual NAME` takes.
    pub name: &'static str,
    /// The page as Markdown.
    pub text: &'static str,
}

impl Page {
    /// The heading of the page.
    pub fn title(&self) -> &'static str {
        self.text.lines().next().unwrap_or_default().trim_start_matches("# ")
    }
}

/// The pages for one kind of task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Group {
    /// The heading in the list of pages.
    pub name: &'static str,
    /// The pages, in reading order.
    pub pages: &'static [Page],
}

/// A page has the name of its module, unless a name with a hyphen follows.
macro_rules! page_name {
    ($module:ident) => {
        stringify!($module)
    };
    ($module:ident $name:literal) => {
        $name
    };
}

use page_name;

macro_rules! groups {
    ($($group:literal: $($module:ident $(= $name:literal)?)*;)*) => {
        /// Each page once, in the order of the groups.
        pub const CURRENT_PAGES: &[Page] = &[$($($module::PAGE,)*)*];

        /// All groups, in the order in which a new user needs them.
        pub const GROUPS: &[Group] = &[$(Group { name: $group, pages: &[$($module::PAGE),*] }),*];

        $($(
            // The build script's copy, whose links lead to these modules.
            #[doc = include_str!(concat!(env!("OUT_DIR"), "/", page_name!($module $($name)?), ".md"))]
            pub mod $module {
                pub(crate) const PAGE: crate::Page = crate::Page {
                    name: page_name!($module $($name)?),
                    text: include_str!(concat!(page_name!($module $($name)?), ".md")),
                };
            }
        )*)*
    };
}

groups! {
    "Start": start quick_reference = "quick-reference" questions how_it_works = "how-it-works" sizing production;
    "Program": keys coordination clients redis http;
    "Operate": security backups members upgrades monitoring on_call = "on-call" containers helm;
    "Instead of etcd": swap kubernetes etcd etcd_operations = "etcd-operations";
    "Look up": commands reference limits metrics messages etcd_flags = "etcd-flags" formats protocols changes
        older_versions = "older-versions" glossary;
}

/// All pages, for a look-up by name. The current pages come first. The names of former pages follow, each with the text of the page that
/// has its main content now.
pub const PAGES: &[Page] = &{
    let mut pages = [start::PAGE; CURRENT_PAGES.len() + FORMER_PAGES.len()];
    let (current, former) = pages.split_at_mut(CURRENT_PAGES.len());
    current.copy_from_slice(CURRENT_PAGES);
    former.copy_from_slice(FORMER_PAGES);
    pages
};

/// The name and the source of each example program, script and template. The pages link to them as `examples/NAME`.
pub const EXAMPLES: &[(&str, &str)] = &[
    ("drill.sh", include_str!("examples/drill.sh")),
    ("tickets.py", include_str!("examples/tickets.py")),
    ("tickets.go", include_str!("examples/tickets.go")),
    ("service.py", include_str!("examples/service.py")),
    ("service.mjs", include_str!("examples/service.mjs")),
    ("nginx.conf", include_str!("examples/nginx.conf")),
    ("haproxy.cfg", include_str!("examples/haproxy.cfg")),
    ("copy-redis.sh", include_str!("examples/copy-redis.sh")),
    ("migrate-etcd.yaml", include_str!("examples/migrate-etcd.yaml")),
    ("undo-takeover.sh", include_str!("examples/undo-takeover.sh")),
    ("copy-etcd-settings.sh", include_str!("examples/copy-etcd-settings.sh")),
    ("move-member.sh", include_str!("examples/move-member.sh")),
    ("undo-move.sh", include_str!("examples/undo-move.sh")),
    ("restore-pod.yaml", include_str!("examples/restore-pod.yaml")),
];
