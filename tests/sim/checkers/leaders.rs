//! Each term has at most one leader (Raft paper, figure 3: election safety). Two directories of one id are two leaders.

use crate::prelude::*;

#[derive(Default)]
pub struct Leaders {
    elected: BTreeMap<Term, (NodeId, InstanceId)>,
}

impl Leaders {
    pub fn on_leader(&mut self, id: NodeId, instance: InstanceId, term: Term) -> Verdict {
        let (first, directory) = *self.elected.entry(term).or_insert((id, instance));
        ensure("one leader per term", (first, directory) == (id, instance), || {
            format!("term {term}: node {first} leads on directory {directory}, and node {id} on directory {instance}")
        })
    }

    /// The latest term with a leader, and that leader.
    pub fn latest(&self) -> Option<(Term, NodeId)> {
        self.elected.last_key_value().map(|(term, (id, _))| (*term, *id))
    }

    pub fn count(&self) -> usize {
        self.elected.len()
    }
}
