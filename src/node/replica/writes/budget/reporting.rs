//! Explains the state of the budget: as problems for the operator, and in the refusals of writes.

use raftkv_base::{Space, mebibytes};
use raftkv_health::Problem;
use raftkv_health::wording::COMPACTION_ADVICE;
use raftkv_interthread::status::NodeCondition;

use crate::context::TurnContext;
use crate::state_machine::StateMachine;
use crate::writes::budget::DataBudget;

impl DataBudget {
    pub fn add_problems(&self, turn: &TurnContext, problems: &mut Vec<Problem>) {
        problems.extend(turn.cluster.raft().short_of_memory(turn.now).map(|(member, space)| {
            let own_limit_bytes = self.memory.filter(|_| member == turn.cluster.id()).map(|memory| memory.limit);
            Problem::MemoryNearlyFull { member, space, own_limit_bytes, has_quota: self.has_quota() }
        }));
        if self.is_nearly_full() {
            problems.extend(self.limit_problem(&turn.state));
        }
        // A refusal raises the alarm at once, without waiting for the list of problems. So this problem follows the alarm.
        if turn.state.shared().status.conditions.has(NodeCondition::Full) {
            let needs_disarm = self.alarm.has_refusal() && !self.is_nearly_full();
            let quota = self.quota_balance(&turn.state).filter(|_| needs_disarm).map(|balance| balance.nearer_use());
            problems.push(Problem::NoSpace { quota });
        }
    }

    fn limit_problem(&self, state: &StateMachine) -> Option<Problem> {
        if let Some(balance) = self.quota_balance(state) {
            return Some(Problem::QuotaNearlyFull(balance.nearer_use()));
        }
        Some(Problem::DataNearLimit {
            data_bytes: state.data_bytes(),
            limit: self.smallest?,
            has_memory: self.has_memory(),
        })
    }

    /// Names the limit that leaves no [`FreeSpace`](super::FreeSpace), and the way out, as a part of a refusal.
    pub fn why_full(&self, turn: &TurnContext) -> String {
        match self.quota_balance(&turn.state).filter(|_| self.has_memory()) {
            Some(balance) => format!("{}; nothing was done; {}", balance.nearer_use(), balance.nearer_use().way_out()),
            None => self.why_no_memory(turn),
        }
    }

    pub(super) fn why_no_memory(&self, turn: &TurnContext) -> String {
        let worst = turn.cluster.raft().short_of_memory(turn.now).max_by_key(|(_, memory)| *memory);
        match (worst, self.smallest) {
            (Some((node, _)), _) if self.has_quota() => format!(
                "the memory of node {node} is nearly full, and puts are refused; nothing was done; {COMPACTION_ADVICE}, or \
                 give that node more memory"
            ),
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
                mebibytes(turn.state.data_bytes()),
                smallest,
                smallest.way_out()
            ),
            (None, None) => "the memory is nearly full; nothing was done; try again".to_string(),
        }
    }
}
