//! Edge-triggered events. As in epoll, a change only puts a socket on the ready list of its poll. The wait then reports the socket's
//! state at that later time.

use std::collections::BTreeMap;
use std::os::fd::RawFd;

use raftkv_net::network::Token;

/// The polls are numbered in the order of their creation.
pub type PollId = usize;

#[derive(Default)]
pub struct Polls {
    ready: Vec<Vec<(RawFd, Token)>>,
    registrations: BTreeMap<RawFd, (PollId, Token)>,
    /// The polls whose ready list has got its first entry.
    woken: Vec<PollId>,
}

impl Polls {
    pub fn next_id(&self) -> PollId {
        self.ready.len()
    }

    pub fn add(&mut self) -> PollId {
        self.ready.push(Vec::new());
        self.ready.len() - 1
    }

    /// Returns whether the socket was registered already.
    pub fn register(&mut self, poll: PollId, socket: RawFd, token: Token) -> bool {
        self.registrations.insert(socket, (poll, token)).is_some()
    }

    /// Returns whether the socket was registered.
    pub fn deregister(&mut self, socket: RawFd) -> bool {
        let Some((poll, _)) = self.registrations.remove(&socket) else { return false };
        self.ready[poll].retain(|(ready, _)| *ready != socket);
        true
    }

    pub fn notify(&mut self, socket: RawFd) {
        let Some(&(poll, token)) = self.registrations.get(&socket) else { return };
        let ready = &mut self.ready[poll];
        if ready.is_empty() {
            self.woken.push(poll);
        }
        if !ready.contains(&(socket, token)) {
            ready.push((socket, token));
        }
    }

    pub fn has_events(&self, poll: PollId) -> bool {
        !self.ready[poll].is_empty()
    }

    pub fn has_event_for(&self, socket: RawFd) -> bool {
        self.registrations.get(&socket).is_some_and(|(poll, token)| self.ready[*poll].contains(&(socket, *token)))
    }

    pub fn take_ready(&mut self, poll: PollId) -> Vec<(RawFd, Token)> {
        std::mem::take(&mut self.ready[poll])
    }

    pub fn next_woken(&mut self) -> Option<PollId> {
        self.woken.pop()
    }
}
