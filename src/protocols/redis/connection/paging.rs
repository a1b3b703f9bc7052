//! `KEYS` outside a transaction, in pages. In a cluster with older members, `FLUSHDB` works so too, after it has tried one step.
//!
//! | command | each page | atomic |
//! |---|---|---|
//! | `KEYS` | is read at the revision of the first | yes |
//! | `FLUSHDB` | is read now, and then deleted | no |

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::{Bytes, BytesMut};
use raftkv_api::access::Home;
use raftkv_api::{Error, ErrorCode, KeyRange, ListingRestarts, Operation, Order, Outcome, Request, Scan, ScanPage};
use raftkv_base::Revision;
use raftkv_base::limits::{FRAME_BYTES_MAX, WRITES_MAX};

use crate::commands::databases::{MARK, Scope};
use crate::glob::Glob;
use crate::resp::value::{RespValue, write_bulk};

#[derive(Debug, Default)]
pub struct PagedCommand {
    /// The keys to list. `None`: it deletes all keys.
    glob: Option<Glob>,
    prefix: Home,
    /// The listing ends before the other databases: always, or if it meets their mark.
    ends_before_mark: bool,
    is_database_0: bool,
    /// The open request is the atomic delete.
    tries_one_step: bool,
    /// The first key of the next page. `None`: the last page is read.
    next: Option<Bytes>,
    /// The keys that are listed or deleted so far.
    count: usize,
    listed: BytesMut,
    restarts: ListingRestarts,
}

type PagingStep = ControlFlow<RespValue, Request>;

fn fail(code: ErrorCode, message: String) -> PagingStep {
    Break((&Error::new(code, message)).into())
}

impl PagedCommand {
    /// Returns the first request too.
    pub fn listing(glob: Glob, scope: &Scope) -> (Request, Box<PagedCommand>) {
        let paged = Box::new(PagedCommand {
            ends_before_mark: scope.database == 0 && scope.is_confined(),
            glob: Some(glob),
            prefix: scope.prefix(),
            is_database_0: scope.database == 0,
            ..PagedCommand::default()
        });
        (paged.page_from(&[], None), paged)
    }

    pub fn flushing() -> Box<PagedCommand> {
        Box::new(PagedCommand { tries_one_step: true, ..PagedCommand::default() })
    }

    pub fn held_bytes(&self) -> usize {
        self.glob.as_ref().map_or(0, Glob::held_bytes) + self.listed.capacity()
    }

    /// Returns the next request, or the answer.
    pub fn advance(&mut self, result: &Result<Outcome, Error>) -> PagingStep {
        use ErrorCode::{OutcomeUnknown, RevisionCompacted, TooManyKeys, TransactionTooLarge};
        match (std::mem::take(&mut self.tries_one_step), result) {
            (true, Ok(_)) => Break(RespValue::OK),
            (true, Err(Error { code: TooManyKeys | TransactionTooLarge, .. })) => Continue(self.page_from(&[], None)),
            (_, Ok(Outcome::Scanned { revision, page })) => self.on_page(*revision, &self.visible(page)),
            (_, Ok(Outcome::Writes { written, .. })) => {
                self.count += written.len();
                self.next_page(None)
            }
            (_, Ok(_)) => Break(RespValue::unexpected()),
            (_, Err(Error { message, .. })) if self.count > 0 && self.glob.is_none() => {
                fail(OutcomeUnknown, format!("{} keys are deleted; the next step has failed: {message}", self.count))
            }
            (_, Err(Error { code: RevisionCompacted, .. })) => self.restart(),
            (_, Err(error)) => Break(error.into()),
        }
    }

    fn restart(&mut self) -> PagingStep {
        if let Err(error) = self.restarts.try_another() {
            return Break((&error).into());
        }
        self.count = 0;
        self.listed = BytesMut::new();
        Continue(self.page_from(&[], None))
    }

    fn visible(&self, page: &ScanPage) -> ScanPage {
        let mut page = page.clone();
        self.prefix.leave_page(&mut page);
        if let Some(end) = page.pairs.iter().position(|(key, _)| *key == MARK).filter(|_| self.is_database_0) {
            page.pairs.truncate(end);
            page.next = None;
        }
        page
    }

    fn on_page(&mut self, revision: Revision, page: &ScanPage) -> PagingStep {
        self.next = page.next.clone();
        let Some(glob) = &self.glob else {
            let deletes: Vec<_> = page.pairs.iter().map(|(key, _)| Operation::Delete { key: key.clone() }).collect();
            return if deletes.is_empty() { self.next_page(None) } else { Continue(Request::Writes(deletes)) };
        };
        for key in glob.keys_in(page) {
            write_bulk(key, &mut self.listed);
            self.count += 1;
        }
        if self.listed.len() > FRAME_BYTES_MAX {
            return fail(
                ErrorCode::ResultTooLarge,
                format!("the keys take more than {FRAME_BYTES_MAX} bytes; use SCAN"),
            );
        }
        self.next_page(Some(revision))
    }

    fn next_page(&mut self, revision: Option<Revision>) -> PagingStep {
        match (&self.next, &self.glob) {
            (Some(next), _) => Continue(self.page_from(next, revision)),
            (None, Some(_)) => Break(RespValue::Written { count: self.count, elements: self.listed.split().freeze() }),
            (None, None) => Break(RespValue::OK),
        }
    }

    fn page_from(&self, key: &[u8], revision: Option<Revision>) -> Request {
        let mut range = self.glob.as_ref().map_or(KeyRange::default(), Glob::range).starting_at(key, Order::Ascending);
        if self.ends_before_mark {
            range = range.before(&MARK, Order::Ascending);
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
