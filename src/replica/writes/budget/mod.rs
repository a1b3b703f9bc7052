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
//! **The member with the least memory limits the others.** This differs from a full disk, which limits nobody while the
//! other members are a majority. A node with a full disk waits, and continues when there is room. A node without memory is
//! killed, and after a restart it is killed again when it loads the data. The cluster would lose this member for good, and
//! stop with the next failure. Users learn about a refused put at once, and can delete keys.
//!
//! Only the leader decides, when it accepts a write. All members apply the same entries, whatever their memory.
//!
//! `history` gives the history the room that the data leave.

mod alarm;
pub(crate) mod growth;
pub(crate) mod history;

use std::collections::BTreeMap;

use raftkv_api::{Command, ErrorCode, Reply};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::WATCH_SETS_BYTES_MIN;
use raftkv_base::{LogIndex, Members, Moment, NodeId, Space, mebibytes};

use crate::cluster::ClusterState;
use crate::defragmenter::Defragmenter;
use crate::effects::Effects;
use crate::limits::{
    DATA_NEAR_BYTES, DATA_WARNING_PERCENT, MEMORY_FULL_PERCENT, MEMORY_SHORT_PERCENT, MEMORY_TIGHT_PERCENT,
    WATCH_SETS_BYTES_MAX, WATCH_SETS_DATA_PERCENT,
};
use crate::state_machine::StateMachine;
use crate::writes::budget::alarm::SpaceAlarm;
use crate::writes::budget::growth::{DataGrowth, Reserved, Room};
use crate::writes::budget::history::HistoryRoom;
use crate::writes::proposer::Proposer;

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
    /// The data for which this node has memory, in bytes. `None`: it sets no limit.
    own: Option<u64>,
    /// The last announcement of each peer. 0: an older version, which says nothing.
    announced: BTreeMap<NodeId, u64>,
    /// The smallest number of all members.
    smallest: Option<SmallestLimit>,
    /// This node's memory, if it is nearly full.
    memory: Option<MemoryUse>,
    /// The size of the data when this node learned that a member is short of memory.
    grown_to: Option<u64>,
    /// The limit on the data while it is near. `None`: no write has to be counted.
    near_limit: Option<u64>,
    /// The data have nearly reached the smallest number of all members.
    is_nearly_full: bool,
    /// A member has no memory for any put.
    is_exhausted: bool,
    reserved: Reserved,
    alarm: SpaceAlarm,
    history: HistoryRoom,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SmallestLimit {
    bytes: u64,
    node: NodeId,
    /// All members have announced the same number.
    is_shared: bool,
}

impl DataBudget {
    pub fn set_own_limit(&mut self, data_bytes_max: Option<u64>) {
        self.own = data_bytes_max;
    }

    pub fn history(&self) -> &HistoryRoom {
        &self.history
    }

    pub fn history_mut(&mut self) -> &mut HistoryRoom {
        &mut self.history
    }

    fn find_smallest(&self, me: NodeId, members: &Members) -> Option<SmallestLimit> {
        let of = |id: NodeId| if id == me { self.own } else { self.announced.get(&id).copied().filter(|max| *max > 0) };
        let (bytes, node) = members.voting().filter_map(|member| Some((of(member.id)?, member.id))).min()?;
        Some(SmallestLimit { bytes, node, is_shared: members.voting().all(|member| of(member.id) == Some(bytes)) })
    }

    /// Whether a learner has memory for the present data. A voter limits them.
    pub fn has_memory_for_data(&self, state: &StateMachine, learner: NodeId) -> bool {
        let limit = self.announced.get(&learner).copied().filter(|max| *max > 0);
        limit.is_none_or(|limit| state.store().view().bytes() < limit / 100 * DATA_WARNING_PERCENT)
    }

    /// Whether the data could double without danger.
    pub fn has_room_for_a_copy(&self, state: &StateMachine) -> bool {
        self.own.is_none_or(|bytes_max| state.data_bytes() + self.history.surplus_bytes() / 2 <= bytes_max / 3)
    }

    /// A small node must keep its memory for the data.
    pub fn watch_sets_bytes_max(&self) -> usize {
        let share = self.own.map_or(u64::MAX, |data| data / 100 * WATCH_SETS_DATA_PERCENT);
        share.clamp(WATCH_SETS_BYTES_MIN as u64, WATCH_SETS_BYTES_MAX as u64) as usize
    }

