//! The deadlines of connections, and how long the thread may sleep. Net thread.
//!
//! The heap has an entry for the next deadline of each connection (`OpenConnection::armed`). If the deadline moves
//! later, the entry stays. When it is due, the loop adds an entry for the new deadline. So a connection that makes
//! progress does not add an entry in every turn.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use raftkv_shared::events::ConnectionId;

use crate::event_loop::Net;
use crate::event_loop::connection::ConnectionRole;

impl Net {
    /// Time until the next deadline. The poll may sleep slightly longer, since it counts in milliseconds.
    pub(super) fn until_deadline(&self) -> Option<Duration> {
        let connections = self.deadlines.peek().map(|Reverse((by, _))| *by);
        let links = self.links.values().filter_map(|link| link.deadline(&self.limits)).min();
        let memory = self.memory.deadline(self.now, &self.limits);
        let deadlines = [
            connections,
            links,
            memory,
            self.postponed.deadline(self.now),
            self.pushing.deadline(),
            self.listener.retry_at(),
            self.gate.deadline(self.now),
            self.stopping,
            self.group_deadline(),
            self.sessions.as_ref().and_then(|port| port.deadline()),
        ];
        let next = deadlines.into_iter().flatten().min()?;
        Some(next.saturating_duration_since(Instant::now()))
    }

    /// Closes the connections whose deadline has passed, and wakes the sessions whose time has come.
    pub(super) fn close_overdue(&mut self) {
        while let Some(&Reverse((by, id))) = self.deadlines.peek()
            && by <= self.now
        {
            self.deadlines.pop();
            let Some(connection) = self.connections.get_mut(id) else { continue };
            if connection.armed == Some(by) {
                connection.armed = None;
            }
            let is_woken = match &mut connection.role {
                ConnectionRole::Session(open) => open.wake_if_due(self.now),
                _ => false,
            };
            match connection.deadline(&self.limits) {
                Some((due, reason)) if due <= self.now => self.end_overdue(id, reason),
                _ if is_woken => self.touch(id),
                _ => self.arm(id),
            }
        }
    }

    /// Updates the deadline of this connection, after the turn has read from it and written to it.
    pub(super) fn watch(&mut self, id: ConnectionId) {
        self.account(id);
        if let Some(connection) = self.connections.get_mut(id) {
            connection.watch(self.now, &self.limits);
            self.arm(id);
        }
    }

    /// Notes the next deadline of this connection, unless an earlier one is noted already.
    fn arm(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        if let Some(by) = connection.next_look(&self.limits)
            && connection.armed.is_none_or(|armed| by < armed)
        {
            connection.armed = Some(by);
            self.deadlines.push(Reverse((by, id)));
        }
    }
}
