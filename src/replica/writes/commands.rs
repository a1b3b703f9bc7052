//! Prepares transactions, sessions and leases for the log, which older versions can't apply.
//!
//! | the entry that announces its level | the command |
//! |---|---|
//! | is applied, or this leader has appended it | is proposed |
//! | may be among the entries that a new leader has not applied yet | waits with all other writes; `busy` after a second |
//! | has no room on the disks | gets `no_space` |
//! | can't be appended, because a member is older | gets `upgrade_needed` |
//!
//! A command with a lifetime or a lease waits in the same way until a new leader knows the cluster time. The first plain
//! writes of a new cluster wait for the level too, but are never refused. Without the wait, watches would lack these writes.

use std::ops::ControlFlow;
use std::sync::Arc;

use raftkv_api::{Command, CommandKind, ErrorCode, LeaseCommand, Reply};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{
    ACCESS_LEVEL, ETCD_LEVEL, EXPIRY_LEVEL, KEY_LISTS_LEVEL, LEADER_AWAITED_MAX, REDIS_LEVEL, ROUTINES_LEVEL,
    SESSION_BASE_MAX, TRANSACTIONS_LEVEL,
};
use raftkv_base::{Moment, SessionId, Space};

use crate::requests::reply;
use crate::{Effects, Replica};

impl Replica {
    /// Completes or refuses the admitted commands that need the level. `Break`: all writes must wait for a later turn, so
    /// that they keep their order.
    pub fn prepare_commands(&mut self, now: Moment, effects: &mut Effects) -> ControlFlow<()> {
        let waits_since = self.level_awaited_since.take().unwrap_or(now);
        let begins_history = self.level() < TRANSACTIONS_LEVEL && self.all_know(TRANSACTIONS_LEVEL);
        let least = if begins_history { TRANSACTIONS_LEVEL } else { 0 };
        let Some(needed @ 1..) = self.admitted.level().map(|level| level.max(least)) else {
            return ControlFlow::Continue(());
        };
        if self.level() < needed {
            self.maybe_raise_level(now, effects);
        }
        let usable = if self.knows_time() { self.level_in_log() } else { self.level_in_log().min(EXPIRY_LEVEL - 1) };
        self.complete_commands();
        if usable >= needed || !holds(Guard::CommandsAfterLevel) {
            return ControlFlow::Continue(());
        }
        let refusal = if self.raft.room(now) == Space::Exhausted {
            self.no_space(now)
        } else if let Some(why) = self.why_below(needed).filter(|_| self.has_applied_own_entry()) {
            let features = match usable {
                ..TRANSACTIONS_LEVEL => "conditions, transactions, sessions and expiry",
                TRANSACTIONS_LEVEL => "leases and expiry",
                _ if needed >= KEY_LISTS_LEVEL => "deletes of more than 4096 named keys",
                _ if needed >= REDIS_LEVEL => "Redis's scripts, databases, channels and prefix",
                _ if needed >= ACCESS_LEVEL => "users, roles and quotas",
                ROUTINES_LEVEL.. if needed >= ETCD_LEVEL => "values above 1 MiB and some requests of etcd",
                ROUTINES_LEVEL.. => "routines in sessions",
                _ => "most commands of Redis and etcd",
            };
            let message = format!("{features} need this version on all members: {why}");
            Reply::refused(ErrorCode::UpgradeNeeded, message, self.leader())
        } else if now.since(waits_since) >= LEADER_AWAITED_MAX {
            reply::busy("the new leader has not applied its log yet", self.leader())
        } else {
            self.level_awaited_since = Some(waits_since);
            return ControlFlow::Break(());
        };
        let is_too_new = |commands: &[Command]| commands.iter().any(|command| command.level() > usable);
        self.admitted.refuse_if(&refusal, &mut effects.net, is_too_new);
        ControlFlow::Continue(())
    }

    /// The ids of sessions and leases begin at a number from the random id of the cluster. A restored cluster, or a new
    /// one at the same address, must not take the session of an old client for one of its own.
    fn complete_commands(&mut self) {
        for command in self.admitted.writes.iter_mut().flat_map(|(.., writes)| writes.decoded_commands_mut()) {
            match &mut command.kind {
                CommandKind::OpenSession { after }
                | CommandKind::Lease { command: LeaseCommand::Grant { .. }, after }
                    if holds(Guard::SessionIdsOfCluster) =>
                {
                    *after = SessionId(self.raft.view().members.cluster.0 as u64 & SESSION_BASE_MAX);
                }
                CommandKind::Transaction(transaction)
                    if !holds(Guard::ConditionAtApply)
                        && self.served.store().view().first_unmet(&transaction.conditions).is_none() =>
                {
                    Arc::make_mut(transaction).conditions.clear();
                }
                _ => {}
            }
        }
    }
}
