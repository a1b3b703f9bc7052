//! Puts the URLs of the members' HTTP ports into the state. etcd's clients replace their endpoints with the list of members, so
//! the list must also name the port of a member that is down.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{CommandKind, Instruction, Routine};
use raftkv_base::limits::{ETCD_LEVEL, KEY_BYTES_MAX};
use raftkv_base::{LogIndex, Moment, NodeId, Term};

use crate::cluster::ClusterState;
use crate::effects::Effects;
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;

#[derive(Debug, Default)]
pub struct MemberUrls {
    /// The last announcement of each node with an HTTP port.
    announced: BTreeMap<NodeId, Bytes>,
    /// The last entry that this node has proposed. The next one waits until that entry is applied.
    proposed: (Term, LogIndex),
}

impl MemberUrls {
    pub fn on_announced(&mut self, node: NodeId, url: String) {
        if (1..=KEY_BYTES_MAX).contains(&url.len()) {
            self.announced.insert(node, url.into());
        }
    }

    pub fn tick(
        &mut self,
        cluster: &mut ClusterState,
        state: &StateMachine,
        time: &mut ClusterTime,
        now: Moment,
        effects: &mut Effects,
    ) {
        if self.announced.is_empty() || cluster.level() < ETCD_LEVEL || !time.may_timestamp(cluster, state) {
            return;
        }
        if self.proposed > (cluster.raft().term_and_leader().0, state.applied()) {
            return;
        }
        let members = cluster.raft().view().members;
        let store = state.store();
        let is_news = |(node, url): &(&NodeId, &Bytes)| {
            let is_in_profile = members.profiles.get(*node).is_some_and(|profile| profile.lists_client_urls());
            members.get(**node).is_some() && !is_in_profile && store.view().url_of(**node) != Some(*url)
        };
        let news = self.announced.iter().filter(is_news);
        let notes: Vec<_> = news.map(|(node, url)| Instruction::NoteUrl { node: *node, url: url.clone() }).collect();
        drop(store);
        if notes.is_empty() {
            return;
        }
        let routine = Arc::new(Routine::new(Instruction::all(notes)));
        if let Ok(proposed) = time.propose_with_timestamp(cluster, state, now, CommandKind::Routine(routine), effects) {
            self.proposed = (proposed.term, proposed.index);
        }
    }
}
