//! The tests play consensus and the loop.

use bytes::Bytes;
use raftkv_api::access::{AccessChange, NewUser};
use raftkv_api::{Change, ChangePage, ErrorCode, Outcome, Reply, SetId};
use raftkv_auth::Access;
use raftkv_base::limits::SHARED_PAGES_BYTES_MAX;
use raftkv_shared::events::ConnectionId;

use super::*;

const WAIT: Duration = Duration::from_secs(5);

struct Rig {
    polls: SharedPolls,
    now: Moment,
    events: Vec<FromNet>,
}

/// An event for consensus. Each poll has its first revision.
#[derive(Debug, PartialEq, Eq)]
enum Sent {
    SharedPoll(u64),
    EndOfShared,
    PollOf(u32, u64),
    EndOf(u32),
}

fn origin(slot: u32) -> Origin {
    Origin::single(ConnectionId { slot, generation: 0 }, 0)
}

fn poll(key: &str, from: u64) -> WatchPoll {
    WatchPoll::of(Watch::key(key).from_revision(Revision(from))).waiting(WAIT)
}

/// Deletes of `key` at `revisions`, read at the revision before `next`.
fn page(key: &Bytes, revisions: &[u64], next: u64) -> Reply {
    let changes = revisions.iter().map(|revision| Change::new(Revision(*revision), key.clone(), None, None));
    let page = Box::new(ChangePage::new(changes.collect(), Revision(next), Bytes::new()));
    Reply { result: Ok(Outcome::Changes { revision: Revision(next - 1), page }), leader: None }
}

impl Rig {
    fn new() -> Rig {
        Rig { polls: SharedPolls::new(LoopId::FIRST, Arc::default()), now: Moment::ZERO, events: Vec::new() }
    }

    fn pass(&mut self, event: FromNet) {
        self.polls.pass(self.now, event, &mut |event| self.events.push(event));
    }

    /// The watcher has company.
    fn ask(&mut self, origin: Origin, poll: WatchPoll) {
        self.polls.company.meets_another(self::origin(u32::MAX).address, origin.requester.caller, &poll.watch);
        self.ask_as_it_comes(origin, poll);
    }

    fn ask_as_it_comes(&mut self, origin: Origin, poll: WatchPoll) {
        let request = Request::Changes(Box::new(poll));
        self.pass(FromNet::Request { origin, request, if_not_leading: IfNotLeading::Read, handed_on: Moment::ZERO });
    }

    /// One poller of the key `k` for each revision. Their slots count from 0.
    fn with_pollers(from: &[u64]) -> Rig {
        let mut rig = Rig::new();
        (0..).zip(from).for_each(|(slot, from)| rig.ask(origin(slot), poll("k", *from)));
        rig
    }

    fn end_wait(&mut self, slot: u32) {
        self.pass(FromNet::EndWait { address: origin(slot).address });
    }

    fn sent(&mut self) -> Vec<Sent> {
        let sent = |event| match event {
            FromNet::Request { origin, request: Request::Changes(poll), .. } => {
                let from = poll.watch.from.unwrap().0;
                if matches!(origin.address, ReplyAddress::SharedPoll(..)) {
                    Sent::SharedPoll(from)
                } else {
                    Sent::PollOf(origin.address.connection().unwrap().slot, from)
                }
            }
            FromNet::EndWait { address } if matches!(address, ReplyAddress::SharedPoll(..)) => Sent::EndOfShared,
            FromNet::EndWait { address } => Sent::EndOf(address.connection().unwrap().slot),
            other => panic!("{other:?}"),
        };
        self.events.drain(..).map(sent).collect()
    }

    /// Answers the oldest open shared poll.
    fn reply(&mut self, reply: Reply) {
        let origin = Origin::new(self.polls.asker(*self.polls.open.keys().next().unwrap()), 0);
        self.polls.on_reply(&origin, reply, Moment::ZERO, &mut |event| self.events.push(event));
    }

    fn reply_page(&mut self, revisions: &[u64], next: u64) {
        self.reply(page(&"k".into(), revisions, next));
    }

    /// For each answer: its slot, the revisions of its changes, and the next revision.
    fn answers(&mut self) -> Vec<(u32, Vec<u64>, u64)> {
        let mut answers = Vec::new();
        while self.polls.has_answers() {
            let Some(answer) = self.polls.answer_next(self.now, &mut |event| self.events.push(event)) else { continue };
            let Ok(Outcome::Changes { page, .. }) = answer.reply.result else { panic!("only pages are shared") };
            let revisions = page.changes.iter().map(|change| change.revision.0).collect();
            answers.push((answer.origin.address.connection().unwrap().slot, revisions, page.next.0));
        }
        answers
    }

    fn assert_nothing_is_left(&self) {
        let SharedPolls { open, joinable, answered_bytes, deadlines, .. } = &self.polls;
        assert!(self.polls.is_empty() && open.is_empty() && joinable.is_empty() && deadlines.is_empty());
        assert_eq!(*answered_bytes, 0);
    }
}

