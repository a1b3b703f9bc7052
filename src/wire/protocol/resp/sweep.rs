//! `KEYS` and `FLUSHDB` outside a transaction. They try one atomic step, and go on in pages if that has too many keys.
//!
//! | command | each page | atomic |
//! |---|---|---|
//! | `KEYS` | is read at the revision of the first | yes |
//! | `FLUSHDB` | is read now, and then deleted | no |

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::{Bytes, BytesMut};

use super::RespHost;
use super::plan::Shape;
use super::value::{RespValue, write_bulk};
use crate::api::{Error, ErrorCode, KeyRange, Order, Outcome, Request, Scan, ScanPage};
use crate::base::limits::{FRAME_BYTES_MAX, WRITES_MAX};
use crate::base::{Operation, Revision};

#[derive(Debug)]
pub struct Sweep {
    shape: Shape,
    /// The first key of the next page. `None`: the last page is read.
    next: Option<Bytes>,
    /// The keys that are listed or deleted so far.
    count: usize,
    listed: BytesMut,
}

type SweepStep = ControlFlow<RespValue, Request>;

impl Sweep {
    pub fn new(shape: Shape) -> Sweep {
        Sweep { shape, next: Some(Bytes::new()), count: 0, listed: BytesMut::new() }
    }

    pub fn held_bytes(&self) -> usize {
        self.shape.held_bytes() + self.listed.capacity()
    }

    /// Returns the next request, or the answer.
    pub fn advance(&mut self, result: &Result<Outcome, Error>, host: &dyn RespHost) -> SweepStep {
        use ErrorCode::{OutcomeUnknown, ResultTooLarge, TooManyKeys, TransactionTooLarge};
        match result {
            Ok(Outcome::Scanned { revision, page }) => self.on_page(*revision, page),
            Ok(Outcome::Writes { written, .. }) => {
                self.count += written.len();
                self.next_page(None)
            }
            Ok(outcome) => Break(self.shape.of_outcome(outcome, host)),
            Err(Error { code: TooManyKeys | TransactionTooLarge | ResultTooLarge, .. }) => self.next_page(None),
            Err(Error { message, .. }) if self.count > 0 && matches!(self.shape, Shape::Flushed) => Break(
                (&Error::new(
                    OutcomeUnknown,
                    format!("{} keys are deleted; the next step has failed: {message}", self.count),
                ))
                    .into(),
            ),
            Err(error) => Break(error.into()),
        }
    }

    fn on_page(&mut self, revision: Revision, page: &ScanPage) -> SweepStep {
        self.next = page.next.clone();
        let Shape::Keys(glob) = &self.shape else {
            let deletes: Vec<_> = page.pairs.iter().map(|(key, _)| Operation::Delete { key: key.clone() }).collect();
            return if deletes.is_empty() { self.next_page(None) } else { Continue(Request::Writes(deletes)) };
        };
        for key in glob.keys_in(page) {
            write_bulk(key, &mut self.listed);
            self.count += 1;
        }
        if self.listed.len() > FRAME_BYTES_MAX {
            return Break(
                (&Error::new(
                    ErrorCode::ResultTooLarge,
                    format!("the keys take more than {FRAME_BYTES_MAX} bytes; use SCAN"),
                ))
                    .into(),
            );
        }
        self.next_page(Some(revision))
    }

    fn next_page(&mut self, revision: Option<Revision>) -> SweepStep {
        let (range, next) = match (&self.shape, &self.next) {
            (Shape::Keys(glob), Some(next)) => (glob.range(), next),
            (Shape::Keys(_), None) => {
                return Break(RespValue::Written { count: self.count, elements: self.listed.split().freeze() });
            }
            (_, Some(next)) => (KeyRange::default(), next),
            (_, None) => return Break(RespValue::OK),
        };
        let scan = Scan::keys(range.starting_at(next, Order::Ascending)).limit(WRITES_MAX as u64);
        Continue(Request::Scan { scan: Box::new(scan), revision })
    }
}
