//! The two state machines of a [`RequestPipeline`](crate::RequestPipeline), which decodes the requests of one client
//! connection and encodes the answers.
//!
//! `InputState` says whether the event loop may read from the client. `Phase` says how near the connection is to its
//! close. The two machines are independent: a client can end its input in any phase, and still gets its answers.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use raftkv_api::CloseReason;

/// Whether the loop may read more bytes from the client.
///
/// | state | event | next state |
/// |---|---|---|
/// | `Open` | a request must wait in the fair queue | `Paused` |
/// | `Paused` | the scheduler has admitted or refused all waiting requests | `Open` |
/// | any | the client shuts down its sending side | `Ended`, for ever |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InputState {
    Open,
    /// Further requests stay in the socket. This is the scheduler's backpressure on the client.
    Paused,
    Ended,
}

impl InputState {
    pub fn pause(&mut self) {
        if *self == InputState::Open {
            *self = InputState::Paused;
        }
    }

    pub fn resume(&mut self) {
        if *self == InputState::Paused {
            *self = InputState::Open;
        }
    }
}

/// How near the connection is to its close.
///
/// A connection can end in two ways. The node begins a *drain* when it can't serve, for example after its removal from
/// the cluster. A *close* begins when no further request can follow: after `QUIT`, a fatal protocol error, or the end
/// of the input.
///
/// | phase | decodes requests | after a drain begins | after a close begins | the connection is finished |
/// |---|---|---|---|---|
/// | `Serving` | yes | `Draining` | `Closing` | never |
/// | `Draining` | yes | no change | `DrainingAndClosing` | as soon as it is between two requests |
/// | `Closing` | no | `DrainingAndClosing` | no change | after its last answer |
/// | `DrainingAndClosing` | no | no change | no change | as in `Draining` (checked first), or as in `Closing` |
#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    Serving,
    Draining,
    Closing(CloseReason),
    DrainingAndClosing(CloseReason),
}

impl Phase {
    #[inline]
    pub fn is_closing(self) -> bool {
        matches!(self, Phase::Closing(_) | Phase::DrainingAndClosing(_))
    }

    pub fn begin_drain(&mut self) {
        match *self {
            Phase::Serving => *self = Phase::Draining,
            Phase::Closing(reason) => *self = Phase::DrainingAndClosing(reason),
            Phase::Draining | Phase::DrainingAndClosing(_) => {}
        }
    }

    /// A connection that is closing already keeps its first reason.
    pub fn begin_close(&mut self, reason: CloseReason) {
        match *self {
            Phase::Serving => *self = Phase::Closing(reason),
            Phase::Draining => *self = Phase::DrainingAndClosing(reason),
            Phase::Closing(_) | Phase::DrainingAndClosing(_) => {}
        }
    }
}
