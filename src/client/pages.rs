//! A listing of any length, page by page.

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::PAGE_KEYS_DEFAULT;

use super::{Client, Error};

/// One page of a listing: keys in ascending order, as they were at `revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub revision: Revision,
    pub keys: Vec<Bytes>,
    /// Whether more keys follow after this page.
    pub more: bool,
}

/// Requests one page at each `next`. Ends after the last page, or after an error. There is always at least one item,
/// even if no key matches.
#[derive(Debug)]
pub struct Pages<'a> {
    client: &'a mut Client,
    prefix: Bytes,
    after: Option<Bytes>,
    /// How many keys the following pages may still have in total; `None`: no limit.
    left: Option<usize>,
    ended: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a mut Client, prefix: Bytes, after: Option<Bytes>, limit: Option<usize>) -> Pages<'a> {
        Pages { client, prefix, after, left: limit, ended: false }
    }
}

impl Iterator for Pages<'_> {
    type Item = Result<Page, Error>;

    fn next(&mut self) -> Option<Result<Page, Error>> {
        if self.ended {
            return None;
        }
        let limit = self.left.map_or(PAGE_KEYS_DEFAULT, |left| left.min(PAGE_KEYS_DEFAULT));
        let page = match self.client.list(self.prefix.clone(), self.after.clone(), limit) {
            Ok(page) => page,
            Err(error) => {
                self.ended = true;
                return Some(Err(error));
            }
        };
        self.left = self.left.map(|left| left.saturating_sub(page.keys.len()));
        // Ends at an empty page even if the node says that more keys follow, because the same request would follow for
        // ever.
        self.ended = !page.more || page.keys.is_empty() || self.left == Some(0);
        self.after = page.keys.last().cloned().or(self.after.take());
        Some(Ok(page))
    }
}
