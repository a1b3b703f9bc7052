//! The deadlines that keep a slow or silent client from holding a connection for ever.
//!
//! A client must complete each request in time, and must read its replies in time. TLS handshakes and lingering
//! connections have deadlines too. A *lingering* connection sends its last output, and waits for the other side to
//! close. The event loop updates a connection's deadlines after each write, and closes the overdue connections once in
//! each *turn* (one pass through the loop).
//!
//! The loop's [`ConnectionTable`] has a heap with the time of each connection's next check. If a deadline is extended,
//! the old entry stays in the heap. When the old entry is due, the check finds nothing overdue, and adds an entry for
//! the new deadline. So a busy connection does not add an entry in every turn.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::events::ConnectionId;

use crate::NetLimits;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::pauses::SLEEP_MAX;
use crate::connections::{ConnectionTable, earliest};

/// How long the node waits for more input when the first bytes of a connection fit two protocols. A first line that
/// begins with `SET` may belong to the line protocol, or come from `redis-cli --pipe`.
const DETECTION_WAIT: Duration = Duration::from_millis(200);

/// Checks that the other side reads its replies. When a deadline starts, the loop notes the size of the buffered
/// output. All of these bytes must be written before the deadline. Mere progress is not enough, because a client could
/// then read one byte a minute and hold its replies for ever.
#[derive(Debug, Default)]
pub(super) struct OutputDeadline {
    /// Bytes written since the connection began.
    pub written: u64,
    /// The value that `written` must reach, and the deadline.
    due: Option<(u64, Instant)>,
}

impl ConnectionTable {
    /// The next time at which the table needs a turn, even without an event.
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        let of_connections = self.deadlines.peek().map(|Reverse((by, _))| (*by).min(self.now + SLEEP_MAX));
        earliest(of_connections, self.backpressure.deadline(self.now))
    }

    /// Returns the next connection whose deadline has passed, with the reason for closing it. The heap also holds the
    /// timers of HTTP and gRPC connections. If such a timer has expired, this method schedules the connection's
    /// protocol to run.
    #[inline]
    pub fn next_overdue(&mut self) -> Option<(ConnectionId, CloseReason)> {
        while let Some(&Reverse((by, id))) = self.deadlines.peek()
            && by <= self.now
        {
            self.deadlines.pop();
            let Some(connection) = self.slots.get_mut(id) else { continue };
            if connection.scheduled_check == Some(by) {
                connection.scheduled_check = None;
            }
            let is_woken = connection.multiplexed().is_some_and(|client| client.wake_if_due(self.now));
            match connection.deadline(&self.limits) {
                Some((due, reason)) if due <= self.now => return Some((id, reason)),
                _ if is_woken => self.schedule_write(id),
                _ => self.schedule_check(id),
            }
        }
        None
    }

    /// Recounts the buffers of a connection, and updates its deadlines. The loop calls this method after the turn's
    /// reads and writes on that connection.
    pub fn update_memory_and_deadline(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id) {
            self.backpressure.after_write(connection);
            self.backpressure.recount(connection);
            connection.note_progress(self.now, &self.limits);
            let awaits_window = connection.memory.awaits_window;
            if connection.may_need_check() {
                self.schedule_check(id);
            } else {
                debug_assert_eq!(connection.next_check(&self.limits), None);
            }
            if awaits_window {
                self.ration_window(id);
            }
        }
    }

    /// Adds the connection's next check to the heap, unless the heap already has an earlier check for this connection.
    fn schedule_check(&mut self, id: ConnectionId) {
        let Some(connection) = self.slots.get_mut(id) else { return };
        if let Some(by) = connection.next_check(&self.limits)
            && connection.scheduled_check.is_none_or(|scheduled_check| by < scheduled_check)
        {
            connection.scheduled_check = Some(by);
            self.deadlines.push(Reverse((by, id)));
        }
    }

    /// Extends the deadlines for requests, for output and for lingering, after the process was stopped for `pause`. The
    /// old entries stay in the heap, as for any extended deadline.
    #[cold]
    pub(super) fn postpone_deadlines(&mut self, pause: Duration) {
        for id in self.slots.ids() {
            if let Some(connection) = self.slots.get_mut(id) {
                connection.postpone_deadlines(pause);
            }
        }
    }
}

