//! How far the data may grow.
//!
//! All keys and values are in memory on every member. Without a bound, all members would run out of memory at the same
//! time, and again at each start. So each member announces how much data it has memory for, and the leader keeps the data
//! within the smallest of these numbers. A member that is down counts with its last announcement, because it needs the
//! memory when it comes back. But no node stores the announcements: a leader knows only the members to which it has had a
//! connection since its own start.
//!
//! | state | the leader refuses |
//! |---|---|
//! | the data have reached the budget | writes that add data |
//! | the memory of a member is nearly full | writes that add data |
//! | it is full, or nearly full while the member writes a snapshot | all puts |
//!
//! The keys of locks pass in these states too, within the bounds of `lock_reserve`.
//!
//! **The member with the least memory limits the others.** This differs from a full disk, which limits nobody while the
//! other members are a majority. A node with a full disk waits, and continues when there is space. A node without memory is
//! killed, and after a restart it is killed again when it loads the data. The cluster would lose this member for good, and
//! stop with the next failure. Users learn about a refused put at once, and can delete keys.
//!
//! Only the leader decides, when it accepts a write. All members apply the same entries, whatever their memory.
//! A new leader must apply the writes that it finds in its log. So just after a failover, the data can exceed the budget by up to
//! 40 MB. With tiny keys and values, the overhead of each key raises this excess to 320 MB.
//!
//! `history` gives the history the space that the data leave. With a `quota`, the history stays, and counts like the data.

mod alarm;
pub(crate) mod growth;
pub(crate) mod history;
mod lock_reserve;
mod quota;
mod reporting;

use std::collections::BTreeMap;

use raftkv_api::{Command, ErrorCode, Reply};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{HISTORY_DATA_PERCENT, MEMORY_SHORT_PERCENT, WATCH_SETS_BYTES_MIN};
use raftkv_base::{LogIndex, Members, NodeId, Space, lowered};
use raftkv_health::DataLimit;
use raftkv_interthread::memory_shares::PublishedMemory;
use raftkv_interthread::status::NodeCondition;

use crate::context::TurnContext;
use crate::defragmenter::Defragmenter;
use crate::effects::Effects;
use crate::limits::{
    DATA_NEAR_BYTES, DATA_WARNING_PERCENT, MEMORY_FULL_PERCENT, MEMORY_TIGHT_PERCENT, WATCH_SETS_BYTES_MAX,
    WATCH_SETS_DATA_PERCENT,
};
use crate::memory::MemoryLimits;
use crate::state_machine::StateMachine;
use crate::writes::budget::alarm::SpaceAlarm;
use crate::writes::budget::growth::{DataGrowth, Headroom, Reserved};
use crate::writes::budget::history::HistorySpace;
use crate::writes::budget::lock_reserve::{AssuredLockKeys, lock_keys, reserve_bytes};
use crate::writes::budget::quota::QuotaBalance;
use crate::writes::proposer::batch::WriteBatch;

/// The memory of this process, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    pub resident: u64,
    pub limit: u64,
}

impl MemoryUse {
    pub fn is_tight(self) -> bool {
        self.has_reached(MEMORY_TIGHT_PERCENT)
    }

    pub fn is_short(self) -> bool {
        self.has_reached(MEMORY_SHORT_PERCENT)
    }

    fn without(self, bytes: u64) -> MemoryUse {
        MemoryUse { resident: self.resident.saturating_sub(bytes), ..self }
    }

    fn has_reached(self, percent: u64) -> bool {
        self.resident >= self.limit / 100 * percent
    }
}

#[derive(Debug, Default)]
pub struct DataBudget {
    /// The limit of this node: the bytes of data for which it has memory. `None`: it sets no limit.
    own: Option<u64>,
    /// The memory that this process may use. `None`: it knows no limit.
    memory_bytes_max: Option<u64>,
    /// The limit that each peer has announced last. 0: the peer has announced none.
    announced: BTreeMap<NodeId, u64>,
    /// The smallest limit of all voters.
    smallest: Option<DataLimit>,
    /// This node's memory, if it is nearly full.
    memory: Option<MemoryUse>,
    /// `None`: no member is short of memory.
    shortage: Option<MemoryShortage>,
    /// It is `Quota` only with a quota, and `DataLimit` only without one.
    check: GrowthCheck,
    /// The data have nearly reached the smallest limit of all members.
    is_nearly_full: bool,
    /// The growth by the writes in the log that are not applied yet.
    reserved: Reserved,
    lock_keys: AssuredLockKeys,
    alarm: SpaceAlarm,
    history: HistorySpace,
    /// `None`: there is no quota, and the history is trimmed to fit beside the data.
    quota_bytes: Option<u64>,
}

