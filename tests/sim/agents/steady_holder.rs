//! An agent that keeps its lease alive at the leader for as long as it can. `checkers::holders` says when it must succeed.
//! It sends single frames, because that checker needs each keep-alive's node and time, which `HeldLease` hides.

use super::{Behaviour, Call};
use crate::prelude::*;

/// After the first keep-alive, it leaves the time for several further attempts.
const TTL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct SteadyHolder {
    /// The lease, and the time at which the agent has sent its last acknowledged request.
    lease: Option<(LeaseId, Time)>,
}

impl Behaviour for SteadyHolder {
    fn request(&mut self, _: &mut World) -> Request {
        Request::Lease(self.lease.map_or(LeaseCommand::Grant { ttl: TTL }, |(id, _)| LeaseCommand::Keep(id)))
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        let (now, ttl) = (world.clocks.fastest(world.now), TTL.as_nanos() as Time);
        let holders = &world.checks.holders;
        let Some((Mortal::Lease(id), _)) = call.promise(answer) else {
            self.lease.take().map_or(Ok(()), |(id, kept_at)| holders.on_lost(now, id, kept_at))?;
            return Ok(0);
        };
        world.tally.count_if(Fault::SteadyHolderKept, holders.is_steady(now.saturating_sub(ttl), now));
        self.lease = Some((id, call.by_fastest_clock));
        Ok((call.by_fastest_clock + ttl / 3).saturating_sub(now))
    }

    fn on_idle(&mut self) {
        self.lease = None;
    }

    fn wanted_node(&self, world: &mut World) -> Option<usize> {
        world.checks.holders.leader
    }
}