impl OpenConnection {
    /// Starts or clears the two deadlines of a client: for the rest of an incomplete request, and for reading the
    /// output.
    #[inline(always)]
    fn note_progress(&mut self, now: Instant, limits: &NetLimits) {
        let (incomplete_request, output_bytes) = match &mut self.role {
            // A watcher has no deadline for reading. Its output holds only one page of changes, and it must stay
            // connected to learn where to resume.
            ConnectionRole::Ordered(client) if client.pipeline.protocol.is_watching() => {
                (client.pipeline.incomplete_request(), 0)
            }
            ConnectionRole::Ordered(client) => {
                (client.pipeline.incomplete_request(), client.pipeline.requests.output().len())
            }
            ConnectionRole::Multiplexed(client) => (None, client.output.len()),
            ConnectionRole::Peer(peer) => (None, peer.output.len()),
            ConnectionRole::Lingering { output, .. } => (None, output.len()),
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } | ConnectionRole::Dialed { .. } => {
                (None, 0)
            }
        };
        // The deadline starts when the loop first sees the request. Further bytes of the same request don't extend the
        // deadline. It starts anew after a wait for memory, during which the client can't send.
        self.incomplete_request = match (incomplete_request, self.incomplete_request) {
            (Some(_), _) if self.memory.awaits_turn => None,
            (Some(number), Some((begun, since))) if number == begun => Some((begun, since)),
            (Some(number), _) => Some((number, now)),
            (None, _) => None,
        };
        let output_deadline = &mut self.output_deadline;
        let drained = output_deadline.due.is_none_or(|(target, _)| output_deadline.written >= target);
        // A client that sends its whole pipeline first can't read while the node holds up its input.
        if output_bytes == 0 || self.memory.awaits_turn || mutant(Guard::SlowReaderClosed) {
            output_deadline.due = None;
        } else if drained {
            let unsent_bytes = self.shared_output.len() + output_bytes;
            output_deadline.due = Some((output_deadline.written + unsent_bytes as u64, now + limits.write_deadline));
        }
    }

    /// Gives the other side more time for its incomplete request, and for reading its replies.
    fn postpone_deadlines(&mut self, pause: Duration) {
        if let Some((_, since)) = &mut self.incomplete_request {
            *since += pause;
        }
        if let Some((_, by)) = &mut self.output_deadline.due {
            *by += pause;
        }
        if let ConnectionRole::Lingering { until, .. } = &mut self.role {
            *until += pause;
        }
    }

    /// A quick test whether [`OpenConnection::next_check`] may return `Some`. The test is false in the usual case: a
    /// client of the node's own port between two requests.
    #[inline]
    fn may_need_check(&self) -> bool {
        matches!(self.role, ConnectionRole::Multiplexed(_) | ConnectionRole::Lingering { .. })
            || self.incomplete_request.is_some()
            || self.output_deadline.due.is_some()
            || self.reserve_deadline.is_some()
            || self.transport.deadline().is_some()
    }

    /// The next time at which the loop must look at this connection, even if no event comes.
    pub fn next_check(&self, limits: &NetLimits) -> Option<Instant> {
        let wake = if let ConnectionRole::Multiplexed(client) = &self.role { client.wakes_at() } else { None };
        earliest(self.deadline(limits).map(|(by, _)| by), wake)
    }

    /// The next deadline of this connection, and the reason for which the loop closes the connection then.
    pub fn deadline(&self, limits: &NetLimits) -> Option<(Instant, CloseReason)> {
        let request_time = match &self.role {
            ConnectionRole::Ordered(client) => match client.pipeline.protocol.detection() {
                Some(detection) if detection.may_be_hello(&client.pipeline.input.bytes) => limits.hello_deadline,
                Some(detection) if detection.is_ambiguous() => DETECTION_WAIT,
                _ => limits.frame_deadline,
            },
            _ => limits.frame_deadline,
        };
        let lingering = match &self.role {
            ConnectionRole::Lingering { until, reason, .. } => Some((*until, *reason)),
            _ => None,
        };
        let due = |since: Instant, time: Duration, reason| (since + time, reason);
        [
            self.incomplete_request
                .filter(|_| !mutant(Guard::SlowSenderClosed))
                .map(|(_, since)| due(since, request_time, CloseReason::TooSlow)),
            self.output_deadline.due.map(|(_, by)| (by, CloseReason::Unread)),
            self.reserve_deadline.map(|by| (by, CloseReason::TooManyConnections)),
            self.transport.deadline().map(|by| (by, CloseReason::Unauthenticated)),
            lingering,
        ]
        .into_iter()
        .flatten()
        .min_by_key(|(by, _)| *by)
    }
}

