//! Tracks the second snapshot that a node owes after it has replaced its files. Without it, one bad block would cost the node its data.
//!
//! Two snapshots must end with different entries. So a node of an idle cluster first causes an entry that changes nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::Request;
use raftkv_api::access::Caller;
use raftkv_base::limits::TRANSACTIONS_LEVEL;
use raftkv_base::{EntryKind, LogIndex, Moment};
use raftkv_interthread::events::{RedisMark, ToNet};
use raftkv_raft::Input;

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::forwarding::Forwarder;
use crate::snapshots::freeze::why_no_snapshot;

/// The pause after a failed attempt. A quota does not show in the free space, so each attempt may write a large file in vain.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct OwedSnapshot {
    /// The snapshot must include a later entry. `None`: the node owes none.
    after: Option<LogIndex>,
    paused_until: Moment,
}

impl OwedSnapshot {
    pub fn owe_after(&mut self, index: LogIndex) {
        self.after = self.after.max(Some(index));
    }

    pub fn on_taken(&mut self) {
        *self = OwedSnapshot::default();
    }

    pub fn on_failure(&mut self, now: Moment) {
        self.paused_until = now + RETRY_PAUSE;
    }

    /// The entry that the snapshot must follow. `None`: the node owes none, or can't take it now.
    pub fn due_after(&self, turn: &TurnContext) -> Option<LogIndex> {
        let after = self.after.filter(|_| turn.now >= self.paused_until && !turn.state.is_replaying())?;
        let gets_entry =
            turn.state.applied() > after || (turn.cluster.has_leader() && turn.cluster.level() >= TRANSACTIONS_LEVEL);
        (gets_entry && why_no_snapshot(&turn.cluster).is_none()).then_some(after)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_within("the pause before the fallback", self.paused_until, RETRY_PAUSE);
    }
}

/// Causes an entry that changes nothing. The caller needs a deadline, because the proposal may be refused or lost.
pub fn request_empty_entry(turn: &mut TurnContext, forwarder: &mut Forwarder, effects: &mut Effects) {
    match turn.cluster.raft().term_and_leader() {
        (term, Some(to)) if to != turn.cluster.id() => {
            // No message asks for a no-op entry, but each transaction goes through the log.
            let (id, request) = (forwarder.new_forward_id(), Request::Transaction(Arc::default()));
            effects.net.push(ToNet::Forward {
                to,
                id,
                term,
                caller: Caller::NODE,
                request,
                is_interleaved: false,
                redis_mark: RedisMark::NONE,
            });
        }
        _ => {
            turn.cluster.raft_mut().step(
                turn.now,
                Input::Propose { kind: EntryKind::Noop, data: Bytes::new() },
                &mut effects.raft,
            );
            effects.raft.proposed = None;
        }
    }
}
