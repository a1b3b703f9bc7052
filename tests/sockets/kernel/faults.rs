//! The faults of paths, connections, processes and machines.

use std::os::fd::RawFd;

use super::Kernel;
use crate::ProcessId;
use crate::endpoint::{Endpoint, Owner, State};

impl Kernel {
    fn sockets_where(&self, holds: impl Fn(&Endpoint) -> bool) -> Vec<RawFd> {
        (0..self.endpoints.len() as RawFd).filter(|socket| self.get(*socket).is_some_and(&holds)).collect()
    }

    fn resume_where(&mut self, holds: impl Fn(&Endpoint) -> bool) {
        self.sockets_where(holds).into_iter().for_each(|socket| self.resume(socket));
    }

    /// A blocked path carries nothing. TCP sends the segments again when the path is free.
    pub fn set_blocked(&mut self, from: usize, to: usize, is_blocked: bool) {
        if std::mem::replace(&mut self.paths[from][to].is_blocked, is_blocked) && !is_blocked {
            self.resume_where(|end| end.path() == (from, to));
        }
    }

    /// `None` gives the path its usual bandwidth again.
    pub fn set_bandwidth(&mut self, from: usize, to: usize, bytes_per_second: Option<u64>) {
        self.paths[from][to].bytes_per_second = bytes_per_second;
    }

    /// The established connections that one machine has dialed to another.
    pub fn connections(&self, from: usize, to: usize) -> Vec<RawFd> {
        self.sockets_where(|end| {
            end.is_dialed && end.path() == (from, to) && end.state == State::Established && end.owner == Owner::Running
        })
    }

    fn both_ends(&self, socket: RawFd) -> impl Iterator<Item = RawFd> + use<> {
        self.get(socket).and_then(|end| end.other_end).into_iter().chain([socket])
    }

    /// A router resets both ends of the connection.
    pub fn reset(&mut self, socket: RawFd) {
        self.both_ends(socket).for_each(|socket| self.on_reset(socket));
    }

    /// A router forgets the connection, and tells neither end.
    pub fn lose(&mut self, socket: RawFd) {
        for socket in self.both_ends(socket) {
            self.get_mut(socket).into_iter().for_each(|end| end.is_lost = true);
        }
    }

    /// Resets each socket whose connection is lost, or whose other end is gone. Real keep-alives need minutes for that.
    pub fn send_keep_alives(&mut self) {
        let is_gone = |other: RawFd| self.get(other).is_none_or(|end| end.state == State::Broken);
        for socket in
            self.sockets_where(|end| end.is_lost || (!end.has_input_ended && end.other_end.is_some_and(is_gone)))
        {
            self.on_reset(socket);
        }
    }

    /// Returns the sockets and the listeners that the process has not closed.
    fn set_owner(&mut self, process: ProcessId, owner: Owner) -> (Vec<RawFd>, Vec<RawFd>) {
        let sockets = self.sockets_where(|end| end.process == process && end.owner != Owner::Nobody);
        sockets.iter().for_each(|socket| self.existing(*socket).owner = owner);
        let mut listeners = Vec::new();
        for (socket, listener) in self.listeners.iter_mut().filter(|(_, listener)| listener.process == process) {
            listener.owner = owner;
            listeners.push(*socket);
        }
        (sockets, listeners)
    }

    /// The process makes no further call. Its kernel still accepts connections and data.
    pub fn hang(&mut self, process: ProcessId) {
        self.set_owner(process, Owner::Hung);
    }

    /// The kernel closes the sockets of a process that has ended.
    pub fn kill(&mut self, process: ProcessId) {
        let (sockets, listeners) = self.set_owner(process, Owner::Running);
        listeners.into_iter().for_each(|socket| self.close_listener(socket));
        sockets.into_iter().for_each(|socket| self.close(socket));
    }

    /// The machine forgets its sockets without a word, and answers nothing until [`Kernel::power_on`].
    pub fn power_off(&mut self, machine: usize) {
        self.has_power[machine] = false;
        self.listeners.retain(|_, listener| listener.process.at != machine);
        self.sockets_where(|end| end.process.at == machine).into_iter().for_each(|socket| self.remove(socket));
    }

    pub fn power_on(&mut self, machine: usize) {
        if !std::mem::replace(&mut self.has_power[machine], true) {
            self.resume_where(|end| end.remote_machine == machine);
        }
    }
}
