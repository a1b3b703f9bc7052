//! A node ends no working link only to dial the same address again. That would lose the messages in flight for nothing.

use std::sync::Arc;

use raftkv_base::NodeId;

use super::{Verdict, Violation, ensure};
use crate::world::Time;

#[derive(Default)]
pub struct Reconnections {
    /// The links that were closed at one moment, without any fault of the connection.
    closed: Vec<(usize, NodeId, Arc<str>)>,
    closed_at: Time,
    violation: Option<Violation>,
}

impl Reconnections {
    pub fn on_closed_by_choice(&mut self, now: Time, at: usize, peer: NodeId, address: &Arc<str>) {
        if std::mem::replace(&mut self.closed_at, now) != now {
            self.closed.clear();
        }
        self.closed.push((at, peer, Arc::clone(address)));
    }

    /// The links that an earlier list of members has closed may be needed again.
    pub fn on_new_members(&mut self) {
        self.closed.clear();
    }

    pub fn on_dial(&mut self, now: Time, at: usize, peer: NodeId, address: &Arc<str>) {
        let is_needless = now == self.closed_at && self.closed.contains(&(at, peer, Arc::clone(address)));
        let what = || format!("the node in slot {} has closed its link to node {peer} at {address}", at + 1);
        if let Err(violation) = ensure("a working link is not closed only to dial it again", !is_needless, what) {
            self.violation = Some(violation);
        }
    }

    pub fn verdict(&mut self) -> Verdict {
        self.violation.take().map_or(Ok(()), Err)
    }
}
