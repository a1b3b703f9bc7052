//! The client's calls for transactions, counters, ranges and past revisions.

use raftkv_api::{
    Action, ActionResult, Found, IntoBytes, KeyRange, Outcome, PagedScan, Request, Scan, ScanPage, Transaction,
    TransactionResult,
};
use raftkv_base::Revision;

use super::{Client, Error};

impl Client {
    /// Runs a transaction. An unmet condition is not an error: the result reports it.
    ///
    /// ```no_run
    /// # mod raftkv { pub use {raftkv_api as api, raftkv_client as client}; }
    /// use raftkv::api::{Action, Condition, Transaction};
    /// use raftkv::client::{Client, Error};
    ///
    /// /// Appends to a value, and loses no change of another client.
    /// fn append(client: &mut Client, key: &str, more: &[u8]) -> Result<(), Error> {
    ///     loop {
    ///         let (unchanged, value) = match client.get(key)? {
    ///             Some(found) => (Condition::revision(key, found.mod_revision), [&found.value, more].concat()),
    ///             None => (Condition::absent(key), more.to_vec()),
    ///         };
    ///         let change = Transaction::new().when(unchanged).then(Action::put(key, value)).then(Action::add("changes", 1));
    ///         if client.transact(change)?.is_committed() {
    ///             return Ok(());
    ///         }
    ///     }
    /// }
    /// ```
    pub fn transact(&mut self, transaction: Transaction) -> Result<TransactionResult, Error> {
        let request = transaction.into();
        match self.call(&request)? {
            Outcome::Transaction(result) => Ok(*result),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Adds `amount` to the decimal number that `key` holds, and returns the sum. An absent key counts as 0.
    pub fn add(&mut self, key: impl IntoBytes, amount: i64) -> Result<i64, Error> {
        let request = Action::add(key, amount).into_request(Vec::new());
        let outcome = self.call(&request)?;
        match outcome.only_result() {
            Some(ActionResult::Number(sum)) => Ok(*sum),
            _ => Err(self.on_mismatched_answer(&request, &outcome)),
        }
    }

    /// Deletes all keys of a range at one revision, and returns their number. The range may have any size.
    ///
    /// Each range delete takes a log entry of its own, whereas small writes can share an entry. So many tiny range
    /// deletes are slower than plain deletes.
    pub fn delete_range(&mut self, range: KeyRange) -> Result<u64, Error> {
        let request = Action::DeleteRange(range).into_request(Vec::new());
        let outcome = self.call(&request)?;
        match outcome.only_result() {
            Some(ActionResult::DeletedRange { count }) => Ok(*count),
            _ => Err(self.on_mismatched_answer(&request, &outcome)),
        }
    }

    /// Reads the value that a key had at `revision`. Returns `None` if the key was absent then.
    pub fn get_at(&mut self, key: impl IntoBytes, revision: Revision) -> Result<Option<Found>, Error> {
        let request = Request::GetAt { key: key.into_bytes(), revision };
        match self.call(&request)? {
            Outcome::Value { found, .. } => Ok(found),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Reads a range page by page. All pages show the keys at `revision`. If `revision` is `None`, all pages use the
    /// revision of the first page.
    pub fn scan(&mut self, scan: Scan, revision: Option<Revision>) -> ScanPages<'_> {
        ScanPages { client: self, rest: Some(PagedScan { scan, revision }) }
    }

    /// Counts the keys of a range at `revision`. With `None`, it counts the current keys.
    pub fn count(&mut self, range: KeyRange, revision: Option<Revision>) -> Result<u64, Error> {
        let mut count = 0;
        for page in self.scan(Scan::count(range), revision) {
            let (_, page) = page?;
            count += page.count;
        }
        Ok(count)
    }
}

/// An iterator that requests one page at each `next`, and returns the page with its revision. It ends after the last
/// page, or after an error. It always yields at least one item.
#[derive(Debug)]
pub struct ScanPages<'a> {
    client: &'a mut Client,
    /// The part of the range that remains to be read. It is `None` after the last page, and after an error.
    rest: Option<PagedScan>,
}

impl Iterator for ScanPages<'_> {
    type Item = Result<(Revision, ScanPage), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let scan = self.rest.take()?;
        let request = scan.request();
        Some(self.client.call(&request).and_then(|outcome| match outcome {
            Outcome::Scanned { revision, page } => {
                self.rest = scan.rest(revision, &page);
                Ok((revision, *page))
            }
            other => Err(self.client.on_mismatched_answer(&request, &other)),
        }))
    }
}
