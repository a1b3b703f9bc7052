//! Sends consecutive writes together, for scripts and imports.
//!
//! One list takes effect as a whole or not at all. A list that is not answered in time has an unknown outcome, so the size
//! of the next list follows the speed of the connection.

use std::time::{Duration, Instant};

use raftkv_api::{Applied, ErrorCode, Operation, Outcome, Request};
use raftkv_base::limits::{BATCH_BYTES_MAX, WRITES_BYTES_MAX};
use raftkv_client::{Client, Error};

/// On a slow connection, lists get shorter, but not shorter than this.
const BYTES_MIN: usize = 16 * 1024;

/// A kind of write that can be sent in lists.
pub trait ListedWrite: Sized {
    /// Returns one answer for each write. An error holds for the whole list.
    fn send_list(client: &mut Client, writes: &[Self]) -> Result<Vec<Outcome>, Error>;

    fn send_alone(&self, client: &mut Client) -> Result<Outcome, Error>;
}

impl ListedWrite for Operation {
    fn send_list(client: &mut Client, writes: &[Operation]) -> Result<Vec<Outcome>, Error> {
        client.write_all(writes)
    }

    fn send_alone(&self, client: &mut Client) -> Result<Outcome, Error> {
        client.call(&Request::Write(self.clone()))
    }
}

/// The size of the next list.
#[derive(Debug)]
pub struct BatchedWrites {
    bytes_max: usize,
}

impl BatchedWrites {
    pub fn new() -> BatchedWrites {
        BatchedWrites { bytes_max: BATCH_BYTES_MAX }
    }

    /// Most bytes of the next list, as [`Operation::cost_bytes`] counts them. A single larger write is a list, too.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Does `operations` in this order. Passes the answer to each of them to `take`, and stops if `take` fails.
    pub fn send<W: ListedWrite, E>(
        &mut self,
        client: &mut Client,
        mut operations: &[W],
        mut take: impl FnMut(Result<Outcome, Error>) -> Result<(), E>,
    ) -> Result<(), E> {
        // A large write fills a list alone. Its time must count too, or the lists would never grow.
        if let [only] = operations {
            let begun = Instant::now();
            let answer = only.send_alone(client);
            self.adapt(begun.elapsed(), client.settings().timeout);
            return take(answer);
        }
        while operations.len() > 1 {
            let begun = Instant::now();
            let answer = W::send_list(client, operations);
            self.adapt(begun.elapsed(), client.settings().timeout);
            match answer {
                Ok(outcomes) => return outcomes.into_iter().try_for_each(|outcome| take(Ok(outcome))),
                Err(error) if error.applied() == Applied::Maybe => {
                    return operations.iter().try_for_each(|_| take(Err(error.clone())));
                }
                Err(error) if may_be_split(&error) => break,
                // The first write has used up its time. Each of the others has its own.
                Err(error) => {
                    take(Err(error))?;
                    operations = &operations[1..];
                }
            }
        }
        operations.iter().try_for_each(|operation| take(operation.send_alone(client)))
    }

    /// Halves the next list if this one took more than a tenth of its timeout, and doubles it otherwise.
    fn adapt(&mut self, took: Duration, timeout: Duration) {
        let bytes_max = if took > timeout / 10 { self.bytes_max / 2 } else { self.bytes_max * 2 };
        self.bytes_max = bytes_max.clamp(BYTES_MIN, WRITES_BYTES_MAX);
    }
}

/// Whether single writes may succeed although the list was refused: a node with a full disk accepts deletes, and
/// another refusal may concern only one write.
fn may_be_split(error: &Error) -> bool {
    matches!(error, Error::Refused(error) if error.code == ErrorCode::NoSpace || !error.code.worth_a_retry())
}

#[cfg(test)]
mod tests {
    use raftkv_base::Revision;
    use raftkv_client::ClientSettings;

    use super::*;

    struct QuickWrite;

    impl ListedWrite for QuickWrite {
        fn send_list(client: &mut Client, writes: &[QuickWrite]) -> Result<Vec<Outcome>, Error> {
            writes.iter().map(|write| write.send_alone(client)).collect()
        }

        fn send_alone(&self, _: &mut Client) -> Result<Outcome, Error> {
            Ok(Outcome::Put { revision: Revision(1) })
        }
    }

    #[test]
    fn a_quick_write_that_fills_its_list_alone_enlarges_the_next_list() {
        let settings = ClientSettings { timeout: Duration::from_secs(3600), ..ClientSettings::default() };
        let mut batches = BatchedWrites::new();
        batches.send(&mut Client::new(Vec::new(), settings), &[QuickWrite], |answer| answer.map(drop)).unwrap();
        assert_eq!(batches.bytes_max(), 2 * BATCH_BYTES_MAX);
    }
}
