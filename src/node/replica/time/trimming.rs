//! Keeps the history within its budget.
//!
//! Only the leader's settings count. The leader proposes the oldest revision to keep as an entry, so all members trim at the
//! same revision. The history gives way to the data: it gets the space that they leave (`writes::budget::history`), and it is
//! dropped while a member is short of memory.
//!
//! etcd's clients can ask for more (`kv::retention`). The history that they need may take all that space, at any age.
//! With [`HistoryBudget::resumes_after_compaction`], the limits apply again once the compactions have stopped.
//!
//! With a quota (`writes::budget::quota`), the trims only follow the compactions, and puts are refused instead. But a delete needs
//! memory too, and is never refused. If deletes use up a member's memory, the leader drops the excess, and reports that.
//!
//! A leader may have lost versions that other members still hold (`lost_history`). It can't tell their size. So it trims them
//! only together with later versions, when they have certainly expired, or when a member needs the space. A node that is alone
//! trims them at once, unless it has only evicted them: a start with more memory loads those from their files.
//! Any leader trims at once the versions that a delete has evicted, and those whose index takes much memory.

use std::time::Duration;

use raftkv_api::{CommandKind, HistoryLimitKind, HistoryRetention, HistorySize};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{DATA_REPORT_INTERVAL, HISTORY_AGE, HISTORY_BYTES};
use raftkv_base::{Moment, Revision, Term, lowered};
use raftkv_health::Problem;
use raftkv_kv::limits::TRIM_VERSIONS_MAX;
use raftkv_kv::{History, HistoryLimits, View};

use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::{DATA_WARNING_PERCENT, TICK_TRIMS_MAX};
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;
use crate::time::compaction::AutoCompaction;
use crate::time::lost_history::{HistoryGap, is_alone};
use crate::writes::budget::DataBudget;

/// Past revisions stay readable as long as both limits allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryBudget {
    /// The size of the past versions of keys, without compression. The space that the data leave limits it, too.
    pub bytes_max: u64,
    /// The time for which a version stays after it was replaced or deleted.
    pub age_max: Duration,
    /// A compaction by a client of etcd suspends both limits. If this is set, they apply again once no client has compacted for
    /// `age_max`. After repeated compactions, that wait lasts at least an hour.
    pub resumes_after_compaction: bool,
}

impl Default for HistoryBudget {
    fn default() -> HistoryBudget {
        HistoryBudget { bytes_max: HISTORY_BYTES, age_max: HISTORY_AGE, resumes_after_compaction: false }
    }
}

/// The budget for etcd's clients while a member is short of memory. The reply to a delete may need the deleted version.
const RETAINED_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// The same in a cluster whose data have no limit.
const RETAINED_BYTES_WITHOUT_LIMIT: u64 = 1024 * 1024 * 1024;

/// See [`RETAINED_BYTES_MIN`].
pub(crate) fn retained_bytes_min() -> u64 {
    lowered!(RETAINED_BYTES_MIN)
}

/// A client that compacts regularly needs the history between two compactions, also across its own outage. Kubernetes compacts
/// every five minutes.
const REPEATED_COMPACTION_WAIT_MIN: Duration = Duration::from_secs(3600);

/// A leader's wait for the next compaction by a client. The state has no date of a compaction, so each leader waits anew.
#[derive(Clone, Copy, Debug)]
struct CompactionWait {
    term: Term,
    compacted: Revision,
    since: Moment,
    is_over: bool,
}

#[derive(Debug, Default)]
pub struct HistoryTrimmer {
    limits: HistoryBudget,
    compaction_wait: Option<CompactionWait>,
    /// The last trim that this node has proposed, and its term.
    proposed: (Term, Revision),
    /// The log had no capacity for the last trim.
    was_refused: bool,
    warned_at: Option<Moment>,
    gap: Option<HistoryGap>,
    /// The last trim beyond the compaction, in spite of a quota.
    forced: Option<Revision>,
}

impl HistoryTrimmer {
    pub fn set_limits(&mut self, limits: HistoryBudget) {
        self.limits = limits;
    }

    /// Follows the load of a state, and each eviction.
    pub fn find_gap(&mut self, turn: &TurnContext) {
        self.gap = HistoryGap::from_turn(turn);
    }

    pub fn on_more_memory(&mut self) {
        if let Some(gap) = &mut self.gap {
            gap.on_more_memory();
        }
    }

