//! An agent that puts expiring keys, and grants, keeps, ends and abandons leases.
//!
//! It writes the shared keys, so a key can move from one lease to another.

use super::{Behaviour, Call};
use crate::prelude::*;
use crate::workload::draw_ttl;

#[derive(Default)]
pub struct Tenant {
    /// The lease may have ended.
    lease: Option<LeaseId>,
}

fn puts(world: &mut World, lifetime: Lifetime, keys: u64) -> Request {
    let add_put = |transaction: Transaction, _| {
        let key = world.random.pick(&SHARED_KEYS);
        let value = format!("#agent-{}", world.asked).into();
        transaction.then(Action::PutExpiring { key: key.into(), value, lifetime })
    };
    (0..keys).fold(Transaction::new(), add_put).into()
}

impl Behaviour for Tenant {
    fn request(&mut self, world: &mut World) -> Request {
        let ttl = draw_ttl(&mut world.random);
        match (world.random.below(12), self.lease) {
            (keys @ 1..4, Some(id)) => puts(world, Lifetime::Lease(id), keys),
            (4..8, Some(id)) => Request::Lease(LeaseCommand::Keep(id)),
            (8, Some(id)) => Request::Lease(LeaseCommand::End(id)),
            (9.., _) => puts(world, Lifetime::Ttl(ttl), 1),
            _ => Request::Lease(LeaseCommand::Grant { ttl }),
        }
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        match answer {
            Ok(Outcome::Lease { result: LeaseResult::Granted(id), .. }) => self.lease = Some(*id),
            Ok(Outcome::Lease { result: LeaseResult::Kept { .. }, .. }) => world.tally.count(Fault::LeaseKept),
            Ok(Outcome::Lease { result: LeaseResult::Ended { keys: 2.. }, .. }) => world.tally.count(Fault::LeaseEnded),
            Err(_) if world.random.below(4) > 0 => self.lease = None,
            _ => {}
        }
        Ok(match call.promise(answer) {
            // The next request races with the leader's entry for the expiry.
            Some((Mortal::Lease(_), ttl)) if world.random.one_in(4) => {
                let due = call.by_fastest_clock + ttl.as_nanos() as Time + world.random.below(10 * MILLI);
                due.saturating_sub(world.clocks.fastest(world.now))
            }
            _ => world.random.within(10 * MILLI, 500 * MILLI),
        })
    }
}
