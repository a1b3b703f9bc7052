//! The known addresses of one peer, and the choice of the address that this node dials next. The first event loop runs
//! this code. It is pure.
//!
//! The log names an address for each member: the *listed* address. After a member has moved, the other nodes can learn
//! its new address in three more ways. The operator may name the address in their options. The member *announces* its
//! address when it connects to a node. And each node *passes on* the addresses at which it reaches its peers. A
//! passed-on address helps if both the member and this node have moved. Neither of the two then knows the other's new
//! address.
//!
//! | event | the next attempt goes to |
//! |---|---|
//! | this node starts | the address in the options |
//! | an attempt fails | the next address in this order: from the options, listed, announced, passed on |
//! | two processes run as this peer | the address in the options, which is the operator's choice |
//! | only one of them has the member's data directory, and this node reaches the other | the address of the former |
//!
//! The node skips all [`ForeignAddresses`].
//!
//! SAFETY: a second process may run on an old copy of the peer's data directory, and announce its address too. The
//! votes of that process could make the cluster lose acknowledged writes. So this node uses an announced or passed-on
//! address only if no process answers at the other addresses.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{NodeId, is_dialable, is_same_address};
use raftkv_interthread::foreign_addresses::ForeignAddresses;

/// A valid `HOST:PORT` is never longer than this.
const ADDRESS_BYTES_MAX: usize = 300;

#[derive(Clone, Debug)]
pub struct PeerAddresses {
    /// The address in the log. Until the cluster has formed, this field holds the address from the options.
    listed: Arc<str>,
    /// The addresses of the member's further peer URLs in the log.
    further: Vec<Arc<str>>,
    /// The address of the process with the member's data directory, while a process with another directory answers too.
    preferred: Option<Arc<str>>,
    /// The address in the options.
    given: Option<Arc<str>>,
    /// The address that the peer has announced in its handshake.
    announced: Option<Arc<str>>,
    /// The address at which another node has reached the peer last.
    relayed: Option<Arc<str>>,
    /// Attempts that have failed since the first address was tried.
    failures: usize,
    /// The peer, and the addresses to skip. `None` before the first attempt.
    foreign: Option<(NodeId, ForeignAddresses)>,
}

impl PeerAddresses {
    pub fn new(listed: Arc<str>) -> PeerAddresses {
        PeerAddresses {
            listed,
            further: Vec::new(),
            preferred: None,
            given: None,
            announced: None,
            relayed: None,
            failures: 0,
            foreign: None,
        }
    }

    /// Skips the `foreign` addresses from now on. If the listed address is one, the options' address for `peer` counts.
    pub fn confine(&mut self, peer: NodeId, foreign: &ForeignAddresses) {
        if self.given.is_none() && foreign.contains(peer, &self.listed) {
            self.given = foreign.given(peer).cloned();
        }
        self.foreign = Some((peer, foreign.clone()));
    }

    pub fn listed(&self) -> &Arc<str> {
        &self.listed
    }

    /// Replaces the listed address by another spelling of the same address.
    pub fn rewrite(&mut self, listed: Arc<str>) {
        self.listed = listed;
    }

    /// A log entry has named the new address `listed`. Returns the peer's updated addresses. The new address also
    /// replaces the address from the options. The peer may have moved again since that log entry, so the announced and
    /// passed-on addresses stay. `dialed` is the address of the last attempt. If the peer has announced no address,
    /// `dialed` counts as the announced address.
    pub fn relisted(&self, listed: Arc<str>, dialed: &Arc<str>) -> PeerAddresses {
        let announced = self.announced.clone().or_else(|| Some(Arc::clone(dialed)));
        PeerAddresses {
            announced,
            relayed: self.relayed.clone(),
            foreign: self.foreign.clone(),
            ..PeerAddresses::new(listed)
        }
    }

    /// The address for the next attempt. If all addresses are foreign, this is the listed one, which the caller must not dial.
    pub fn next(&self) -> &Arc<str> {
        let mut different: Vec<&Arc<str>> = Vec::new();
        let configured = self.preferred.iter().chain(&self.given).chain([&self.listed]).chain(&self.further);
        for address in configured.chain(&self.announced).chain(&self.relayed) {
            let is_own = self.foreign.as_ref().is_none_or(|(peer, foreign)| !foreign.contains(*peer, address));
            if is_own && !different.iter().any(|known| is_same_address(known, address)) {
                different.push(address);
            }
        }
        self.failures.checked_rem(different.len()).map_or(&self.listed, |turn| different[turn])
    }

    pub fn set_further(&mut self, addresses: Vec<Arc<str>>) {
        self.further = addresses;
    }

    /// Notes the address from the options.
    pub fn add(&mut self, address: Arc<str>) {
        self.given = Some(address).filter(|address| !is_same_address(address, &self.listed));
    }

