//! Makes an event loop wait between two turns. A *turn* is one pass through the loop. The loop blocks nowhere else.
//!
//! If a few requests at a time follow each other without pauses, the loop first busy-polls (spins) for a short time, because
//! waking a sleeping thread is slow. Then it sleeps in mio until a socket or the inbox has an event, or until the next deadline.

use std::io;
use std::time::{Duration, Instant};

use super::Net;
use crate::limits::{SPIN_EVENTS_MAX, SPIN_PEER_BYTES_MAX};

impl Net {
    /// Fetches the socket events from mio into `self.events`. Waits only if the loop has no work left.
    pub(super) fn sleep(&mut self) -> io::Result<()> {
        let has_work_left = !self.table.is_idle() || self.clients.has_work();
        if has_work_left {
            self.saturation.counts.turns_with_work_left += 1;
            return self.poll(Some(Duration::ZERO));
        }
        let has_event = self.spinner.begin_wait() && self.spin()?;
        if !has_event {
            // `may_sleep` raises the sleeping flag before it checks the inbox, so no message can arrive unnoticed: see
            // `threads::sleeper`.
            let may_sleep = !self.may_accept() && self.inbox.may_sleep();
            self.poll(if may_sleep { self.until_deadline() } else { Some(Duration::ZERO) })?;
        }
        self.spinner.end_wait();
        Ok(())
    }

    #[inline(always)]
    fn poll(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let polled = self.table.poll(&mut self.events, timeout);
        self.inbox.awake();
        match polled {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.events.clear();
                Ok(())
            }
            other => other,
        }
    }

    /// With few requests in progress, spins for the next event for a short time. Returns whether an event came.
    /// With many, the thread does not spin, so that events gather and one turn handles them together. The thread
    /// also skips spinning if only a deadline caused the last turn.
    pub(crate) fn spin(&mut self) -> io::Result<bool> {
        let is_light = self.clients.admission().limited_requests() <= SPIN_EVENTS_MAX
            && self.messages_taken <= SPIN_EVENTS_MAX
            && self.peers.credit().turn_bytes() <= SPIN_PEER_BYTES_MAX;
        let had_only_deadline = self.events.is_empty() && self.messages_taken == 0;
        if !is_light || had_only_deadline {
            return Ok(false);
        }
        let Net { spinner, inbox, table, events, .. } = self;
        let found = spinner.poll(|| {
            if !inbox.is_empty() {
                // Without a poll, the next turn would handle the socket events of the last turn again.
                events.clear();
                return Some(Ok(()));
            }
            match table.poll(events, Some(Duration::ZERO)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => Some(Err(error)),
                _ => (!events.is_empty()).then_some(Ok(())),
            }
        });
        found.transpose().map(|found| found.is_some())
    }

    /// Time until the next deadline. The loop may sleep slightly longer, since epoll counts in milliseconds.
    pub(crate) fn until_deadline(&self) -> Option<Duration> {
        Some(self.next_deadline()?.saturating_duration_since(raftkv_clock::instant()))
    }

    /// The next time at which the loop needs a turn, even without an event.
    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let now = self.table.now();
        let deadlines = [
            self.table.deadline(),
            // A loop that stops no longer handles the deadlines of its links.
            self.peers.deadline(now).filter(|_| self.stopping.is_none()),
            self.clients.deadline(),
            self.listeners.retry_at(),
            self.next_idle_search(),
            self.port.tls.settings().map(|_| self.certificate_checks.deadline(now)),
            self.stopping,
        ];
        deadlines.into_iter().flatten().min()
    }
}
