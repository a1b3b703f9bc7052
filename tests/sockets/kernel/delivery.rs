//! Carries the segments of each socket to its other end, in their order.
//!
//! A segment takes the delay of its path, and occupies the path according to its size. It *stalls* while the path is blocked or the
//! receive buffer is full. The connection breaks if the stall lasts too long, as with `TCP_USER_TIMEOUT`.

use std::cmp::Reverse;
use std::io::ErrorKind;
use std::os::fd::RawFd;

use bytes::Bytes;

use super::Kernel;
use crate::Time;
use crate::endpoint::{Owner, Segment, State};

/// The payload of a packet on Ethernet.
const PACKET_BYTES: usize = 1448;
const SECOND: Time = 1_000_000_000;

impl Kernel {
    /// The time of the next call of [`Kernel::advance`] that may have an effect.
    pub fn next_due(&self) -> Option<Time> {
        self.timers.peek().map(|Reverse((due, _))| *due)
    }

    /// Sets the time, and delivers the segments that are due.
    pub fn advance(&mut self, now: Time) {
        self.now = now;
        while let Some(&Reverse((due, socket))) = self.timers.peek().filter(|Reverse((due, _))| *due <= now) {
            self.timers.pop();
            if self.get_mut(socket).and_then(|end| end.output.timer.take_if(|timer| *timer == due)).is_some() {
                self.on_timer(socket);
            }
        }
    }

    fn bandwidth(&self, (from, to): (usize, usize)) -> u64 {
        self.paths[from][to].bytes_per_second.unwrap_or(self.settings.bytes_per_second)
    }

    fn draw_arrival(&mut self, socket: RawFd) -> Time {
        let (from, to) = self.existing(socket).path();
        self.now + (self.settings.delay)(&mut self.random, from, to)
    }

    /// Like Linux, the model joins the packets of one millisecond.
    pub(super) fn send_data(&mut self, socket: RawFd, mut bytes: Bytes) {
        let end = self.existing(socket);
        end.output.bytes += bytes.len();
        let path = end.path();
        let segment_bytes = PACKET_BYTES.max(self.bandwidth(path) as usize / 1000);
        while !bytes.is_empty() {
            let mut length = bytes.len().min(segment_bytes);
            if self.random.below(self.settings.segments_per_split) == 0 {
                length = 1 + self.random.below(length as u64) as usize;
            }
            self.send(socket, Segment::Data(bytes.split_to(length)));
        }
    }

    pub(super) fn send(&mut self, socket: RawFd, segment: Segment) {
        let arrival = self.draw_arrival(socket);
        let output = &mut self.existing(socket).output;
        output.segments.push_back((arrival, segment));
        if output.timer.is_none() {
            self.schedule_first_segment(socket);
        }
    }

    fn set_timer(&mut self, socket: RawFd, due: Time) {
        self.existing(socket).output.timer = Some(due);
        self.timers.push(Reverse((due, socket)));
    }

    fn schedule_first_segment(&mut self, socket: RawFd) {
        let end = self.existing(socket);
        let Some((arrival, segment)) = end.output.segments.front() else {
            if end.owner == Owner::Nobody {
                self.remove(socket);
            }
            return;
        };
        let bytes = if let Segment::Data(bytes) = segment { bytes.len() as u64 } else { 0 };
        let (arrival, (from, to)) = (*arrival, end.path());
        let occupied = bytes * SECOND / self.bandwidth((from, to));
        let path = &mut self.paths[from][to];
        path.busy_until = path.busy_until.max(self.now) + occupied;
        let due = path.busy_until.max(arrival + occupied);
        self.set_timer(socket, due);
    }

    /// Sends a stalled segment again, because the cause of its stall may have ended.
    pub(super) fn resume(&mut self, socket: RawFd) {
        let Some(output) = self.get(socket).map(|end| &end.output) else { return };
        if let Some(timer) = output.stalled_since.and(output.timer) {
            let arrival = self.draw_arrival(socket);
            self.set_timer(socket, arrival.min(timer));
        }
    }

