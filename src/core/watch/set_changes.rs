//! Tracks the calls that add watches to a connection's watch set, or remove watches from it. Runs inside the watch
//! engine.
//!
//! The engine works in short *batches*, so that other clients don't wait long. Each batch adds only a few watches, and
//! a large call takes many batches.
//!
//! | state of a call | event | next state |
//! |---|---|---|
//! | unconfirmed | consensus refuses the call | done; the client gets that refusal |
//! | unconfirmed | consensus confirms the call like a read | confirmed |
//! | confirmed | the fair queue picks the call, and no other call is in progress | in progress |
//! | in progress | a batch has added the call's last watch | done; the engine answers |

use std::collections::BTreeMap;

use raftkv_api::{ReplyResult, WatchSetCall};
use raftkv_base::lowered;
use raftkv_interthread::events::{Origin, ReplyAddress};
use raftkv_kv::View;

use crate::connection_sets::{ConnectionSets, TURN_INDEXED_WATCHES_MAX};
use crate::work_queue::WorkQueue;

/// The fair queue measures all work in bytes. Adding or removing one watch counts as this many bytes.
const WATCH_COST_BYTES: usize = 1024;
/// The fixed cost of a call. A batch handles only one call, however small. So each call has the additional cost of a
/// full batch of watches.
const CALL_COST_BYTES: usize = TURN_INDEXED_WATCHES_MAX * WATCH_COST_BYTES;

#[derive(Default)]
pub struct SetChanges {
    /// The calls that wait for the reply of consensus. The key is the address and the sequence number of the request.
    /// The engine may also pass a set's *poll* (a request for events) to consensus. Such a poll waits here too.
    unconfirmed: BTreeMap<(ReplyAddress, u64), Box<WatchSetCall>>,
    confirmed: WorkQueue<(Origin, Box<WatchSetCall>)>,
    /// The call whose watches the engine is adding now. The client gets the stored answer after the last watch.
    in_progress: Option<(Origin, ReplyResult)>,
}

impl SetChanges {
    #[inline]
    pub fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub fn has_work(&self) -> bool {
        !self.confirmed.is_empty() || self.is_in_progress()
    }

    pub fn is_in_progress(&self) -> bool {
        self.in_progress.is_some()
    }

    pub fn await_confirmation(&mut self, origin: &Origin, call: Box<WatchSetCall>) {
        self.unconfirmed.insert((origin.address, origin.sequence), call);
    }

    /// Consensus has replied to `origin`. This method removes and returns the call that has waited for this reply.
    /// Returns `None` if the reply is for another kind of request.
    pub fn take_unconfirmed(&mut self, origin: &Origin) -> Option<Box<WatchSetCall>> {
        self.unconfirmed.remove(&(origin.address, origin.sequence))
    }

    pub fn push_confirmed(&mut self, origin: Origin, call: Box<WatchSetCall>) {
        self.confirmed.push((origin, call));
    }

    /// Takes the next confirmed call, unless another call is in progress. The caller applies the call, and passes the
    /// call's answer to [`SetChanges::begin`].
    pub fn pop_confirmed(&mut self, view: View<'_>) -> Option<(Origin, Box<WatchSetCall>)> {
        if self.is_in_progress() || self.confirmed.is_empty() {
            return None;
        }
        self.confirmed.begin_batch(1, view, |(origin, _)| origin.requester);
        let (origin, call) = self.confirmed.pop()?;
        self.confirmed.charge(CALL_COST_BYTES + (call.add.len() + call.remove.len()) * WATCH_COST_BYTES);
        Some((origin, call))
    }

    /// Holds the `answer` back until [`SetChanges::advance`] has added all watches of the call.
    pub fn begin(&mut self, origin: Origin, answer: ReplyResult) {
        self.in_progress = Some((origin, answer));
    }

    /// Adds some watches of the call in progress. Returns the call's answer after its last watch.
    pub fn advance(&mut self, sets: &mut ConnectionSets) -> Option<(Origin, ReplyResult)> {
        self.in_progress.take_if(|(origin, _)| sets.add_some(origin.address, lowered!(TURN_INDEXED_WATCHES_MAX)))
    }
}
