//! Lists any number of keys, as of one revision. The client requests the keys page by page.
//!
//! The later pages come from the history. A node may have dropped the revision of the first page by then, or keep no history at
//! all. The listing then asks for all keys in one answer, which needs no history. It goes on with that answer only if the
//! answer begins with the keys that the caller already has.

use std::collections::VecDeque;

use bytes::Bytes;
use raftkv_api::{ErrorCode, KeyRange, Order, Scan};
use raftkv_base::Revision;
use raftkv_base::limits::PAGE_KEYS_DEFAULT;
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
    /// The listing begins after this key.
    start_after: Option<Bytes>,
    /// The most keys of all pages together. It is `None` if there is no limit.
    limit: Option<usize>,
    listed: ListedKeys,
    source: PageSource,
}

/// The keys of the pages so far.
#[derive(Debug, Default)]
struct ListedKeys {
    count: usize,
    last: Option<Bytes>,
    /// The hash of each key is the seed for the next one.
    hash: u64,
}

impl ListedKeys {
    fn add(&mut self, keys: &[Bytes]) {
        self.count += keys.len();
        self.last = keys.last().cloned();
        self.hash = keys.iter().fold(self.hash, |seed, key| xxh3_64_with_seed(key, seed));
    }

    fn are_start_of(&self, keys: &[Bytes]) -> bool {
        let mut start = ListedKeys::default();
        start.add(&keys[..self.count.min(keys.len())]);
        start.hash == self.hash
    }
}

/// Where the next page comes from.
#[derive(Debug)]
enum PageSource {
    Present,
    History(Revision),
    /// The unlisted keys of an answer that had the whole listing.
    Answer {
        revision: Revision,
        keys: VecDeque<Bytes>,
        more: bool,
    },
    Finished,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a mut Client, prefix: Bytes, after: Option<Bytes>, limit: Option<usize>) -> Pages<'a> {
        Pages { client, prefix, start_after: after, limit, listed: ListedKeys::default(), source: PageSource::Present }
    }

    /// Reads up to `limit` keys, which must not be 0.
    fn read(&mut self, limit: usize) -> Result<Page, Error> {
        match &mut self.source {
            PageSource::Present => {
                let page = self.client.list(self.prefix.clone(), self.start_after.clone(), limit)?;
                self.source = PageSource::History(page.revision);
                Ok(page)
            }
            &mut PageSource::History(revision) => match self.read_history(revision, limit) {
                Err(error) if error.is(ErrorCode::RevisionCompacted) => {
                    self.source = self.read_whole_listing()?.ok_or(error)?;
                    self.read(limit)
                }
                page => page,
            },
            PageSource::Answer { revision, keys, more } => {
                let page = keys.drain(..limit.min(keys.len())).collect();
                Ok(Page { revision: *revision, keys: page, more: *more || !keys.is_empty() })
            }
            PageSource::Finished => unreachable!("no page follows the last one"),
        }
    }

    fn read_history(&mut self, revision: Revision, limit: usize) -> Result<Page, Error> {
        let after = self.listed.last.clone().expect("an empty page is the last one");
        match self.client.list_at(self.prefix.clone(), Some(after.clone()), limit, Some(revision)) {
            Err(error) if error.is(ErrorCode::ResultTooLarge) => {}
            page => return page,
        }
        // Thousands of the next keys were absent at the revision. Only a scan can pass them in several requests.
        let range = KeyRange::prefix(&self.prefix).after(&after, Order::Ascending);
        let mut page = Page { revision, keys: Vec::new(), more: false };
        for scanned in self.client.scan(Scan::keys(range).limit(limit as u64), Some(revision)) {
            let (_, scanned) = scanned?;
            page.more = scanned.next.is_some();
            page.keys.extend(scanned.pairs.into_iter().map(|(key, _)| key));
        }
        Ok(page)
    }

    /// `None`: the keys don't fit into one answer, or the listed keys have changed.
    fn read_whole_listing(&mut self) -> Result<Option<PageSource>, Error> {
        let Page { revision, mut keys, more } =
            match self.client.list(self.prefix.clone(), self.start_after.clone(), self.limit.unwrap_or(0)) {
                Err(error) if error.is(ErrorCode::ResultTooLarge) => return Ok(None),
                answer => answer?,
            };
        let is_whole = !more || Some(keys.len()) == self.limit;
        if !is_whole || !self.listed.are_start_of(&keys) {
            return Ok(None);
        }
        Ok(Some(PageSource::Answer { revision, keys: keys.split_off(self.listed.count).into(), more }))
    }
}

impl Iterator for Pages<'_> {
    type Item = Result<Page, Error>;

    fn next(&mut self) -> Option<Result<Page, Error>> {
        if matches!(self.source, PageSource::Finished) {
            return None;
        }
        let limit = self.limit.map_or(PAGE_KEYS_DEFAULT, |limit| PAGE_KEYS_DEFAULT.min(limit - self.listed.count));
        // For the node, a limit of 0 means all keys. One key still shows the revision, and whether keys follow.
        let mut page = match self.read(limit.max(1)) {
            Ok(page) => page,
            Err(error) => {
                self.source = PageSource::Finished;
                return Some(Err(error));
            }
        };
        page.more |= page.keys.len() > limit;
        page.keys.truncate(limit);
        self.listed.add(&page.keys);
        // An empty page ends the listing, even if the node says that more keys follow. An empty page has no last key, so
        // the iterator would otherwise repeat the same request for ever.
        if !page.more || page.keys.is_empty() || Some(self.listed.count) == self.limit {
            self.source = PageSource::Finished;
        }
        Some(Ok(page))
    }
}
