//! The manual, one topic a page. `raftkv manual` prints the same pages.
//!
//! Each page is a file of this folder. Tests compare its tables with the code.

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

/// A page has the name of its module, unless a name with a hyphen follows.
macro_rules! page_name {
    ($module:ident) => {
        stringify!($module)
    };
    ($module:ident $name:literal) => {
        $name
    };
}

macro_rules! pages {
    ($($module:ident $(= $name:literal)?)*) => {
        /// All pages, in the order in which a new user needs them.
        pub const PAGES: &[Page] =
            &[$(Page { name: page_name!($module $($name)?), text: include_str!(concat!(page_name!($module $($name)?), ".md")) }),*];

        $(
            // The build script's copy, whose links lead to these modules.
            #[doc = include_str!(concat!(env!("OUT_DIR"), "/", page_name!($module $($name)?), ".md"))]
            pub mod $module {}
        )*
    };
}

pages! { commands lines transactions history expiry watches locks retries programs redis scripts channels http etcd swap etcd_flags = "etcd-flags" takeover kubernetes embedding durability cluster configuration tls users audit monitoring slow overload service containers members leader troubleshooting limits sizing tuning data backups undo recovery export installing glossary }
