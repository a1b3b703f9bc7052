//! Lists any number of keys. The client requests the keys page by page.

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

/// An iterator that requests one page at each `next`. It ends after the last page, or after an error. It always yields
/// at least one item, even if no key matches.
#[derive(Debug)]
pub struct Pages<'a> {
    client: &'a mut Client,
    prefix: Bytes,
    /// The next page begins after this key.
    after: Option<Bytes>,
    /// How many keys the following pages may still have in total. It is `None` if there is no limit.
    keys_left: Option<usize>,
    is_finished: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a mut Client, prefix: Bytes, after: Option<Bytes>, limit: Option<usize>) -> Pages<'a> {
        Pages { client, prefix, after, keys_left: limit, is_finished: false }
    }
}

impl Iterator for Pages<'_> {
    type Item = Result<Page, Error>;

    fn next(&mut self) -> Option<Result<Page, Error>> {
        if self.is_finished {
            return None;
        }
        let limit = self.keys_left.map_or(PAGE_KEYS_DEFAULT, |keys_left| keys_left.min(PAGE_KEYS_DEFAULT));
        // For the node, a limit of 0 means all keys. One key still shows the revision, and whether keys follow.
        let mut page = match self.client.list(self.prefix.clone(), self.after.clone(), limit.max(1)) {
            Ok(page) => page,
            Err(error) => {
                self.is_finished = true;
                return Some(Err(error));
            }
        };
        page.more |= page.keys.len() > limit;
        page.keys.truncate(limit);
        self.keys_left = self.keys_left.map(|keys_left| keys_left.saturating_sub(page.keys.len()));
        // An empty page ends the listing, even if the node says that more keys follow. An empty page does not advance
        // `after`, so the iterator would otherwise repeat the same request for ever.
        self.is_finished = !page.more || page.keys.is_empty() || self.keys_left == Some(0);
        if let Some(last) = page.keys.last() {
            self.after = Some(last.clone());
        }
        Some(Ok(page))
    }
}
