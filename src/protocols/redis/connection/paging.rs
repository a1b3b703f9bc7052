//! Runs `KEYS` in pages, outside a transaction. In a cluster with older members, `FLUSHDB` uses pages too, if the keys
//! are too many for one atomic delete.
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

use super::{PendingCommand, Resp};
use crate::commands::databases::{MARKER_KEY, Scope};
use crate::glob::Glob;
use crate::resp::value::{RespValue, write_bulk};

const LACKS_MEMORY: &str = "the results of other KEYS commands take the node's memory; use SCAN, or try again later";

#[derive(Debug, Default)]
enum Task {
    /// `KEYS` with this pattern.
    List(Glob),
    /// The open request tries to delete all keys at once.
    #[default]
    FlushAtOnce,
    FlushInPages,
}

/// Where the pages end. The keys of the databases 1 to 15 follow those of database 0, after the marker key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LastKey {
    /// The pages cover all keys with the prefix.
    #[default]
    OfPrefix,
    /// A listing of database 0 for a client with a key prefix. Such a client always has the other databases.
    BeforeMarkerKey,
    /// A listing of database 0 for another client. The other databases exist only if a page contains the marker key.
    BeforeMarkerKeyIfFound,
}

#[derive(Debug, Default)]
pub struct PagedCommand {
    task: Task,
    prefix: Home,
    last_key: LastKey,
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
    /// Begins a `KEYS`. Returns its first request too.
    pub fn listing(glob: Glob, scope: &Scope) -> (Request, Box<PagedCommand>) {
        let last_key = match scope.database {
            0 if scope.is_confined() => LastKey::BeforeMarkerKey,
            0 => LastKey::BeforeMarkerKeyIfFound,
            _ => LastKey::OfPrefix,
        };
        let paged = Box::new(PagedCommand {
            task: Task::List(glob),
            prefix: scope.database_prefix(),
            last_key,
            ..PagedCommand::default()
        });
        (paged.page_from(&[], None), paged)
    }

    pub fn flushing() -> Box<PagedCommand> {
        Box::new(PagedCommand { task: Task::FlushAtOnce, ..PagedCommand::default() })
    }

    /// The pattern of a listing. `None`: the command is a flush.
    fn glob(&self) -> Option<&Glob> {
        if let Task::List(glob) = &self.task { Some(glob) } else { None }
    }

    /// The listed keys have a share of their own. In the port's budget, they would hold up the uploads of all clients.
    pub fn held_bytes(&self) -> usize {
        self.glob().map_or(0, Glob::held_bytes)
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
        use ErrorCode::{OutcomeUnknown, RevisionCompacted, TooManyKeys, TransactionTooLarge};
        if matches!(self.task, Task::FlushAtOnce) {
            self.task = Task::FlushInPages;
            match result {
                Ok(_) => return Break(RespValue::OK),
                Err(Error { code: TooManyKeys | TransactionTooLarge, .. }) => {
                    return Continue(self.page_from(&[], None));
                }
                Err(_) => {}
            }
        }
        match result {
            Ok(Outcome::Scanned { revision, page }) => self.on_page(*revision, &self.visible(page)),
            Ok(Outcome::Writes { written, .. }) => {
                self.count += written.len();
                self.next_page(None)
            }
            Ok(_) => Break(RespValue::unexpected()),
            Err(Error { message, .. }) if self.count > 0 && self.glob().is_none() => {
                fail(OutcomeUnknown, format!("{} keys are deleted; the next step has failed: {message}", self.count))
            }
            Err(Error { code: RevisionCompacted, .. }) => self.restart(),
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
        self.next = page.next.clone();
        let Task::List(glob) = &self.task else {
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
        match (&self.next, self.glob()) {
            (Some(next), _) => Continue(self.page_from(next, revision)),
            (None, Some(_)) => Break(RespValue::Written { count: self.count, elements: self.listed.split().freeze() }),
            (None, None) => Break(RespValue::OK),
        }
    }

    fn page_from(&self, key: &[u8], revision: Option<Revision>) -> Request {
        let mut range = self.glob().map_or(KeyRange::default(), Glob::range).starting_at(key, Order::Ascending);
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
