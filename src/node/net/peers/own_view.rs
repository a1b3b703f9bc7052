//! Corrects the member list from the log in two special cases, before this node connects to its peers. The first event
//! loop runs this code. It is pure: it does no I/O.
//!
//! The first case is a joining node. It replays the log from the start, so it may read peer URLs that a later entry has
//! replaced. With those old URLs, the node would dial a dead address, or demand the wrong scheme or the wrong host in a
//! certificate. It would then never receive the later entry. So the node keeps the URLs that the cluster gave it at its
//! start. Later, the node reaches the log entry that names its own data directory. That entry is newer than the kept
//! URLs, so the node then switches to the URLs in the log.
//!
//! The second case is an update of this node's own peer URL. The node then announces the new address in its *hello*,
//! the first message on each connection to a peer.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_base::{MemberProfile, Members, NodeId};
use raftkv_interthread::events::KnownMembers;

use super::handshake::Me;

impl Me {
    /// Whether this node is still catching up after a cluster has added it, or after the loss of its directory. The node
    /// catches up until a log entry names its data directory.
    pub fn is_catching_up(&self) -> bool {
        let members = &self.known.members;
        let is_named = members.get(self.id).is_some_and(|own| own.instance == Some(self.instance));
        let is_founder = members.voters.iter().any(|voter| voter.id == self.id && voter.instance.is_none());
        self.cluster.is_none() && !is_named && !is_founder
    }

    /// Replaces the profiles (names and URLs) of the known members by the profiles in `newer`. Updates the members'
    /// addresses to match.
    pub fn prefer_profiles(&mut self, newer: &BTreeMap<NodeId, MemberProfile>) {
        let Members { voters, outgoing, learners, profiles, .. } = Arc::make_mut(&mut self.known.members);
        for member in voters.iter_mut().chain(outgoing).chain(learners) {
            if let Some(profile) = newer.get(&member.id) {
                member.address = profile.address().into();
            }
        }
        profiles.extend(newer.clone());
    }

    /// Stores the member list from the log, and returns the previous list.
    pub(super) fn set_known(&mut self, known: KnownMembers) -> KnownMembers {
        let was_catching_up = self.is_catching_up();
        let before = std::mem::replace(&mut self.known, known);
        if was_catching_up && self.is_catching_up() && before.members.profiles.contains_key(&self.id) {
            self.prefer_profiles(&before.members.profiles);
        }
        // This node's URL may have changed, and a peer may not have applied that change yet. Such a peer learns the new
        // address only from this node's hello. So the hello must name the new address, unless the node's options have
        // set another address.
        if let Some(url) = self.peer_urls(self.id).first()
            && before.members.get(self.id).is_some_and(|own| own.address == self.advertise)
        {
            self.advertise = url.address.as_str().into();
        }
        before
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{ClusterId, InstanceId, LogIndex, Member};

    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Node 1 votes at `host`. Node 2 is a learner, with the directory `instance`.
    fn known(host: &str, instance: Option<InstanceId>) -> KnownMembers {
        let mut members = Members::new(ClusterId(7), Vec::new());
        members.voters.push(Member { id: node(1), instance: Some(InstanceId(1)), address: format!("{host}:1").into() });
        members.learners.push(Member { id: node(2), instance, address: "two:1".into() });
        for (id, host) in [(1, host), (2, "two")] {
            members
                .profiles
                .insert(node(id), MemberProfile::unstarted(vec![format!("http://{host}:1").parse().unwrap()]));
        }
        KnownMembers { members: members.into(), index: LogIndex(1), committed: LogIndex(1) }
    }

    fn me(id: u32, advertise: &str, known: KnownMembers) -> Me {
        Me {
            id: node(id),
            instance: InstanceId(id.into()),
            cluster_name: String::new(),
            cluster: None,
            advertise: advertise.into(),
            data_bytes_max: 0,
            known,
            http_url: String::new(),
            hold: None,
        }
    }

    #[test]
    fn a_joining_member_keeps_the_urls_of_its_start_until_the_log_names_its_directory() {
        let mut joining = me(2, "two:1", known("start", None));
        for (host, instance, expected) in [("old", None, "start:1"), ("later", Some(InstanceId(2)), "later:1")] {
            joining.set_known(known(host, instance));
            assert_eq!(&*joining.peers().next().unwrap().address, expected);
            assert_eq!(joining.peer_urls(node(1))[0].address, expected);
        }
    }

    #[test]
    fn a_member_announces_its_updated_url_unless_its_options_name_another_address() {
        for (advertise, expected) in [("old:1", "new:1"), ("moved:1", "moved:1")] {
            let mut member = me(1, advertise, known("old", None));
            member.set_known(known("new", None));
            assert_eq!(&*member.advertise, expected);
        }
    }
}
