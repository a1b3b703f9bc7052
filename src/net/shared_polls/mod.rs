//! Lets the watchers of the same keys wait with one poll. Pure: the caller brings the clock. Each loop has its own table.
//!
//! The waiting poll of a watcher, the *poller*, stays in its loop. Consensus gets one *shared poll* for all pollers with the same
//! [`PollSelection`], and builds one page. The loop passes that page on, one poller after the other. The poll of a watcher
//! without [`company`] goes to consensus as it is.
//!
//! Watchers of quiet keys have come to different revisions. So a poller joins a shared poll that begins earlier too.
//!
//! | the shared poll gets | a poller | then |
//! |---|---|---|
//! | changes | needs all of them | gets the page |
//! | changes | begins after the first one | joins a later shared poll, or begins one |
//! | an empty page, because the wait of some pollers is over | is one of those | gets the page |
//! | the same | has time left | stays, and the shared poll goes on after the page |
//! | any other empty page | | gets the page |
//! | an error, after it has gone on | has time left | gets an empty page that ends where the shared poll began again |
//! | any other error, or a page that finds no room in the queue | | polls consensus alone |
//!
//! Only consensus knows how far a quiet watch has come. So the end of a poller's wait ends the wait of its shared poll. An error
//! may not hold for every poller, and the audit log must name each refused client. So no poller gets the error of another.

mod answers;
mod company;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::{AccessMode, Caller};
use raftkv_api::{IfNotLeading, KeyRange, Request, Watch, WatchPoll};
use raftkv_base::limits::POLL_WAIT_MAX;
use raftkv_base::{Moment, Revision};
use raftkv_shared::events::{Deliver, FlightId, FromNet, LoopId, Origin, ReplyAddress, Requester};
use raftkv_shared::reads::Served;

use self::answers::AnsweredPoll;
pub use self::answers::PollAnswer;
use self::company::Company;

/// Polls with equal selections get equal changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PollSelection {
    caller: Caller,
    range: KeyRange,
    with_previous: bool,
}

impl PollSelection {
    fn request(&self, from: Revision, wait: Duration) -> Request {
        let watch = Watch::new(self.range.clone(), Some(from), self.with_previous);
        Request::Changes(Box::new(WatchPoll::of(watch).waiting(wait)))
    }
}

#[derive(Debug)]
struct Poller {
    origin: Origin,
    if_not_leading: IfNotLeading,
    from: Revision,
    /// `None`: the wait is over.
    until: Option<Moment>,
    /// The number of its shared poll.
    number: u32,
}

#[derive(Debug)]
struct SharedPoll {
    selection: PollSelection,
    /// The selection has no change from `first` up to, but without, `from`. Consensus searches from `from` on.
    first: Revision,
    from: Revision,
    waiting: BTreeSet<ReplyAddress>,
    /// The pollers whose wait is over. The first one has ended the wait of the shared poll.
    ended: Vec<ReplyAddress>,
}

pub struct SharedPolls {
    served: Arc<Served>,
    company: Company,
    loop_id: LoopId,
    last_number: u32,
    /// The shared polls that consensus has, by their numbers.
    open: BTreeMap<u32, SharedPoll>,
    /// The same by their selection and their first revision.
    joinable: BTreeSet<(PollSelection, Revision, u32)>,
    answered: VecDeque<AnsweredPoll>,
    /// The memory of the pages in `answered`.
    answered_bytes: usize,
    pollers: BTreeMap<ReplyAddress, Poller>,
    deadlines: BTreeSet<(Moment, ReplyAddress)>,
}

/// A [`PollSelection`] can't express signals, sets, leases, or a start within a revision.
fn is_shareable(poll: &WatchPoll) -> bool {
    poll.waits() && poll.from_key.is_empty() && !poll.only_signals && !poll.with_leases && poll.set.is_none()
}

impl SharedPolls {
    pub fn new(owner: LoopId, served: Arc<Served>) -> SharedPolls {
        SharedPolls {
            served,
            company: Company::default(),
            loop_id: owner,
            last_number: 0,
            open: BTreeMap::new(),
            joinable: BTreeSet::new(),
            answered: VecDeque::new(),
            answered_bytes: 0,
            pollers: BTreeMap::new(),
            deadlines: BTreeSet::new(),
        }
    }

