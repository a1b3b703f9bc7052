//! Searches the history for one poll, and decides whether the poll gets an answer or keeps waiting. Runs inside the
//! watch engine, under the read lock of the state.
//!
//! A *poll* is one request of a watch: it waits for changes, and gets a *page* of events. A poll waits for a *set* of
//! key ranges. The watch index sends a *signal* when a key in the set changes. Each search adds its work to `visits`,
//! which counts steps in the history.
//!
//! Each kind of poll has one function here. Each function first checks the caller's rights. If the check fails,
//! consensus decides about the poll, because this node may not have applied a recent grant yet.

use bytes::Bytes;
use raftkv_api::{Change, ChangePage, Outcome, ReplyResult, WatchPoll, WatchSetCall};
use raftkv_base::Revision;
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_interthread::reads::Permit;
use raftkv_kv::View;

use crate::connection_sets::{ConnectionSets, SetPoll};
use crate::polls::Poll;
use crate::shared_pages::{PageNumber, SearchedSet, SharedPages};
use crate::single::SingleWatches;

/// The result of one search.
pub enum Verdict {
    Answer(ReplyResult),
    /// The history has no event for the poll. The poll waits for a signal or for its deadline.
    Park,
    /// The poll has events, but must wait for memory.
    Postpone,
    /// The engine passes the poll on to consensus, which decides about it.
    AskConsensus,
}

/// One search for one poll.
pub struct PollSearch<'a> {
    pub poll: &'a Poll,
    pub view: View<'a>,
    /// The watch index knows that no key of the poll's set has changed after this revision.
    pub quiet_after: Revision,
    /// Whether the poll may keep waiting. This is true if its wait is not over and its set still exists.
    pub may_park: bool,
    /// See [`WatchBudget::page_bytes_max`](crate::WatchBudget::page_bytes_max).
    pub page_bytes_max: usize,
}

impl PollSearch<'_> {
    #[inline]
    fn is_too_large(&self, page: &ChangePage) -> bool {
        self.page_bytes_max < usize::MAX
            && page.changes.iter().map(Change::cost_bytes).sum::<usize>() > self.page_bytes_max
    }

    /// Reads the next page of a single watch. Equal polls share that page.
    #[inline]
    pub fn for_single_watch(
        &self,
        request: &WatchPoll,
        arrival: PageNumber,
        singles: &SingleWatches,
        pages: &mut SharedPages,
        visits: &mut usize,
    ) -> Verdict {
        let PollSearch { poll, view, .. } = *self;
        let Ok(permit) = Permit::new(view, poll.origin.requester.caller, request) else { return Verdict::AskConsensus };
        let present = view.revision();
        // Only a linearizable read can tell whether this node lags, or whether the cluster lacks the revision.
        if !poll.has_waited() && request.watch.from > Some(present.next()) && !request.is_for_etcd() {
            return Verdict::AskConsensus;
        }
        // A new poll may start at a compacted revision. Clients expect an error then, even if the poll's keys are
        // unchanged. So such a poll ignores the watch index and searches the history, which reports the error.
        let is_compacted = !poll.has_waited() && request.watch.from < view.compacted();
        let quiet_after = if is_compacted { present } else { self.quiet_after };
        let set = SearchedSet { id: poll.set, quiet_after, has_other_polls: singles.polls_of(poll.set) > 1 };
        match pages.page(&permit, arrival, set, visits) {
            Ok((_, page)) if self.may_park && page.changes.is_empty() && page.next > present => Verdict::Park,
            Ok((revision, page)) if self.is_too_large(&page) => {
                if self.may_park {
                    return Verdict::Postpone;
                }
                // The wait is over. An empty page makes the watcher poll again from the same position.
                let page = ChangePage::new(
                    Vec::new(),
                    request.watch.from.unwrap_or(page.changes[0].revision),
                    request.from_key.clone(),
                );
                Verdict::Answer(Ok(Outcome::Changes { revision, page: Box::new(page) }))
            }
            Ok((revision, page)) => Verdict::Answer(Ok(Outcome::Changes { revision, page: Box::new(page) })),
            Err(error) => Verdict::Answer(Err(error)),
        }
    }

    /// Reads the next page of a connection's set.
    #[inline]
    pub fn for_connection_set(&self, call: &WatchSetCall, sets: &mut ConnectionSets, visits: &mut usize) -> Verdict {
        let PollSearch { poll, view, .. } = *self;
        let Ok(permit) = Permit::new(view, poll.origin.requester.caller, call) else { return Verdict::AskConsensus };
        let address = poll.origin.address;
        // A search moves the set forward, so the poll must wait before it knows the size of its page.
        let empty_page = if self.page_bytes_max > lowered!(SMALL_REPLY_BYTES) {
            None
        } else {
            sets.page_before_changes(address, poll.set, self.quiet_after)
        };
        let polled = match empty_page {
            Some(_) if self.may_park => return Verdict::Postpone,
            Some(page) => Ok(SetPoll::Page(page)),
            None => sets.poll(address, poll.set, &permit, self.quiet_after, visits),
        };
        match polled {
            Ok(SetPoll::Idle(_)) if self.may_park => Verdict::Park,
            Ok(SetPoll::Idle(page) | SetPoll::Page(page)) => {
                sets.count_page(address);
                Verdict::Answer(Ok(Outcome::WatchSet { revision: view.revision(), page: Box::new(page) }))
            }
            Err(error) => Verdict::Answer(Err(error)),
        }
    }

    /// Serves the poll of a Watch stream of etcd, which only waits for a change. The answer is an empty page. The page
    /// names the revision at which the stream must continue. The stream then reads the history itself.
    #[inline]
    pub fn for_signal(&self, request: &WatchPoll) -> Verdict {
        let PollSearch { poll, view, .. } = *self;
        if Permit::new(view, poll.origin.requester.caller, request).is_err() {
            return Verdict::AskConsensus;
        }
        let from = request.watch.from.expect("a poll for a signal has a revision");
        let is_quiet = from > self.quiet_after;
        if is_quiet && self.may_park {
            return Verdict::Park;
        }
        let present = view.revision();
        let next = if is_quiet { from.max(present.next()) } else { from };
        let page = Box::new(ChangePage::new(Vec::new(), next, Bytes::new()));
        Verdict::Answer(Ok(Outcome::Changes { revision: present, page }))
    }
}
