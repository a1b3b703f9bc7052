//! The effects of some unique writes, under any number and in any session.

use raftkv_api::Written;

use crate::prelude::*;

#[derive(Debug)]
pub struct TracedWrite {
    write: Request,
    /// One for each time that the write has taken effect.
    pub outcomes: Vec<Outcome>,
    /// The writer was told that the write has no effect.
    pub is_refused: bool,
}

#[derive(Default)]
pub struct TracedWrites(Vec<TracedWrite>);

impl TracedWrites {
    pub fn begin(&mut self, write: Request) {
        self.0.push(TracedWrite { write, outcomes: Vec::new(), is_refused: false });
    }

    pub fn find(&mut self, write: &Request) -> Option<&mut TracedWrite> {
        self.0.iter_mut().rfind(|traced| traced.write == *write)
    }

    /// The leader joins plain writes into lists, so each operation of a list counts by itself.
    pub fn on_applied(&mut self, write: &Request, outcome: &Outcome) {
        if let (Request::Writes(operations), Outcome::Writes { revision, written }) = (write, outcome) {
            for (operation, outcome) in operations.iter().zip(Written::each(written, *revision)) {
                self.on_applied(&Request::Write(operation.clone()), &outcome);
            }
        } else if let Some(traced) = self.find(write) {
            traced.outcomes.push(outcome.clone());
        }
    }

    pub fn applied_too_often(&self) -> Option<&TracedWrite> {
        self.0.iter().find(|traced| traced.outcomes.len() > usize::from(!traced.is_refused))
    }
}
