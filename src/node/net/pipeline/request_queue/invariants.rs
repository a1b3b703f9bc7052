//! Asserts the invariants of a connection's request queue, and the rules of `ordering`. Only the unit tests and the simulator
//! compile this file.

use std::collections::VecDeque;

use raftkv_api::{IfNotLeading, Request};

use super::accounting::BytesInFlight;
use super::deferred_read::DeferredRead;
use super::{ReplyLength, RequestKind, RequestQueue, RequestState, Slot};

/// The kinds of requests that the rules of `ordering` distinguish. This file states those rules a second time, without the counts
/// on which the queue relies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OrderClass {
    ReadByAnyNode,
    ReadByLeader,
    Login,
    /// An ordinary write, or an interleaved read.
    Write,
    Revocation,
    KeepAlive,
    Script,
}

impl OrderClass {
    fn from_request(request: &Request, if_not_leading: IfNotLeading) -> OrderClass {
        match request {
            Request::Login(_) => OrderClass::Login,
            _ if !request.is_write() && if_not_leading == IfNotLeading::Read => OrderClass::ReadByAnyNode,
            _ if !request.is_write() => OrderClass::ReadByLeader,
            Request::Script(_) => OrderClass::Script,
            _ if request.revokes_lease() => OrderClass::Revocation,
            _ if request.is_unnumbered_keep_alive() => OrderClass::KeepAlive,
            _ => OrderClass::Write,
        }
    }

    fn may_follow(self, earlier: OrderClass) -> bool {
        match earlier {
            OrderClass::Login | OrderClass::Script => false,
            OrderClass::Write => matches!(self, OrderClass::Write | OrderClass::Revocation),
            _ => self == earlier,
        }
    }
}

/// The sequence numbers and the classes of the released requests, oldest first. Some of these requests have their replies.
///
/// The slots don't hold the classes, because the size of a slot counts against the buffer budget.
#[derive(Debug, Default)]
pub(super) struct ReleaseHistory(VecDeque<(u64, OrderClass)>);

impl Slot {
    fn is_dispatched(&self) -> bool {
        matches!(self.state, RequestState::Dispatched { .. })
    }

    fn is_in_flight(&self) -> bool {
        self.has_parts_in_flight
            || matches!(self.state, RequestState::Dispatched { .. } | RequestState::NextPart { .. })
    }

    fn has_write_in_flight(&self) -> bool {
        matches!(self.state, RequestState::Dispatched { kind: RequestKind::Write | RequestKind::InterleavedRead, .. })
    }

    fn held_bytes(&self) -> usize {
        match &self.state {
            RequestState::Waiting { request, .. } | RequestState::NextPart { request, .. } => {
                request.describe().memory_bytes()
            }
            RequestState::Dispatched { cost_bytes, .. } | RequestState::Replied { cost_bytes, .. } => *cost_bytes,
            RequestState::Encoded(reply) => reply.len(),
            RequestState::Aborted => 0,
        }
    }
}

impl RequestQueue {
    fn slot(&self, sequence: u64) -> Option<&Slot> {
        self.slots.get(sequence.checked_sub(self.first_sequence)? as usize)
    }

    /// Whether the queue waits for the reply with this `sequence`.
    pub(crate) fn is_dispatched(&self, sequence: u64) -> bool {
        self.slot(sequence).is_some_and(Slot::is_dispatched)
    }

    pub(crate) fn dispatched_count(&self) -> usize {
        self.slots.iter().filter(|slot| slot.is_dispatched()).count()
    }

    pub(crate) fn awaits_oldest_reply(&self) -> bool {
        self.is_dispatched(self.first_sequence)
    }

    /// Whether the slot may release several requests: the parts of a long reply, or a read that has lost its first reply.
    pub(crate) fn may_repeat(&self, sequence: u64) -> bool {
        matches!(self.deferred, DeferredRead::Repeated { sequence: own, .. } if own == sequence)
            || self.slot(sequence).is_some_and(|slot| slot.length == ReplyLength::Parts)
    }

    /// Whether an earlier request has no reply yet. A listing does not count, because it is not atomic.
    pub(crate) fn has_open_request_before(&self, sequence: u64) -> bool {
        let mut earlier = self.slots.iter().take(sequence.saturating_sub(self.first_sequence) as usize);
        earlier.any(|slot| slot.is_in_flight() && slot.length == ReplyLength::Whole)
    }

    pub(crate) fn has_own_read(&self) -> bool {
        self.requests_max == 0 && self.login_sequence.is_none()
    }

    /// Asserts that the next waiting request can't overtake an earlier request. Its slot is about to become `dispatched`.
    pub(super) fn check_release(&mut self, dispatched: &RequestState) {
        let RequestState::Waiting { request, if_not_leading } = &self.slots[self.next_to_dispatch].state else {
            return;
        };
        let class = match dispatched {
            RequestState::Dispatched { kind: RequestKind::InterleavedRead, .. } => OrderClass::Write,
            _ => OrderClass::from_request(request, *if_not_leading),
        };
        let sequence = self.first_sequence + self.next_to_dispatch as u64;
        raftkv_base::assert_rule!(
            class != OrderClass::Login || self.next_to_dispatch == 0,
            "the login {sequence} overtakes request {}",
            self.first_sequence
        );
        let mut history = std::mem::take(&mut self.releases.0);
        let has_ended = |(earlier, _): &mut (u64, OrderClass)| !self.slot(*earlier).is_some_and(Slot::is_in_flight);
        while history.pop_front_if(has_ended).is_some() {}
        while history.pop_back_if(has_ended).is_some() {}
        if let Some((earlier, earlier_class)) = history.back() {
            raftkv_base::assert_rule!(
                *earlier < sequence && class.may_follow(*earlier_class),
                "request {sequence}, a {class:?}, is released while request {earlier}, a {earlier_class:?}, is in flight"
            );
        }
        history.push_back((sequence, class));
        self.releases.0 = history;
    }

