//! Sends a connection's consecutive scripts as one request, a *script pipeline*, so that they share a commit.
//!
//! The first script's slot dispatches the request, and the slots of the later scripts keep waiting. The leader answers with the results
//! of the first scripts, at least one. It guarantees that none of the others has taken effect (see `raftkv_replica::scripts`). Those
//! scripts still wait in their slots, so the queue dispatches them next.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use std::sync::Arc;

use raftkv_api::redis::{PIPELINED_SCRIPTS_MAX, ScriptForm};
use raftkv_api::{Error, Outcome, Reply, Request};
use raftkv_base::limits::SMALL_CLIENT_BYTES;

use super::RequestState;
use crate::{Admission, PendingRequest, RequestQueue};

#[derive(Debug)]
pub(super) struct ScriptPipelines {
    /// The number of scripts in the pipeline that is in flight, or 0.
    in_flight: usize,
    /// The limit for the next pipeline. It follows the leader's results, so that slow scripts are not sent again and again.
    scripts_max: usize,
    /// The scripts before this sequence number have been sent. The metrics count each script once.
    sent_before: u64,
}

impl Default for ScriptPipelines {
    fn default() -> ScriptPipelines {
        ScriptPipelines { in_flight: 0, scripts_max: PIPELINED_SCRIPTS_MAX, sent_before: 0 }
    }
}

impl ScriptPipelines {
    #[inline]
    pub fn is_in_flight(&self) -> bool {
        self.in_flight > 0
    }
}

impl RequestQueue {
    pub(crate) fn has_script_in_flight(&self) -> bool {
        self.in_flight.has_script()
    }

    /// Adds the scripts of the next slots to the script that the queue has just released.
    #[inline(never)]
    pub(super) fn add_later_scripts(&mut self, released: &mut PendingRequest) {
        let Request::Script(call) = &mut released.request else { return };
        // A client of frames may send a pipeline of its own, whose results must stay together.
        if call.form != ScriptForm::Single {
            return;
        }
        let (mut scripts, mut bytes) = (1, call.cost_bytes());
        for slot in self.slots.iter().skip(self.next_to_dispatch + 1).take(self.scripts.scripts_max - 1) {
            let RequestState::Waiting { request: Request::Script(later), if_not_leading } = &slot.state else { break };
            bytes += later.cost_bytes();
            if bytes > SMALL_CLIENT_BYTES || *if_not_leading != released.if_not_leading || !call.may_precede(later) {
                break;
            }
            let call = Arc::make_mut(call);
            call.form = ScriptForm::Pipeline;
            call.commands.extend_from_slice(&later.commands);
            scripts += 1;
        }
        if scripts > 1 {
            let end = released.sequence + scripts as u64;
            released.requests = end.saturating_sub(self.scripts.sent_before.max(released.sequence)).max(1) as u32;
            self.scripts.sent_before = self.scripts.sent_before.max(end);
            self.scripts.in_flight = scripts;
        }
    }

    /// Gives the later scripts of the pipeline their replies, and leaves the reply of the first script in `reply`. That script has the
    /// slot `first`. If the pipeline has failed as a whole, each script gets that error.
    #[inline(never)]
    pub(super) fn reply_to_later_scripts(&mut self, first: usize, reply: &mut Reply, admission: &mut Admission) {
        let sent = std::mem::take(&mut self.scripts.in_flight);
        let results = match std::mem::replace(&mut reply.result, Ok(Outcome::WriteGroup(Vec::new()))) {
            Ok(Outcome::WriteGroup(results)) if (1..=sent).contains(&results.len()) => results,
            Ok(_) => vec![Err(Error::unexpected_reply()); sent],
            Err(error) => vec![Err(error); sent],
        };
        let least = if results.len() == sent { self.scripts.scripts_max } else { 0 };
        self.scripts.scripts_max = (2 * results.len()).max(least).min(PIPELINED_SCRIPTS_MAX);
        let mut results = results.into_iter();
        reply.result = results.next().expect("each arm has a result");
        for (index, result) in (first + 1..).zip(results) {
            self.reply_to_waiting(index, Reply { result, leader: reply.leader.clone() }, admission);
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl RequestQueue {
    pub(super) fn check_script_pipelines(&self) {
        let scripts = &self.scripts;
        assert!((1..=PIPELINED_SCRIPTS_MAX).contains(&scripts.scripts_max), "the limit is out of range: {scripts:?}");
        if scripts.is_in_flight() && !self.is_aborted() {
            let is_script =
                |slot: &&super::Slot| matches!(slot.state, RequestState::Waiting { request: Request::Script(_), .. });
            let later = self.slots.range(self.next_to_dispatch..).take_while(is_script).count();
            assert!(
                scripts.in_flight > 1 && later + 1 >= scripts.in_flight,
                "{later} later scripts wait for {scripts:?}"
            );
        }
    }
}
