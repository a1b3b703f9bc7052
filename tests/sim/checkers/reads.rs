//! A routine that only reads, or a question about a lifetime, finds one state of the model. That state has all acknowledged writes,
//! also those that make no revision.
//!
//! The node's clock is ahead of the last stamp in the log. So the model knows only an upper bound on a remaining time.
//! `early` has the lower bound.

use raftkv_api::TimeLeft;
use raftkv_api::lease_list::ListedLease;
use raftkv_api::past::{PastAnswer, PastQuery};

use crate::model::lifetimes::{Countdown, CountdownState};
use crate::prelude::*;

/// A page has room for this many of the simulator's values.
const PAGE_VERSIONS_MIN: usize = 32;

pub struct ReadChecker<'a> {
    pub model: &'a Model,
    pub caller: Caller,
    /// The answering node has the history from this revision on.
    pub oldest: Revision,
}

impl ReadChecker<'_> {
    pub fn on_reply(&self, since: LogIndex, request: &Request, outcome: &Outcome) -> Verdict {
        let revision = super::replies::revision_of(outcome);
        let mut states = self.model.states_since(since).iter().filter(|state| Some(state.revision) == revision);
        let is_explained = states.any(|state| match (request, outcome) {
            (Request::Routine(routine), Outcome::Routine(result)) => {
                self.returns(state, routine.root(), &result.returned)
            }
            (Request::KeyTimeLeft(key), Outcome::TimeLeft { left, .. }) => {
                let countdown = state.lifetimes.of_key(key).map(|(_, countdown)| countdown);
                has_left(state, countdown, state.lifetimes.lease_of(key), *left)
            }
            (Request::LeaseTimeLeft(id), Outcome::TimeLeft { left, .. }) => {
                has_left(state, state.lifetimes.live(*id).ok(), Some(*id), *left)
            }
            _ => false,
        });
        ensure("a read finds a state with all acknowledged writes", is_explained, || {
            format!("{request:?} was answered {outcome:?}, which fits no state from entry {since} on")
        })
    }

    fn returns(&self, state: &State, root: &Instruction, returned: &InstructionResult) -> bool {
        let lifetimes = &state.lifetimes;
        let has_times = |id, ttl_ms: u64, left_ms: u64| {
            lifetimes
                .live(id)
                .is_ok_and(|lease| lease.ttl.as_millis() as u64 == ttl_ms && left_ms <= left_ms_max(state, lease))
        };
        match (root, returned) {
            (Instruction::Lease { id, with_keys }, InstructionResult::Lease { left_ms, ttl_ms, keys }) => {
                has_times(*id, *ttl_ms, *left_ms)
                    && *keys == if *with_keys { lifetimes.keys_of(*id) } else { Vec::new() }
            }
            (Instruction::Lease { id, .. }, InstructionResult::Nothing) => lifetimes.live(*id).is_err(),
            (Instruction::ListLeases { after }, InstructionResult::LeasePage(page)) => {
                let visible = state.leases_of(self.caller).filter(|id| id > after);
                let is_right = |listed: &ListedLease| {
                    has_times(listed.id, listed.ttl_ms, listed.left_ms)
                        && listed.keys == lifetimes.keys_of(listed.id).len() as u64
                };
                visible.eq(page.leases.iter().map(|listed| listed.id)) && page.leases.iter().all(is_right)
            }
            (Instruction::QueryPast(query), InstructionResult::Past(answer)) => self.has_past(state, query, answer),
            // Only the right to ask is judged here. `contents` compares the users themselves.
            (Instruction::DescribeAccess(_), InstructionResult::Access(_))
            | (Instruction::Survey(_), InstructionResult::Survey(_)) => true,
            _ => self.model.read_routine(state, self.caller, root).as_ref() == Ok(returned),
        }
    }

    fn has_past(&self, state: &State, query: &PastQuery, answer: &PastAnswer) -> bool {
        match (query, answer) {
            // The node's history may lack the older versions.
            (PastQuery::Versions { key, until: None }, PastAnswer::Versions(page)) => {
                let changes = self.model.changes(&Watch::key(key), Revision::ZERO..state.revision.next());
                let kept =
                    changes.iter().filter(|change| change.revision > self.oldest).take(PAGE_VERSIONS_MIN).count();
                let count = page.versions.len().max(kept).max(self.model.get(key, state.revision).iter().len());
                let newest = changes.into_iter().rev().take(count);
                let newest = newest.map(|change| (change.revision, change.current.map(|found| found.value)));
                newest.eq(page.versions.iter().map(|version| (version.revision, version.value.clone())))
            }
            (PastQuery::Differences { range, from: None, to: None }, PastAnswer::Differences(page)) => {
                let differences = page.differences.iter();
                let answered = differences.map(|one| (&one.key, one.new.as_ref().map(|new| &new.value)));
                answered.eq(self.model.pairs(range, state.revision).map(|(key, found)| (key, Some(&found.value))))
            }
            _ => false,
        }
    }
}

pub fn left_ms_max(state: &State, countdown: Countdown) -> u64 {
    // An extension has no stamp, so its lease may begin after the last stamp.
    let logged_ms = countdown.last_ms().saturating_sub(state.lifetimes.time_ms);
    if countdown.state == CountdownState::Marked { logged_ms.max(countdown.ttl.as_millis() as u64) } else { logged_ms }
}

fn has_left(state: &State, countdown: Option<Countdown>, lease: Option<LeaseId>, left: Option<TimeLeft>) -> bool {
    let (Some(countdown), Some(left)) = (countdown, left) else { return countdown.is_none() && left.is_none() };
    let keys = lease.map_or(1, |id| state.lifetimes.keys_of(id).len() as u64);
    (left.lease, left.keys) == (lease, keys) && left.time.as_millis() as u64 <= left_ms_max(state, countdown)
}
