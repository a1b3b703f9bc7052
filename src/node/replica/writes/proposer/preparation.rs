//! Prepares the queued writes for the cluster's feature level, before they are proposed.
//!
//! A command needs the level of its features. Below the floor, the leader first raises the level, if it can:
//!
//! | the entry that announces its level | the command |
//! |---|---|
//! | is applied, or this leader has appended it | is proposed |
//! | may be among the entries that a new leader has not applied yet | waits with all other writes; `busy` after a second |
//! | has no space on the disks | gets `no_space` |
//! | can't be appended, because a member is older or has a hold | gets `upgrade_needed` |
//!
//! A command with a TTL or a lease waits in the same way until a new leader knows the cluster time. A lone range delete
//! waits until the leader can choose its form: see [`range_deletes`].
//!
//! All writes wait for the floor, because watches would miss a write before the history begins. After a second, or on a full
//! disk, the writes that the old level has go on without the floor.

use std::ops::ControlFlow;

use raftkv_api::redis::FLUSH_ADVICE;
use raftkv_api::{CommandKind, Envelope, ErrorCode, LeaseCommand, Reply};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{EXPIRY_LEVEL, LEVEL_FLOOR, REDIS_ONLY_ENVELOPE_VERSION, REDIS_ONLY_LEVEL, SESSION_BASE_MAX};
use raftkv_base::{SessionId, Space};

use crate::cluster::ClusterState;
use crate::cluster::availability::no_space_reply;
use crate::cluster::levels::{lacks_space_for_raise, level_in_log, maybe_raise_level, why_below_level};
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::LEADER_AWAITED_MAX;
use crate::reply::{self, LOG_NOT_APPLIED};
use crate::writes::proposal::Proposal;
use crate::writes::proposer::Proposer;
use crate::writes::range_deletes::{self, LARGE_RANGE_DELETES_LEVEL};

impl Proposer {
    /// Checks that all members can apply the queued commands, as the table above says, and gives them their ids.
    /// Returns `Break` if a command must wait. All other writes then wait too, so that they keep their order.
    pub fn prepare(&mut self, turn: &mut TurnContext, effects: &mut Effects) -> ControlFlow<()> {
        let waiting_since = self.waiting_since.take().unwrap_or(turn.now);
        let needed = self.needed_level(&turn.cluster);
        if needed == 0 {
            // These are plain puts and deletes. Sessions, leases and range deletes all need a level.
            return ControlFlow::Continue(());
        }
        if turn.cluster.level() < needed {
            maybe_raise_level(turn, effects);
        }
        self.set_id_bases(&turn.cluster);
        #[cfg(feature = "mutants")]
        crate::mutants::decide_conditions_early(&turn.state, &mut self.queue);

        let may_wait = turn.now.since(waiting_since) < LEADER_AWAITED_MAX;
        let levels = LevelGap { usable: usable_level(turn), needed };
        let mut outcome = self.prepare_range_deletes(turn, may_wait, effects);
        if outcome.is_continue() {
            outcome = self.refuse_above_level(turn, levels, may_wait, effects);
        }
        self.waiting_since = outcome.is_break().then_some(waiting_since);
        outcome
    }

    /// Refuses the commands that need more than the usable level. Returns `Break` instead if that level may still rise.
    #[inline]
    fn refuse_above_level(
        &mut self,
        turn: &TurnContext,
        levels: LevelGap,
        may_wait: bool,
        effects: &mut Effects,
    ) -> ControlFlow<()> {
        if levels.usable >= levels.needed || mutant(Guard::CommandsAfterLevel) {
            return ControlFlow::Continue(());
        }
        self.refuse_flushes(turn, levels, effects);
        let message = |why| format!("this write needs a feature that not all members have yet: {why}");
        let refusal = match lasting_refusal(turn, levels, message) {
            Some(refusal) => refusal,
            None if may_wait => return ControlFlow::Break(()),
            None => reply::busy(LOG_NOT_APPLIED, turn.cluster.leader()),
        };
        self.whole_queue()
            .refuse_if(&refusal, effects, |commands| commands.iter().any(|command| command.level() > levels.usable));
        ControlFlow::Continue(())
    }