    /// Takes an event on its way to consensus. Every poll and every [`FromNet::EndWait`] must come this way.
    pub fn pass(&mut self, now: Moment, event: FromNet, consensus: &mut dyn Deliver) {
        match event {
            FromNet::Request { origin, request: Request::Changes(poll), if_not_leading, .. }
                if is_shareable(&poll)
                    && self.may_share(&origin)
                    && self.company.meets_another(origin.address, origin.requester.caller, &poll.watch) =>
            {
                let Watch { range, from, with_previous, .. } = poll.watch;
                let selection = PollSelection { caller: origin.requester.caller, range, with_previous };
                let from = from.expect("a poll that waits has a revision");
                let until = Some(now + poll.wait.min(POLL_WAIT_MAX));
                let poller = Poller { origin, if_not_leading, from, until, number: 0 };
                self.join(poller, selection, Revision::ZERO, consensus);
            }
            FromNet::EndWait { address } if self.is_waiting(address) => self.end_wait(address, consensus),
            event => consensus.deliver(event),
        }
    }

    /// A trace, and a trial of the rules, must see each client's own request in consensus. After a stop has refused a poll, its
    /// poller stays, and a second one would overwrite it.
    fn may_share(&self, origin: &Origin) -> bool {
        origin.flight == FlightId::NONE
            && self.served.access_mode() != AccessMode::Trial
            && !self.pollers.contains_key(&origin.address)
    }

    fn is_waiting(&self, address: ReplyAddress) -> bool {
        self.pollers.get(&address).is_some_and(|poller| poller.until.is_some())
    }

    /// Adds `poller` to the latest shared poll that begins from `first_min` up to the poller's revision, or to a new one.
    fn join(&mut self, mut poller: Poller, selection: PollSelection, first_min: Revision, consensus: &mut dyn Deliver) {
        let last = (selection, poller.from, u32::MAX);
        let latest = self.joinable.range(..=&last).next_back();
        poller.number = match latest.filter(|(selection, first, _)| *selection == last.0 && *first >= first_min) {
            Some(&(_, _, number)) => number,
            None => self.begin(last.0, &poller, consensus),
        };
        let (address, number, until) = (poller.origin.address, poller.number, poller.until);
        self.pollers.insert(address, poller);
        match until {
            Some(until) => {
                self.deadlines.insert((until, address));
                self.open.get_mut(&number).expect("a joinable poll is open").waiting.insert(address);
            }
            None => self.ask_for_progress(number, address, consensus),
        }
    }

    /// Returns the number of the new shared poll.
    fn begin(&mut self, selection: PollSelection, poller: &Poller, consensus: &mut dyn Deliver) -> u32 {
        let number = self.free_number();
        self.joinable.insert((selection.clone(), poller.from, number));
        let (waiting, ended) = Default::default();
        let poll = SharedPoll { selection, first: poller.from, from: poller.from, waiting, ended };
        self.ask(number, &poll, poller.origin.requester, consensus);
        self.open.insert(number, poll);
        number
    }

    fn free_number(&mut self) -> u32 {
        loop {
            self.last_number = (self.last_number + 1) % u32::MAX;
            if !self.open.contains_key(&self.last_number) {
                return self.last_number;
            }
        }
    }

    fn asker(&self, number: u32) -> ReplyAddress {
        ReplyAddress::SharedPoll(self.loop_id, number)
    }

    fn ask(&self, number: u32, poll: &SharedPoll, requester: Requester, consensus: &mut dyn Deliver) {
        consensus.deliver(FromNet::Request {
            origin: Origin { requester, ..Origin::new(self.asker(number), 0) },
            request: poll.selection.request(poll.from, POLL_WAIT_MAX),
            if_not_leading: IfNotLeading::Read,
            handed_on: Moment::ZERO,
        });
    }

    /// The time at which [`SharedPolls::end_overdue`] has work.
    #[inline]
    pub fn deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    /// Ends the wait of `count_max` pollers at most.
    pub fn end_overdue(&mut self, now: Moment, count_max: usize, consensus: &mut dyn Deliver) {
        for _ in 0..count_max {
            match self.deadlines.first() {
                Some(&(until, address)) if until <= now => self.end_wait(address, consensus),
                _ => return,
            }
        }
    }

    fn end_wait(&mut self, address: ReplyAddress, consensus: &mut dyn Deliver) {
        let poller = self.pollers.get_mut(&address).expect("the caller has found the poller");
        let until = poller.until.take().expect("the poller waits");
        self.deadlines.remove(&(until, address));
        let number = poller.number;
        self.ask_for_progress(number, address, consensus);
    }

    /// Does nothing if the shared poll has its answer already.
    fn ask_for_progress(&mut self, number: u32, address: ReplyAddress, consensus: &mut dyn Deliver) {
        let asker = self.asker(number);
        let Some(poll) = self.open.get_mut(&number) else { return };
        poll.waiting.remove(&address);
        poll.ended.push(address);
        if poll.ended.len() == 1 {
            consensus.deliver(FromNet::EndWait { address: asker });
        }
    }
}
