//! Many requests at once, for callers that have several ready, such as scripts.
//!
//! | method | sends | after a failure |
//! |---|---|---|
//! | [`Client::write_all`] | a list of writes, as one request | the error holds for the whole list |
//! | [`Client::read_each`] | many reads, without waiting for answers | the caller repeats the reads without an answer |
//!
//! `script_writer` sends writes of other kinds as one run, which the leader accepts or refuses as a whole.

use std::ops::ControlFlow;
use std::time::Instant;

use raftkv_api::{Operation, Outcome, Request, Written};

use super::{Client, Deadline, Error};

impl Client {
    /// Does all `operations` in this order, each at its own revision. Returns one answer for each.
    ///
    /// An error holds for all of them: either none took effect, or all may have ([`Error::applied`]). A list has at
    /// most [`WRITES_MAX`] operations and [`WRITES_BYTES_MAX`] bytes. Nodes of older versions refuse lists with
    /// [`ErrorCode::BadFrame`].
    ///
    /// [`WRITES_MAX`]: raftkv_base::limits::WRITES_MAX
    /// [`WRITES_BYTES_MAX`]: raftkv_base::limits::WRITES_BYTES_MAX
    /// [`ErrorCode::BadFrame`]: raftkv_api::ErrorCode::BadFrame
    pub fn write_all(&mut self, operations: &[Operation]) -> Result<Vec<Outcome>, Error> {
        let request = Request::Writes(operations.to_vec());
        match self.call(&request)? {
            Outcome::Writes { revision, written } if written.len() == operations.len() => {
                Ok(Written::each(&written, revision).collect())
            }
            other => Err(self.unexpected(&request, &other)),
        }
    }

    /// Sends all `reads` without waiting for answers. Passes the answers to `take` in order, and returns their number.
    ///
    /// It stops early if `take` returns `Break`, if a node refuses a read, or if the connection fails. It then drops
    /// all later answers, because the caller repeats the refused read and may see a newer state there. It retries
    /// nothing; [`Client::call`] does.
    pub fn read_each(&mut self, reads: &[Request], mut take: impl FnMut(Outcome) -> ControlFlow<()>) -> usize {
        let Some(first) = reads.first() else { return 0 };
        let (settings, mut taken) = (self.settings().clone(), 0);
        let within = |time| Deadline { until: Instant::now() + time, interrupt: settings.interrupt.as_deref() };
        // The same limit as for a single read: if the node hangs, there must be time to ask another one.
        let share = self.share(first, within(settings.timeout)).until.saturating_duration_since(Instant::now());
        let deadline = || within(share);
        self.over_one_connection(deadline(), |channel| {
            for read in reads {
                channel.queue(read, settings.read_by.if_not_leading(read));
            }
            channel.flush(deadline())?;
            let (mut leader, mut next) = (None, ControlFlow::Continue(()));
            for _ in reads {
                let (_, reply) = channel.receive(deadline())?;
                leader = reply.leader.or(leader);
                next = match reply.result {
                    Ok(outcome) if next.is_continue() => {
                        taken += 1;
                        take(outcome)
                    }
                    _ => ControlFlow::Break(()),
                };
            }
            Ok(leader)
        });
        taken
    }
}
