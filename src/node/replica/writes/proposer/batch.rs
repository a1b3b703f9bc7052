//! The writes that one turn proposes. The budgets refuse some of them, and the rest goes into the log. Pure.

use raftkv_api::access::Caller;
use raftkv_api::{CapacityLimit, Command, Error, Leader, Reply};
use raftkv_base::LogIndex;
use raftkv_raft::ProposeRefused;

use crate::cluster::availability::no_space_reply;
use crate::cluster::levels::level_in_log;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::reads::interleaved::InterleavedReads;
use crate::reply;
use crate::writes::pending::PendingWrites;
use crate::writes::proposal::{Proposal, encode_entry, fitting_into_entry};
use crate::writes::proposer::Proposer;
use crate::writes::retries::RepeatableWrite;

/// The first `len` writes in the proposer's queue. A write leaves the queue only with a refusal or into the log, so a dropped
/// batch loses no write.
pub struct WriteBatch<'a> {
    proposer: &'a mut Proposer,
    len: usize,
}

impl WriteBatch<'_> {
    pub(super) fn new(proposer: &mut Proposer, len: usize) -> WriteBatch<'_> {
        WriteBatch { proposer, len }
    }

    /// The commands of all writes. This method decodes each *write group*: consecutive small writes that travel as one encoded request.
    pub fn decode_commands(&mut self) -> impl Iterator<Item = &Command> + Clone {
        self.proposer.queue[..self.len].iter_mut().for_each(Proposal::decode);
        self.commands_outside_groups()
    }

    /// The commands of all writes, except for the write groups that are still encoded.
    pub fn commands_outside_groups(&self) -> impl Iterator<Item = &Command> + Clone {
        self.proposer.queue[..self.len].iter().flat_map(Proposal::commands)
    }

    pub fn write_count(&self) -> usize {
        self.len
    }

    /// Whether a write grants a lease.
    #[inline]
    pub fn has_grants(&self) -> bool {
        self.proposer.queue[..self.len].iter().any(Proposal::grants_lease)
    }

    /// Answers the writes that make the data grow with `refusal`.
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

    pub(super) fn remove_refused(
        &mut self,
        leader: &Option<Leader>,
        effects: &mut Effects,
        mut refusal_of: impl FnMut(&mut Proposal) -> Option<Error>,
    ) {
        let refused = self.proposer.queue.extract_if(..self.len, |proposal| {
            let Some(error) = refusal_of(proposal) else { return false };
            effects.reply(proposal.recipient(), Reply { result: Err(error), leader: leader.clone() });
            true
        });
        self.len -= refused.count();
    }

    /// Encodes the writes, once, and appends them to the log. Returns the last new entry.
    pub fn propose(
        self,
        turn: &mut TurnContext,
        writes: &mut PendingWrites,
        reads: &mut InterleavedReads,
        effects: &mut Effects,
    ) -> Option<LogIndex> {
        let times = turn.entry_times();
        let level = level_in_log(&turn.cluster);
        let mut last = None;
        let mut rest = self.proposer.queue.drain(..self.len);
        while rest.len() > 0 {
            let count = fitting_into_entry(rest.as_slice());
            let in_entry = &rest.as_slice()[..count];
            let data = encode_entry(level, times, in_entry);
            let repeatable = RepeatableWrite::new(times, in_entry, &data);
            if let Some(attempt) = repeatable.as_ref().and_then(|retry| writes.find_attempt(retry)) {
                let retry = rest.next().expect("the entry has one write");
                if let Some(earlier) = writes.replace_attempt(turn.now, attempt, retry) {
                    effects.reply(earlier, reply::write_expired(turn.cluster.leader()));
                }
                continue;
            }
            match turn.cluster.propose(turn.now, data, &mut effects.raft) {
                Ok(proposed) => {
                    #[cfg(any(test, feature = "mutants"))]
                    for proposal in in_entry {
                        raftkv_base::assert_rule!(
                            proposal.term() == proposed.term,
                            "{proposal:?} enters the log in term {}",
                            proposed.term
                        );
                        turn.ledger.on_logged(proposal.recipient());
                    }
                    self.proposer.copies.reserve(proposed.index, in_entry);
                    last = Some(proposed.index);
                    writes.add_entry(turn.now, proposed, rest.by_ref().take(count), reads);
                    if let Some(repeatable) = repeatable {
                        writes.mark_last_as_repeatable(repeatable);
                    }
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