#[cfg(any(test, feature = "mutants"))]
impl ConnectionTable {
    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub(super) fn check_deadlines(&self, wakes_at: Option<Instant>) {
        let mut scheduled = 0;
        for (id, connection) in self.entries() {
            if let Some(by) = connection.scheduled_check {
                let latest = by.min(self.now + SLEEP_MAX);
                assert!(
                    wakes_at.is_some_and(|at| at <= latest),
                    "the loop wakes at {wakes_at:?}, but must check {id:?} at {latest:?}"
                );
                scheduled += 1;
            }
            if !connection.is_listed() && !connection.is_peer() {
                connection.check_deadlines(id, &self.limits);
            }
        }
        let is_current = |Reverse((by, id)): &&Reverse<(Instant, ConnectionId)>| {
            self.get(*id).is_some_and(|connection| connection.scheduled_check == Some(*by))
        };
        // An outdated entry may have the same time as the current one.
        let entries = self.deadlines.iter().filter(is_current).count();
        assert!(entries >= scheduled, "{scheduled} connections expect a check, but the heap has {entries}");
    }
}

#[cfg(any(test, feature = "mutants"))]
impl OpenConnection {
    /// Only for a connection whose deadlines the loop has updated since its last change.
    fn check_deadlines(&self, id: ConnectionId, limits: &NetLimits) {
        if let Some(due) = self.next_check(limits) {
            let scheduled = self.scheduled_check;
            assert!(
                scheduled.is_some_and(|by| by <= due),
                "{id:?} is due at {due:?}, but its check is at {scheduled:?}"
            );
        }
        let output = &self.output_deadline;
        assert!(output.due.is_none() || self.has_output(), "{id:?} has no output, but {output:?}");
        let is_watching = self.as_ordered().is_some_and(|client| client.pipeline.protocol.is_watching());
        let may_stay_unread = is_watching || self.memory.awaits_turn || mutant(Guard::SlowReaderClosed);
        assert!(output.due.is_some() || !self.has_output() || may_stay_unread, "{id:?} need never read: {self:?}");
        assert!(
            output.due.is_none_or(|(target, _)| output.written < target),
            "{id:?} keeps the deadline of written output: {output:?}"
        );
        let arriving = self.as_ordered().and_then(|client| client.pipeline.incomplete_request());
        if let (Some(arriving), Some((timed, _))) = (arriving, self.incomplete_request) {
            assert_eq!(timed, arriving, "the deadline of {id:?} belongs to another request");
        }
        let has_input = self.as_ordered().is_some_and(|client| !client.pipeline.input.bytes.is_empty());
        assert!(
            self.incomplete_request.is_none() || has_input,
            "{id:?} has no input, but waits for {:?}",
            self.incomplete_request
        );
    }
}