    /// Notes the address that the peer has announced for itself.
    pub fn announce(&mut self, address: &Arc<str>) {
        if is_dialable(address) {
            self.announced = Some(Arc::clone(address));
        }
    }

    /// Notes the address at which another node reaches the peer.
    pub fn set_relayed(&mut self, address: Arc<str>) {
        if is_dialable(&address) && address.len() <= ADDRESS_BYTES_MAX && !mutant(Guard::AddressesRelayed) {
            self.relayed = Some(address);
        }
    }

    pub fn on_failure(&mut self) {
        self.failures += 1;
    }

    /// Makes `address` the first one, until a [`PeerAddresses::reset`]. The process there may yet turn out to run on a copy.
    pub fn prefer(&mut self, address: Arc<str>) {
        self.preferred = Some(address);
    }

    /// Forgets the addresses that processes have named, so that the next attempt goes to the address that the operator
    /// has named. Call this when two processes run under the peer's id.
    pub fn reset(&mut self) {
        self.failures = 0;
        self.preferred = None;
        self.announced = None;
        self.relayed = None;
    }
}

#[cfg(any(test, feature = "mutants"))]
impl PeerAddresses {
    pub(super) fn check_invariants(&self) {
        if let Some(relayed) = &self.relayed {
            assert!(is_dialable(relayed) && relayed.len() <= ADDRESS_BYTES_MAX, "{relayed:?} is kept as an address");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preferred_address_comes_first_and_does_not_replace_the_operators_choice() {
        let mut addresses = PeerAddresses::new("listed:1".into());
        addresses.add("given:1".into());
        addresses.prefer("copy:1".into());
        assert_eq!(&**addresses.next(), "copy:1");
        addresses.reset();
        assert_eq!(&**addresses.next(), "given:1");
    }

    #[test]
    fn the_address_in_the_options_is_dialed_first_and_each_failure_changes_the_address() {
        let mut addresses = PeerAddresses::new("old:1".into());
        addresses.on_failure();
        assert_eq!(&**addresses.next(), "old:1", "there is no other address");
        addresses.reset();
        addresses.add("new:1".into());
        for expected in ["new:1", "old:1", "new:1", "old:1"] {
            assert_eq!(&**addresses.next(), expected);
            addresses.on_failure();
        }
        addresses.on_failure();
        addresses.reset();
        assert_eq!(&**addresses.next(), "new:1");
    }

    #[test]
    fn with_a_suffix_no_source_leads_to_a_foreign_address() {
        let peer = NodeId::new(2).unwrap();
        let foreign = ForeignAddresses::new("copy".parse().ok(), [(peer, "b.copy:1".into())]);
        let mut addresses = PeerAddresses::new("b.shop:1".into()).relisted("c.shop:1".into(), &"b.shop:1".into());
        addresses.set_relayed("d.shop:1".into());
        addresses.confine(peer, &foreign);
        for _ in 0..4 {
            assert_eq!(&**addresses.next(), "b.copy:1");
            addresses.on_failure();
        }
    }

    #[test]
    fn all_peer_urls_come_before_an_announced_address() {
        let mut addresses = PeerAddresses::new("first:1".into());
        addresses.announce(&"announced:1".into());
        addresses.set_further(vec!["second:1".into()]);
        for expected in ["first:1", "second:1", "announced:1", "first:1"] {
            assert_eq!(&**addresses.next(), expected);
            addresses.on_failure();
        }
    }

    #[test]
    fn the_same_address_in_another_form_is_no_other_address() {
        let mut addresses = PeerAddresses::new("localhost:1".into());
        addresses.add("127.0.0.1:1".into());
        assert!(addresses.given.is_none());
    }

    #[test]
    fn an_announced_address_comes_after_the_others_until_two_processes_announce_theirs() {
        let mut addresses = PeerAddresses::new("old:1".into());
        addresses.announce(&"old:1".into());
        addresses.announce(&"moved:1".into());
        for expected in ["old:1", "moved:1", "old:1"] {
            assert_eq!(&**addresses.next(), expected);
            addresses.on_failure();
        }
        addresses.reset();
        addresses.on_failure();
        assert_eq!(&**addresses.next(), "old:1");
    }

    #[test]
    fn a_passed_on_address_comes_last_and_outlasts_an_older_entry_of_the_log() {
        let mut addresses = PeerAddresses::new("first:1".into());
        addresses.set_relayed("third:1".into());
        addresses.set_relayed("0.0.0.0:1".into());
        let mut addresses = addresses.relisted("second:1".into(), &"first:1".into());
        for expected in ["second:1", "first:1", "third:1", "second:1"] {
            assert_eq!(&**addresses.next(), expected);
            addresses.on_failure();
        }
    }
}