#[test]
fn watchers_of_the_same_keys_share_one_poll_and_its_page() {
    let mut rig = Rig::with_pollers(&[3, 3, 7]);
    assert_eq!(rig.sent(), [Sent::SharedPoll(3)]);
    rig.reply_page(&[7, 8], 9);
    assert_eq!(rig.answers(), [0, 1, 2].map(|slot| (slot, vec![7, 8], 9)));
    assert_eq!(rig.sent(), []);
    rig.assert_nothing_is_left();
}

#[test]
fn a_watcher_without_company_polls_alone() {
    let mut rig = Rig::new();
    let mut with_previous = poll("k", 3);
    with_previous.watch.with_previous = true;
    for _ in 0..2 {
        rig.ask_as_it_comes(origin(0), poll("k", 3));
        rig.ask_as_it_comes(origin(1), poll("l", 3));
        rig.ask_as_it_comes(Origin { requester: Requester::local(Caller(9)), ..origin(2) }, poll("k", 3));
        rig.ask_as_it_comes(origin(3), with_previous.clone());
        assert_eq!(rig.sent(), [0, 1, 2, 3].map(|slot| Sent::PollOf(slot, 3)));
    }
    rig.assert_nothing_is_left();
}

#[test]
fn a_watcher_shares_while_it_has_company_and_no_longer() {
    let mut rig = Rig::new();
    (0..3).for_each(|slot| rig.ask_as_it_comes(origin(slot), poll("k", 3)));
    assert_eq!(rig.sent(), [Sent::PollOf(0, 3), Sent::SharedPoll(3)]);
    rig.reply_page(&[3], 4);
    assert_eq!(rig.answers(), [1, 2].map(|slot| (slot, vec![3], 4)));

    rig.ask_as_it_comes(origin(0), poll("k", 4));
    assert_eq!(rig.sent(), [Sent::SharedPoll(4)]);
    rig.reply_page(&[4], 5);
    assert_eq!(rig.answers(), [(0, vec![4], 5)]);

    rig.ask_as_it_comes(origin(0), poll("k", 5));
    rig.end_wait(0);
    assert_eq!(rig.sent(), [Sent::PollOf(0, 5), Sent::EndOf(0)]);
}

#[test]
fn polls_of_other_keys_users_or_options_or_of_an_earlier_revision_are_not_joined() {
    let mut rig = Rig::with_pollers(&[3]);
    let mut with_previous = poll("k", 3);
    with_previous.watch.with_previous = true;
    rig.ask(origin(1), poll("l", 3));
    rig.ask(Origin { requester: Requester::local(Caller(9)), ..origin(2) }, poll("k", 3));
    rig.ask(origin(3), with_previous);
    rig.ask(origin(4), poll("k", 2));
    assert_eq!(rig.sent(), [3, 3, 3, 3, 2].map(Sent::SharedPoll));
}

#[test]
fn traced_polls_and_those_of_other_kinds_go_to_consensus_as_they_are() {
    let mut rig = Rig::new();
    let changes: [fn(&mut WatchPoll); 5] = [
        |poll| poll.wait = Duration::ZERO,
        |poll| poll.only_signals = true,
        |poll| poll.with_leases = true,
        |poll| poll.set = Some(SetId(1)),
        |poll| poll.from_key = "k".into(),
    ];
    for (slot, change) in (0..).zip(changes) {
        let mut poll = poll("k", 3);
        change(&mut poll);
        rig.ask(origin(slot), poll);
    }
    rig.ask(Origin { flight: FlightId::new(0, true), ..origin(5) }, poll("k", 3));
    assert_eq!(rig.sent(), [0, 1, 2, 3, 4, 5].map(|slot| Sent::PollOf(slot, 3)));
    rig.end_wait(3);
    assert_eq!(rig.sent(), [Sent::EndOf(3)]);
}

#[test]
fn a_trial_of_the_rules_sees_the_poll_of_each_client() {
    let mut access = Access::default();
    let root = NewUser { name: "root".into(), roles: vec!["root".into()], ..NewUser::default() };
    for change in [AccessChange::AddUser(root), AccessChange::SetMode(AccessMode::Trial)] {
        access.apply(Caller::ANONYMOUS, &change).unwrap();
    }
    let mut rig = Rig::new();
    rig.polls.served.publish_access(&access);
    rig.ask(origin(0), poll("k", 3));
    assert_eq!(rig.sent(), [Sent::PollOf(0, 3)]);
}

#[test]
fn a_watcher_gets_no_change_that_it_has_already() {
    let mut rig = Rig::with_pollers(&[3, 6, 7]);
    rig.sent();
    rig.reply_page(&[5, 7], 8);
    assert_eq!(rig.answers(), [(0, vec![5, 7], 8)]);
    assert_eq!(rig.sent(), [Sent::SharedPoll(6)]);
    rig.reply_page(&[7], 8);
    assert_eq!(rig.answers(), [(1, vec![7], 8), (2, vec![7], 8)]);
    rig.assert_nothing_is_left();
}