/// The limit against which the leader counts each write. Counting costs time, so it begins only near a limit.
#[derive(Clone, Copy, Debug, Default)]
enum GrowthCheck {
    #[default]
    Off,
    /// The data must stay within this many bytes.
    DataLimit(u64),
    /// The data and the history together must stay within the quota.
    Quota,
}

/// The memory of a member is nearly full.
#[derive(Clone, Copy, Debug)]
struct MemoryShortage {
    /// The size of the data when this node learned of the shortage. The data must not grow beyond it.
    data_bytes: u64,
    /// A member has no memory for any put, not even for a put that replaces a value.
    refuses_all_puts: bool,
}

/// The limit on the data, and the part of it that is still free.
#[derive(Clone, Copy, Debug)]
pub struct FreeSpace {
    pub limit_bytes: u64,
    /// The part of the limit that neither the data nor the admitted writes take.
    pub free_bytes: u64,
}

impl DataBudget {
    pub fn set_own_limit(&mut self, data_bytes_max: Option<u64>) {
        self.own = data_bytes_max;
    }

    pub fn own_limit(&self) -> Option<u64> {
        self.own
    }

    /// The data stay, even above a lower limit. The next tick refuses their growth.
    pub fn on_limits(&mut self, limits: MemoryLimits) {
        self.own = Some(limits.data_bytes);
        self.memory_bytes_max = Some(limits.memory_bytes);
    }

    pub fn memory_bytes_max(&self) -> Option<u64> {
        self.memory_bytes_max
    }

    /// Keeps the history until a compaction. With `u64::MAX`, only the memory limits it.
    pub fn set_quota(&mut self, quota_bytes: u64) {
        self.quota_bytes = Some(quota_bytes);
    }

    pub fn has_quota(&self) -> bool {
        self.quota_bytes.is_some()
    }

    fn quota_balance(&self, state: &StateMachine) -> Option<QuotaBalance> {
        self.quota_bytes.map(|bytes| QuotaBalance::new(state.store().view(), bytes, self.smallest))
    }

    pub fn quota_available_bytes(&self, state: &StateMachine) -> Option<u64> {
        self.quota_balance(state).map(|balance| balance.available_bytes())
    }

    /// The plain size of the history at which puts fail. `None`: neither a quota nor the memory limits it.
    pub fn quota_history_bytes_max(&self, state: &StateMachine) -> Option<u64> {
        self.quota_balance(state)?.history_bytes_max(state.data_bytes())
    }

    pub fn publish_quota_usage(&self, state: &StateMachine) {
        if let Some(balance) = self.quota_balance(state) {
            state.shared().status.quota.publish(balance.usage());
        }
    }

    /// The memory that no trim would free.
    fn lasting_bytes(&self, state: &StateMachine) -> u64 {
        if self.has_quota() { state.data_and_history_bytes() } else { state.data_bytes() }
    }

    /// Whether `bytes` exceed 1 % of the limit on the data.
    pub fn is_much_memory(&self, bytes: u64) -> bool {
        self.smallest.is_some_and(|smallest| bytes > smallest.bytes / 100)
    }

    pub fn history(&self) -> &HistorySpace {
        &self.history
    }

    pub fn history_mut(&mut self) -> &mut HistorySpace {
        &mut self.history
    }

    fn find_smallest(&self, me: NodeId, members: &Members) -> Option<DataLimit> {
        let of = |id: NodeId| if id == me { self.own } else { self.announced.get(&id).copied().filter(|max| *max > 0) };
        let (bytes, node) = members.voting().filter_map(|member| Some((of(member.id)?, member.id))).min()?;
        Some(DataLimit { bytes, node, is_shared: members.voting().all(|member| of(member.id) == Some(bytes)) })
    }