    /// This node's memory is nearly full, or no longer.
    pub fn on_memory(&mut self, memory: Option<MemoryUse>) {
        self.memory = memory;
    }

    pub fn on_announced(&mut self, peer: NodeId, data_bytes_max: u64) {
        self.announced.insert(peer, data_bytes_max);
    }

    /// This node's free memory. Every put needs memory while a frozen copy keeps the old record. Holes limit nobody,
    /// unless the process would be killed before it has closed them. The same holds for a history that is about to give way.
    fn free_memory(&self, defragmenter: &Defragmenter, has_copies: bool) -> Space {
        match self.memory {
            Some(memory) if memory.has_reached(MEMORY_FULL_PERCENT) => Space::Exhausted,
            Some(memory) if !memory.without(self.history.surplus_bytes()).is_short() => Space::Plenty,
            Some(_) if has_copies => Space::Exhausted,
            Some(_) if !defragmenter.expects_memory_back() => Space::Low,
            _ => Space::Plenty,
        }
    }

    /// Takes in the announcements and the memory of the members. Runs with every tick, so that writes cost nothing more
    /// while the data are far from the limit.
    pub fn update(
        &mut self,
        cluster: &mut ClusterState,
        state: &StateMachine,
        defragmenter: &Defragmenter,
        now: Moment,
    ) {
        self.smallest = self.find_smallest(cluster.id(), &cluster.raft().view().members);
        let (bytes, has_copies) = {
            let store = state.store();
            (store.view().bytes(), store.has_copies())
        };
        cluster.raft_mut().note_memory(self.free_memory(defragmenter, has_copies));
        let worst = cluster.raft().short_of_memory(now).map(|(_, memory)| memory).max();
        self.is_exhausted = worst == Some(Space::Exhausted);
        self.grown_to = worst.map(|_| self.grown_to.unwrap_or(bytes));
        let limits = [self.smallest.map(|smallest| smallest.bytes), self.grown_to];
        let limit = limits.into_iter().flatten().min();
        let is_nearly_full = |smallest: SmallestLimit| bytes >= smallest.bytes / 100 * DATA_WARNING_PERCENT;
        self.is_nearly_full = self.smallest.is_some_and(is_nearly_full);
        self.near_limit = limit.filter(|limit| bytes.saturating_add(DATA_NEAR_BYTES) > *limit);
    }

    /// Answers `no_space` to the writes of this turn for which there is no memory. Returns the most by which the others
    /// may enlarge the data.
    pub fn refuse_growth(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        proposer: &mut Proposer,
        now: Moment,
        effects: &mut Effects,
    ) -> u64 {
        let Some(limit) = self.near_limit.filter(|_| holds(Guard::DataBounded)) else { return 0 };
        self.reserved.release(state.applied());
        let store = state.store();
        let most = growth::bytes_max(proposer.commands(), store.view());
        let mut room = Room { limit, data: store.view().bytes(), reserved: self.reserved.bytes };
        let is_exhausted = self.is_exhausted;
        if room.has(most) && !is_exhausted {
            return most;
        }
        let refusal = Reply::refused(ErrorCode::NoSpace, self.why_no_memory(cluster, state, now), cluster.leader());
        if is_exhausted {
            proposer.refuse_growing(&refusal, effects);
        } else {
            let mut refused_bytes = None;
            proposer.refuse_if(&refusal, effects, |commands: &[Command]| {
                let growth = DataGrowth::of(commands, store.view());
                let is_refused = !room.take(&growth);
                if is_refused {
                    refused_bytes = refused_bytes.max(growth.added_bytes());
                }
                is_refused
            });
            drop(store);
            if let Some(bytes) = refused_bytes {
                self.raise_alarm(state, now, bytes);
            }
        }
        room.reserved - self.reserved.bytes
    }

    /// The entries up to `last` may enlarge the data by `bytes`.
    pub fn reserve(&mut self, last: LogIndex, bytes: u64) {
        self.reserved.add(last, bytes);
    }

