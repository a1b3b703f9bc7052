//! An agent that keeps one lease alive for many times its time to live, also through failovers, and then abandons it.

use raftkv_api::{LeaseCommand, Request};
use raftkv_base::LeaseId;

use super::super::checkers::Violation;
use super::super::world::{Time, World};
use super::{Behaviour, Call, draw_ttl};
use crate::model::Answer;
use crate::model::lifetimes::Mortal;

#[derive(Default)]
pub struct Holder {
    lease: Option<LeaseId>,
}

impl Behaviour for Holder {
    fn request(&mut self, world: &mut World) -> Request {
        Request::Lease(match self.lease {
            Some(id) => LeaseCommand::Keep(id),
            None => LeaseCommand::Grant { ttl: draw_ttl(&mut world.random) },
        })
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        let Some((Mortal::Lease(id), ttl)) = call.promise(answer) else {
            self.lease = None;
            return Ok(0);
        };
        self.lease = (world.random.below(12) > 0).then_some(id);
        Ok(ttl.as_nanos() as Time / 3)
    }
}
