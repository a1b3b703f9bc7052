//! Puts the URLs of the members' HTTP ports into the state. etcd's clients replace their endpoints with the list of members, so
//! the list must also name the port of a member that is down.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{CommandKind, Instruction, Routine};
use raftkv_base::limits::KEY_BYTES_MAX;
use raftkv_base::{NodeId, Term};

use crate::context::TurnContext;
use crate::effects::Effects;

#[derive(Debug, Default)]
pub struct MemberUrls {
    /// The last announcement of each node with an HTTP port.
    announced: BTreeMap<NodeId, Bytes>,
    /// The last URL that this node has proposed for each member, and the term of that entry. A leader never repeats a proposal:
    /// a state with the maximum number of URLs drops that of the lowest id at once, even if that node is still a member.
    /// Each of these members is in `announced`.
    proposed: BTreeMap<NodeId, (Term, Bytes)>,
}

impl MemberUrls {
    pub fn on_announced(&mut self, node: NodeId, url: String) {
        if (1..=KEY_BYTES_MAX).contains(&url.len()) {
            self.announced.insert(node, url.into());
        }
    }

    pub fn tick(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        if self.announced.is_empty() || !turn.may_timestamp() {
            return;
        }
        let (term, _) = turn.cluster.raft().term_and_leader();
        let members = turn.cluster.raft().view().members;
        let store = turn.state.store();
        let is_news = |(node, url): &(&NodeId, &Bytes)| {
            let is_in_profile = members.profiles.get(*node).is_some_and(|profile| profile.lists_client_urls());
            let is_proposed = self.proposed.get(*node).is_some_and(|(at, proposed)| *at == term && proposed == *url);
            members.get(**node).is_some() && !is_in_profile && !is_proposed && store.view().url_of(**node) != Some(*url)
        };
        let news: Vec<_> = self.announced.iter().filter(is_news).collect();
        drop(store);
        if news.is_empty() {
            return;
        }
        let notes: Vec<_> =
            news.iter().map(|&(node, url)| Instruction::NoteUrl { node: *node, url: url.clone() }).collect();
        let routine = Arc::new(Routine::new(Instruction::all(notes)));
        if turn.propose_with_timestamp(CommandKind::Routine(routine), effects).is_ok() {
            self.proposed.extend(news.into_iter().map(|(node, url)| (*node, (term, url.clone()))));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        for (node, (term, url)) in &self.proposed {
            turn.check_term("the entry with a URL", *term);
            assert!(self.announced.contains_key(node), "node {node} has announced no URL, but {url:?} is proposed");
        }
    }
}