    fn why_no_memory(&self, cluster: &ClusterState, state: &StateMachine, now: Moment) -> String {
        let worst = cluster.raft().short_of_memory(now).max_by_key(|(_, memory)| *memory);
        match (worst, self.smallest) {
            (Some((node, Space::Exhausted)), _) => format!(
                "the memory of node {node} is nearly full, and only deletes are accepted; nothing was done; delete keys, \
                 or give that node more memory"
            ),
            (Some((node, _)), _) => format!(
                "the memory of node {node} is nearly full, and only writes that add no data are accepted; nothing was \
                 done; delete keys, or give that node more memory"
            ),
            (None, Some(smallest)) => format!(
                "there is no room for what the write adds: the data take {}, and the limit is {}; nothing was done; {}",
                mebibytes(state.data_bytes()),
                smallest.described(),
                smallest.way_out()
            ),
            (None, None) => "the memory is nearly full; nothing was done; try again".to_string(),
        }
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

    /// A warning if the data have nearly reached the budget.
    pub fn data_problem(&self, state: &StateMachine) -> Option<String> {
        let smallest = self.smallest.filter(|_| self.is_nearly_full())?;
        let (data, limit, way_out) = (state.data_bytes(), smallest.described(), smallest.way_out());
        let taken = mebibytes(data);
        Some(match smallest.bytes.checked_sub(data) {
            None | Some(0) => format!(
                "the data take {taken} and have reached their limit, {limit}: writes that add data get no_space; {way_out}"
            ),
            // Another problem says that the memory limits the writes.
            Some(_) if !self.has_memory() => format!("the data take {taken} of {limit}; {way_out}"),
            Some(room) => format!(
                "the data take {taken}, {} % of {limit}: there is room for {} more, and a write that adds more than that \
                 gets no_space; {way_out}",
                u128::from(data) * 100 / u128::from(smallest.bytes),
                mebibytes(room)
            ),
        })
    }

    pub fn has_memory(&self) -> bool {
        self.grown_to.is_none()
    }

    /// The members that are short of memory.
    pub fn memory_problems(&self, cluster: &ClusterState, now: Moment) -> impl Iterator<Item = String> {
        cluster.raft().short_of_memory(now).map(|(node, memory)| {
            let what = match memory {
                Space::Exhausted => "only deletes are accepted",
                _ => "writes that add data are refused",
            };
            match self.memory.filter(|_| node == cluster.id()) {
                Some(MemoryUse { limit, .. }) => format!(
                    "its memory is nearly full (the limit is {}), and {what}: delete keys, or give it more memory",
                    mebibytes(limit)
                ),
                None => format!("the memory of node {node} is nearly full, and {what}"),
            }
        })
    }
}

impl SmallestLimit {
    fn described(&self) -> String {
        let SmallestLimit { bytes, node, is_shared } = self;
        let whose = if *is_shared { "every node has".to_string() } else { format!("node {node} has") };
        format!("the {} for which {whose} memory", mebibytes(*bytes))
    }

    fn way_out(&self) -> String {
        let whom = if self.is_shared { "every node".to_string() } else { format!("node {}", self.node) };
        format!("delete keys, or give {whom} more memory and a larger --data-mib")
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Operation, Request};
    use raftkv_base::limits::SNAPSHOTS_LEVEL;
    use raftkv_raft::Body;
    use raftkv_shared::events::{FromNet, ToNet};

    use super::*;
    use crate::testing::{Rig, link_up_with, node};

    const RECORD: u64 = 214;

    pub fn put(key: &str, value_bytes: usize) -> Operation {
        Operation::Put { key: format!("{key:0>16}").into(), value: vec![b'v'; value_bytes].into() }
    }

    pub fn delete(key: &str) -> Operation {
        Operation::Delete { key: format!("{key:0>16}").into() }
    }

    /// A leader whose budget has room for `records` records with values of 128 bytes.
    pub fn leader(records: u64) -> Rig {
        let mut rig = Rig::start(0);
        rig.replica = rig.replica.limited(Some(records * RECORD));
        rig.lead();
        rig.tick();
        rig
    }

    /// The reason for which the write is refused. `None`: it is in the log.
    fn refusal(rig: &mut Rig, request: Request) -> Option<String> {
        let effects = rig.ask(request);
        let [ToNet::Reply { reply, .. }] = &effects.net[..] else { return None };
        let error = reply.result.as_ref().expect_err("nothing is committed yet");
        assert_eq!(error.code, ErrorCode::NoSpace, "{error}");
        Some(error.message.clone())
    }

    pub fn is_taken(rig: &mut Rig, operation: Operation) -> bool {
        refusal(rig, Request::Write(operation)).is_none()
    }

    pub fn commit(rig: &mut Rig) {
        let matched = rig.replica.view().last;
        for voter in [2, 3] {
            rig.receive(voter, 2, Body::AppendAccepted { matched, round: 0 });
        }
        assert_eq!(rig.replica.applied(), matched);
        rig.tick();
    }

