//! The replies to `LIST`, `SCAN`, `COUNT` and `HISTORY` on a line. Each takes any number of pages, one after the other.

use bytes::{Bytes, BytesMut};
use raftkv_api::past::PagedVersions;
use raftkv_api::{Error, ErrorCode, IfNotLeading, Outcome, PagedScan, ReadBy, Reply, Request, ScanContent};
use raftkv_base::Revision;

use crate::Selection;

#[derive(Debug)]
pub struct PagedReply {
    pub rest: ListingCursor,
    pub read_by: ReadBy,
}

/// The keys that a listing has not reached yet.
#[derive(Debug)]
pub enum ListingCursor {
    /// A plain `LIST`. `left` is the number of keys that the client still wants. The later pages ask for the `revision`
    /// of the first page.
    Keys { prefix: Bytes, after: Option<Bytes>, left: Option<usize>, revision: Option<Revision> },
    /// `SCAN` or `COUNT`. All pages are read at one revision. `counted` is the number of keys in the earlier pages.
    Scan { scan: PagedScan, counted: u64 },
    /// `HISTORY`.
    Versions(PagedVersions),
}

impl PagedReply {
    pub fn held_bytes(&self) -> usize {
        let keys = match &self.rest {
            ListingCursor::Keys { prefix, after, .. } => prefix.len() + after.as_ref().map_or(0, Bytes::len),
            ListingCursor::Scan { scan, .. } => scan.scan.range.bytes(),
            ListingCursor::Versions(versions) => versions.key.len(),
        };
        size_of::<PagedReply>() + keys
    }

    pub fn next_page(&self, page_keys: usize) -> (Request, IfNotLeading) {
        let request = match &self.rest {
            ListingCursor::Keys { prefix, after, left, revision } => {
                let limit = left.map_or(page_keys, |left| left.min(page_keys));
                Request::List { prefix: prefix.clone(), after: after.clone(), limit, revision: *revision }
            }
            ListingCursor::Scan { scan, .. } => scan.request(),
            ListingCursor::Versions(versions) => versions.request(),
        };
        let if_not_leading = self.read_by.if_not_leading(&request);
        (request, if_not_leading)
    }

    /// Writes one page. Returns whether another page follows. An error ends the reply in place of `END`.
    pub fn write_page(&mut self, reply: &Reply, out: &mut BytesMut) -> bool {
        if let (ListingCursor::Versions(versions), Ok(outcome)) = (&mut self.rest, &reply.result) {
            return write_versions(versions, outcome, out);
        }
        if let Some(scan) = self.rest_as_scan(reply) {
            self.rest = ListingCursor::Scan { scan, counted: 0 };
            return true;
        }
        let has_more = self.advance(reply);
        match &self.rest {
            _ if reply.result.is_err() => crate::write_reply(reply, out),
            ListingCursor::Scan { scan, counted } if scan.scan.content == ScanContent::Count => {
                if !has_more {
                    out.extend_from_slice(format!("{counted}\n").as_bytes());
                }
            }
            _ => {
                crate::write_reply(reply, out);
                if !has_more {
                    out.extend_from_slice(b"END\n");
                }
            }
        }
        has_more
    }

    /// A node refuses a page of a `LIST` if thousands of the next keys were absent at its revision. Only a scan can pass
    /// these keys in several requests.
    fn rest_as_scan(&self, reply: &Reply) -> Option<PagedScan> {
        let ListingCursor::Keys { prefix, after, left, revision: revision @ Some(_) } = &self.rest else { return None };
        reply.result.as_ref().err().filter(|error| error.code == ErrorCode::ResultTooLarge)?;
        let rest = Selection { prefix: prefix.clone(), after: after.clone(), limit: *left, ..Selection::default() };
        Some(PagedScan { scan: rest.scan(ScanContent::Keys), revision: *revision })
    }

    /// Moves past the page in `reply`. Returns whether keys are left.
    fn advance(&mut self, reply: &Reply) -> bool {
        match (&mut self.rest, &reply.result) {
            (
                ListingCursor::Keys { after, left, revision, .. },
                Ok(Outcome::Keys { revision: read_at, keys, more }),
            ) => {
                *revision = Some(*read_at);
                *after = keys.last().cloned();
                *left = left.map(|left| left.saturating_sub(keys.len()));
                *more && after.is_some() && *left != Some(0)
            }
            (ListingCursor::Scan { scan, counted }, Ok(Outcome::Scanned { revision, page })) => {
                *counted = counted.saturating_add(page.count);
                let Some(rest) = scan.rest(*revision, page) else { return false };
                *scan = rest;
                true
            }
            _ => false,
        }
    }
}

/// Returns whether another page follows.
fn write_versions(versions: &mut PagedVersions, outcome: &Outcome, out: &mut BytesMut) -> bool {
    let Some(page) = versions.advance(outcome) else {
        out.extend_from_slice(&super::lines::error(Error::unexpected_reply()));
        return false;
    };
    page.iter().for_each(|version| crate::write_version(version, out));
    if versions.is_complete() {
        out.extend_from_slice(b"END\n");
    }
    !versions.is_complete()
}