    /// The receive buffer of `socket` has got space.
    pub(crate) fn resume_other_end(&mut self, socket: RawFd) {
        if let Some(sender) = self.get(socket).and_then(|end| end.other_end) {
            self.resume(sender);
        }
    }

    fn on_timer(&mut self, socket: RawFd) {
        let end = self.existing(socket);
        let ((from, to), is_lost, other_end) = (end.path(), end.is_lost, end.other_end);
        if is_lost || self.paths[from][to].is_blocked || !self.has_power[to] {
            return self.stall(socket);
        }
        let (_, segment) = self.existing(socket).output.segments.pop_front().expect("only a segment has a timer");
        let is_open = |other: &RawFd| {
            self.get(*other).is_some_and(|end| end.owner != Owner::Nobody && end.state != State::Broken)
        };
        match (segment, other_end.filter(is_open)) {
            (Segment::Syn, _) => self.on_syn(socket),
            (Segment::Data(bytes), Some(receiver)) => return self.on_data(socket, receiver, bytes),
            (Segment::SynAck, Some(receiver)) => {
                self.existing(receiver).state = State::Established;
                self.polls.notify(receiver);
            }
            (Segment::Fin, Some(receiver)) => {
                self.existing(receiver).has_input_ended = true;
                self.polls.notify(receiver);
            }
            (Segment::Reset, Some(receiver)) => self.on_reset(receiver),
            (Segment::Data(_) | Segment::SynAck, None) => self.on_reset(socket),
            (Segment::Fin | Segment::Reset, None) => {}
        }
        if let Some(end) = self.get_mut(socket) {
            end.output.stalled_since = None;
            self.schedule_first_segment(socket);
        }
    }

    fn stall(&mut self, socket: RawFd) {
        let now = self.now;
        let output = &mut self.existing(socket).output;
        let deadline = *output.stalled_since.get_or_insert(now) + output.silence_max;
        if now < deadline { self.set_timer(socket, deadline) } else { self.fail(socket, ErrorKind::TimedOut) }
    }

    fn on_syn(&mut self, dialer: RawFd) {
        let remote = self.existing(dialer).remote;
        let Some((&listening, listener)) = self.listeners.iter().find(|(_, listener)| listener.address == remote)
        else {
            return self.on_reset(dialer);
        };
        let process = listener.process;
        let socket = self.new_descriptor();
        let end = self.existing(dialer);
        end.other_end = Some(socket);
        end.remote_machine = process.at;
        let accepted = end.accepted_by(process, dialer);
        self.listeners.entry(listening).and_modify(|listener| listener.backlog.push_back((socket, accepted.remote)));
        self.endpoints[socket as usize] = Some(Box::new(accepted));
        self.send(socket, Segment::SynAck);
        self.polls.notify(listening);
    }

    fn on_data(&mut self, sender: RawFd, receiver: RawFd, mut bytes: Bytes) {
        let end = self.existing(receiver);
        let taken = bytes.split_to(end.window_bytes().min(bytes.len()));
        if !taken.is_empty() {
            end.input.extend_from_slice(&taken);
            self.polls.notify(receiver);
            let end = self.existing(sender);
            end.output.bytes -= taken.len();
            end.output.stalled_since = None;
            if end.has_space() && std::mem::take(&mut end.output.awaits_space) {
                self.polls.notify(sender);
            }
        }
        if bytes.is_empty() {
            return self.schedule_first_segment(sender);
        }
        let now = self.now;
        self.existing(sender).output.segments.push_front((now, Segment::Data(bytes)));
        self.stall(sender);
    }

    pub(super) fn on_reset(&mut self, socket: RawFd) {
        if let Some(end) = self.get(socket).filter(|end| end.state != State::Broken) {
            self.fail(socket, end.error_of_reset());
        }
    }

    fn fail(&mut self, socket: RawFd, error: ErrorKind) {
        let end = self.existing(socket);
        if end.owner == Owner::Nobody {
            return self.remove(socket);
        }
        end.state = State::Broken;
        end.error = Some(error);
        end.discard_output();
        self.polls.notify(socket);
    }
}
