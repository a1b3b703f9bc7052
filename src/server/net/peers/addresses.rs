//! The addresses of one peer, and which of them this node dials next. Pure.
//!
//! The log names an address for each member. After a member has moved, the operator may name its new address in the options
//! of the other nodes. The member itself announces its address when it connects to this node.
//!
//! | event | the next attempt goes to |
//! |---|---|
//! | this node starts | the address in the options |
//! | an attempt fails | the next of these: in the options, in the log, announced |
//! | two processes run as this peer | the address in the options, which is the operator's choice |
//!
//! SAFETY: an announced address counts only while nobody answers at the others. An old copy of a data directory announces
//! itself in the same way, and its votes could cost acknowledged writes.

use std::sync::Arc;

use raftkv_base::{is_dialable, is_same_address};

#[derive(Debug)]
pub struct PeerAddresses {
    /// The address in the log, or in the options while the cluster has not formed.
    listed: Arc<str>,
    /// The address in the options, if it is another one.
    given: Option<Arc<str>>,
    /// The peer's own statement, if it is another one.
    announced: Option<Arc<str>>,
    /// Attempts that have failed since the first address was tried.
    failures: usize,
}

impl PeerAddresses {
    pub fn new(listed: Arc<str>) -> PeerAddresses {
        PeerAddresses { listed, given: None, announced: None, failures: 0 }
    }

    pub fn listed(&self) -> &Arc<str> {
        &self.listed
    }

    /// The same address as [`PeerAddresses::listed`] in another form.
    pub fn rewrite(&mut self, listed: Arc<str>) {
        self.listed = listed;
    }

    /// The address for the next attempt.
    pub fn next(&self) -> &Arc<str> {
        let all = [self.given.as_ref(), Some(&self.listed), self.announced.as_ref()];
        let count = all.iter().flatten().count();
        all.into_iter().flatten().nth(self.failures % count).expect("the log has an address")
    }

    /// Notes the address from the options.
    pub fn add(&mut self, address: Arc<str>) {
        self.given = Some(address).filter(|address| !is_same_address(address, &self.listed));
    }

    /// The peer says that it runs at this address.
    pub fn announce(&mut self, address: &Arc<str>) {
        let is_known = |known: &Arc<str>| is_same_address(known, address);
        if is_dialable(address) && !is_known(&self.listed) && !self.given.as_ref().is_some_and(is_known) {
            self.announced = Some(Arc::clone(address));
        }
    }

    pub fn on_failure(&mut self) {
        self.failures += 1;
    }

    /// Two processes run as this peer. Returns to the operator's choice.
    pub fn reset(&mut self) {
        (self.failures, self.announced) = (0, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
