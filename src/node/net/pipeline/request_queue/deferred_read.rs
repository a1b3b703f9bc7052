//! Lets a read wait until there is memory for its large reply. The connection's event loop runs this code. Pure.
//!
//! Only the reply shows its size, and a waiting reply would keep replaced values alive. So the queue drops the reply, and sends
//! the read again later. That is safe only for the newest read in flight: a later read must not show an older state.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `None`, `Repeatable` | the queue releases a read | `Repeatable` if its reply may be large, and otherwise `None` |
//! | `Repeatable` | the reply is large, and memory is short | `Waiting` |
//! | `Repeatable` | any other reply | `None` |
//! | `Waiting` | there is memory, and all earlier replies are encoded | `Repeated` |
//! | `Repeated` | the reply | `None`; the queue keeps this reply in any case |

use raftkv_api::{IfNotLeading, Outcome, Reply, Request};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::{MODERATE_BYTES, SMALL_REPLY_BYTES};

use crate::MemoryPressure;

#[derive(Debug, Default)]
pub(super) enum DeferredRead {
    #[default]
    None,
    Repeatable {
        sequence: u64,
        read: Box<(Request, IfNotLeading)>,
    },
    Waiting {
        sequence: u64,
        reply_bytes: usize,
        /// The reply is moderate, and has got memory that large replies must leave.
        is_admitted: bool,
    },
    /// The expected reply already counts against the budget, so that not all waiting reads start at once.
    Repeated {
        sequence: u64,
        reply_bytes: usize,
    },
}

/// The fate of a reply.
pub(super) enum ReplyFate {
    /// The usual limits decide.
    Undecided,
    /// The queue keeps the reply, for which it has reserved this much.
    Kept { reserved_bytes: usize },
    /// The queue drops the reply, and repeats this read.
    Dropped(Box<(Request, IfNotLeading)>),
}

/// Whether the node may drop this reply to a read, and ask again. Other reads change a state of the node, such as the position
/// in a backup.
pub fn is_repeatable(reply: &Outcome) -> bool {
    matches!(
        reply,
        Outcome::Value { .. }
            | Outcome::Keys { .. }
            | Outcome::Scanned { .. }
            | Outcome::Changes { .. }
            | Outcome::Transaction(_)
            | Outcome::Routine(_)
    )
}

impl DeferredRead {
    #[inline]
    pub fn is_none(&self) -> bool {
        matches!(self, DeferredRead::None)
    }

    /// Whether a read has lost its first reply. No later read may start before the second reply.
    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(self, DeferredRead::Waiting { .. } | DeferredRead::Repeated { .. })
    }

    /// The size of the reply, if the read with this `sequence` waits for memory.
    #[inline]
    pub fn awaited_bytes(&self, sequence: u64) -> Option<usize> {
        match *self {
            DeferredRead::Waiting { sequence: own, reply_bytes, .. } if own == sequence => Some(reply_bytes),
            _ => None,
        }
    }

    pub fn admit_moderate_reply(&mut self) {
        if let DeferredRead::Waiting { reply_bytes, is_admitted, .. } = self {
            *is_admitted = *reply_bytes <= lowered!(MODERATE_BYTES);
        }
    }

    /// Whether the read with this `sequence` may not start yet.
    pub fn must_wait(&self, sequence: u64, pressure: MemoryPressure) -> bool {
        let is_admitted = matches!(self, DeferredRead::Waiting { is_admitted: true, .. });
        let has_memory = pressure == MemoryPressure::Low || (pressure == MemoryPressure::High && is_admitted);
        !has_memory && self.awaited_bytes(sequence).is_some()
    }

    /// Notes a released request whose reply may be large. Returns the memory to reserve for that reply.
    pub fn on_release(&mut self, sequence: u64, request: &Request, if_not_leading: IfNotLeading) -> usize {
        if let Some(reply_bytes) = self.awaited_bytes(sequence) {
            *self = DeferredRead::Repeated { sequence, reply_bytes };
            return reply_bytes;
        }
        if self.is_open() {
            return 0;
        }
        // The watch engine waits for memory before it answers a waiting poll.
        *self = if request.is_write() || request.describe().wait().is_some() {
            DeferredRead::None
        } else {
            DeferredRead::Repeatable { sequence, read: Box::new((request.clone(), if_not_leading)) }
        };
        0
    }

    #[inline(never)]
    pub fn on_reply(
        &mut self,
        sequence: u64,
        reply: &Reply,
        reply_bytes: usize,
        pressure: MemoryPressure,
    ) -> ReplyFate {
        match std::mem::take(self) {
            DeferredRead::Repeated { sequence: own, reply_bytes } if own == sequence => {
                return ReplyFate::Kept { reserved_bytes: reply_bytes };
            }
            DeferredRead::Repeatable { sequence: own, read } if own == sequence => {
                let fits = pressure == MemoryPressure::Low || reply_bytes <= lowered!(SMALL_REPLY_BYTES);
                if !fits && reply.result.as_ref().is_ok_and(is_repeatable) {
                    *self = DeferredRead::Waiting { sequence, reply_bytes, is_admitted: false };
                    return ReplyFate::Dropped(read);
                }
            }
            of_other_read => *self = of_other_read,
        }
        ReplyFate::Undecided
    }
}