    /// A flush gets its own refusal, because the end of the upgrade does not let it delete the older keys either.
    #[cold]
    fn refuse_flushes(&mut self, turn: &TurnContext, levels: LevelGap, effects: &mut Effects) {
        let message = |why| format!("a flush can't spare the keys of other protocols yet: {why}; {FLUSH_ADVICE}");
        if levels.usable < REDIS_ONLY_LEVEL
            && let Some(refusal) = lasting_refusal(turn, levels, message)
        {
            self.whole_queue().refuse_if(&refusal, effects, |commands| {
                commands.iter().any(|command| command.version() == REDIS_ONLY_ENVELOPE_VERSION)
            });
        }
    }

    /// The feature level that the queued commands need. 0: they are plain writes, and the floor is applied.
    #[inline]
    fn needed_level(&self, cluster: &ClusterState) -> u32 {
        let Some(version) = self.queue.iter().map(Proposal::version).max() else { return 0 };
        Envelope::level_of(version).max(if cluster.level() < LEVEL_FLOOR { LEVEL_FLOOR } else { 0 })
    }

    /// Chooses the form of the lone range deletes. Returns `Break` if they must wait for that choice.
    #[inline]
    fn prepare_range_deletes(&mut self, turn: &TurnContext, may_wait: bool, effects: &mut Effects) -> ControlFlow<()> {
        if !self.queue.iter().any(Proposal::has_limited_range) {
            return ControlFlow::Continue(());
        }
        if range_deletes::can_choose_form(turn) {
            if turn.cluster.level() >= LARGE_RANGE_DELETES_LEVEL {
                self.queue.iter_mut().for_each(|proposal| proposal.lift_limit_of_range_delete(&turn.state));
            }
        } else if may_wait {
            return ControlFlow::Break(());
        } else {
            let Reply { result, leader } = reply::busy(LOG_NOT_APPLIED, turn.cluster.leader());
            let error = result.expect_err("a refusal has an error");
            self.whole_queue()
                .remove_refused(&leader, effects, |proposal| proposal.has_limited_range().then(|| error.clone()));
        }
        ControlFlow::Continue(())
    }

    /// Gives the commands that open a session or grant a lease the least id for it, which follows from the cluster's
    /// random id. Otherwise a restored cluster, or a new one at the same address, could take an old client's session
    /// for one of its own.
    fn set_id_bases(&mut self, cluster: &ClusterState) {
        for command in self.queue.iter_mut().flat_map(Proposal::commands_mut) {
            if let CommandKind::OpenSession { after }
            | CommandKind::Lease { command: LeaseCommand::Grant { .. }, after } = &mut command.kind
                && !mutant(Guard::SessionIdsOfCluster)
            {
                *after = SessionId(cluster.raft().view().members.cluster.0 as u64 & SESSION_BASE_MAX);
            }
        }
    }
}

/// The feature level that this leader can use, and the one that the queued commands need.
#[derive(Clone, Copy)]
struct LevelGap {
    usable: u32,
    needed: u32,
}

/// The level at which this leader's next entry is applied. Until the leader knows the cluster time, it can't use the levels whose
/// commands need that time.
#[inline]
fn usable_level(turn: &TurnContext) -> u32 {
    let level = level_in_log(&turn.cluster);
    if turn.may_timestamp() { level } else { level.min(EXPIRY_LEVEL - 1) }
}

/// The reply to a command that needs a higher level than the usable one. `None`: the level may still rise. `message` gets the reason
/// for the low level.
#[cold]
fn lasting_refusal(turn: &TurnContext, levels: LevelGap, message: impl FnOnce(String) -> String) -> Option<Reply> {
    if turn.cluster.raft().usable_space(turn.now) == Space::Exhausted {
        return Some(no_space_reply(turn));
    }
    // An unapplied entry may raise the level.
    if !turn.state.has_applied_own_entry(&turn.cluster) || level_in_log(&turn.cluster) >= levels.needed {
        return None;
    }
    // No member holds back the floor.
    match why_below_level(&turn.cluster, levels.needed).filter(|_| levels.needed > LEVEL_FLOOR) {
        Some(why) => Some(Reply::refused(ErrorCode::UpgradeNeeded, message(why), turn.cluster.leader())),
        None => lacks_space_for_raise(turn).then(|| no_space_reply(turn)),
    }
}