    /// Whether a learner has memory for the present data. Once it votes, its limit holds for the whole cluster.
    pub fn has_memory_for_data(&self, state: &StateMachine, learner: NodeId) -> bool {
        let limit = self.announced.get(&learner).copied().filter(|max| *max > 0);
        limit.is_none_or(|limit| self.lasting_bytes(state) < limit / 100 * DATA_WARNING_PERCENT)
    }

    /// Whether the data could double without danger.
    pub fn has_memory_for_a_copy(&self, state: &StateMachine) -> bool {
        self.own.is_none_or(|bytes_max| self.lasting_bytes(state) + self.history.surplus_bytes() / 2 <= bytes_max / 3)
    }

    /// The change of the store's memory that the ports must expect before their loans return. A node that awaits the cluster's data
    /// can't refuse them. The surplus of the history gives way, but only after some seconds, so only a part of it counts.
    /// The first flood of writes fills the history's fixed share at once.
    pub fn expected_change_bytes(&self, state: &StateMachine, awaits_data: bool, memory_bytes: u64) -> i64 {
        const SPARE_HISTORY_PERCENT_MAX: u64 = 17;
        if awaits_data {
            return self.own.unwrap_or(0).saturating_sub(self.lasting_bytes(state)).min(memory_bytes).cast_signed();
        }
        let share_bytes = self.own.unwrap_or(0).min(memory_bytes) / 100 * HISTORY_DATA_PERCENT;
        let unused_bytes = share_bytes.saturating_sub(state.data_and_history_bytes() - state.data_bytes());
        let surplus_bytes = self.history.surplus_bytes().min(memory_bytes / 100 * SPARE_HISTORY_PERCENT_MAX);
        unused_bytes.cast_signed() - surplus_bytes.cast_signed()
    }

    /// The memory for all sets of watches. A small node gives them less, because it needs its memory for the data. Watches stay
    /// open when the data grow, so spare memory only doubles their share.
    pub fn watch_sets_bytes_max(&self, has_spare_memory: bool) -> usize {
        let percent = WATCH_SETS_DATA_PERCENT * if has_spare_memory { 2 } else { 1 };
        let share = self.own.map_or(u64::MAX, |data| data / 100 * percent);
        lowered!("watch_sets_bytes", share.clamp(WATCH_SETS_BYTES_MIN as u64, WATCH_SETS_BYTES_MAX as u64) as usize)
    }

    /// This node's memory is nearly full, or no longer.
    pub fn on_memory(&mut self, memory: Option<MemoryUse>) {
        self.memory = memory;
    }

    pub fn on_announced(&mut self, peer: NodeId, data_bytes_max: u64) {
        self.announced.insert(peer, data_bytes_max);
    }

    /// How much free memory this node reports to the leader.
    ///
    /// While a snapshot holds a frozen copy of the state, even a put that replaces a value needs memory. Memory that a
    /// defragmentation or a trim of the history will free counts as free, unless the process is about to be killed. So does the
    /// assured share of the sockets, which drain only if the node takes their writes.
    fn free_memory(&self, defragmenter: &Defragmenter, has_copies: bool, published: &PublishedMemory) -> Space {
        let socket_bytes =
            || published.socket_bytes.get().min(published.shares().assured().port_sockets_bytes()) as u64;
        match self.memory {
            Some(memory) if memory.has_reached(MEMORY_FULL_PERCENT) => Space::Exhausted,
            Some(memory) if !memory.without(self.history.surplus_bytes() + socket_bytes()).is_short() => Space::Plenty,
            Some(_) if has_copies => Space::Exhausted,
            Some(_) if !defragmenter.expects_memory_back() => Space::Low,
            _ => Space::Plenty,
        }
    }