    /// Runs with every tick, in every role.
    pub fn check_for_loss(&mut self, turn: &TurnContext) {
        let Some(gap) = self.gap.as_mut().filter(|_| turn.state.is_settled()) else { return };
        if turn.cluster.raft().lacks_state() || gap.is_closed(turn.state.store().view()) {
            self.gap = None;
        } else if gap.try_confirm(turn)
            && let Some(problem) = gap.problem()
        {
            log::warn!("{problem}");
        }
    }

    pub fn needs_refill(&self) -> bool {
        self.gap.is_some_and(|gap| gap.needs_refill())
    }

    pub fn loss_problem(&self) -> Option<Problem> {
        self.gap?.problem()
    }

    /// Proposes a refused trim again as soon as the log has capacity. Otherwise clients could use up that capacity
    /// between two ticks, for ever.
    pub fn retry(&mut self, turn: &mut TurnContext, budget: &DataBudget, effects: &mut Effects) {
        if std::mem::take(&mut self.was_refused) {
            self.maybe_propose(turn, budget, effects);
        }
    }

    pub fn maybe_propose(&mut self, turn: &mut TurnContext, budget: &DataBudget, effects: &mut Effects) {
        if !turn.state.has_applied_own_entry(&turn.cluster) && !mutant(Guard::TrimByEntry) {
            self.compaction_wait = None;
            return;
        }
        if !turn.state.is_settled() {
            return;
        }
        let (term, _) = turn.cluster.raft().term_and_leader();
        if self.limits.resumes_after_compaction {
            self.update_compaction_wait(term, turn.state.store().view(), turn.now);
        }
        self.maybe_warn(turn, budget);
        for _ in 0..lowered!(TICK_TRIMS_MAX) {
            let Some(oldest) = self.next_trim(turn, budget) else { return };
            #[cfg(feature = "mutants")]
            if crate::mutants::trim_without_entry(&turn.state, oldest) {
                return;
            }
            if turn.propose_with_timestamp(CommandKind::Trim { oldest }, effects).is_err() {
                self.was_refused = true;
                return;
            }
            self.proposed = (term, oldest);
            if budget.has_quota() && oldest > turn.state.store().view().first_uncompacted() {
                self.forced = Some(oldest);
            }
        }
    }

    fn update_compaction_wait(&mut self, term: Term, view: View<'_>, now: Moment) {
        let Some(compacted) = view.compacted() else { return };
        let running = self.compaction_wait.filter(|wait| wait.term == term && wait.compacted == compacted);
        let since = running.map_or(now, |wait| wait.since);
        let wait_min = if view.is_compacted_once() { Duration::ZERO } else { REPEATED_COMPACTION_WAIT_MIN };
        let is_over = now.since(since) >= self.limits.age_max.max(wait_min);
        self.compaction_wait = Some(CompactionWait { term, compacted, since, is_over });
    }

    /// Whether a client's compaction suspends the limits for all later revisions.
    fn is_suspended(&self, view: View<'_>) -> bool {
        let expired = self.compaction_wait.filter(|wait| wait.is_over).map(|wait| wait.compacted);
        view.compacted() > expired
    }

    /// The plain size that the options ask for, and that the fixed share allows.
    pub fn assured_bytes(&self, budget: &DataBudget) -> u64 {
        self.wanted_bytes(budget).min(self.share_bytes(budget))
    }

    fn wanted_bytes(&self, budget: &DataBudget) -> u64 {
        if budget.has_memory() { self.limits.bytes_max } else { 0 }
    }

    /// The plain size up to which the history needs no space beside the data.
    fn share_bytes(&self, budget: &DataBudget) -> u64 {
        if !budget.has_memory() {
            return retained_bytes_min();
        }
        budget.history_share_bytes().unwrap_or(self.limits.bytes_max.max(RETAINED_BYTES_WITHOUT_LIMIT))
    }

    fn next_trim(&self, turn: &TurnContext, budget: &DataBudget) -> Option<Revision> {
        let store = turn.state.store();
        let view = store.view();
        let (proposed_in, proposed) = self.proposed;
        let proposed = if proposed_in == turn.cluster.term() { proposed } else { Revision::ZERO };
        let trimmed = proposed.max(view.trimmed_revision());
        let due = if budget.has_quota() {
            due_trim_with_quota(turn, view, budget, trimmed)?
        } else {
            self.due_trim(turn, view, budget, trimmed)?
        };
        if view.oldest_revision() > trimmed {
            // This node can't count the versions that the others must drop, so it counts revisions.
            return Some(due.min(Revision(trimmed.0.saturating_add(lowered!(TRIM_VERSIONS_MAX) as u64))));
        }
        Some(due)
    }

