//! Sends writes of all kinds without waiting for their answers. Each takes effect once at most, and never after a later one.
//!
//! Each write has its own number in the client's session. A node runs the writes of a connection in order, but it may
//! refuse or lose any of them. The client then finds the last write that has run:
//!
//! | a write that | before the last write that has run | after it |
//! |---|---|---|
//! | has run | gets its result | |
//! | has not run | gets an error, because it would take effect out of order | is sent again, with a new number |
//!
//! For a write without an answer, the client sends an empty transaction with the same number. The session refuses that
//! transaction if the write has run. Otherwise the transaction takes the number, and a late copy of the write never runs.
//! The client begins with the last write, so that late copies leave no gap.

use std::time::Instant;

use raftkv_base::api::{self, Applied, ErrorCode, IfNotLeading, Outcome, Request, Transaction, WriteId};
use raftkv_base::limits::{SESSION_BYTES_MAX, SESSION_RESULTS_MAX};

use super::retry::Failure;
use super::session::is_result;
use super::{Client, Error, Patience};

/// Most writes in flight, and the most memory of their requests. They fit the buffers of the connection.
const WRITES_MAX: usize = 256;
const WRITES_BYTES_MAX: usize = 64 * 1024;
/// Most bytes that the transactions in flight may read. The session must keep all results until the client has them.
const ANSWERS_BYTES_MAX: usize = SESSION_BYTES_MAX / 8 * 7;
const _: () = assert!(WRITES_MAX <= SESSION_RESULTS_MAX);

/// The number of writes that may be in flight. It follows TCP's congestion control, because each refusal may cost a write.
#[derive(Debug)]
#[doc(hidden)]
pub struct WriteWindow {
    size: usize,
    /// The size doubles up to this threshold, and then grows by one.
    threshold: usize,
}

/// What the client knows about a write that it has sent.
enum Fate {
    Ran(Result<Outcome, Error>),
    NotRun(Error),
    Unknown(Error),
}

impl Default for WriteWindow {
    fn default() -> WriteWindow {
        WriteWindow { size: 1, threshold: WRITES_MAX }
    }
}

impl WriteWindow {
    /// Does the first of `writes`, and as many further ones as possible. Returns their answers. The others have no effect.
    pub fn send(&mut self, client: &mut Client, writes: &[Request]) -> Vec<Result<Outcome, Error>> {
        let Some(first) = writes.first() else { return Vec::new() };
        let together = &writes[..self.fitting(writes)];
        let ids = if together.len() > 1 { client.take_ids(together.len()) } else { Vec::new() };
        let mut has_all_run = true;
        if !ids.is_empty() {
            let numbered: Vec<Request> =
                together.iter().zip(&ids).map(|(write, id)| write.clone().numbered(Some(*id))).collect();
            let mut fates = client.send_numbered(&numbered);
            has_all_run = fates.len() == ids.len() && fates.iter().all(|fate| matches!(fate, Fate::Ran(_)));
            client.settle(&mut fates, &numbered, &ids);
            let done = fates.iter().rposition(|fate| !matches!(fate, Fate::NotRun(_))).map_or(0, |last| last + 1);
            if done > 0 {
                self.adapt(has_all_run);
                return fates.into_iter().take(done).map(Fate::into_answer).collect();
            }
        }
        // A single call opens the session, and retries.
        let answer = client.call(first);
        self.adapt(has_all_run && answer.as_ref().err().is_none_or(is_result));
        vec![answer]
    }

    fn adapt(&mut self, has_all_run: bool) {
        if has_all_run {
            self.size = (self.size * 2).min(self.threshold).max(self.size + 1).min(WRITES_MAX);
        } else {
            self.threshold = self.size / 2;
            self.size = 1;
        }
    }

    /// How many of the first `writes` may be in flight together. A write with the caller's own number goes alone, because the
    /// client must not use that number up.
    fn fitting(&self, writes: &[Request]) -> usize {
        let (mut bytes, mut answers_bytes) = (0, 0);
        let fits = |write: &&Request| {
            bytes += write.describe().memory_bytes();
            answers_bytes += write.describe().answer_bytes_max();
            let has_room = bytes <= WRITES_BYTES_MAX && answers_bytes <= ANSWERS_BYTES_MAX;
            has_room && write.describe().fits_session() && write.check().is_ok()
        };
        writes.iter().take(self.size).take_while(fits).count()
    }
}

