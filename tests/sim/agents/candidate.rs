//! An agent that takes a lock by the protocol of `src/client/lock.rs`. That code blocks, so it can't run here.
//!
//! | step | answer | next step |
//! |---|---|---|
//! | no lease | a lease | join |
//! | join | the key is put | read |
//! | read | the own key is the oldest | hold |
//! | read | another key is older | wait |
//! | wait | the previous key has changed, or the history is trimmed | read |
//! | hold | a keep-alive | hold, release, or no lease, as if the holder had died |
//! | release | any | no lease |
//! | any | the lease or the key is gone, or the deadline passes | no lease |
//!
//! Keep-alives go between the other requests. The candidates have the slowest clock, so they hold the lock longest.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{KeyRange, LeaseCommand, Lifetime, Outcome, Request, Scan, ScanPage, Transaction, Watch};
use raftkv_base::{LeaseId, Moment, Revision};
use raftkv_client::lease_valid_until;

use super::super::checkers::Violation;
use super::super::faults::Fault;
use super::super::plan::SECOND;
use super::super::world::{Time, World};
use super::watcher::CheckedWatch;
use super::{Behaviour, Call, draw_ttl, expiring_put};
use crate::model::Answer;
use crate::model::lifetimes::Mortal;

const PREFIX: &str = "lock/a/";

#[derive(Default)]
pub struct LockCandidate {
    claim: Option<Claim>,
}

struct Claim {
    lease: LeaseId,
    until: Time,
    keep_alive_due: Time,
    step: LockStep,
}

enum LockStep {
    Join,
    Read,
    Wait(Box<CheckedWatch>),
    Hold,
    Release,
    /// The claim is over.
    Leave,
}

impl Claim {
    fn key(&self) -> Bytes {
        format!("{PREFIX}{}", self.lease).into()
    }

    /// The candidate reads the answer at the time `now`. An answer after the deadline does not extend the claim.
    fn on_lease(&mut self, world: &mut World, call: &Call, ttl: Duration, now: Time) {
        if now >= self.until {
            return;
        }
        self.until = lease_valid_until(ttl, Moment(call.by_slowest_clock)..Moment(now)).0;
        self.keep_alive_due = now + ttl.as_nanos() as Time / 5;
        world.checks.locks.on_deadline(self.lease, self.until);
        match (&self.step, world.random.below(6)) {
            (LockStep::Hold, 0..3) => self.step = LockStep::Release,
            (LockStep::Hold, 3..5) => self.step = LockStep::Leave,
            _ => {}
        }
    }

    fn on_queue(&self, world: &mut World, revision: Revision, page: &ScanPage) -> Result<LockStep, Violation> {
        let now = world.clocks.slowest(world.now);
        let mut queue: Vec<_> = page.pairs.iter().map(|(key, found)| (found.create_revision, key)).collect();
        queue.sort();
        Ok(match queue.iter().position(|(_, key)| **key == self.key()).filter(|_| now < self.until) {
            None => LockStep::Leave,
            Some(0) => {
                world.tally.count(Fault::LockAcquired);
                world.tally.add(Fault::LockInherited, u64::from(world.checks.locks.is_unreleased()));
                world.checks.locks.on_acquired(now, self.lease, self.until, revision)?;
                LockStep::Hold
            }
            Some(position) => {
                let watch = Watch::key(queue[position - 1].1).from_revision(revision.next());
                LockStep::Wait(Box::new(CheckedWatch::new(watch)))
            }
        })
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<(), Violation> {
        self.step = match (&mut self.step, &call.request, answer) {
            (LockStep::Wait(watch), Request::Changes(_), _) => match watch.on_answer(world, call, answer)? {
                Some(0) => return Ok(()),
                _ => LockStep::Read,
            },
            (.., Ok(Outcome::Transaction(_))) => LockStep::Read,
            (.., Ok(Outcome::Scanned { revision, page })) => self.on_queue(world, *revision, page)?,
            _ => LockStep::Leave,
        };
        Ok(())
    }
}

/// How long the candidate's process stalls before it reads an answer, for example in a garbage collection.
fn draw_stall(world: &mut World, ttl: Duration) -> Time {
    if world.random.below(4) == 0 { world.random.below(ttl.as_nanos() as Time * 2 / 3) } else { 0 }
}

impl Behaviour for LockCandidate {
    fn request(&mut self, world: &mut World) -> Request {
        let now = world.clocks.slowest(world.now);
        self.claim.take_if(|claim| now >= claim.until || matches!(claim.step, LockStep::Leave));
        let Some(claim) = &self.claim else {
            return Request::Lease(LeaseCommand::Grant { ttl: 2 * draw_ttl(&mut world.random) });
        };
        match (&claim.step, claim.keep_alive_due.saturating_sub(now)) {
            (LockStep::Release, _) => {
                world.checks.locks.on_deadline(claim.lease, 0);
                Request::Lease(LeaseCommand::End(claim.lease))
            }
            (LockStep::Join, 1..) => {
                Transaction::new().then(expiring_put(world, claim.key(), Lifetime::Lease(claim.lease))).into()
            }
            (LockStep::Read, 1..) => {
                Request::Scan { scan: Box::new(Scan::pairs(KeyRange::prefix(PREFIX))), revision: None }
            }
            // The node's clock is faster. Without the margin, each wait would need a second poll.
            (LockStep::Wait(watch), left @ 1..) => watch.cursor.request(Duration::from_nanos(left + left / 8)),
            _ => Request::Lease(LeaseCommand::Keep(claim.lease)),
        }
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        if let Some((Mortal::Lease(lease), ttl)) = call.promise(answer) {
            let new = Claim { lease, until: Time::MAX, keep_alive_due: 0, step: LockStep::Join };
            let stall = draw_stall(world, ttl);
            let read_at = world.clocks.slowest(world.now + stall);
            self.claim.get_or_insert(new).on_lease(world, call, ttl, read_at);
            if stall > 0 {
                return Ok(stall);
            }
        } else if let Some(claim) = &mut self.claim {
            claim.on_answer(world, call, answer)?;
        }
        Ok(match &self.claim {
            Some(Claim { step: LockStep::Hold, keep_alive_due, .. }) => {
                keep_alive_due.saturating_sub(world.clocks.slowest(world.now))
            }
            Some(Claim { step: LockStep::Leave, .. }) => world.random.below(4 * SECOND),
            _ => 0,
        })
    }
}
