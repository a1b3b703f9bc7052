//! Collects the writes of a turn, so that they share log entries, and proposes them.
//!
//! `preparation` decides first whether the cluster's feature level allows them. Other components see the queue only
//! through a `batch`, from which they refuse the writes that exceed a limit.

pub(crate) mod batch;
mod preparation;

use raftkv_api::{Command, CommandKind, LeaseCommand, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::BATCH_BYTES_MAX;
use raftkv_base::{Moment, Term, lowered};

use crate::context::TurnContext;
use crate::effects::Recipient;
use crate::scripts::Scripts;
use crate::tick_plan::TickPlan;
use crate::writes::copies::UnappliedCopies;
use crate::writes::proposal::Proposal;
use crate::writes::proposer::batch::WriteBatch;

#[derive(Debug, Default)]
pub struct Proposer {
    /// The effects of scripts come before all other writes. Between turns, each write is from the current term.
    queue: Vec<Proposal>,
    /// Since when [`Proposer::prepare`] makes the queue wait.
    /// It is `None` while the queue is empty, so that a later write gets its whole waiting time.
    waiting_since: Option<Moment>,
    /// The bytes of values that the unapplied entries may copy, as Redis's `APPEND` does. Writes wait at a limit on these bytes.
    copies: UnappliedCopies,
}

impl Proposer {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    #[inline]
    pub fn add(&mut self, proposal: Proposal) {
        self.queue.push(proposal);
    }

    /// Queues the effects of scripts after earlier effects, but before the plain writes that wait. Those writes could
    /// otherwise change the keys that the scripts have read, and make the scripts fail.
    pub fn add_script_effects(&mut self, proposals: Vec<Proposal>) {
        let is_of_script = |proposal: &Proposal| matches!(proposal.recipient(), Recipient::Script { .. });
        let at = self.queue.iter().rposition(is_of_script).map_or(0, |last| last + 1);
        self.queue.splice(at..at, proposals);
    }

    /// Whether writes are queued, and may wait for further writes. A keep-alive must not wait, and a full entry would gain nothing.
    pub fn may_collect(&self) -> bool {
        let is_keep_alive =
            |command: &Command| matches!(command.kind, CommandKind::Lease { command: LeaseCommand::Keep(_), .. });
        !self.is_idle()
            && self.queue.iter().map(Proposal::cost_bytes).sum::<usize>() < lowered!(BATCH_BYTES_MAX)
            && !self.queue.iter().flat_map(Proposal::commands).any(is_keep_alive)
    }

    pub fn has_write_of(&self, recipient: Recipient) -> bool {
        self.queue.iter().any(|proposal| proposal.recipient() == recipient)
    }

    /// Removes the writes that this node has accepted in another term than `leads_in`. If such a write took effect now, it
    /// could overtake a newer request of the same client.
    pub fn take_stale(&mut self, leads_in: Option<Term>) -> Vec<(Recipient, Request)> {
        let is_stale = |proposal: &mut Proposal| Some(proposal.term()) != leads_in && !mutant(Guard::StaleWriteRefused);
        if !self.queue.iter_mut().any(is_stale) {
            return Vec::new();
        }
        self.queue.extract_if(.., is_stale).map(|proposal| (proposal.recipient(), proposal.into_request())).collect()
    }

    /// The writes that this turn may propose. The other writes stay queued: all of them during a script's write pause, and
    /// otherwise those beyond the limit on copied values.
    pub fn next_batch(&mut self, turn: &TurnContext, scripts: &Scripts, history_bytes_max: u64) -> WriteBatch<'_> {
        self.copies.release(turn.cluster.term(), turn.state.applied());
        let len =
            if scripts.holds_writes(turn.now) { 0 } else { self.copies.count_fitting(&self.queue, history_bytes_max) };
        WriteBatch::new(self, len)
    }

    fn whole_queue(&mut self) -> WriteBatch<'_> {
        let len = self.queue.len();
        WriteBatch::new(self, len)
    }

    /// Writes may wait for the limit on copied values in `copies`. If this turn has freed a part of it, they go on at once.
    #[inline]
    pub fn plan_ticks(&self, turn: &TurnContext, plan: &mut TickPlan) {
        let has_more =
            !self.queue.is_empty() && self.waiting_since.is_none() && self.copies.has_applied(turn.state.applied());
        plan.tick_at(has_more.then_some(turn.now));
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        let term = turn.cluster.term();
        let stale = self.queue.iter().map(Proposal::term).find(|accepted_in| *accepted_in != term);
        assert_eq!(stale, None, "a write of another term is still queued in term {term}");
        let is_of_script = |proposal: &&Proposal| matches!(proposal.recipient(), Recipient::Script { .. });
        let late = self.queue.iter().skip_while(is_of_script).find(is_of_script).map(Proposal::recipient);
        assert_eq!(late, None, "the effects of a script are queued behind a plain write");
        assert!(self.waiting_since.is_none() || !self.is_idle(), "an empty queue waits since {:?}", self.waiting_since);
        self.copies.check_invariants(turn);
        if let Some(since) = self.waiting_since {
            turn.check_past("the wait of the queued writes", since);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn recipients(&self) -> impl Iterator<Item = Recipient> {
        self.queue.iter().map(Proposal::recipient)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &TurnContext) {
        self.copies.check_idle(turn);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use raftkv_api::access::Caller;
    use raftkv_api::protobuf::decode_envelope;
    use raftkv_api::{Action, EntryTimes, ErrorCode, KeyRange, Operation, Reply, WriteGroup, WriteId};
    use raftkv_base::SessionId;
    use raftkv_base::limits::{ENTRY_DATA_BYTES_MAX, REDIS_ONLY_LEVEL, WRITES_MAX};
    use raftkv_interthread::events::ToNet;

    use super::*;
    use crate::Effects;
    use crate::reads::PendingReads;
    use crate::testing::{client, get};
    use crate::writes::proposal::{encode_entry, fitting_into_entry};

    fn put(bytes: usize) -> Request {
        Request::Write(Operation::Put { key: "k".into(), value: vec![0; bytes].into() })
    }

    fn add(proposer: &mut Proposer, term: Term, recipient: Recipient, write: Request) {
        proposer.add(Proposal::new(term, recipient, write));
    }

    /// The proposals of each entry.
    fn take_entries(proposer: &mut Proposer) -> Vec<Vec<Proposal>> {
        let queue = &mut proposer.queue;
        std::iter::from_fn(|| (!queue.is_empty()).then(|| queue.drain(..fitting_into_entry(queue)).collect())).collect()
    }

    fn recipients(entries: &[Vec<Proposal>]) -> Vec<Vec<Recipient>> {
        entries.iter().map(|entry| entry.iter().map(Proposal::recipient).collect()).collect()
    }

    fn data(entry: &[Proposal]) -> Bytes {
        encode_entry(REDIS_ONLY_LEVEL, EntryTimes { cluster_time_ms: 7, date_ms: 9 }, entry)
    }

    fn commands(entry: &[Proposal]) -> Vec<Command> {
        decode_envelope(data(entry)).unwrap().commands
    }

    #[test]
    fn a_large_write_of_a_session_gets_an_entry_of_its_own() {
        let numbered = |bytes| put(bytes).numbered(Some(WriteId { session: SessionId(1), number: 1, confirmed: 0 }));
        let mut proposer = Proposer::default();
        for write in [numbered(10), put(40_000), numbered(40_000), numbered(40_000), put(10), put(10)] {
            add(&mut proposer, Term(1), client(0), write);
        }
        assert_eq!(Vec::from_iter(take_entries(&mut proposer).iter().map(Vec::len)), [2, 1, 1, 2]);
    }

    #[test]
    fn an_entry_is_from_redis_only_if_no_other_client_may_put_a_key() {
        let redis = Recipient::Script { number: 1, caller: Caller::ANONYMOUS };
        let delete = || Request::Write(Operation::Delete { key: "k".into() });
        let group = |writes: [Request; 2]| {
            let mut group = WriteGroup::default();
            writes.into_iter().for_each(|write| group.push(write).unwrap());
            Request::WriteGroup(Box::new(group))
        };
        for (other, is_from_redis) in [
            (delete(), true),
            (Request::OpenSession, true),
            (group([delete(), delete()]), true),
            (put(1), false),
            (group([delete(), put(1)]), false),
            (Action::add("k", 1).into_request(Vec::new()), false),
        ] {
            let entry = [Proposal::new(Term(1), redis, put(1)), Proposal::new(Term(1), client(1), other.clone())];
            assert_eq!(decode_envelope(data(&entry)).unwrap().is_from_redis, is_from_redis, "{other:?}");
        }
    }

    #[test]
    fn an_entry_holds_only_as_many_ranges_as_it_may_touch_keys() {
        let mut proposer = Proposer::default();
        for sequence in 0..9 {
            add(
                &mut proposer,
                Term(1),
                client(sequence),
                Action::DeleteRange(KeyRange::prefix("k")).into_request(Vec::new()),
            );
        }
        assert_eq!(recipients(&take_entries(&mut proposer)).iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 1]);
    }

    #[test]
    fn a_write_that_goes_to_the_next_leader_keeps_its_session_and_its_conditions() {
        let id = Some(WriteId { session: SessionId(5), number: 7, confirmed: 3 });
        let list = Request::Writes(vec![Operation::Delete { key: "k".into() }]);
        let writes = [put(1), list, Action::add("k", 1).into_request(vec![raftkv_api::Expected::Exists])];
        let numbered = writes.clone().map(|write| write.numbered(id));
        for request in writes.into_iter().chain(numbered).chain([Request::OpenSession]) {
            let mut proposer = Proposer::default();
            add(&mut proposer, Term(1), client(0), request.clone());
            assert_eq!(proposer.take_stale(None), [(client(0), request)]);
        }
    }

    #[test]
    fn writes_of_one_turn_share_entries_up_to_the_bound_and_keep_their_order() {
        let mut proposer = Proposer::default();
        for (sequence, bytes) in [100, 100, BATCH_BYTES_MAX - 200, 100, 2 * BATCH_BYTES_MAX, 1].into_iter().enumerate()
        {
            add(&mut proposer, Term(1), client(sequence as u64), put(bytes));
        }
        let entries = take_entries(&mut proposer);
        let expected = [vec![client(0), client(1)], vec![client(2), client(3)], vec![client(4)], vec![client(5)]];
        assert_eq!(recipients(&entries), expected);
        assert!(entries.iter().all(|entry| entry.len() == commands(entry).len()));
        assert!(proposer.is_idle());
    }

    /// Otherwise a change of the leader could apply one part of the list and lose the other.
    #[test]
    fn a_list_stays_in_one_entry_and_each_of_its_writes_is_a_command() {
        let list = |count, bytes| {
            let Request::Write(operation) = put(bytes) else { unreachable!("a put writes") };
            Request::Writes(vec![operation; count])
        };
        let mut proposer = Proposer::default();
        let requests =
            [put(1), list(3, 1), list(1000, 1000), list(WRITES_MAX, 1), put(1), list(WRITES_MAX, 10), put(1)];
        for (sequence, request) in requests.into_iter().enumerate() {
            assert_eq!(request.check(), Ok(()));
            add(&mut proposer, Term(1), client(sequence as u64), request);
        }
        let entries = take_entries(&mut proposer);
        let expected = [vec![client(0), client(1)], vec![client(2)], vec![client(3), client(4), client(5), client(6)]];
        assert_eq!(recipients(&entries), expected);
        let counts = entries.iter().map(|entry| commands(entry).len());
        assert_eq!(counts.collect::<Vec<_>>(), [4, 1000, 2 * WRITES_MAX + 2]);
        let is_one = |command: Command| command.operations.len() == 1;
        assert!(entries.iter().flat_map(|entry| commands(entry)).all(is_one));
        assert!(entries.iter().all(|entry| data(entry).len() <= ENTRY_DATA_BYTES_MAX));
    }

    #[test]
    fn a_list_that_puts_anything_makes_the_data_grow() {
        let (delete, put) =
            (Operation::Delete { key: "k".into() }, Operation::Put { key: "k".into(), value: "v".into() });
        let mut proposer = Proposer::default();
        add(&mut proposer, Term(1), client(1), Request::Writes(vec![delete.clone(), delete.clone()]));
        add(&mut proposer, Term(1), client(2), Request::Writes(vec![delete, put]));
        let mut effects = Effects::default();
        proposer.whole_queue().refuse_growing(&Reply::refused(ErrorCode::NoSpace, "full", None), &mut effects);
        let net = effects.net;
        assert!(matches!(net[..], [ToNet::Reply { origin, .. }] if origin.sequence == 2), "{net:?}");
        assert_eq!(recipients(&take_entries(&mut proposer)), [[client(1)]]);
    }

    #[test]
    fn a_batch_neither_shows_nor_refuses_the_postponed_writes() {
        let mut proposer = Proposer::default();
        for sequence in 1..=3 {
            add(&mut proposer, Term(1), client(sequence), put(1));
        }
        let mut batch = WriteBatch::new(&mut proposer, 2);
        assert_eq!(batch.decode_commands().count(), 2);
        batch.refuse_growing(&Reply::refused(ErrorCode::NoSpace, "full", None), &mut Effects::default());
        assert_eq!(batch.decode_commands().count(), 0);
        assert_eq!(recipients(&take_entries(&mut proposer)), [[client(3)]]);
    }

    #[test]
    fn a_write_taken_in_one_term_is_not_proposed_in_another() {
        let mut proposer = Proposer::default();
        add(&mut proposer, Term(1), client(1), put(1));
        add(&mut proposer, Term(3), client(2), put(1));
        let mut reads = PendingReads::new(Duration::ZERO);
        reads.add_as_leader(client(3), get());
        assert_eq!(reads.take_stale(Some(Term(3))), []);
        assert_eq!(proposer.take_stale(Some(Term(3))), [(client(1), put(1))]);
        assert_eq!(recipients(&take_entries(&mut proposer)), [[client(2)]]);
        let list = Request::Writes(vec![Operation::Delete { key: "k".into() }; 2]);
        add(&mut proposer, Term(3), client(4), list.clone());
        assert_eq!(proposer.take_stale(None), [(client(4), list)]);
        assert_eq!(reads.take_stale(None), [(client(3), get())]);
    }

    #[test]
    fn the_effects_of_scripts_keep_their_order_and_go_before_plain_writes() {
        let script = |number| Recipient::Script { number, caller: Caller::ANONYMOUS };
        let mut proposer = Proposer::default();
        add(&mut proposer, Term(1), client(1), put(1));
        for number in [1, 2] {
            proposer.add_script_effects(vec![Proposal::new(Term(1), script(number), put(1))]);
        }
        assert_eq!(recipients(&take_entries(&mut proposer)), [[script(1), script(2), client(1)]]);
    }
}
