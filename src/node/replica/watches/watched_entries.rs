//! A follower asks for the commit of entries that its watchers or subscribers wait for, or that change the users.
//!
//! The leader sends its commit index only with the next append or heartbeat. That would delay an event by up to one heartbeat.
//! The reply to a ReadIndex request has the index too. So the follower sends a ReadIndex request without reads after
//! its own acknowledgement. Entries for other keys cause no ReadIndex request, so idle watchers cost no messages.

use std::time::Duration;

use raftkv_api::protobuf::{LoggedCommand, version_of_envelope};
use raftkv_api::routine::Operand;
use raftkv_api::{Command, CommandKind, Envelope, LeaseCommand};
use raftkv_base::limits::{PIPELINES_ENVELOPE_VERSION, REDIS_ENVELOPE_VERSION};
use raftkv_base::{Entry, EntryKind, LogIndex, Moment, Role};
use raftkv_kv::View;

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::reads::PendingReads;
use crate::state_machine::StateMachine;

/// The commit may need a slower disk than this node's. After so many ReadIndex requests, the follower waits for the
/// heartbeat.
const READ_INDEX_REQUESTS_MAX: u32 = 16;
/// The index lacks a taken range until its next poll. For this long, all entries count as watched.
const NEXT_POLL_WITHIN: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct WatchedEntries {
    /// The last appended entry that may change a watched key.
    last: LogIndex,
    /// The number of ReadIndex requests that the follower may still send, at most [`READ_INDEX_REQUESTS_MAX`].
    requests_left: u32,
    all_watched_until: Moment,
}

/// The loops find the users of certificates and tokens in the applied state, so it must not lag.
fn changes_access(entry: &Entry) -> bool {
    entry.kind == EntryKind::Commands && Envelope::changes_access(version_of_envelope(&entry.data))
}

fn may_publish(entry: &Entry) -> bool {
    entry.kind == EntryKind::Commands
        && matches!(version_of_envelope(&entry.data), REDIS_ENVELOPE_VERSION | PIPELINES_ENVELOPE_VERSION..)
}

impl WatchedEntries {
    /// Reports the changes of an entry to the index. The caller holds the write lock of the state.
    /// Call it while the state machine still has the revision before the entry. `view` is the state after the entry.
    #[inline]
    pub fn on_applied(&mut self, turn: &TurnContext, view: View<'_>) {
        let index = &turn.state.shared().watch_index;
        if index.has_sets() && index.lock().on_applied(turn.state.revision(), view) {
            self.all_watched_until = turn.now + NEXT_POLL_WITHIN;
        }
    }

    /// Whether a watcher may wait for an entry that is not applied.
    pub fn has_watched_entry(&self, state: &StateMachine) -> bool {
        self.last > state.applied()
    }

    pub fn ask_for_watched_commit(&mut self, turn: &mut TurnContext, reads: &mut PendingReads, effects: &mut Effects) {
        let has_subscribers = turn.state.shared().subscribers.has_subscribers();
        let are_all =
            turn.now < self.all_watched_until || (has_subscribers && turn.state.shared().subscribers.wants_keys());
        let are_messages = has_subscribers && turn.state.shared().subscribers.wants_messages();
        let mut appended = effects.raft.persists.iter().flat_map(|persist| &persist.entries);
        let has_watches = turn.state.shared().watch_index.has_sets();
        if !has_watches
            && !are_all
            && !are_messages
            && !self.has_watched_entry(&turn.state)
            && !appended.clone().any(changes_access)
        {
            return;
        }
        let view = turn.cluster.raft().view();
        if view.role != Role::Follower || view.leader.is_none() {
            return;
        }
        let is_watched = |entry: &&Entry| {
            are_all
                || changes_access(entry)
                || (are_messages && may_publish(entry))
                || (has_watches && Self::is_watched(&turn.state, entry))
        };
        if let Some(entry) = appended.rfind(is_watched) {
            self.last = entry.index;
            self.requests_left = READ_INDEX_REQUESTS_MAX;
        }
        let WatchedEntries { last, requests_left, .. } = *self;
        if view.commit < last
            && last <= view.durable
            && requests_left > 0
            && !turn.cluster.raft().has_read_index_request()
        {
            self.requests_left -= 1;
            reads.request_commit_index(turn, &mut effects.raft);
        }
    }

    fn is_watched(state: &StateMachine, entry: &Entry) -> bool {
        let is_key_watched = |key: &[u8]| state.shared().watch_index.lock().is_watched(key);
        let is_watched = |command: &Command| match &command.kind {
            CommandKind::Expire | CommandKind::Lease { command: LeaseCommand::End(_), .. } => true,
            CommandKind::Transaction(transaction) => {
                transaction.actions().any(|action| action.key().is_none_or(|key| is_key_watched(key)))
            }
            CommandKind::Routine(routine) => routine.has_operand(|operand| match operand {
                Operand::Key(key) => is_key_watched(key),
                Operand::Range(range) => range.only_key().is_none_or(|key| is_key_watched(key)),
                Operand::Value(_) => false,
            }),
            _ => command.operations.iter().any(|operation| is_key_watched(operation.key())),
        };
        let is_watched = |command: &LoggedCommand<'_>| match command {
            LoggedCommand::Simple(write) => is_key_watched(write.key()),
            LoggedCommand::Numbered(operation) => is_key_watched(operation.key),
            LoggedCommand::Other(command) => is_watched(command),
        };
        entry.kind == EntryKind::Commands
            && raftkv_api::protobuf::read_envelope(&entry.data)
                .is_ok_and(|envelope| envelope.commands.iter().any(is_watched))
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        assert!(self.requests_left <= READ_INDEX_REQUESTS_MAX, "too many ReadIndex requests are left: {self:?}");
        turn.check_within("the watch of all entries", self.all_watched_until, NEXT_POLL_WITHIN);
    }
}
