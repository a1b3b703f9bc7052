//! Each term has at most one leader (Raft paper, figure 3: election safety).

use std::collections::BTreeMap;

use raftkv_base::{NodeId, Term};

use super::{Verdict, ensure};

#[derive(Default)]
pub struct Leaders {
    elected: BTreeMap<Term, NodeId>,
}

impl Leaders {
    pub fn on_leader(&mut self, id: NodeId, term: Term) -> Verdict {
        let first = *self.elected.entry(term).or_insert(id);
        ensure("one leader per term", first == id, || format!("term {term}: node {first} and node {id} lead"))
    }

    /// The latest term with a leader, and that leader.
    pub fn latest(&self) -> Option<(Term, NodeId)> {
        self.elected.last_key_value().map(|(term, id)| (*term, *id))
    }

    pub fn count(&self) -> usize {
        self.elected.len()
    }
}
