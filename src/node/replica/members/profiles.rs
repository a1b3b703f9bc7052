//! Puts the name and the client URLs of each member into the log.
//!
//! A member compares its settings with the members in its log. While they differ, it repeats a note to the leader. The leader
//! makes each note a step of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_base::url::{Scheme, Url};
use raftkv_base::{MemberProfile, Members, Moment, NodeId};
use raftkv_interthread::events::ToNet;

use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::members::change::published;

const NOTE_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of a member with a profile.
#[derive(Clone, Debug)]
pub struct MemberSettings {
    /// The peer URLs are empty if the options name none.
    pub profile: MemberProfile,
    /// The scheme of the node's own port.
    pub peer_scheme: Scheme,
    /// While this node leads, it adds no learner beyond this number.
    pub learners_max: usize,
    /// While this node leads, it refuses additions and removals that endanger the quorum.
    pub protects_quorum: bool,
}

impl MemberSettings {
    /// The peer URLs of this node, whose id is `own`. Those in the log count. A member without a profile keeps its address,
    /// unless it is alone: nobody dials it then, and a restore may have recorded any address.
    pub fn peer_urls_in(&self, members: &Members, own: NodeId) -> Vec<Url> {
        if let Some(listed) = members.profiles.get(&own) {
            return listed.peer_urls.clone();
        }
        let given = &self.profile.peer_urls;
        let Some(member) = members.get(own) else { return given.clone() };
        let is_alone = members.all().all(|member| member.id == own);
        if self.profile.has_address(&member.address) || (is_alone && !given.is_empty()) {
            return given.clone();
        }
        Vec::from_iter(format!("{}://{}", self.peer_scheme.as_str(), member.address).parse::<Url>())
    }
}

#[derive(Debug, Default)]
pub struct ProfilePublisher {
    /// The last note of each member, until this node has proposed it.
    announced: BTreeMap<NodeId, MemberProfile>,
    last_note: Option<Moment>,
}

impl ProfilePublisher {
    pub fn on_note(&mut self, cluster: &ClusterState, from: NodeId, profile: MemberProfile) {
        if cluster.raft().members().get(from).is_some() {
            self.announced.insert(from, profile);
        }
    }

    /// Tells the leader this node's profile, if the log has another one.
    pub fn tick(&mut self, turn: &TurnContext, settings: Option<&MemberSettings>, effects: &mut Effects) {
        let leader = turn.cluster.raft().term_and_leader().1;
        if leader != Some(turn.cluster.id()) && !self.announced.is_empty() {
            self.announced.clear();
        }
        let Some((leader, profile)) = leader.zip(unpublished_profile(&turn.cluster, settings)) else { return };
        if leader == turn.cluster.id() {
            self.announced.insert(leader, profile);
        } else if self.last_note.is_none_or(|sent| turn.now.since(sent) >= NOTE_INTERVAL) {
            self.last_note = Some(turn.now);
            effects.net.push(ToNet::Tell { to: Some(leader), note: PeerNote::Profile(Box::new(profile)) });
        }
    }

    /// The members with the next announced profile. A learner waits until it keeps up, because installers take a member with a
    /// name as ready for its vote.
    pub fn next_step(&mut self, turn: &TurnContext) -> Option<Members> {
        let members = turn.cluster.raft().members();
        while let Some((id, profile)) = self.announced.pop_first() {
            let is_ready =
                turn.cluster.is_responsive(turn.now, id) && (members.is_voter(id) || turn.cluster.raft().keeps_up(id));
            if is_ready && let Some(next) = published(members, id, profile) {
                return Some(next);
            }
        }
        None
    }
}

fn unpublished_profile(cluster: &ClusterState, settings: Option<&MemberSettings>) -> Option<MemberProfile> {
    let (id, members) = (cluster.id(), cluster.raft().members());
    let listed = members.profiles.get(&id);
    let own = match settings {
        Some(settings) if listed.is_some_and(|listed| listed.shows(&settings.profile)) => return None,
        Some(settings) => MemberProfile { peer_urls: settings.peer_urls_in(members, id), ..settings.profile.clone() },
        None => {
            // A node without these settings must not look unstarted, nor keep the client URLs of an earlier start.
            let listed = listed.filter(|listed| listed.lists_client_urls())?;
            MemberProfile { name: format!("node{id}"), ..MemberProfile::unstarted(listed.peer_urls.clone()) }
        }
    };
    (cluster.raft().is_member() && own.check().is_ok()).then_some(own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{members, node};

    #[test]
    fn the_options_give_peer_urls_only_to_a_member_that_has_none_and_that_no_peer_dials_elsewhere() {
        let urls = |text: &str| Vec::from_iter(text.parse::<Url>());
        let alone = Members::new(members().cluster, members().voters[..1].to_vec());
        let profiles = [(node(1), MemberProfile::unstarted(urls("http://h:1")))].into();
        let listed = Members { profiles, ..alone.clone() };
        for (members, given, expected) in [
            (&listed, "http://new:1", "http://h:1"),
            (&members(), "http://new:1", "https://h:1"),
            (&members(), "http://h:1", "http://h:1"),
            (&alone, "", "https://h:1"),
            (&alone, "http://new:1", "http://new:1"),
        ] {
            let profile = MemberProfile::unstarted(urls(given));
            let settings =
                MemberSettings { profile, peer_scheme: Scheme::Https, learners_max: 1, protects_quorum: true };
            assert_eq!(settings.peer_urls_in(members, node(1)), urls(expected), "{given}");
        }
    }
}
