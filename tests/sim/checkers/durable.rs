//! Acknowledged entries are durable on a majority of the disks, and a wal reports nothing as durable that its disk may
//! still lose.
//!
//! The checker follows each node's log as the wal reports it durable. It also asks the disk whether that report is
//! true.

use raftkv_base::HardState;
use raftkv_raft::Install;

use super::disk_record::DiskRecord;
use crate::prelude::*;

const PROPERTY: &str = "acknowledged entries are durable on a majority";

/// The checker's copy of a node's log.
#[derive(Clone, Debug, Default)]
pub struct Shadow {
    pub instance: Option<InstanceId>,
    /// The log as consensus has sent it to the wal: the term of each index from 1 on.
    pub queued: Vec<Term>,
    /// The log as the wal has reported it durable, in the same form.
    pub durable: Vec<Term>,
    /// The entries that turn `durable` into `queued`, in order.
    pub pending: Vec<(LogIndex, Term)>,
    pub hard_state: HardState,
    pub disk: DiskRecord,
    /// The last committed entry that the log has lost together with its end, until the node has it again.
    pub forgotten: Option<(LogIndex, Term)>,
    /// The durable logs of directories that were wiped, taken away or damaged later. Their entries still count as durable, because
    /// a fault of the disk destroyed them, not a mistake of the node.
    former: Vec<(InstanceId, Vec<Term>)>,
}

impl Shadow {
    /// The log was recovered, so all of it is durable.
    pub fn restart(&mut self, instance: InstanceId, hard_state: HardState, log: Vec<Term>) {
        // Damage has destroyed a part of the durable log. See `former`.
        if !log.starts_with(&self.durable) {
            self.former.push((instance, std::mem::take(&mut self.durable)));
        }
        self.instance = Some(instance);
        self.hard_state = hard_state;
        self.pending.clear();
        self.queued.clone_from(&log);
        self.durable = log;
    }

    pub fn on_wiped(&mut self) {
        self.exchange(Shadow { disk: self.disk.emptied(), ..Shadow::default() });
    }

    /// The node gets the directory of `other`. Returns the shadow of the directory that it had, which may return in the same way.
    pub fn exchange(&mut self, other: Shadow) -> Shadow {
        let mut former = std::mem::take(&mut self.former);
        // The log of the returning directory may change again, so its copy among the former logs must go.
        if let Some(position) = former.iter().rposition(|(instance, _)| Some(*instance) == other.instance) {
            former.remove(position);
        }
        former.extend(self.instance.map(|instance| (instance, self.durable.clone())));
        std::mem::replace(self, Shadow { former, ..other })
    }

    /// A second process has used a directory of this node, whose log `other` has followed. Returns the shadow of that directory.
    pub fn take_back(&mut self, mut other: Shadow) -> Shadow {
        self.former.append(&mut other.former);
        self.former.extend(other.instance.map(|instance| (instance, other.durable.clone())));
        other
    }

    pub fn on_queued(&mut self, index: LogIndex, term: Term) {
        replace_from(&mut self.queued, index, term);
        self.pending.push((index, term));
    }

    /// A snapshot with the committed entries of `terms` goes to the wal. It counts like the entries that it replaces.
    pub fn on_install(&mut self, install: &Install, terms: &[Term]) {
        if install.replaces_log {
            (1..).map(LogIndex).zip(terms).for_each(|(index, term)| self.on_queued(index, *term));
        }
    }

    /// The first `entries` of the pending entries are durable now, and so are the term and the vote.
    pub fn on_persisted(&mut self, entries: usize, hard_state: Option<HardState>) {
        for (index, term) in self.pending.drain(..entries) {
            replace_from(&mut self.durable, index, term);
        }
        self.hard_state = hard_state.unwrap_or(self.hard_state);
    }

    /// The durable logs that the directory `instance` has or had.
    fn durable_logs(&self, instance: InstanceId) -> impl Iterator<Item = &Vec<Term>> {
        let current = self.instance.map(|instance| (instance, &self.durable));
        let former = self.former.iter().map(|(instance, durable)| (*instance, durable));
        current.into_iter().chain(former).filter(move |(known, _)| *known == instance).map(|(_, durable)| durable)
    }

    /// Whether the entry is durable in the directory `instance`, or once was.
    fn holds(&self, instance: InstanceId, index: LogIndex, term: Term) -> bool {
        self.durable_logs(instance).any(|durable| term_at(durable, index) == Some(term))
    }

    /// Whether an entry of this term is durable in the directory `instance`, or once was.
    pub fn holds_term(&self, instance: InstanceId, term: Term) -> bool {
        self.durable_logs(instance).any(|durable| durable.contains(&term))
    }
}

/// `log` has the term of each index from 1 on.
pub fn term_at(log: &[Term], index: LogIndex) -> Option<Term> {
    log.get((index.0 as usize).checked_sub(1)?).copied()
}

pub fn replace_from(log: &mut Vec<Term>, index: LogIndex, term: Term) {
    log.truncate(index.0 as usize - 1);
    log.push(term);
}

/// A wal has reported everything that it got as durable. `unsynced` names a file of the log that is not.
pub fn on_persisted(id: NodeId, unsynced: Option<String>) -> Verdict {
    ensure(PROPERTY, unsynced.is_none(), || {
        format!("node {id} reports data as durable that its disk may still lose, in {}", unsynced.unwrap_or_default())
    })
}

/// Checks an entry that has just been committed. From now on, a client may get an acknowledgement for it. The leader may
/// have counted by any of `deciding`.
pub fn on_committed(index: LogIndex, term: Term, deciding: &[Arc<Members>], shadows: &[Shadow]) -> Verdict {
    let holds = |member: &Member| {
        member.instance.is_some_and(|instance| shadows.iter().any(|shadow| shadow.holds(instance, index, term)))
    };
    ensure(PROPERTY, deciding.iter().any(|members| is_quorum(members, holds)), || {
        let members = deciding.last().into_iter().flat_map(|members| members.all());
        let holders: Vec<NodeId> = members.filter(|member| holds(member)).map(|member| member.id).collect();
        format!("entry {index} of term {term} is committed, and only the disks of nodes {holders:?} hold it")
    })
}
