//! The only way from a client's read to the state. A [`Permit`] holds the state on which the caller's rights were
//! checked, so no read can skip the check or use another state. Pure.

use raftkv_api::access::{Caller, Need, Needs, UserId};
use raftkv_api::{Error, Leader, Record, Reply, Request};
use raftkv_auth::Authorizer;
use raftkv_base::Revision;
use raftkv_base::guard::{Guard, mutant};
use raftkv_kv::View;

/// A read that its caller may do on a state.
pub struct Permit<'a, R: ?Sized> {
    view: View<'a>,
    read: &'a R,
    listed_owner: Option<UserId>,
}

impl<'a, R: Needs + ?Sized> Permit<'a, R> {
    #[inline]
    pub fn new(view: View<'a>, caller: Caller, read: &'a R) -> Result<Permit<'a, R>, Error> {
        if !view.access().is_in_use() {
            return Ok(Permit { view, read, listed_owner: None });
        }
        let authorizer = view.authorizer(caller);
        if !mutant(Guard::JudgedAtRead) {
            authorizer.enforce(read)?;
        }
        Ok(Permit { view, read, listed_owner: authorizer.listed_owner() })
    }

    pub fn view(&self) -> View<'a> {
        self.view
    }

    pub fn read(&self) -> &'a R {
        self.read
    }

    /// See [`Authorizer::listed_owner`].
    pub fn listed_owner(&self) -> Option<UserId> {
        self.listed_owner
    }
}

/// The state, as a client loop sees it for one caller. It answers only the reads that consensus need not see: see
/// [`Authorizer::may_bypass_consensus`].
pub struct CallerView<'a> {
    view: View<'a>,
    /// `None`: the caller may do each read without consensus.
    authorizer: Option<Authorizer<'a>>,
    /// This node. Replies name it as the leader, because only a leader holds a lease.
    pub leader: Option<&'a Leader>,
}

impl<'a> CallerView<'a> {
    #[inline]
    pub(super) fn new(view: View<'a>, caller: Caller, leader: Option<&'a Leader>) -> CallerView<'a> {
        let authorizer = view.access().is_in_use().then(|| view.authorizer(caller));
        CallerView { view, authorizer: authorizer.filter(|authorizer| !authorizer.always_bypasses_consensus()), leader }
    }

    /// The whole state, if the caller may do each read without consensus.
    #[inline]
    pub fn unguarded(&self) -> Option<View<'a>> {
        self.authorizer.is_none().then_some(self.view)
    }

    #[inline]
    pub fn revision(&self) -> Revision {
        self.view.revision()
    }

    #[inline(always)]
    fn passes(&self, read: &impl Needs) -> bool {
        self.authorizer.as_ref().is_none_or(|authorizer| authorizer.may_bypass_consensus(read))
    }

    /// The record of `key`, or `Some(None)` if the key is absent. `None`: consensus must answer this read.
    #[inline(always)]
    pub fn get(&self, key: &[u8]) -> Option<Option<&'a Record>> {
        self.passes(&Need::get(key)).then(|| self.view.get(key))
    }

    /// Answers `request`, which must be a short read. `None`: consensus must answer it.
    pub fn reply(&self, request: &Request, leader: Option<&Leader>) -> Option<Reply> {
        let listed_owner = self.authorizer.as_ref().and_then(Authorizer::listed_owner);
        let permit = self.passes(request).then_some(Permit { view: self.view, read: request, listed_owner })?;
        Some(super::reply(&permit, leader.cloned()))
    }
}
