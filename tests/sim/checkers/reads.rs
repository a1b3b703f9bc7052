//! A routine that only reads, or a question about a lifetime, finds one state of the model. That state has all acknowledged writes,
//! also those that make no revision.
//!
//! The node's clock is ahead of the last stamp in the log. So the model knows only an upper bound on a remaining time.

use raftkv_api::access::Caller;
use raftkv_api::lease_list::ListedLease;
use raftkv_api::past::{PastAnswer, PastQuery};
use raftkv_api::{Instruction, InstructionResult, Outcome, Request, TimeLeft, Watch};
use raftkv_base::{LeaseId, LogIndex, Revision};

use super::{Verdict, ensure};
use crate::model::lifetimes::{Countdown, CountdownState};
use crate::model::{Model, State};

pub fn on_answer(model: &Model, since: LogIndex, caller: Caller, request: &Request, outcome: &Outcome) -> Verdict {
    let revision = super::replies::revision_of(outcome);
    let mut states = model.states_since(since).iter().filter(|state| Some(state.revision) == revision);
    let is_explained = states.any(|state| match (request, outcome) {
        (Request::Routine(routine), Outcome::Routine(result)) => {
            returns(model, state, caller, routine.root(), &result.returned)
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

fn left_ms_max(state: &State, countdown: Countdown) -> u64 {
    // An extension has no stamp, so its lease may begin after the last stamp.
    let logged_ms = countdown.last_ms().saturating_sub(state.lifetimes.time_ms);
    if countdown.state == CountdownState::Marked { logged_ms.max(countdown.ttl.as_millis() as u64) } else { logged_ms }
}

fn has_left(state: &State, countdown: Option<Countdown>, lease: Option<LeaseId>, left: Option<TimeLeft>) -> bool {
    let (Some(countdown), Some(left)) = (countdown, left) else { return countdown.is_none() && left.is_none() };
    let keys = lease.map_or(1, |id| state.lifetimes.keys_of(id).len() as u64);
    (left.lease, left.keys) == (lease, keys) && left.time.as_millis() as u64 <= left_ms_max(state, countdown)
}

fn returns(model: &Model, state: &State, caller: Caller, root: &Instruction, returned: &InstructionResult) -> bool {
    let lifetimes = &state.lifetimes;
    let has_times = |id, ttl_ms: u64, left_ms: u64| {
        lifetimes
            .live(id)
            .is_ok_and(|lease| lease.ttl.as_millis() as u64 == ttl_ms && left_ms <= left_ms_max(state, lease))
    };
    match (root, returned) {
        (Instruction::Lease { id, with_keys }, InstructionResult::Lease { left_ms, ttl_ms, keys }) => {
            has_times(*id, *ttl_ms, *left_ms) && *keys == if *with_keys { lifetimes.keys_of(*id) } else { Vec::new() }
        }
        (Instruction::Lease { id, .. }, InstructionResult::Nothing) => lifetimes.live(*id).is_err(),
        (Instruction::ListLeases { after }, InstructionResult::LeasePage(page)) => {
            let confined = state.users.confined(caller);
            let visible = lifetimes
                .live_leases()
                .filter(|(id, lease)| id > after && confined.is_none_or(|user| user == lease.user));
            let is_right = |listed: &ListedLease| {
                has_times(listed.id, listed.ttl_ms, listed.left_ms)
                    && listed.keys == lifetimes.keys_of(listed.id).len() as u64
            };
            visible.map(|(id, _)| id).eq(page.leases.iter().map(|listed| listed.id)) && page.leases.iter().all(is_right)
        }
        (Instruction::QueryPast(query), InstructionResult::Past(answer)) => has_past(model, state, query, answer),
        // Only the right to ask is judged here. `contents` compares the users themselves.
        (Instruction::DescribeAccess(_), InstructionResult::Access(_)) => true,
        _ => model.read_routine(state, caller, root).as_ref() == Ok(returned),
    }
}

fn has_past(model: &Model, state: &State, query: &PastQuery, answer: &PastAnswer) -> bool {
    match (query, answer) {
        // The node's history may lack the older versions.
        (PastQuery::Versions { key, until: None }, PastAnswer::Versions(page)) => {
            let changes = model.changes(&Watch::key(key), Revision::ZERO..state.revision.next());
            let count = page.versions.len().max(model.get(key, state.revision).iter().len());
            let newest = changes
                .into_iter()
                .rev()
                .take(count)
                .map(|change| (change.revision, change.current.map(|found| found.value)));
            newest.eq(page.versions.iter().map(|version| (version.revision, version.value.clone())))
        }
        (PastQuery::Differences { range, from: None, to: None }, PastAnswer::Differences(page)) => {
            let answered = page
                .differences
                .iter()
                .map(|difference| (&difference.key, difference.new.as_ref().map(|new| &new.value)));
            answered.eq(model.pairs(range, state.revision).map(|(key, found)| (key, Some(&found.value))))
        }
        _ => false,
    }
}
