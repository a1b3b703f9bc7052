//! The facts at the start of a call, and the checks of rights and headers that all calls and watches share.

use super::prelude::*;
use crate::checkers::past::Route;
use crate::checkers::rights;

const COMMITTED: &str = "etcd: a header names a committed revision, and never 0";

/// The state of the world when an agent sent a message.
#[derive(Clone, Copy, Debug)]
pub struct Outset {
    pub at: Time,
    /// The slot of the node that gets the request.
    node: usize,
    /// The last entry that this node has applied.
    pub applied: LogIndex,
    pub by_fastest_clock: Time,
    pub committed: LogIndex,
    /// The answer must respect the rights and the leases after this entry.
    pub acknowledged: LogIndex,
    pub caller: Caller,
    /// The answer must show this revision, or a later one.
    pub floor: i64,
    /// The answer must respect this compaction.
    pub compacted: i64,
}

impl Outset {
    pub fn now(world: &World, conn: u32, caller: Caller) -> Outset {
        let node = world.conns[conn].at;
        Outset {
            at: world.now,
            node,
            applied: world.applied_by(node),
            by_fastest_clock: world.clocks.fastest(world.now),
            committed: world.checks.commit.last(),
            acknowledged: world.checks.transactions.acknowledged().max(world.checks.etcd.acknowledged),
            caller,
            floor: signed(world.checks.linear.floor()),
            compacted: world.checks.etcd.compacted,
        }
    }

    /// The oldest revision that the history of the answering node must have.
    pub fn oldest(&self, checks: &Checks) -> i64 {
        signed(checks.past.oldest_on(&checks.model, Route { at: self.node, sent_at: self.at }))
    }

    /// The first revision that this node must still show.
    pub fn first_readable(&self, checks: &Checks) -> i64 {
        self.oldest(checks).max(signed(checks.model.latest.compacted.unwrap_or_default()))
    }

    /// For a request that a node may answer from its own stale state.
    pub fn unconfirmed(self, floor: i64) -> Outset {
        Outset { floor, compacted: 0, acknowledged: self.acknowledged.min(self.applied), ..self }
    }

    pub fn on_allowed(&self, checks: &Checks, request: &Request, revision: i64) -> Verdict {
        rights::on_allowed(&checks.model, self.acknowledged, self.caller, request, unsigned(revision))
    }

    pub fn on_denied(&self, checks: &Checks, request: &Request) -> Verdict {
        rights::on_denied(&checks.model, self.acknowledged, self.caller, request)
    }

    /// Checks `header`, and returns its revision.
    pub fn revision_in(&self, checks: &Checks, header: Option<ResponseHeader>) -> Result<i64, Violation> {
        let (revision, last) = (header.unwrap_or_default().revision, signed(checks.model.revision()));
        // A full disk refuses the write that moves a new store to revision 1, and the node must still answer reads.
        if revision == 0 && checks.refusals.has_full_disk(self.at) {
            excuse(COMMITTED)?;
        } else {
            ensure(COMMITTED, (1..=last).contains(&revision), || format!("{header:?} comes at revision {last}"))?;
        }
        Ok(revision)
    }

    /// Like [`Outset::revision_in`], for a linearizable call.
    pub fn current_revision_in(&self, checks: &mut Checks, header: Option<ResponseHeader>) -> Result<i64, Violation> {
        let revision = self.revision_in(checks, header)?;
        checks.linear.on_reply(unsigned(self.floor), unsigned(revision), false).map(|()| revision)
    }
}