    /// Chooses the limit from the announcements and the memory of the members. It runs with every tick, so that a write
    /// needs no check of its own while the data are far from the limit.
    pub fn update(&mut self, turn: &mut TurnContext, defragmenter: &Defragmenter) {
        self.smallest = self.find_smallest(turn.cluster.id(), &turn.cluster.raft().view().members);
        let (bytes, has_copies) = {
            let store = turn.state.store();
            (store.view().bytes(), store.has_copies())
        };
        let free_memory = self.free_memory(defragmenter, has_copies, &turn.state.shared().memory);
        turn.cluster.raft_mut().note_memory(free_memory);
        let worst = turn.cluster.raft().short_of_memory(turn.now).map(|(_, memory)| memory).max();
        let data_bytes = self.shortage.map_or(bytes, |shortage| shortage.data_bytes);
        self.shortage = worst.map(|worst| MemoryShortage { data_bytes, refuses_all_puts: worst == Space::Exhausted });
        if let Some(balance) = self.quota_balance(&turn.state) {
            self.is_nearly_full = balance.is_nearly_full();
            let is_near = balance.available_bytes() < DATA_NEAR_BYTES || worst.is_some() || self.alarm.has_refusal();
            self.check = if is_near { GrowthCheck::Quota } else { GrowthCheck::Off };
            turn.state.shared().status.quota.publish(balance.usage());
            return;
        }
        let limits = [self.smallest.map(|smallest| smallest.bytes), self.shortage.map(|shortage| shortage.data_bytes)];
        let limit = limits.into_iter().flatten().min();
        let is_nearly_full = |smallest: DataLimit| bytes >= smallest.bytes / 100 * DATA_WARNING_PERCENT;
        self.is_nearly_full = self.smallest.is_some_and(is_nearly_full);
        self.check = match limit {
            Some(limit) if bytes.saturating_add(DATA_NEAR_BYTES) > limit => GrowthCheck::DataLimit(limit),
            _ => GrowthCheck::Off,
        };
    }

    /// The space that is left for further writes, after the puts of this turn have taken `puts_bytes`.
    pub fn free_space(&mut self, state: &StateMachine, puts_bytes: u64) -> FreeSpace {
        self.reserved.release(state.applied());
        let memory_bytes = self.smallest.map_or(u64::MAX, |smallest| smallest.bytes);
        let available_bytes = if self.has_memory() {
            self.quota_available_bytes(state).unwrap_or_else(|| memory_bytes.saturating_sub(state.data_bytes()))
        } else {
            0
        };
        FreeSpace {
            limit_bytes: memory_bytes.min(self.quota_bytes.unwrap_or(u64::MAX)),
            free_bytes: available_bytes.saturating_sub(self.reserved.bytes + puts_bytes),
        }
    }

    /// Answers `no_space` to the puts of this turn that don't fit. Returns the most by which the other puts may enlarge
    /// the data.
    pub fn refuse_growth(&mut self, turn: &TurnContext, batch: &mut WriteBatch<'_>, effects: &mut Effects) -> u64 {
        let limit = match self.check {
            GrowthCheck::Quota => return self.refuse_beyond_quota(turn, batch, effects),
            GrowthCheck::DataLimit(limit) if !mutant(Guard::DataBounded) => limit,
            GrowthCheck::DataLimit(_) | GrowthCheck::Off => return 0,
        };
        self.reserved.release(turn.state.applied());
        let store = turn.state.store();
        let bytes_max = growth::bytes_max(batch.decode_commands(), store.view());
        let mut headroom = Headroom { limit, data: store.view().bytes(), reserved: self.reserved.bytes };
        if headroom.has(bytes_max) && !self.refuses_all_puts() {
            return bytes_max;
        }
        let refusal = Reply::refused(ErrorCode::NoSpace, self.why_no_memory(turn), turn.cluster.leader());
        self.lock_keys.release(store.view(), turn.state.applied());
        let refuses_all_puts = self.refuses_all_puts();
        let locks_bytes_max = (!refuses_all_puts).then(|| reserve_bytes(limit));
        let mut refused_bytes = None;
        batch.refuse_if(&refusal, effects, |commands: &[Command]| {
            let growth = DataGrowth::new(commands, store.view());
            let fits = if refuses_all_puts { !commands.iter().any(Command::may_grow) } else { headroom.take(&growth) };
            let is_admitted = fits
                || lock_keys(commands, store.view()).is_some_and(|keys| {
                    headroom.take_beyond_limit(&growth, |excess_bytes| {
                        locks_bytes_max.is_some_and(|max| excess_bytes <= max) || self.lock_keys.try_take(&keys)
                    })
                });
            if !is_admitted {
                refused_bytes = refused_bytes.max(growth.added_bytes());
            }
            !is_admitted
        });
        drop(store);
        if let Some(bytes) = refused_bytes.filter(|_| !refuses_all_puts) {
            self.raise_alarm(turn, bytes);
        }
        headroom.reserved - self.reserved.bytes
    }

