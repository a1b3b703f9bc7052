//! Fetches lost history from the peers, outside Raft, and answers their requests. Pure.
//!
//! The node asks one peer for one block at a time. After a refusal or a timeout it asks the next peer, with a growing pause.

use std::time::Duration;

use raftkv_api::incident::{HistoryCursor, PeerNote};
use raftkv_base::{Moment, NodeId, lowered};
use raftkv_interthread::events::ToNet;
use raftkv_kv::{BlockRefusal, HistoryRefill, RefillProgress};

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::snapshots::freeze::last_of_intact_state;
use crate::tick_plan::TickPlan;
use crate::writes::budget::DataBudget;

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause after a cancelled refill. The next one fetches all blocks again.
const RESTART_PAUSE: Duration = Duration::from_secs(600);
/// The pause after a refill that had no space to begin. A full disk or short memory has often caused the loss, and then ends.
const SPACE_PAUSE: Duration = Duration::from_secs(2);
const STEP_ITEMS: usize = 2048;

#[derive(Debug, Default)]
pub struct HistoryRefiller {
    refill: Option<Box<HistoryRefill>>,
    /// The request for a block. It is `None` while `refill` is `None`.
    request: Option<BlockRequest>,
    /// Chooses the peer.
    failures: usize,
    pause: Duration,
    paused_until: Moment,
}

#[derive(Debug)]
struct BlockRequest {
    peer: NodeId,
    cursor: HistoryCursor,
    deadline: Moment,
    /// It waits here while the state is within a long command.
    reply: Option<Vec<u8>>,
}

impl HistoryRefiller {
    pub fn on_state_replaced(&mut self) {
        self.cancel(Moment::ZERO);
    }

    /// Runs with every tick while the node has a confirmed loss.
    pub fn maybe_begin(&mut self, turn: &TurnContext) {
        if self.refill.is_none() && turn.now >= self.paused_until {
            self.refill = Some(Box::new(HistoryRefill::new(turn.state.store().view())));
        }
    }

    /// Returns true if this is the awaited reply. [`HistoryRefiller::step`] uses it.
    pub fn on_block(&mut self, peer: NodeId, cursor: HistoryCursor, block: Vec<u8>) -> bool {
        let Some(request) = self.request.as_mut().filter(|asked| (asked.peer, asked.cursor) == (peer, cursor)) else {
            return false;
        };
        request.reply = Some(block);
        true
    }

    #[inline]
    pub fn plan_ticks(&self, plan: &mut TickPlan) {
        if self.refill.is_some() {
            plan.keep_ticking();
        }
    }

    /// Runs with every tick, and after each reply.
    pub fn step(&mut self, turn: &TurnContext, budget: &DataBudget, effects: &mut Effects) {
        let Some(refill) = self.refill.as_ref().filter(|_| turn.state.is_settled()) else { return };
        if !budget.has_space_for_history(turn, refill.added_bytes()) {
            let pause = if refill.added_bytes() == 0 { SPACE_PAUSE } else { RESTART_PAUSE };
            self.cancel(turn.now + pause);
        }
        self.maybe_end_request(turn);
        let Some(refill) = self.refill.as_mut().filter(|_| self.request.is_none()) else { return };
        let progress = refill.step(turn.state.store().view(), lowered!(STEP_ITEMS));
        match progress {
            RefillProgress::NeedsBlock(cursor) if turn.now >= self.paused_until => self.ask(turn, cursor, effects),
            RefillProgress::NeedsBlock(_) | RefillProgress::Working => {}
            RefillProgress::Ready => {
                turn.state.shared().served.write().store.take_refilled(refill);
                log::info!("has fetched the lost history from the other members");
                effects.is_history_refilled = true;
            }
            RefillProgress::Ended => self.refill = None,
        }
    }

    fn maybe_end_request(&mut self, turn: &TurnContext) {
        let is_overdue =
            |request: &BlockRequest| turn.cluster.raft().is_reply_overdue(turn.now, (request.peer, request.deadline));
        let ended = self.request.take_if(|request| request.reply.is_some() || is_overdue(request));
        let Some((request, refill)) = ended.zip(self.refill.as_mut()) else { return };
        let block = request.reply.ok_or(BlockRefusal::Unusable);
        let result = block.and_then(|block| refill.add_block(turn.state.store().view(), &block));
        self.pause = match result {
            Ok(()) => Duration::ZERO,
            Err(BlockRefusal::Unusable) => (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX),
            Err(BlockRefusal::OtherHistory) => {
                log::warn!("the history of node {} does not lead to that of this node", request.peer);
                RESTART_PAUSE
            }
        };
        self.failures += usize::from(result.is_err());
        self.paused_until = turn.now + self.pause;
    }

    fn ask(&mut self, turn: &TurnContext, cursor: HistoryCursor, effects: &mut Effects) {
        let mut peers = turn.cluster.peers().iter();
        let Some((&peer, _)) = self.failures.checked_rem(peers.len()).and_then(|at| peers.nth(at)) else { return };
        self.request = Some(BlockRequest { peer, cursor, deadline: turn.now + REPLY_TIMEOUT, reply: None });
        effects.net.push(ToNet::Tell { to: Some(peer), note: PeerNote::HistoryWanted { sent: turn.now, cursor } });
    }

    fn cancel(&mut self, paused_until: Moment) {
        if let Some(refill) = &mut self.refill {
            refill.cancel();
        }
        self.request = None;
        self.pause = Duration::ZERO;
        self.paused_until = paused_until;
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        if let Some(request) = &self.request {
            assert!(self.refill.is_some(), "node {} is asked for a block without a refill", request.peer);
            turn.check_within("the request for a block", request.deadline, REPLY_TIMEOUT);
        }
        assert!(self.pause <= RESTART_PAUSE, "the refill pauses for {:?}", self.pause);
        turn.check_within("the pause of the refill", self.paused_until, RESTART_PAUSE);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn is_refilling(&self) -> bool {
        self.refill.is_some()
    }
}

/// The reply to [`PeerNote::HistoryWanted`].
pub fn history_block_note(turn: &TurnContext, cursor: HistoryCursor) -> PeerNote {
    let block = last_of_intact_state(turn).and_then(|_| turn.state.store().view().history_block(cursor));
    PeerNote::HistoryBlock { sent: turn.now, cursor, block: block.unwrap_or_default() }
}
