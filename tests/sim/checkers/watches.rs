//! A watch delivers exactly the model's changes, in order. Only a committed trim or lost history ends a watch.
//! A watch without a start revision begins between its request and its answer.
//!
//! The checker keeps its own position, so it notices the mistakes of the watcher's cursor too.

use raftkv_api::{Change, ChangePage};

use super::past::{Past, Route};
use crate::prelude::*;

const PROPERTY: &str = "a watch has no gap, repetition or reordering";
const END: &str = "only a trim ends a watch";

pub struct Delivery {
    /// `from` is the first revision that the watcher still needs.
    rest: Watch,
    /// A set does not tell where a watch from now has begun. It may have skipped the revisions before this one.
    latest_start: Revision,
    /// The first changes of a revision within which the last page has ended.
    unfinished: Vec<Change>,
}

impl Delivery {
    pub fn new(watch: Watch) -> Delivery {
        Delivery { rest: watch, latest_start: Revision::ZERO, unfinished: Vec::new() }
    }

    /// For a watch that a set has just added. `floor`: the highest revision that any client knew before.
    pub fn begun_after(mut watch: Watch, floor: Revision, model: &Model) -> Delivery {
        let latest_start = watch.from.unwrap_or(model.revision().next());
        watch.from.get_or_insert(floor.next());
        Delivery { latest_start, ..Delivery::new(watch) }
    }

    /// A set has delivered the changes of one revision.
    pub fn on_revision(&mut self, model: &Model, changes: &[Change]) -> Verdict {
        let revision = changes[0].revision;
        self.rest.from = self.rest.from.max(Some(std::mem::take(&mut self.latest_start).min(revision)));
        self.on_changes(model, Revision::ZERO, changes, revision.next())
    }

    /// `floor`: the highest revision that any client knew when the poll was sent.
    pub fn on_page(&mut self, model: &Model, floor: Revision, page: &ChangePage) -> Verdict {
        let mut changes = [std::mem::take(&mut self.unfinished), page.changes.clone()].concat();
        if !page.next_key.is_empty() {
            self.unfinished = changes.split_off(changes.partition_point(|change| change.revision < page.next));
        }
        self.on_changes(model, floor, &changes, page.next)
    }

    /// The watcher claims to have all changes before the revision `next`.
    pub fn on_changes(&mut self, model: &Model, floor: Revision, changes: &[Change], next: Revision) -> Verdict {
        let uncommitted = model.revision().next();
        let is_now = floor < next && next <= uncommitted;
        ensure("a watch from now begins now", self.rest.from.is_some() || is_now, || {
            format!("the watch begins at {next}; a client knew {floor}, and the next write gets {uncommitted}")
        })?;
        let from = self.rest.from.replace(next).unwrap_or(next);
        ensure(PROPERTY, (from..=uncommitted.max(from)).contains(&next), || {
            format!("a watch at {from} got {changes:?} before {next}; the next write gets {uncommitted}")
        })?;
        let right = model.changes(&self.rest, from..next);
        ensure(PROPERTY, changes == right, || {
            let range = &self.rest.range;
            format!("a watch at {from} got {changes:?} before {next}; for {range:?}, the model has {right:?}")
        })
    }

    /// Whether the watcher still lacks a change up to `revision`.
    pub fn lags(&self, model: &Model, revision: Revision) -> bool {
        let from = self.rest.from.unwrap_or_default().max(self.latest_start);
        from <= revision && !model.changes(&self.rest, from..revision.next()).is_empty()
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
