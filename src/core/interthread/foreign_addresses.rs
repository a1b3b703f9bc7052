//! The members' addresses that may lead to another copy of this node's cluster.
//!
//! A copy of a cluster's data directories has the original's cluster id, and its log lists the original's addresses. Only the options
//! tell the two clusters apart. An address is *foreign* in two cases:
//!
//! - It lacks the [`PeerSuffix`] of the options.
//! - It is *inherited*: the log has listed it when a node started elsewhere, with options that named none of the listed peers.
//!
//! The node dials no foreign address, and names a [stand-in](ForeignAddresses::address_of) to its clients. The nodes of a copy pass
//! the inherited addresses on, because a new or lagging node finds them only later in the log. The leader replaces them in the log by their
//! stand-ins, before it notes any other move.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_base::{NodeId, is_dialable, is_same_address};

use crate::peer_suffix::PeerSuffix;

/// No name with this end resolves (RFC 2606).
const INVALID_DOMAIN: &str = "invalid";

/// Most inherited addresses. A cluster has fewer members. Reached: the node ignores further ones.
const INHERITED_MAX: usize = 256;

/// A member, and one of its addresses.
pub type MemberAddress = (NodeId, Arc<str>);

/// All clones share the inherited addresses. By default, no address is foreign.
#[derive(Clone, Debug, Default)]
pub struct ForeignAddresses {
    suffix: Option<PeerSuffix>,
    inherited: Arc<Mutex<Vec<MemberAddress>>>,
    /// The members in this node's options, with the node itself. Their addresses stand in for foreign ones.
    given: Arc<BTreeMap<NodeId, Arc<str>>>,
}

impl ForeignAddresses {
    pub fn new(suffix: Option<PeerSuffix>, given: impl IntoIterator<Item = MemberAddress>) -> ForeignAddresses {
        let has_suffix = |(_, address): &MemberAddress| suffix.as_ref().is_none_or(|suffix| suffix.covers(address));
        let given = Arc::new(given.into_iter().filter(has_suffix).collect());
        ForeignAddresses { suffix, inherited: Arc::default(), given }
    }

    /// Adds inherited addresses, except those that the options name.
    pub fn inherit(&self, addresses: impl IntoIterator<Item = MemberAddress>) {
        let mut inherited = self.inherited.lock();
        for pair @ (member, address) in &Vec::from_iter(addresses) {
            let is_given = self.given(*member).is_some_and(|given| is_same_address(given, address));
            if !is_given && is_dialable(address) && !inherited.contains(pair) && inherited.len() < INHERITED_MAX {
                inherited.push(pair.clone());
            }
        }
    }

    pub fn inherited(&self) -> Vec<MemberAddress> {
        self.inherited.lock().clone()
    }

    /// `member` has connected, and runs at `address`. Only a member of this node's own cluster can have learned where this node runs.
    /// Returns whether the address was inherited until now.
    pub fn on_announced(&self, member: NodeId, address: &str) -> bool {
        let mut inherited = self.inherited.lock();
        inherited.extract_if(.., |(id, known)| *id == member && is_same_address(known, address)).count() > 0
    }

    pub fn contains(&self, member: NodeId, address: &str) -> bool {
        self.missing_suffix(address).is_some() || self.is_inherited(member, address)
    }

    pub fn is_inherited(&self, member: NodeId, address: &str) -> bool {
        self.inherited.lock().iter().any(|(id, known)| *id == member && is_same_address(known, address))
    }

    pub fn suffix(&self) -> Option<&PeerSuffix> {
        self.suffix.as_ref()
    }

    /// The suffix of the options, if `address` lacks it.
    pub fn missing_suffix(&self, address: &str) -> Option<&PeerSuffix> {
        self.suffix().filter(|suffix| !suffix.covers(address))
    }

    /// The member's address in this node's options.
    pub fn given(&self, member: NodeId) -> Option<&Arc<str>> {
        self.given.get(&member)
    }

    /// The address that clients get for a member which the log lists at `listed`. Each protocol needs some address for a member.
    /// So if the options lack the member, the result is a placeholder, which leads to no other cluster.
    pub fn address_of(&self, member: NodeId, listed: &Arc<str>) -> Arc<str> {
        if !self.contains(member, listed) {
            return Arc::clone(listed);
        }
        self.given(member).cloned().unwrap_or_else(|| {
            let port = listed.rsplit_once(':').map_or("", |(_, port)| port);
            let domain = self.suffix().map_or(INVALID_DOMAIN.to_string(), PeerSuffix::to_string);
            format!("unknown-{member}.{domain}:{port}").into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    #[test]
    fn clients_get_no_address_without_the_suffix() {
        let foreign = ForeignAddresses::new("copy".parse().ok(), [(node(1), "a.copy:1".into())]);
        assert_eq!(&*foreign.address_of(node(1), &"moved.copy:1".into()), "moved.copy:1");
        assert_eq!(&*foreign.address_of(node(1), &"a.shop:1".into()), "a.copy:1");
        assert_eq!(&*foreign.address_of(node(2), &"b.shop:2".into()), "unknown-2.copy:2");
    }

    #[test]
    fn an_inherited_address_is_foreign_until_its_member_connects_from_there() {
        let foreign = ForeignAddresses::new(None, [(node(1), "copy:1".into())]);
        foreign.inherit([(node(1), "shop:1".into()), (node(1), "copy:1".into()), (node(2), "shop:2".into())]);
        assert!(!foreign.contains(node(1), "copy:1"), "the options count more than a peer's word");
        assert_eq!(&*foreign.address_of(node(1), &"shop:1".into()), "copy:1");
        assert_eq!(&*foreign.address_of(node(2), &"shop:2".into()), "unknown-2.invalid:2");
        assert!(!foreign.contains(node(4), "shop:2"), "a new member may take over the machine");
        assert!(!foreign.on_announced(node(1), "copy:1") && foreign.contains(node(1), "shop:1"));
        assert!(foreign.on_announced(node(1), "shop:1") && !foreign.contains(node(1), "shop:1"));
        assert!(foreign.contains(node(2), "shop:2"));
    }
}
