//! The client's calls that put, get, delete and list keys.

use bytes::Bytes;
use raftkv_api::{Found, IntoBytes, Operation, Outcome, Request};
use raftkv_base::Revision;

use super::{Client, Error, Page, Pages};

impl Client {
    /// Stores a value under a key. Returns the revision of this write.
    pub fn put(&mut self, key: impl IntoBytes, value: impl IntoBytes) -> Result<Revision, Error> {
        let request = Request::Write(Operation::Put { key: key.into_bytes(), value: value.into_bytes() });
        match self.call(&request)? {
            Outcome::Put { revision } => Ok(revision),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Reads the value of a key. Returns `None` if the key is absent.
    pub fn get(&mut self, key: impl IntoBytes) -> Result<Option<Found>, Error> {
        let request = Request::Get { key: key.into_bytes(), revision: None };
        match self.call(&request)? {
            Outcome::Value { found, .. } => Ok(found),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Deletes a key. Returns whether the key existed.
    pub fn delete(&mut self, key: impl IntoBytes) -> Result<bool, Error> {
        let request = Request::Write(Operation::Delete { key: key.into_bytes() });
        match self.call(&request)? {
            Outcome::Deleted { existed, .. } => Ok(existed),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Lists the keys that start with `prefix` and come after the key `after`, in ascending order. Returns at most
    /// `limit` keys. A `limit` of 0 asks for all keys. The call then fails with `result_too_large` if the keys don't
    /// fit into one answer.
    pub fn list(&mut self, prefix: impl IntoBytes, after: Option<Bytes>, limit: usize) -> Result<Page, Error> {
        self.list_at(prefix.into_bytes(), after, limit, None)
    }

    pub(super) fn list_at(
        &mut self,
        prefix: Bytes,
        after: Option<Bytes>,
        limit: usize,
        revision: Option<Revision>,
    ) -> Result<Page, Error> {
        let request = Request::List { prefix, after, limit, revision };
        match self.call(&request)? {
            Outcome::Keys { revision, keys, more } => Ok(Page { revision, keys, more }),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Lists up to `limit` keys, page by page; `None` means all keys. The pages together show the keys of one
    /// revision, which the last page names. If a listing takes longer than the history reaches back, it may end with the
    /// error `revision_compacted`.
    pub fn list_all(&mut self, prefix: impl IntoBytes, after: Option<Bytes>, limit: Option<usize>) -> Pages<'_> {
        Pages::new(self, prefix.into_bytes(), after, limit)
    }
}