    /// Like [`DataBudget::refuse_growth`], for the data and the history together.
    fn refuse_beyond_quota(&mut self, turn: &TurnContext, batch: &mut WriteBatch<'_>, effects: &mut Effects) -> u64 {
        let refusal = |why| Reply::refused(ErrorCode::NoSpace, why, turn.cluster.leader());
        if !self.has_memory() {
            batch.refuse_growing(&refusal(self.why_no_memory(turn)), effects);
            return 0;
        }
        let balance = self.quota_balance(&turn.state).expect("only a quota can be near");
        self.reserved.release(turn.state.applied());
        let free_bytes = balance.available_bytes().saturating_sub(self.reserved.bytes);
        let store = turn.state.store();
        let growth_of = |commands: &[Command]| growth::bytes_with_history(commands, store.view());
        let bytes_max = batch.decode_commands().map(|command| growth_of(std::slice::from_ref(command))).sum();
        if bytes_max <= free_bytes && !self.alarm.has_refusal() {
            return bytes_max;
        }
        let used = balance.nearer_use();
        let why = format!("a put has found no room: {used}; nothing was done; {}", used.way_out());
        let mut taken_bytes = 0;
        batch.refuse_if(&refusal(why), effects, |commands| {
            let bytes = growth_of(commands);
            // etcd refuses locks at its quota, and its clients send routines. So only raftkv's own locks get the reserve.
            let is_own_lock = || {
                commands.iter().all(|command| command.routine().is_none())
                    && lock_keys(commands, store.view()).is_some()
            };
            let is_admitted = bytes == 0
                || self.alarm.admits(turn.now, bytes, free_bytes.saturating_sub(taken_bytes))
                || (is_own_lock() && balance.has_reserve_for(self.reserved.bytes + taken_bytes + bytes));
            if is_admitted {
                taken_bytes += bytes;
            }
            !is_admitted
        });
        if self.alarm.has_refusal() {
            turn.state.shared().status.conditions.publish(NodeCondition::Full, true);
        }
        taken_bytes
    }

    /// Counts `bytes` as used until the entry `last`, which holds the last admitted write, is applied.
    pub fn reserve(&mut self, last: LogIndex, bytes: u64) {
        self.reserved.add(last, bytes);
        self.lock_keys.on_proposed(last);
    }

    /// Another leader has replaced the entries from `from` on. Their space would otherwise stay reserved until the log reaches
    /// their indexes again, and this node would refuse puts that fit in its next term.
    pub fn on_truncated(&mut self, from: LogIndex) {
        self.reserved.on_truncated(from);
        self.lock_keys.on_truncated(from);
    }

    /// The limit on the data of the cluster, as far as this node knows it. 0: there is none.
    pub fn data_bytes_max(&self) -> u64 {
        self.smallest.map_or(0, |smallest| smallest.bytes)
    }

    /// The memory of this node is nearly full.
    pub fn is_short_of_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// Whether the data have nearly reached the budget.
    pub fn is_nearly_full(&self) -> bool {
        self.is_nearly_full
    }

    /// Whether no member is short of memory.
    pub fn has_memory(&self) -> bool {
        self.shortage.is_none()
    }

    fn refuses_all_puts(&self) -> bool {
        self.shortage.is_some_and(|shortage| shortage.refuses_all_puts)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        let fits_quota = match self.check {
            GrowthCheck::Off => true,
            GrowthCheck::DataLimit(_) => !self.has_quota(),
            GrowthCheck::Quota => self.has_quota(),
        };
        assert!(fits_quota, "the check {:?} does not fit the quota {:?}", self.check, self.quota_bytes);
        self.reserved.check_invariants("data");
        self.lock_keys.check_invariants(turn);
        self.reserved.check_in_log(turn, "data");
        self.history.check_invariants(turn);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &TurnContext) {
        self.reserved.check_idle(turn, "data");
    }
}

#[cfg(test)]
pub(crate) mod tests;