    pub(crate) fn check_invariants(&self) {
        assert!(
            self.next_to_dispatch <= self.slots.len(),
            "slot {} of {} is next",
            self.next_to_dispatch,
            self.slots.len()
        );
        for (index, slot) in self.slots.iter().enumerate() {
            self.check_slot(index, slot);
        }
        self.user.check_invariants();
        self.check_counts();
        self.check_bytes();
        self.check_deferred_read();
        self.check_script_pipelines();
    }

    fn check_slot(&self, index: usize, slot: &Slot) {
        let (sequence, next) = (self.first_sequence + index as u64, self.next_to_dispatch);
        assert!(index < next || !slot.is_in_flight(), "slot {index} is in flight, but slot {next} is next: {slot:?}");
        assert!(u32::from(slot.admitted) <= slot.group_writes.max(1), "too many requests are admitted: {slot:?}");
        assert!(!slot.has_parts_in_flight || slot.length == ReplyLength::Parts, "a whole reply has parts: {slot:?}");
        match &slot.state {
            RequestState::Waiting { request, .. } => {
                assert!(index >= next || self.is_aborted(), "slot {index} waits, but slot {next} is next: {slot:?}");
                if slot.group_writes > 0 {
                    let is_group =
                        matches!(request, Request::WriteGroup(group) if group.len() == slot.group_writes as usize);
                    assert!(is_group, "the slot miscounts its writes: {slot:?}");
                }
                if let Request::Login(_) = request {
                    assert_eq!(self.login_sequence, Some(sequence), "the open login");
                }
            }
            RequestState::Dispatched { .. } => {
                assert_eq!(slot.has_parts_in_flight, slot.length == ReplyLength::Parts, "the parts of {slot:?}");
            }
            RequestState::NextPart { .. } => {
                let is_deferred = self.deferred.awaited_bytes(sequence).is_some();
                assert!(
                    is_deferred || (index == 0 && slot.has_parts_in_flight),
                    "nothing resumes slot {index}: {slot:?}"
                );
            }
            RequestState::Aborted => assert_eq!(index, 0, "the index of the aborted slot"),
            RequestState::Replied { .. } | RequestState::Encoded(_) => {}
        }
    }

    fn check_counts(&self) {
        let requests: usize = self.slots.iter().map(|slot| slot.group_writes.max(1) as usize).sum();
        assert_eq!(self.requests, requests, "the open requests of a connection");
        let writes = self.slots.iter().filter(|slot| slot.has_write_in_flight()).count();
        let reads = self.slots.iter().filter(|slot| slot.is_in_flight()).count() - writes;
        self.in_flight.check_invariants(reads, writes, self.scripts.is_in_flight());
        assert!(
            self.depth_max <= self.limits.connection_requests_max,
            "the depth {} exceeds its limit",
            self.depth_max
        );
        if let Some(login) = self.login_sequence {
            assert!(self.slot(login).is_some(), "the open login {login} has no slot");
            assert_eq!(self.requests_max, 0, "the limit on requests behind a login");
        } else if self.has_own_read() {
            assert_eq!(self.slots.len(), 1, "the slots of a connection that waits for its own read");
        } else {
            assert_eq!(self.requests_max, self.depth_max, "the limit on a connection's requests");
        }
    }

    fn check_bytes(&self) {
        let reserved_bytes =
            if let DeferredRead::Repeated { reply_bytes, .. } = self.deferred { reply_bytes } else { 0 };
        let mut held_bytes = reserved_bytes;
        let mut held_reply_bytes = reserved_bytes;
        let mut in_flight = BytesInFlight::default();
        for slot in &self.slots {
            held_bytes += slot.held_bytes();
            match slot.state {
                RequestState::Dispatched { bytes, .. } => in_flight.add(bytes),
                RequestState::Replied { cost_bytes, .. } => held_reply_bytes += cost_bytes,
                _ => {}
            }
        }
        assert_eq!(self.held_bytes, held_bytes, "the bytes in a connection's slots");
        assert_eq!(self.held_reply_bytes, held_reply_bytes, "the bytes of the replies in a connection's slots");
        assert_eq!(self.bytes, in_flight, "a connection's bytes in flight");
    }

    fn check_deferred_read(&self) {
        let deferred = &self.deferred;
        let sequence = match *deferred {
            DeferredRead::None => return,
            DeferredRead::Repeatable { sequence, .. }
            | DeferredRead::Waiting { sequence, .. }
            | DeferredRead::Repeated { sequence, .. } => sequence,
        };
        let slot = self.slot(sequence);
        let has_slot = match slot.map(|slot| &slot.state) {
            Some(RequestState::NextPart { .. }) => matches!(deferred, DeferredRead::Waiting { .. }),
            Some(RequestState::Dispatched { kind: RequestKind::Read, .. }) => {
                !matches!(deferred, DeferredRead::Waiting { .. })
            }
            _ => false,
        };
        assert!(has_slot, "{deferred:?} does not fit its slot {slot:?}");
        let later = self.slots.range((sequence - self.first_sequence) as usize + 1..).find(|slot| slot.is_in_flight());
        assert!(later.is_none(), "{deferred:?} is older than a request in flight: {later:?}");
    }
}
