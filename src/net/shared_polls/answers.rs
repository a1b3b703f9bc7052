//! Turns the answer to a shared poll into the answers of its pollers. The parent module has the table.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{ChangePage, Outcome, PageEncodings, Reply};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{POLL_WAIT_MAX, SHARED_PAGES_BYTES_MAX};
use raftkv_base::{Moment, Revision};
use raftkv_shared::events::{Deliver, FromNet, Origin, ReplyAddress, reply_cost_bytes};

use super::{Poller, SharedPoll, SharedPolls};

/// A shared poll whose pollers wait for their turn.
#[derive(Debug)]
pub(super) struct AnsweredPoll {
    poll: SharedPoll,
    /// It has a page. `None`: the pollers must poll alone, or the last one has taken the reply.
    reply: Option<Reply>,
    bytes: usize,
    ready: Moment,
    /// They must outlive the encoding of the last poller's answer.
    _encodings: Option<Arc<PageEncodings>>,
}

/// The answer to the poll of one watcher.
#[derive(Debug)]
pub struct PollAnswer {
    pub origin: Origin,
    pub reply: Reply,
    /// See [`ToNet::Reply`](raftkv_shared::events::ToNet::Reply).
    pub ready: Moment,
}

fn page_of(reply: &mut Reply) -> Option<&mut ChangePage> {
    match &mut reply.result {
        Ok(Outcome::Changes { page, .. }) => Some(page),
        _ => None,
    }
}

fn first_revision(page: &ChangePage) -> Option<Revision> {
    page.changes.first().map(|change| change.revision)
}

impl SharedPoll {
    fn poller_count(&self) -> usize {
        self.waiting.len() + self.ended.len()
    }

    fn split_off_ended(&mut self) -> SharedPoll {
        let ended = std::mem::take(&mut self.ended);
        SharedPoll { selection: self.selection.clone(), waiting: BTreeSet::new(), ended, ..*self }
    }

    fn take_poller(&mut self) -> Option<ReplyAddress> {
        self.ended.pop().or_else(|| self.waiting.pop_first())
    }
}

impl SharedPolls {
    /// Takes the answer to a shared poll. [`SharedPolls::answer_next`] passes it on.
    pub fn on_reply(&mut self, origin: &Origin, mut reply: Reply, ready: Moment, consensus: &mut dyn Deliver) {
        let ReplyAddress::SharedPoll(_, number) = origin.address else { return };
        let Some(mut poll) = self.open.remove(&number) else { return };
        let Some(page) = page_of(&mut reply) else { return self.on_refusal(number, poll, reply, ready) };
        // The history may be trimmed up to here, so no poller must ask for an earlier revision again.
        poll.from = first_revision(page).unwrap_or(page.next);
        if page.changes.is_empty() && !poll.ended.is_empty() && !poll.waiting.is_empty() {
            self.queue(poll.split_off_ended(), reply, ready);
            self.ask(number, &poll, origin.requester, consensus);
            self.open.insert(number, poll);
        } else {
            self.close(number, &poll);
            self.queue(poll, reply, ready);
        }
    }

    /// The waiting pollers may not know yet how far their shared poll has come. An error would make them resume too early, where
    /// the history may be trimmed. So they get an empty page, and the error comes with their next poll.
    fn on_refusal(&mut self, number: u32, mut poll: SharedPoll, refusal: Reply, ready: Moment) {
        self.close(number, &poll);
        if poll.from == poll.first {
            return self.queue(poll, refusal, ready);
        }
        let page = Box::new(ChangePage::new(Vec::new(), poll.from, Bytes::new()));
        let result = Ok(Outcome::Changes { revision: poll.from.prev(), page });
        let progress = Reply { result, leader: refusal.leader.clone() };
        self.queue(poll.split_off_ended(), refusal, ready);
        self.queue(poll, progress, ready);
    }

    fn close(&mut self, number: u32, poll: &SharedPoll) {
        self.joinable.remove(&(poll.selection.clone(), poll.first, number));
    }

    fn queue(&mut self, poll: SharedPoll, mut reply: Reply, ready: Moment) {
        if poll.poller_count() == 0 {
            return;
        }
        let mut answered = AnsweredPoll { poll, reply: None, bytes: 0, ready, _encodings: None };
        if let Some(page) = page_of(&mut reply)
            && (page.changes.is_empty() || self.answered_bytes < SHARED_PAGES_BYTES_MAX)
        {
            // An empty page differs from poller to poller.
            let is_shared = !page.changes.is_empty() && answered.poll.poller_count() > 1;
            answered._encodings = is_shared.then(|| page.share());
            answered.bytes = reply_cost_bytes(&reply);
            answered.reply = Some(reply);
        }
        self.answered_bytes += answered.bytes;
        self.answered.push_back(answered);
    }

    /// Whether [`SharedPolls::answer_next`] has work.
    #[inline]
    pub fn has_answers(&self) -> bool {
        !self.answered.is_empty()
    }

    /// Whether no poller is left, and no page.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pollers.is_empty() && self.answered.is_empty()
    }

    /// Serves one poller of the oldest answered poll. `None`: no client gets an answer in this step. Encode the answer
    /// before the next call, which may free the shared encodings.
    pub fn answer_next(&mut self, now: Moment, consensus: &mut dyn Deliver) -> Option<PollAnswer> {
        if let Some(done) = self.answered.front().filter(|answered| answered.poll.poller_count() == 0) {
            self.answered_bytes -= done.bytes;
            self.answered.pop_front();
        }
        let AnsweredPoll { poll, reply, ready, .. } = self.answered.front_mut()?;
        let address = poll.take_poller().expect("a shared poll has a poller");
        let poller = self.pollers.remove(&address).expect("a poller stays until its turn");
        if let Some(until) = poller.until {
            self.deadlines.remove(&(until, address));
        }
        let Some(page) = reply.as_mut().and_then(page_of) else {
            poll_alone(now, &poller, poll, consensus);
            return None;
        };
        if let Some(first) = first_revision(page).filter(|first| *first < poller.from)
            && holds(Guard::SharedPageFits)
        {
            // Each further attempt begins later, so the poller can't wait behind one laggard after another for ever.
            let selection = poll.selection.clone();
            self.join(poller, selection, first.next(), consensus);
            return None;
        }
        let mut reply = if poll.poller_count() == 0 { reply.take() } else { reply.clone() }?;
        let page = page_of(&mut reply)?;
        page.next = page.next.max(poller.from);
        Some(PollAnswer { origin: poller.origin, reply, ready: *ready })
    }
}

fn poll_alone(now: Moment, poller: &Poller, shared: &SharedPoll, consensus: &mut dyn Deliver) {
    let &Poller { origin, if_not_leading, from, until, .. } = poller;
    // Without a wait, the poll would be a linearizable read.
    let wait = until.map(|until| until.since(now)).filter(|wait| !wait.is_zero());
    let request = shared.selection.request(from.max(shared.from), wait.unwrap_or(POLL_WAIT_MAX));
    consensus.deliver(FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO });
    if wait.is_none() {
        consensus.deliver(FromNet::EndWait { address: origin.address });
    }
}