    fn announce(rig: &mut Rig, peer: u32, data_bytes_max: u64) {
        rig.on_net(link_up_with(peer, SNAPSHOTS_LEVEL - 1, data_bytes_max));
        rig.tick();
    }

    #[test]
    fn above_the_budget_writes_that_add_data_are_refused_and_others_pass() {
        let mut rig = leader(2);
        assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 128)));
        commit(&mut rig);
        let why = refusal(&mut rig, Request::Write(put("c", 0))).expect("there is no room");
        for said in ["for which node 1 has memory; nothing was done; delete keys, or give node 1 more", "--data-mib"] {
            assert!(why.contains(said), "{said:?} is missing: {why}");
        }
        assert!(!is_taken(&mut rig, put("a", 200)));
        assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 0)));
        commit(&mut rig);
        assert!(!is_taken(&mut rig, put("c", 128)));
        assert!(is_taken(&mut rig, delete("a")) && is_taken(&mut rig, delete("absent")));
        assert!(!is_taken(&mut rig, put("c", 128)), "the delete is not applied yet");
        commit(&mut rig);
        assert!(is_taken(&mut rig, put("c", 128)));
    }

    #[test]
    fn holes_in_the_memory_refuse_no_write_before_a_defragmentation_has_failed_to_close_them() {
        let mut rig = leader(1000);
        let see = |rig: &mut Rig, resident: u64| {
            rig.turn(|replica, now, effects| {
                replica.on_resident(now, MemoryUse { resident, limit: 1_000_000 }, effects)
            });
            (0..3).for_each(|_| {
                rig.now = rig.now + std::time::Duration::from_millis(1);
                rig.tick();
            });
        };
        see(&mut rig, 1000);
        see(&mut rig, 910_000);
        assert!(is_taken(&mut rig, put("a", 128)));
        commit(&mut rig);
        let later = rig.now + std::time::Duration::from_secs(5);
        rig.replica.on_resident(later, MemoryUse { resident: 910_000, limit: 1_000_000 }, &mut Default::default());
        see(&mut rig, 910_000);
        assert!(!is_taken(&mut rig, put("b", 128)));
    }

    #[test]
    fn writes_in_the_log_count_before_they_are_applied() {
        let mut rig = leader(10);
        let taken = (0..100).filter(|key| is_taken(&mut rig, put(&key.to_string(), 128))).count();
        assert_eq!(taken, 10);
        commit(&mut rig);
        assert_eq!(rig.replica.store().view().bytes(), 10 * RECORD);
        assert_eq!(rig.replica.budget().0.reserved.bytes, 0);
        assert!(!is_taken(&mut rig, put("x", 128)) && is_taken(&mut rig, put("1", 128)));
        assert_eq!(rig.replica.budget().0.reserved.bytes, 0);
    }

    #[test]
    fn the_watches_of_a_small_node_get_a_share_of_its_memory() {
        let mebibytes_for =
            |data_mib: u64| leader((data_mib << 20) / RECORD + 1).replica.budget().0.watch_sets_bytes_max() >> 20;
        assert_eq!([8, 300, 10_000].map(mebibytes_for), [16, 60, 256]);
    }

    #[test]
    fn of_a_list_the_sum_counts() {
        let mut rig = leader(2);
        assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 128)));
        commit(&mut rig);
        let list = |operations: &[Operation]| Request::Writes(operations.to_vec());
        let swap = |new: &str| list(&[delete("a"), put(new, 128)]);
        assert!(refusal(&mut rig, list(&[put("c", 128), put("a", 128)])).is_some());
        assert!(refusal(&mut rig, list(&[delete("a"), put("a", 128), put("c", 128)])).is_some());
        assert_eq!(refusal(&mut rig, swap("c")), None);
        assert!(refusal(&mut rig, swap("d")).is_some(), "key a can be deleted only once");
        commit(&mut rig);
        assert!(refusal(&mut rig, swap("d")).is_some(), "key a is gone");
        assert_eq!(rig.replica.store().view().bytes(), 2 * RECORD);
    }

    #[test]
    fn the_member_with_the_least_memory_limits_the_data_also_while_it_is_down() {
        let mut rig = leader(2);
        announce(&mut rig, 2, 0);
        assert!(is_taken(&mut rig, put("a", 128)), "an older version says nothing");
        announce(&mut rig, 3, 9 * RECORD);
        announce(&mut rig, 4, RECORD);
        rig.on_net(FromNet::LinkDown { peer: node(4), why: "refused".to_string() });
        rig.tick();
        commit(&mut rig);
        let why = refusal(&mut rig, Request::Write(put("b", 128))).expect("node 4 has memory for one record");
        assert!(why.contains("for which node 4 has memory"), "{why}");
        announce(&mut rig, 4, 9 * RECORD);
        assert!(is_taken(&mut rig, put("b", 128)), "node 4 got more memory");
    }

    pub fn report(rig: &mut Rig, peer: u32, memory: Space) {
        let space = Space::Plenty;
        rig.receive(peer, 2, Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory });
        rig.tick();
    }

    #[test]
    fn one_member_without_memory_stops_the_growth_whatever_the_budget_says() {
        let mut rig = leader(100);
        assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, put("b", 128)));
        commit(&mut rig);
        report(&mut rig, 5, Space::Low);
        let why = refusal(&mut rig, Request::Write(put("c", 128))).expect("node 5 has no memory");
        assert!(why.starts_with("the memory of node 5 is nearly full, and only writes that add no data"), "{why}");
        assert!(is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, delete("b")));
        assert!(!rig.replica.is_sound());
        commit(&mut rig);
        assert!(is_taken(&mut rig, put("c", 128)), "the delete made room");
        report(&mut rig, 5, Space::Exhausted);
        assert!(!is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, delete("a")));
        report(&mut rig, 5, Space::Plenty);
        assert!(is_taken(&mut rig, put("d", 128)) && rig.replica.is_sound());
    }

    #[test]
    fn near_its_limit_a_node_takes_no_put_while_a_frozen_copy_exists() {
        let mut rig = leader(100);
        assert!(is_taken(&mut rig, put("a", 128)));
        commit(&mut rig);
        rig.replica.on_memory(Some(MemoryUse { resident: 91_000, limit: 100_000 }));
        rig.tick();
        assert!(is_taken(&mut rig, put("a", 128)) && !is_taken(&mut rig, put("b", 128)));
        let copy = rig.shared.served.store().freeze();
        rig.tick();
        assert!(!is_taken(&mut rig, put("a", 128)) && is_taken(&mut rig, delete("x")));
        drop(copy);
        rig.tick();
        assert!(is_taken(&mut rig, put("a", 128)));
        rig.replica.on_memory(Some(MemoryUse { resident: 95_000, limit: 100_000 }));
        rig.tick();
        assert!(!is_taken(&mut rig, put("a", 128)));
        let problems = rig.replica.problems(rig.now);
        assert!(problems[0].starts_with("its memory is nearly full") && problems.len() == 1, "{problems:?}");
        rig.replica.on_memory(None);
        rig.tick();
        assert!(is_taken(&mut rig, put("b", 128)) && rig.replica.problems(rig.now).is_empty());
    }

    #[test]
    fn the_status_warns_from_four_fifths_of_the_budget_on_also_on_a_follower() {
        let mut rig = leader(10);
        for key in 0..7 {
            assert!(is_taken(&mut rig, put(&key.to_string(), 128)));
        }
        commit(&mut rig);
        assert_eq!(rig.replica.data_problem(), None);
        assert!(is_taken(&mut rig, put("8", 128)));
        commit(&mut rig);
        let problem = |rig: &Rig| rig.replica.data_problem().expect("a warning");
        let said = problem(&rig);
        assert!(said.contains(", 80 % of the") && said.contains("there is room for less than 0.1 MiB more"), "{said}");
        rig.replica.on_memory(Some(MemoryUse { resident: 95_000, limit: 100_000 }));
        rig.tick();
        assert!(!problem(&rig).contains("room for"), "{}", problem(&rig));
        rig.replica.on_memory(None);
        rig.tick();
        rig.receive(
            4,
            3,
            Body::Append {
                prev_index: rig.replica.view().last,
                prev_term: raftkv_base::Term(2),
                entries: Vec::new(),
                commit: rig.replica.view().commit,
                round: 0,
            },
        );
        announce(&mut rig, 3, 7 * RECORD);
        assert_eq!(rig.replica.view().leader, Some(node(4)));
        let said = problem(&rig);
        assert!(said.contains("for which node 3 has memory: writes that add data get no_space"), "{said}");
        assert!(said.ends_with("or give node 3 more memory and a larger --data-mib"), "{said}");
    }
}
