//! The client's calls that send many requests at once. They serve callers that have several requests ready, such as
//! a file of commands.
//!
//! | method | sends | after a failure |
//! |---|---|---|
//! | [`Client::write_all`] | a list of writes, as one request | the error holds for the whole list |
//! | [`Client::read_each`] | many reads, without waiting for answers | the caller repeats the unanswered reads |
//!
//! A list holds only puts and deletes. `script_writer.rs` sends several writes of any kind together.

use std::io;
use std::ops::ControlFlow;

use raftkv_api::{Leader, Operation, Outcome, Request, Written};

use super::{Channel, Client, Deadline, Error};

impl Client {
    /// Applies all `operations` in this order, each at its own revision. Returns one answer for each operation.
    ///
    /// An error holds for the whole list. [`Error::applied`] tells whether the operations may have taken effect. A list
    /// has at most [`WRITES_MAX`] operations and [`WRITES_BYTES_MAX`] bytes.
    ///
    /// [`WRITES_MAX`]: raftkv_base::limits::WRITES_MAX
    /// [`WRITES_BYTES_MAX`]: raftkv_base::limits::WRITES_BYTES_MAX
    pub fn write_all(&mut self, operations: &[Operation]) -> Result<Vec<Outcome>, Error> {
        let request = Request::Writes(operations.to_vec());
        match self.call(&request)? {
            Outcome::Writes { revision, written } if written.len() == operations.len() => {
                Ok(Written::each(&written, revision).collect())
            }
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Sends all `reads` without waiting for answers. Passes the answers to `take` in order, and returns their number.
    ///
    /// Unlike [`Client::call`], this method never retries. It stops early if `take` returns `Break`, if the node
    /// refuses a read, or if the connection fails.
    ///
    /// After a refused read, this method drops all later answers. The caller will repeat the refused read, and may
    /// get a newer state than the dropped answers show. With those answers, its reads could go back in time.
    pub fn read_each(&mut self, reads: &[Request], mut take: impl FnMut(Outcome) -> ControlFlow<()>) -> usize {
        let Some(first) = reads.first() else { return 0 };
        let settings = self.settings.clone();
        // Each step gets the time limit of a single read. The steps are connecting, sending, and each wait for an
        // answer. If the node hangs, the caller has time left to ask another node.
        let step_timeout = self.deadline_for_one_node(first, settings.deadline()).time_left();
        let step_deadline = || settings.deadline_in(step_timeout);
        let mut taken = 0;
        self.lend_channel(first, step_deadline(), |channel| {
            for read in reads {
                channel.queue(read, settings.read_by.if_not_leading(read));
            }
            channel.flush(step_deadline())?;
            let mut leader = None;
            let mut flow = ControlFlow::Continue(());
            // The loop also receives the answers that it drops, so that the connection stays usable.
            for _ in reads {
                let (_, reply) = channel.receive(step_deadline())?;
                leader = reply.leader.or(leader);
                flow = match reply.result {
                    Ok(outcome) if flow.is_continue() => {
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

    /// Runs `exchange`, which begins with `first`. Does nothing if the client can't connect. Drops the connection if `exchange`
    /// fails. Answers may name the leader, and `exchange` must return the most recently named leader.
    fn lend_channel(
        &mut self,
        first: &Request,
        deadline: Deadline<'_>,
        exchange: impl FnOnce(&mut dyn Channel) -> io::Result<Option<Leader>>,
    ) {
        if self.ensure_connected_for(first, deadline).is_err() {
            return;
        }
        let Some(mut node) = self.node.take() else { return };
        match exchange(node.channel.as_mut()) {
            Ok(leader) => {
                self.addresses.on_leader(leader.as_ref());
                self.node = Some(node);
            }
            Err(_) => self.addresses.on_failure(&node.address),
        }
    }
}
