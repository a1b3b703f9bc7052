//! A scan of any length, as a series of requests. The line protocol and the clients share it.

use super::{Request, Scan, ScanPage};
use crate::Revision;

/// The part of a scan that is still to be read. All pages after the first ask for the first page's revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PagedScan {
    pub scan: Scan,
    pub revision: Option<Revision>,
}

impl PagedScan {
    pub fn request(&self) -> Request {
        Request::Scan { scan: Box::new(self.scan.clone()), revision: self.revision }
    }

    /// The part that is left after `page`, which was read at `revision`.
    pub fn rest(&self, revision: Revision, page: &ScanPage) -> Option<PagedScan> {
        Some(PagedScan { scan: self.scan.rest(page)?, revision: Some(revision) })
    }
}
