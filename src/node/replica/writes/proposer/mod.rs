//! Collects the writes of a turn, so that they share log entries, and proposes them.
//!
//! `preparation` decides first whether the cluster's feature level allows them.

mod preparation;

use raftkv_api::access::Caller;
use raftkv_api::{CapacityLimit, Command, EntryTimes, Error, Leader, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{LogIndex, Moment, Term};
use raftkv_raft::ProposeRefused;

use crate::cluster::availability::no_space_reply;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::reply;
use crate::tick_plan::TickPlan;
use crate::writes::copies::UnappliedCopies;
use crate::writes::pending::PendingWrites;
use crate::writes::proposal::{Proposal, encode_entry, fitting_into_entry};

#[derive(Debug, Default)]
pub struct Proposer {
    queue: Vec<Proposal>,
    /// Since when [`Proposer::prepare`] makes the queue wait.
    waiting_since: Option<Moment>,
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

    pub fn has_write_of(&self, recipient: Recipient) -> bool {
        self.queue.iter().any(|proposal| proposal.recipient() == recipient)
    }

    /// Removes the writes that this node has accepted in another term than `leads_in`. If such a write took effect now, it
    /// could overtake a newer request of the same client.
    pub fn take_stale(&mut self, leads_in: Option<Term>) -> Vec<(Recipient, Request)> {
        let is_stale = |proposal: &mut Proposal| Some(proposal.term()) != leads_in && holds(Guard::StaleWriteRefused);
        if !self.queue.iter_mut().any(is_stale) {
            return Vec::new();
        }
        self.queue.extract_if(.., is_stale).map(|proposal| (proposal.recipient(), proposal.into_request())).collect()
    }

    /// Like [`Proposer::refuse_if`], for the writes that make the data grow.
    pub fn refuse_growing(&mut self, refusal: &Reply, effects: &mut Effects) {
        self.refuse_if(refusal, effects, |commands| commands.iter().any(Command::may_grow));
    }

    /// Calls `is_refused` with the commands of each request, in order. The requests for which it is true get `refusal`.
    pub fn refuse_if(
        &mut self,
        refusal: &Reply,
        effects: &mut Effects,
        mut is_refused: impl FnMut(&[Command]) -> bool,
    ) {
        let error = refusal.result.as_ref().expect_err("a refusal has an error");
        self.remove_refused(&refusal.leader, effects, |proposal| {
            proposal.judge(|commands| is_refused(commands).then(|| error.clone()))
        });
    }

    #[inline]
    pub fn has_grants(&self) -> bool {
        self.queue.iter().any(Proposal::grants_lease)
    }

    /// Calls `admit` for each request that grants leases, with its caller and its number of grants. An error refuses
    /// the request.
    pub fn judge_grants(
        &mut self,
        leader: &Option<Leader>,
        effects: &mut Effects,
        mut admit: impl FnMut(Caller, u64) -> Result<(), Error>,
    ) {
        self.remove_refused(leader, effects, |proposal| {
            if !proposal.grants_lease() {
                return None;
            }
            let caller = proposal.recipient().caller();
            proposal.judge(|commands| match commands.iter().map(Command::grants).sum::<usize>() {
                0 => None,
                grants => admit(caller, grants as u64).err(),
            })
        });
    }

    fn remove_refused(
        &mut self,
        leader: &Option<Leader>,
        effects: &mut Effects,
        mut refusal_of: impl FnMut(&mut Proposal) -> Option<Error>,
    ) {
        self.queue.retain_mut(|proposal| {
            let Some(error) = refusal_of(proposal) else { return true };
            effects.reply(proposal.recipient(), Reply { result: Err(error), leader: leader.clone() });
            false
        });
    }

    /// The commands of all writes. It decodes the runs.
    pub fn decode_commands(&mut self) -> impl Iterator<Item = &Command> + Clone {
        self.queue.iter_mut().for_each(Proposal::decode);
        self.queue.iter().flat_map(Proposal::commands)
    }

    /// The commands of all writes outside the encoded runs.
    pub fn commands_outside_runs(&self) -> impl Iterator<Item = &Command> {
        self.queue.iter().flat_map(Proposal::commands)
    }

    /// The number of queued writes that the limit on copies lets this turn propose.
    pub fn count_within_copies(&mut self, turn: &TurnContext, history_bytes_max: u64) -> usize {
        self.copies.release(turn.cluster.term(), turn.state.applied());
        self.copies.count_fitting(&self.queue, history_bytes_max)
    }

    /// Removes the writes after the first `count`, until [`Proposer::put_back`].
    pub fn split_off(&mut self, count: usize) -> Vec<Proposal> {
        self.queue.split_off(count)
    }

    pub fn put_back(&mut self, mut postponed: Vec<Proposal>) {
        self.queue.append(&mut postponed);
    }

    /// Writes may wait for the limit on copied values in `copies`. If this turn has freed a part of it, they go on at once.
    #[inline]
    pub fn plan_ticks(&self, turn: &TurnContext, plan: &mut TickPlan) {
        let has_more =
            !self.queue.is_empty() && self.waiting_since.is_none() && self.copies.has_applied(turn.state.applied());
        plan.tick_at(has_more.then_some(turn.now));
    }

    /// Encodes the queued writes, once, and appends them to the log. Returns the last new entry.
    pub fn propose_all(
        &mut self,
        turn: &mut TurnContext,
        writes: &mut PendingWrites,
        times: EntryTimes,
        effects: &mut Effects,
    ) -> Option<LogIndex> {
        let mut last = None;
        let mut rest = self.queue.drain(..);
        while rest.len() > 0 {
            let count = fitting_into_entry(rest.as_slice());
            let in_entry = &rest.as_slice()[..count];
            match turn.cluster.propose(turn.now, encode_entry(times, in_entry), &mut effects.raft) {
                Ok(proposed) => {
                    self.copies.reserve(proposed.index, in_entry);
                    last = Some(proposed.index);
                    writes.add_entry(turn.now, proposed, rest.by_ref().take(count));
                }
                Err(refused) => {
                    for proposal in rest.by_ref().take(count) {
                        effects.reply(proposal.recipient(), refused_reply(turn, refused));
                    }
                }
            }
        }
        last
    }
}

pub fn refused_reply(turn: &TurnContext, refused: ProposeRefused) -> Reply {
    match refused {
        ProposeRefused::NotLeader => reply::write_replaced(turn.cluster.id(), turn.cluster.leader()),
        ProposeRefused::NoSpace => no_space_reply(turn),
        ProposeRefused::Busy => {
            turn.state.shared().refusals.count(CapacityLimit::Queues);
            reply::busy("too many bytes wait to be committed", turn.cluster.leader())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use raftkv_api::protobuf::decode_envelope;
    use raftkv_api::{Action, ErrorCode, KeyRange, Operation, WriteId};
    use raftkv_base::SessionId;
    use raftkv_base::limits::{BATCH_BYTES_MAX, ENTRY_DATA_BYTES_MAX, WRITES_MAX};
    use raftkv_interthread::events::ToNet;

    use super::*;
    use crate::reads::PendingReads;
    use crate::testing::{client, get};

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
        encode_entry(EntryTimes { cluster_time_ms: 7, date_ms: 9 }, entry)
    }

    fn commands(entry: &[Proposal]) -> Vec<Command> {
        decode_envelope(data(entry)).unwrap().commands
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
        proposer.refuse_growing(&Reply::refused(ErrorCode::NoSpace, "full", None), &mut effects);
        let net = effects.net;
        assert!(matches!(net[..], [ToNet::Reply { origin, .. }] if origin.sequence == 2), "{net:?}");
        assert_eq!(recipients(&take_entries(&mut proposer)), [[client(1)]]);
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
