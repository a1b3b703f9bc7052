//! The received bytes of an ordered connection that are not decoded yet. The connection's event loop runs this pure code.

use bytes::BytesMut;
use raftkv_base::lowered;
use raftkv_wire::input;

use crate::memory::ledger::UNCOUNTED_BYTES;

/// Whether the loop may read more bytes from the client.
///
/// | state | event | next state |
/// |---|---|---|
/// | `Open` | a request must wait in the fair queue | `Paused` |
/// | `Paused` | the scheduler has admitted or refused all waiting requests | `Open` |
/// | any | the client shuts down its sending side | `Ended`, for ever |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum InputState {
    #[default]
    Open,
    /// Further requests stay in the socket. This is the scheduler's backpressure on the client.
    Paused,
    Ended,
}

#[derive(Debug, Default)]
pub struct InputBuffer {
    pub bytes: BytesMut,
    /// The largest length of `bytes` since its last copy. The capacity omits the decoded bytes, which still take memory.
    peak_bytes: usize,
    /// All bytes since the connection began. The end of the input counts as one more byte, because it can complete a request.
    received_bytes: u64,
    pub(super) state: InputState,
}

impl InputBuffer {
    /// `announced_bytes` is the size of the incomplete frame at the front of the buffer, or 0 if no size is known.
    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8], announced_bytes: usize) {
        input::append(&mut self.bytes, bytes, announced_bytes);
        self.peak_bytes = self.peak_bytes.max(self.bytes.len());
        self.received_bytes += bytes.len() as u64;
    }

    #[inline]
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// The position of the first undecoded byte among all received bytes.
    #[inline]
    pub(crate) fn decoded_bytes(&self) -> u64 {
        self.received_bytes - self.bytes.len() as u64
    }

    pub(crate) fn pause(&mut self) {
        if self.state == InputState::Open {
            self.state = InputState::Paused;
        }
    }

    pub(crate) fn resume(&mut self) {
        if self.state == InputState::Paused {
            self.state = InputState::Open;
        }
    }

    /// Notes that the client has shut down its sending side. The client still gets its replies. A last line without an
    /// LF is executed too, unless it is a write.
    pub fn end(&mut self) {
        self.received_bytes += u64::from(!self.has_ended());
        self.state = InputState::Ended;
    }

    pub fn has_ended(&self) -> bool {
        self.state == InputState::Ended
    }

    /// Frees the memory of the decoded bytes.
    #[inline]
    pub(super) fn shrink(&mut self) {
        if self.peak_bytes > lowered!(UNCOUNTED_BYTES) && self.bytes.len() < self.peak_bytes / 2 {
            self.peak_bytes = self.bytes.len();
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
        input::release_drained(&mut self.bytes);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl InputBuffer {
    /// `has_queued` says whether requests of the connection wait for the scheduler.
    pub(crate) fn check_invariants(&self, has_queued: bool) {
        let expected = if has_queued { InputState::Paused } else { InputState::Open };
        assert!(self.state == expected || self.has_ended(), "the input is {:?} instead of {expected:?}", self.state);
    }
}