    /// Applied and proposed trims go up to `trimmed`.
    fn due_trim(&self, turn: &TurnContext, view: View<'_>, budget: &DataBudget, trimmed: Revision) -> Option<Revision> {
        let history = view.history()?;
        let expired_ms =
            turn.time.now_ms().saturating_sub(self.limits.age_max.as_millis().try_into().unwrap_or(u64::MAX));
        let oldest = trimmed.max(history.oldest());
        let mut for_options = history.trim_for(HistoryLimits::plain(self.wanted_bytes(budget)), expired_ms, oldest);
        let mut for_space = budget.history().next_trim(history, self.share_bytes(budget), oldest);
        if oldest > trimmed {
            let has_expired = self.gap.is_some_and(|gap| gap.is_before(expired_ms));
            for_options = for_options.or(has_expired.then_some(oldest));
            let wanted = if must_close_gap(&turn.cluster, view, budget) || !budget.has_memory() {
                Some(oldest)
            } else {
                budget.history().wanted_after(trimmed)
            };
            for_space = for_space.or(wanted.map(|wanted| wanted.min(oldest)));
        }
        let usual = for_options.max(for_space)?;
        let held = view.held_from(turn.time.now_ms());
        let for_compaction = view.kept_for_compaction().filter(|_| self.is_suspended(view));
        let Some(kept) = for_compaction.into_iter().chain(held).min() else { return Some(usual) };
        let if_new = |oldest: Revision| (oldest > trimmed).then_some(oldest);
        if let Some(unneeded) = if_new(usual.min(kept)) {
            return Some(unneeded);
        }
        let forced = for_space?;
        // One delete can exceed any budget, and its trim would end all watches of its keys. Its memory was data a moment ago.
        let is_spared = budget.has_memory()
            && held.is_some_and(|held| held < forced)
            && history.fits_after_large_delete(forced, self.share_bytes(budget));
        if is_spared { if_new(forced.prev()) } else { Some(forced) }
    }

    pub fn history_size(&self, state: &StateMachine, budget: &DataBudget) -> Option<HistorySize> {
        let mut size = budget.history().size_of(state.store().view().history()?, self.share_bytes(budget));
        if let Some(available_bytes) = budget.quota_available_bytes(state) {
            size.stored_bytes_max = size.stored_bytes.saturating_add(available_bytes);
        }
        Some(size)
    }

    /// For operators: the limits at which [`HistoryTrimmer::next_trim`] or `auto_compaction` would act, and the oldest revision.
    pub fn retention(
        &self,
        state: &StateMachine,
        budget: &DataBudget,
        auto_compaction: Option<AutoCompaction>,
    ) -> Option<HistoryRetention> {
        let quota_bytes_max = budget.quota_history_bytes_max(state);
        let store = state.store();
        let view = store.view();
        let room_bytes = budget.history().plain_room_bytes(view.history()?, self.share_bytes(budget));
        let mut retention = HistoryRetention::default();
        retention.oldest_revision = view.oldest_revision();
        retention.oldest_date_ms = view.oldest_date_ms();
        if budget.has_quota() {
            retention.limited_by = HistoryLimitKind::Quota;
            retention.plain_bytes_max = quota_bytes_max;
        } else if self.is_suspended(view) {
            // A client compacts, so the options don't apply to the revisions since its last compaction.
            retention.plain_bytes_max = Some(room_bytes);
        } else {
            retention.age_max = Some(self.limits.age_max);
            retention.plain_bytes_max = Some(self.wanted_bytes(budget).min(room_bytes));
            if retention.plain_bytes_max == Some(self.limits.bytes_max) {
                retention.limited_by = HistoryLimitKind::HistoryMib;
            }
        }
        match auto_compaction {
            Some(AutoCompaction::Periodic(age)) => retention.age_max = Some(age),
            Some(AutoCompaction::Revisions(count)) => retention.revisions_max = Some(count),
            None => {}
        }
        Some(retention)
    }

