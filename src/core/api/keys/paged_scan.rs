//! A scan of any length, as a series of requests. The protocols and the clients share it.

use raftkv_base::Revision;
use raftkv_base::limits::LISTING_RESTARTS_MAX;

use crate::{Error, Request, Scan, ScanPage};

/// The part of a scan that is still to be read. All pages after the first ask for the first page's revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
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

/// How often a listing has begun again because the history has dropped the revision of its first page.
///
/// Redis's `KEYS` and etcd's `kv/range` share this rule. Each asks for its pages itself, because only the second one needs
/// routines.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct ListingRestarts(u32);

impl ListingRestarts {
    /// Counts one more restart. After [`LISTING_RESTARTS_MAX`] restarts, returns the error for the client instead.
    pub fn try_another(&mut self) -> Result<(), Error> {
        if self.0 == LISTING_RESTARTS_MAX {
            return Err(Error::listing_overtaken());
        }
        self.0 += 1;
        Ok(())
    }
}
