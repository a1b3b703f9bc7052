//! A watch delivers exactly the model's changes, in order. Only a committed trim or lost history ends a watch.
//! A watch without a start revision begins between its request and its answer.
//!
//! The checker keeps its own position, so it notices the mistakes of the watcher's cursor too.

use raftkv_api::{ChangePage, Watch};
use raftkv_base::Revision;

use super::past::{Past, Route};
use super::{Verdict, ensure, excuse};
use crate::model::Model;

const PROPERTY: &str = "a watch has no gap, repetition or reordering";
const END: &str = "only a trim ends a watch";

pub struct Delivery {
    /// `from` is the first revision that the watcher still needs.
    rest: Watch,
}

impl Delivery {
    pub fn new(watch: Watch) -> Delivery {
        Delivery { rest: watch }
    }

    /// `floor`: the highest revision that any client knew when the poll was sent.
    pub fn on_page(&mut self, model: &Model, floor: Revision, page: &ChangePage) -> Verdict {
        let (next, uncommitted) = (page.next, model.revision().next());
        let is_now = floor < next && next <= uncommitted;
        ensure("a watch from now begins now", self.rest.from.is_some() || is_now, || {
            format!("the watch begins at {next}; a client knew {floor}, and the next write gets {uncommitted}")
        })?;
        let from = self.rest.from.replace(next).unwrap_or(next);
        // No revision of the simulator fills a page.
        ensure(PROPERTY, (from..=uncommitted.max(from)).contains(&next) && page.next_key.is_empty(), || {
            format!("a watch at {from} got {page:?}; the next write gets {uncommitted}")
        })?;
        let right = model.changes(&self.rest, from..next);
        ensure(PROPERTY, page.changes == right, || {
            format!("a watch at {from} got {page:?}; for {:?}, the model has {right:?}", self.rest.range)
        })
    }

    pub fn on_compacted(&self, model: &Model, past: &Past, route: Route) -> Verdict {
        let oldest = model.oldest();
        if self.rest.from.is_some_and(|from| from > oldest && from <= past.oldest_on(model, route)) {
            return excuse(END);
        }
        ensure(END, self.rest.from.is_some_and(|from| from <= oldest), || {
            format!("{:?} was refused, but the history has all changes after {oldest}", self.rest)
        })
    }
}
