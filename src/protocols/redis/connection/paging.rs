//! Runs `KEYS` in pages, outside a transaction. The listing is atomic, because each page is read at the revision of the first.

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::BytesMut;
use raftkv_api::access::Home;
use raftkv_api::{Error, ErrorCode, ListingRestarts, Order, Outcome, Request, Scan, ScanPage};
use raftkv_base::Revision;
use raftkv_base::limits::{FRAME_BYTES_MAX, WRITES_MAX};

use super::{PendingCommand, Resp};
use crate::commands::databases::{MARKER_KEY, Scope};
use crate::glob::Glob;
use crate::resp::value::{RespValue, write_bulk};

const LACKS_MEMORY: &str = "the results of other KEYS commands take the node's memory; use SCAN, or try again later";

/// Where the pages end. The keys of the databases 1 to 15 follow those of database 0, after the marker key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastKey {
    /// The pages cover all keys with the prefix.
    OfPrefix,
    /// A listing of database 0 for a client with a key prefix. Such a client always has the other databases.
    BeforeMarkerKey,
    /// A listing of database 0 for another client. The other databases exist only if a page contains the marker key.
    BeforeMarkerKeyIfFound,
}

#[derive(Debug)]
pub struct PagedCommand {
    glob: Glob,
    prefix: Home,
    last_key: LastKey,
    /// The number of keys in `listed`.
    count: usize,
    listed: BytesMut,
    restarts: ListingRestarts,
}

type PagingStep = ControlFlow<RespValue, Request>;

impl PagedCommand {
    /// Begins a `KEYS`. Returns its first request too.
    pub fn listing(glob: Glob, scope: &Scope) -> (Request, Box<PagedCommand>) {
        let last_key = match scope.database {
            0 if scope.is_confined() => LastKey::BeforeMarkerKey,
            0 => LastKey::BeforeMarkerKeyIfFound,
            _ => LastKey::OfPrefix,
        };
        let paged = Box::new(PagedCommand {
            glob,
            prefix: scope.database_prefix(),
            last_key,
            count: 0,
            listed: BytesMut::new(),
            restarts: ListingRestarts::default(),
        });
        (paged.page_from(&[], None), paged)
    }

    /// The listed keys have a share of their own. In the port's budget, they would hold up the uploads of all clients.
    pub fn held_bytes(&self) -> usize {
        self.glob.held_bytes()
    }

    /// Takes the result of a request. Returns the command's answer, or `None` if another request follows.
    pub fn on_result(mut self: Box<Self>, resp: &mut Resp, result: &Result<Outcome, Error>) -> Option<RespValue> {
        let answer = match self.advance(result) {
            Continue(request) if resp.host.node.count_listing(&mut resp.listing_bytes, self.listed.len()) => {
                resp.follow_up = Some((request, PendingCommand::Paged(self)));
                return None;
            }
            Continue(_) => (&Error::new(ErrorCode::Busy, LACKS_MEMORY)).into(),
            Break(answer) => answer,
        };
        resp.host.node.count_listing(&mut resp.listing_bytes, 0);
        Some(answer)
    }

    /// Returns the next request, or the answer.
    fn advance(&mut self, result: &Result<Outcome, Error>) -> PagingStep {
        match result {
            Ok(Outcome::Scanned { revision, page }) => self.on_page(*revision, &self.visible(page)),
            Ok(_) => Break(RespValue::unexpected()),
            Err(Error { code: ErrorCode::RevisionCompacted, .. }) => self.restart(),
            Err(error) => Break(error.into()),
        }
    }

    /// The history no longer has the revision of the first page, so the listing begins again.
    fn restart(&mut self) -> PagingStep {
        if let Err(error) = self.restarts.try_another() {
            return Break((&error).into());
        }
        self.count = 0;
        self.listed = BytesMut::new();
        Continue(self.page_from(&[], None))
    }

    /// The part of `page` that belongs to the client's database, without the prefix.
    fn visible(&self, page: &ScanPage) -> ScanPage {
        let mut page = page.clone();
        self.prefix.leave_page(&mut page);
        if self.last_key != LastKey::OfPrefix
            && let Some(marker_at) = page.pairs.iter().position(|(key, _)| *key == MARKER_KEY)
        {
            page.pairs.truncate(marker_at);
            page.next = None;
        }
        page
    }

    fn on_page(&mut self, revision: Revision, page: &ScanPage) -> PagingStep {
        for key in self.glob.keys_in(page) {
            write_bulk(key, &mut self.listed);
            self.count += 1;
        }
        if self.listed.len() > FRAME_BYTES_MAX {
            let message = format!("the keys take more than {FRAME_BYTES_MAX} bytes; use SCAN");
            return Break((&Error::new(ErrorCode::ResultTooLarge, message)).into());
        }
        match &page.next {
            Some(next) => Continue(self.page_from(next, Some(revision))),
            None => Break(RespValue::Written { count: self.count, elements: self.listed.split().freeze() }),
        }
    }

    fn page_from(&self, key: &[u8], revision: Option<Revision>) -> Request {
        let mut range = self.glob.range().starting_at(key, Order::Ascending);
        if self.last_key == LastKey::BeforeMarkerKey {
            range = range.before(&MARKER_KEY, Order::Ascending);
        }
        self.prefix.enter_range(&mut range);
        Request::Scan { scan: Box::new(Scan::keys(range).limit(WRITES_MAX as u64)), revision }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::LISTING_RESTARTS_MAX;

    use super::*;

    #[test]
    fn a_listing_whose_revision_is_gone_begins_again_a_few_times() {
        let (first, mut paged) = PagedCommand::listing(Glob::new(b"*").unwrap(), &Scope::default());
        let gone = Err(Error::new(ErrorCode::RevisionCompacted, ""));
        for _ in 0..LISTING_RESTARTS_MAX {
            paged.count = 1;
            assert!(matches!(paged.advance(&gone), Continue(again) if again == first) && paged.count == 0);
        }
        assert!(matches!(paged.advance(&gone), Break(RespValue::Error(text)) if text.contains("busy")));
    }
}
