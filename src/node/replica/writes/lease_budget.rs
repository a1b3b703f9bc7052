//! How many leases the leader grants. Pure.
//!
//! A lease counts as data, so it needs space like a key. But a full store still grants a few leases, because a client
//! often needs a lease before it may clean up.
//!
//! Each refusal is `no_space`, never `too_many_leases`. A client takes the latter for the final result of its write in
//! the log, but an earlier attempt of that write may have succeeded.

use raftkv_api::access::limits::OWN_LEASES_PER_FREE;
use raftkv_api::{Error, ErrorCode};
use raftkv_base::LogIndex;
use raftkv_base::limits::{EXPIRY_OVERHEAD_BYTES, LEASES_MAX};

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::LEASES_RESERVE_PERCENT;
use crate::writes::budget::growth::Reserved;
use crate::writes::budget::{DataBudget, FreeSpace};
use crate::writes::proposer::batch::WriteBatch;

const LEASE_BYTES: u64 = EXPIRY_OVERHEAD_BYTES as u64;

#[derive(Debug, Default)]
pub struct LeaseBudget {
    /// The memory of the grants in the log that are not applied yet.
    /// The total is a multiple of [`LEASE_BYTES`], because a division yields the number of these grants.
    unapplied: Reserved,
}

impl LeaseBudget {
    /// Refuses the grants that don't fit beside the puts of the batch. Returns the memory of the other grants.
    #[inline(never)]
    pub fn refuse_grants(
        &mut self,
        turn: &TurnContext,
        budget: &mut DataBudget,
        puts_bytes: u64,
        batch: &mut WriteBatch<'_>,
        effects: &mut Effects,
    ) -> u64 {
        self.unapplied.release(turn.state.applied());
        let unapplied = self.unapplied.bytes / LEASE_BYTES;
        let existing = turn.state.store().view().lease_count() as u64 + unapplied;
        let free = fitting_leases(budget.free_space(&turn.state, puts_bytes), existing);
        let mut admitted = 0;
        batch.judge_grants(&turn.cluster.leader(), effects, |caller, grants| {
            // The request fits if its last grant fits. These grants of the turn come before that one.
            let earlier = admitted + grants - 1;
            if earlier >= free {
                let (count, why) = (existing + admitted, budget.why_full(turn));
                let message =
                    format!("there is no room for more than {count} leases: {why}; ending leases makes room too");
                return Err(Error::new(ErrorCode::NoSpace, message));
            }
            let store = turn.state.store();
            if let Some(user) = store.view().authorizer(caller).listed_owner() {
                // The owners of the unapplied grants are not known here, so all of them count.
                check_share(store.view().owned_lease_count(user) as u64 + unapplied + earlier, free - earlier)?;
            }
            admitted += grants;
            Ok(())
        });
        admitted * LEASE_BYTES
    }

    /// The entries up to `last` may grant leases of this size.
    pub fn reserve(&mut self, last: LogIndex, bytes: u64) {
        self.unapplied.add(last, bytes);
    }

    /// See [`DataBudget::on_truncated`].
    pub fn on_truncated(&mut self, from: LogIndex) {
        self.unapplied.on_truncated(from);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        self.unapplied.check_invariants("leases");
        let bytes = self.unapplied.bytes;
        assert!(bytes.is_multiple_of(LEASE_BYTES), "the {bytes} reserved bytes are no whole number of leases");
        self.unapplied.check_in_log(turn, "leases");
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &TurnContext) {
        self.unapplied.check_idle(turn, "leases");
    }
}

/// The number of leases that fit into `space` beside the `existing` ones.
fn fitting_leases(space: FreeSpace, existing: u64) -> u64 {
    let assured = (space.limit_bytes / 100 * LEASES_RESERVE_PERCENT / LEASE_BYTES).min(LEASES_MAX as u64);
    (space.free_bytes / LEASE_BYTES).max(assured.saturating_sub(existing))
}

/// A user other than root must leave space for the other users.
fn check_share(owned: u64, free: u64) -> Result<(), Error> {
    if owned < free.saturating_mul(OWN_LEASES_PER_FREE as u64) {
        return Ok(());
    }
    let message = format!(
        "this user has {owned} leases, which is its share of the room for leases; nothing was done; end leases, let keys \
         share a lease, or give each key a time to live"
    );
    Err(Error::new(ErrorCode::NoSpace, message))
}