#[test]
fn a_watcher_does_not_wait_behind_a_further_laggard() {
    let mut rig = Rig::with_pollers(&[3, 6]);
    rig.reply_page(&[5], 6);
    rig.ask(origin(2), poll("k", 4));
    rig.answers();
    assert_eq!(rig.sent(), [3, 4, 6].map(Sent::SharedPoll));
}

#[test]
fn only_the_watchers_whose_wait_is_over_get_the_empty_page() {
    let mut rig = Rig::with_pollers(&[3, 50]);
    rig.now = Moment::ZERO + WAIT / 2;
    rig.ask(origin(2), poll("k", 3));
    rig.sent();
    assert_eq!(rig.polls.deadline(), Some(Moment::ZERO + WAIT));
    rig.polls.end_overdue(Moment::ZERO + WAIT, usize::MAX, &mut |event| rig.events.push(event));
    assert_eq!(rig.sent(), [Sent::EndOfShared]);
    rig.reply_page(&[], 20);
    assert_eq!(rig.answers(), [(1, vec![], 50), (0, vec![], 20)], "a watch of the future must not go back");
    assert_eq!(rig.sent(), [Sent::SharedPoll(20)]);
    rig.ask(origin(0), poll("k", 3));
    assert_eq!(rig.sent(), [], "the shared poll knows that its keys were quiet since revision 3");
    rig.reply_page(&[21], 22);
    assert_eq!(rig.answers(), [(0, vec![21], 22), (2, vec![21], 22)]);
    rig.assert_nothing_is_left();
}

/// A node that stops, or has no leader, ends all waits.
#[test]
fn an_empty_page_that_nobody_has_asked_for_reaches_all_watchers() {
    let mut rig = Rig::with_pollers(&[3, 4]);
    rig.reply_page(&[], 20);
    assert_eq!(rig.answers(), [(0, vec![], 20), (1, vec![], 20)]);
    rig.assert_nothing_is_left();
}

#[test]
fn after_an_error_each_watcher_polls_alone() {
    let mut rig = Rig::with_pollers(&[3, 4, 30]);
    rig.reply(Reply::refused(ErrorCode::RevisionCompacted, "revision 3 is trimmed", None));
    rig.sent();
    rig.end_wait(1);
    assert_eq!(rig.answers(), []);
    assert_eq!(rig.sent(), [Sent::PollOf(0, 3), Sent::PollOf(1, 4), Sent::EndOf(1), Sent::PollOf(2, 30)]);
    rig.assert_nothing_is_left();
}

#[test]
fn an_error_loses_no_progress_of_a_shared_poll() {
    let mut rig = Rig::with_pollers(&[3, 3, 3]);
    rig.end_wait(0);
    rig.reply_page(&[], 20);
    rig.answers();
    rig.end_wait(1);
    rig.sent();
    rig.reply(Reply::refused(ErrorCode::ShuttingDown, "the node is stopping", None));
    assert_eq!(rig.answers(), [(2, vec![], 20)]);
    assert_eq!(rig.sent(), [Sent::PollOf(1, 20), Sent::EndOf(1)]);
    rig.assert_nothing_is_left();
}

#[test]
fn a_wait_that_ends_during_the_pushes_also_ends_the_next_shared_poll() {
    let mut rig = Rig::with_pollers(&[3, 6]);
    rig.reply_page(&[5], 6);
    rig.sent();
    rig.end_wait(1);
    rig.answers();
    assert_eq!(rig.sent(), [Sent::SharedPoll(6), Sent::EndOfShared]);
}

#[test]
fn the_next_poll_of_a_connection_does_not_replace_its_unanswered_one() {
    let mut rig = Rig::with_pollers(&[3]);
    rig.end_wait(0);
    rig.ask(Origin { sequence: 1, ..origin(0) }, poll("k", 4));
    rig.end_wait(0);
    assert_eq!(rig.sent(), [Sent::SharedPoll(3), Sent::EndOfShared, Sent::PollOf(0, 4), Sent::EndOf(0)]);
    rig.reply_page(&[], 9);
    assert_eq!(rig.answers(), [(0, vec![], 9)]);
}

#[test]
fn the_watchers_of_a_page_without_room_poll_alone() {
    let mut rig = Rig::with_pollers(&[3]);
    rig.ask(origin(1), poll("l", 3));
    rig.sent();
    rig.reply(page(&vec![b'k'; SHARED_PAGES_BYTES_MAX].into(), &[7], 8));
    rig.reply(page(&"l".into(), &[7], 8));
    assert_eq!(rig.answers(), [(0, vec![7], 8)]);
    assert_eq!(rig.sent(), [Sent::PollOf(1, 7)]);
    rig.assert_nothing_is_left();
}

#[test]
fn the_number_of_a_shared_poll_is_neither_in_use_nor_that_of_confirmations() {
    let mut rig = Rig::with_pollers(&[3]);
    rig.polls.last_number = u32::MAX - 2;
    (1..).zip(["l", "m", "n"]).for_each(|(slot, key)| rig.ask(origin(slot), poll(key, 3)));
    assert_eq!(Vec::from_iter(rig.polls.open.keys().copied()), [0, 1, 2, u32::MAX - 1]);
}
