//! Holds the reply to the revocation of a lease until the keys of that lease are gone. Pure; runs on the consensus
//! thread.
//!
//! The entry of the revocation deletes only some keys of a large lease. The leader's later entries for expiry delete
//! the rest. The node that holds the reply only watches its own state, so it need not stay the leader.
//!
//! A client may repeat its revocation, and then gets `lease_expired`. It takes this error as proof that the keys are
//! gone, so the error waits too. At the deadline, both kinds of replies become `outcome_unknown`.

use raftkv_api::ReplyResult;
use raftkv_base::Moment;
use raftkv_kv::{CommandResult, View};

use crate::effects::Recipient;
use crate::writes::pending::PendingWrite;

/// An applied write, with the result of each of its commands.
#[derive(Debug)]
struct HeldWrite {
    /// Its `revoked_leases` hold only the leases that had keys left after its entry.
    write: PendingWrite,
    results: Vec<CommandResult>,
}

#[derive(Debug, Default)]
pub struct PendingRevocations {
    /// Each write has a recipient, a result for each command, and at least one lease in `revoked_leases`.
    held: Vec<HeldWrite>,
}

impl PendingRevocations {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.held.is_empty()
    }

    /// Holds the results of `write`. `view` is the state after its entry.
    pub fn hold(&mut self, mut write: PendingWrite, results: Vec<CommandResult>, view: View<'_>) {
        write.revoked_leases.retain(|(_, lease)| view.is_lease_expiring(*lease));
        self.held.push(HeldWrite { write, results });
    }

    /// Removes the writes whose leases have no keys in `view`, and builds their replies.
    pub fn take_complete(&mut self, view: View<'_>) -> Vec<(Recipient, ReplyResult)> {
        let complete = self.held.extract_if(.., |held| !held.write.awaits_keys(view));
        let reply = |HeldWrite { write, mut results }| {
            // A read at the revision of the reply must find none of the keys.
            for (position, _) in &write.revoked_leases {
                if let CommandResult::Lease { revision, .. } = &mut results[*position] {
                    *revision = view.revision();
                }
            }
            Some((write.recipient?, write.reply(results.into_iter())))
        };
        complete.filter_map(reply).collect()
    }

    /// Removes the recipients of the writes that have reached their deadline.
    pub fn take_expired(&mut self, now: Moment) -> impl Iterator<Item = Recipient> {
        self.held.extract_if(.., move |held| held.write.deadline <= now).filter_map(|held| held.write.recipient)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn writes(&self) -> impl Iterator<Item = &PendingWrite> {
        self.held.iter().map(|held| &held.write)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        for HeldWrite { write, results } in &self.held {
            assert!(
                write.recipient.is_some() && !write.revoked_leases.is_empty(),
                "{write:?} is held without a reason"
            );
            assert_eq!(results.len(), write.length, "the held results differ from the commands of {write:?}");
        }
    }
}