impl Fate {
    /// `answer` belongs to the first attempt of a write.
    fn of(answer: Result<Outcome, api::Error>, address: &str) -> Fate {
        match answer {
            Ok(outcome) => Fate::Ran(Ok(outcome)),
            Err(error) if error.code.applied() == Applied::Maybe => {
                Fate::Unknown(Error::OutcomeUnknown { address: address.to_string(), why: error.message })
            }
            Err(error) => match Error::Refused(error) {
                error if is_result(&error) => Fate::Ran(Err(error)),
                error => Fate::NotRun(error),
            },
        }
    }

    fn into_answer(self) -> Result<Outcome, Error> {
        match self {
            Fate::Ran(answer) => answer,
            Fate::NotRun(error) | Fate::Unknown(error) => Err(error),
        }
    }
}

impl Client {
    /// Sends all `writes` once. Returns a fate for each, or no fate if there is no connection.
    fn send_numbered(&mut self, writes: &[Request]) -> Vec<Fate> {
        let (settings, mut fates) = (self.settings.clone(), Vec::new());
        let share = self.share(&writes[0], settings.patience()).until.saturating_duration_since(Instant::now());
        let patience = || Patience { until: Instant::now() + share, interrupt: settings.interrupt.as_deref() };
        if self.connected(patience()).is_err() {
            return fates;
        }
        let Some((address, node)) = self.server().map(|(address, node)| (address.to_string(), node)) else {
            return fates;
        };
        // A leader that steps down would refuse the earlier writes, and forward the later ones.
        let is_leader = self.leader().map(|leader| leader.id) == node;
        let if_not_leading = if is_leader { IfNotLeading::Refuse } else { IfNotLeading::Forward };
        self.over_one_connection(patience(), |channel| {
            for write in writes {
                channel.queue(write, if_not_leading);
            }
            let mut leader = None;
            let received = channel.flush(patience()).and_then(|()| {
                writes.iter().try_for_each(|_| {
                    let (_, reply) = channel.receive(patience())?;
                    leader = reply.leader.or(leader.take());
                    fates.push(Fate::of(reply.result, &address));
                    Ok(())
                })
            });
            if let Err(error) = &received {
                let lost = Error::OutcomeUnknown { address: address.clone(), why: format!("no answer came: {error}") };
                fates.resize_with(writes.len(), || Fate::Unknown(lost.clone()));
            }
            received.map(|()| leader)
        });
        fates
    }

    /// Finds out each unknown fate. The fates stay unknown if the cluster does not answer, or has forgotten the session.
    fn settle(&mut self, fates: &mut [Fate], writes: &[Request], ids: &[WriteId]) {
        for (at, fate) in fates.iter_mut().enumerate().rev().filter(|(_, fate)| matches!(fate, Fate::Unknown(_))) {
            let empty = Request::from(Transaction::new()).numbered(Some(ids[at]));
            *fate = match self.call_until_answered(&empty) {
                Ok(_) => {
                    let message = "a node has lost the write, and later writes have overtaken it; nothing was done";
                    Fate::NotRun(Error::Refused(api::Error::new(ErrorCode::Busy, message)))
                }
                Err(error) if error.is(ErrorCode::BadArguments) => match self.call_until_answered(&writes[at]) {
                    Err(error) if !is_result(&error) => return,
                    kept => Fate::Ran(kept),
                },
                Err(_) => return,
            };
        }
    }

    /// Unlike [`Client::call`], it returns a refusal also after an attempt with an unknown outcome.
    fn call_until_answered(&mut self, numbered: &Request) -> Result<Outcome, Error> {
        self.with_retries(|client, patience| match client.attempt(numbered, patience) {
            Err(Failure::Final(error @ Error::OutcomeUnknown { .. })) => {
                client.leave();
                Err(Failure::Again(error))
            }
            other => other,
        })
    }
}