    /// Warns while the leader must soon drop revisions that a client has not compacted yet.
    pub fn problem(&self, turn: &TurnContext, budget: &DataBudget) -> Option<Problem> {
        if budget.has_quota() {
            let before = self.forced.filter(|forced| Some(*forced) > turn.state.store().view().compacted())?;
            return Some(Problem::HistoryDropped { before });
        }
        if !self.is_suspended(turn.state.store().view()) {
            return None;
        }
        let compacted = turn.state.store().view().compacted()?;
        let HistorySize { stored_bytes, stored_bytes_max, .. } = self.history_size(&turn.state, budget)?;
        // The options may keep older revisions, too. No client needs those.
        let stored_bytes = match turn.state.store().view().history() {
            Some(history) if compacted > history.oldest() => history.stored_bytes_after(compacted),
            _ => stored_bytes,
        };
        let is_near = turn.state.has_applied_own_entry(&turn.cluster)
            && stored_bytes >= stored_bytes_max / 100 * DATA_WARNING_PERCENT;
        is_near.then(|| Problem::HistoryNearLimit {
            compacted,
            bytes: stored_bytes,
            bytes_max: stored_bytes_max,
            way_out: budget.history().way_out(),
        })
    }

    fn maybe_warn(&mut self, turn: &TurnContext, budget: &DataBudget) {
        if self.warned_at.is_none_or(|at| turn.now.since(at) >= DATA_REPORT_INTERVAL)
            && let Some(problem) = self.problem(turn, budget)
        {
            log::warn!("{problem}");
            self.warned_at = Some(turn.now);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext, budget: &DataBudget) {
        turn.check_term("the last trim", self.proposed.0);
        if let Some(wait) = self.compaction_wait {
            turn.check_term("the wait for a compaction", wait.term);
            turn.check_past("the wait for a compaction", wait.since);
        }
        assert!(budget.has_quota() || self.forced.is_none(), "the trim {:?} is forced without a quota", self.forced);
        if let Some(gap) = &self.gap {
            gap.check_invariants();
        }
    }
}

/// Whether the leader trims the revisions that it lacks at once.
fn must_close_gap(cluster: &ClusterState, view: View<'_>, budget: &DataBudget) -> bool {
    has_lost_for_good(cluster, view) || view.history().is_some_and(|history| budget.has_costly_gap(history))
}

/// Whether neither a peer nor a file can bring back the versions that this node lacks.
fn has_lost_for_good(cluster: &ClusterState, view: View<'_>) -> bool {
    is_alone(cluster) && !view.history().is_some_and(History::has_evicted)
}

/// Like [`HistoryTrimmer::due_trim`], for a history that stays until a compaction.
fn due_trim_with_quota(turn: &TurnContext, view: View<'_>, budget: &DataBudget, trimmed: Revision) -> Option<Revision> {
    let history = view.history()?;
    let oldest = trimmed.max(history.oldest());
    let unneeded = unneeded_until(view, &turn.time, budget).filter(|unneeded| *unneeded > trimmed);
    let next_step = || history.trim_for(HistoryLimits::plain(0), 0, oldest);
    let for_compaction = unneeded.map(|unneeded| next_step().map_or(unneeded, |step| step.min(unneeded)));
    let for_loss = (oldest > trimmed && must_close_gap(&turn.cluster, view, budget)).then_some(oldest);
    let for_memory = || {
        let limit = Some(budget.data_bytes_max()).filter(|limit| *limit > 0 && !budget.has_memory())?;
        let stored_bytes = limit.saturating_sub(view.bytes()).max(retained_bytes_min());
        history.trim_for(HistoryLimits { plain_bytes: u64::MAX, stored_bytes }, 0, oldest)
    };
    for_compaction.or(for_loss).or_else(for_memory)
}

/// The trim that the last compaction allows.
fn unneeded_until(view: View<'_>, time: &ClusterTime, budget: &DataBudget) -> Option<Revision> {
    let (history, compacted, kept) = (view.history()?, view.compacted()?, view.kept_for_compaction()?);
    let with_hold = |held: Option<Revision>| held.map_or(kept, |held| held.min(kept));
    let for_all = with_hold(view.held_from(time.now_ms()));
    // Operators delete a prefix, and compact. Its values stay only for watches, and must not block the puts.
    if budget.is_nearly_full() || !budget.has_memory() {
        let frees_much = |from, to| {
            budget.is_much_memory(history.stored_bytes_after(from).saturating_sub(history.stored_bytes_after(to)))
        };
        if frees_much(kept, compacted) {
            return Some(compacted);
        }
        let for_reads = with_hold(view.held_for_reads_from(time.now_ms()));
        if frees_much(for_all, for_reads) {
            return Some(for_reads);
        }
    }
    Some(for_all)
}
