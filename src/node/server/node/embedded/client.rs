//! A client in the process of its cluster. Runs on the caller's thread.

use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::{
    Action, Error, ErrorCode, Found, IfNotLeading, IntoBytes, Operation, Outcome, ReadBy, Record, Reply, Request, Scan,
    ScanPage, Transaction, TransactionResult,
};
use raftkv_base::Revision;

use super::connection::EmbeddedConnection;
use super::deadline_in;

/// A client of one node of an embedded cluster. It blocks for each answer, or sends several requests before it reads
/// the answers.
///
/// It asks only this node, and repeats no request. [`EmbeddedCluster::connect`](super::EmbeddedCluster::connect)
/// returns a client that finds the leader by itself.
///
/// Requests do not wait for earlier ones, unlike on a network connection. To read the result of a write, wait for the
/// write's answer first.
pub struct EmbeddedClient {
    connection: EmbeddedConnection,
    timeout: Duration,
    read_by: ReadBy,
}

impl fmt::Debug for EmbeddedClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedClient")
            .field("timeout", &self.timeout)
            .field("read_by", &self.read_by)
            .finish_non_exhaustive()
    }
}

impl EmbeddedClient {
    pub(super) fn new(connection: EmbeddedConnection, timeout: Duration) -> EmbeddedClient {
        EmbeddedClient { connection, timeout, read_by: ReadBy::Leader }
    }

    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Sets whether the node may answer this client's reads as a follower.
    pub fn set_read_by(&mut self, read_by: ReadBy) {
        self.read_by = read_by;
    }

    pub fn put(&mut self, key: impl IntoBytes, value: impl IntoBytes) -> Result<Revision, Error> {
        let request = Request::Write(Operation::Put { key: key.into_bytes(), value: value.into_bytes() });
        match self.ask(request, true)? {
            Outcome::Put { revision } => Ok(revision),
            other => Err(unexpected(&other)),
        }
    }

    pub fn delete(&mut self, key: impl IntoBytes) -> Result<bool, Error> {
        match self.ask(Request::Write(Operation::Delete { key: key.into_bytes() }), true)? {
            Outcome::Deleted { existed, .. } => Ok(existed),
            other => Err(unexpected(&other)),
        }
    }

    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Found>, Error> {
        let key = key.as_ref();
        api::check_key(key)?;
        let here = self
            .connection
            .shared()
            .and_then(|shared| shared.served.read_value(key, raftkv_clock::now, |record| record.map(Record::found)));
        here.map_or_else(|| self.get_elsewhere(key), Ok)
    }

    /// Like [`EmbeddedClient::get`], but passes the value to `read` in place, without a copy. It calls `read` once, or
    /// never if there is an error. Writes wait for `read`, so it must be short, and must not use the cluster.
    pub fn get_with<T>(&mut self, key: impl AsRef<[u8]>, mut read: impl FnMut(Option<&[u8]>) -> T) -> Result<T, Error> {
        let key = key.as_ref();
        api::check_key(key)?;
        let here = self.connection.shared().and_then(|shared| {
            shared.served.read_value(key, raftkv_clock::now, |record| read(record.map(Record::value)))
        });
        match here {
            Some(given) => Ok(given),
            None => self.get_elsewhere(key).map(|found| read(found.as_ref().map(|found| &found.value[..]))),
        }
    }

    fn get_elsewhere(&mut self, key: &[u8]) -> Result<Option<Found>, Error> {
        match self.ask(Request::Get { key: Bytes::copy_from_slice(key), revision: None }, true)? {
            Outcome::Value { found, .. } => Ok(found),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns a page of keys, and whether there are more keys after it.
    pub fn list(
        &mut self,
        prefix: impl IntoBytes,
        after: Option<Bytes>,
        limit: usize,
    ) -> Result<(Vec<Bytes>, bool), Error> {
        match self.ask(Request::List { prefix: prefix.into_bytes(), after, limit, revision: None }, true)? {
            Outcome::Keys { keys, more, .. } => Ok((keys, more)),
            other => Err(unexpected(&other)),
        }
    }

    /// Runs a transaction. Unmet conditions are a result, and no error. Its actions also count and delete ranges.
    pub fn transact(&mut self, transaction: Transaction) -> Result<TransactionResult, Error> {
        match self.ask(transaction.into(), true)? {
            Outcome::Transaction(result) => Ok(*result),
            other => Err(unexpected(&other)),
        }
    }

    /// Adds to the decimal number under a key, and returns the sum. An absent key counts as 0.
    pub fn add(&mut self, key: impl IntoBytes, amount: i64) -> Result<i64, Error> {
        let outcome = self.ask(Action::add(key, amount).into_request(Vec::new()), true)?;
        match outcome.only_result() {
            Some(api::ActionResult::Number(sum)) => Ok(*sum),
            _ => Err(unexpected(&outcome)),
        }
    }

    /// Reads the value that a key had at `revision`.
    pub fn get_at(&mut self, key: impl IntoBytes, revision: Revision) -> Result<Option<Found>, Error> {
        match self.ask(Request::GetAt { key: key.into_bytes(), revision }, true)? {
            Outcome::Value { found, .. } => Ok(found),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads one page of a range at `revision`, or now. [`Scan::rest`] gives the scan for the next page.
    pub fn scan_page(&mut self, scan: Scan, revision: Option<Revision>) -> Result<(Revision, ScanPage), Error> {
        match self.ask(Request::Scan { scan: Box::new(scan), revision }, true)? {
            Outcome::Scanned { revision, page } => Ok((revision, *page)),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a request and waits for the answer. The outcome of a write without an answer in time is unknown. While the
    /// node holds a lease, the caller's thread answers reads itself.
    pub fn ask(&mut self, request: Request, forward: bool) -> Result<Outcome, Error> {
        if let Some(reply) = self.read_here(&request)? {
            return reply.result;
        }
        let (is_write, wait) = (request.is_write(), request.describe().wait().unwrap_or_default());
        let sequence = self.send(request, forward)?;
        let deadline = deadline_in(self.timeout.saturating_add(wait));
        loop {
            match self.receive(deadline.saturating_duration_since(Instant::now())) {
                Some((answered, reply)) if answered == sequence => return reply.result,
                Some(_) => {}
                None if is_write => {
                    let message = "the node did not answer in time; the write may still take effect";
                    return Err(Error::new(ErrorCode::OutcomeUnknown, message));
                }
                None => return Err(Error::new(ErrorCode::Timeout, "the node did not answer in time")),
            }
        }
    }

    pub(super) fn read_here(&mut self, request: &Request) -> Result<Option<Reply>, Error> {
        request.check()?;
        Ok(self.connection.read_here(request))
    }

    /// Sends a request without waiting for the answer. Returns the number that the answer will have.
    pub fn send(&mut self, request: Request, forward: bool) -> Result<u64, Error> {
        request.check()?;
        let if_not_leading = if forward { self.read_by.if_not_leading(&request) } else { IfNotLeading::Refuse };
        let sent = self.connection.send(request, if_not_leading);
        sent.ok_or_else(|| Error::new(ErrorCode::NoLeader, format!("node {} is down", self.connection.node)))
    }

    /// Returns the next answer, with the number of its request.
    pub fn receive(&mut self, timeout: Duration) -> Option<(u64, Reply)> {
        self.connection.receive(timeout).ok().flatten()
    }
}

fn unexpected(outcome: &Outcome) -> Error {
    unreachable!("a node answered another kind of request: {outcome:?}")
}
