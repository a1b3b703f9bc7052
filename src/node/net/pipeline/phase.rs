//! The state machine that ends an ordered connection. The connection's event loop runs this pure code.

use raftkv_api::CloseReason;

/// How near the connection is to its close.
///
/// A connection can end in two ways. The node begins a *drain* when it can't serve, for example after its removal from
/// the cluster, or when the outcome of a script is unknown. A *close* begins when no further request can follow: after
/// `QUIT`, a fatal protocol error, or the end of the input.
///
/// | phase | decodes requests | after a drain begins | after a close begins | the connection is finished |
/// |---|---|---|---|---|
/// | `Serving` | yes | `Draining` | `Closing` | never |
/// | `Draining` | yes | no change | `DrainingAndClosing` | as soon as it is between two requests |
/// | `Closing` | no | `DrainingAndClosing` | no change | after its last reply |
/// | `DrainingAndClosing` | no | no change | no change | as in `Draining` (checked first), or as in `Closing` |
#[derive(Clone, Copy, Debug)]
pub(crate) enum Phase {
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

    /// Makes the connection close as soon as it is between two requests. All requests then have their replies, so the
    /// client need not repeat a request.
    pub fn begin_drain(&mut self) {
        match *self {
            Phase::Serving => *self = Phase::Draining,
            Phase::Closing(reason) => *self = Phase::DrainingAndClosing(reason),
            Phase::Draining | Phase::DrainingAndClosing(_) => {}
        }
    }

    /// A connection that is closing already keeps its first reason.
    pub(super) fn begin_close(&mut self, reason: CloseReason) {
        match *self {
            Phase::Serving => *self = Phase::Closing(reason),
            Phase::Draining => *self = Phase::DrainingAndClosing(reason),
            Phase::Closing(_) | Phase::DrainingAndClosing(_) => {}
        }
    }
}
