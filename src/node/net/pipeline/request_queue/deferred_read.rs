//! Lets a read wait until there is memory for its large answer. The connection's event loop runs this code. Pure.
//!
//! Only the answer shows its size, and a waiting answer would keep replaced values alive. So the queue drops the answer, and sends
//! the read again later. That is safe only for the newest read in flight: a later read must not show an older state.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `None`, `Repeatable` | the queue releases a read | `Repeatable` if its answer may be large, and otherwise `None` |
//! | `Repeatable` | the answer is large, and memory is short | `Waiting` |
//! | `Repeatable` | any other answer | `None` |
//! | `Waiting` | there is memory, and all earlier answers are encoded | `Repeated` |
//! | `Repeated` | the answer | `None`; the queue keeps this answer in any case |

use raftkv_api::{IfNotLeading, Outcome, Reply, Request};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::{MODERATE_BYTES, SMALL_ANSWER_BYTES};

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
        answer_bytes: usize,
        /// The answer is moderate, and has got memory that large answers must leave.
        is_admitted: bool,
    },
    /// The expected answer already counts against the budget, so that not all waiting reads start at once.
    Repeated {
        sequence: u64,
        answer_bytes: usize,
    },
}

/// The fate of an answer.
pub(super) enum AnswerFate {
    /// The usual limits decide.
    Undecided,
    /// The queue keeps the answer, for which it has reserved this much.
    Kept { reserved_bytes: usize },
    /// The queue drops the answer, and repeats this read.
    Dropped(Box<(Request, IfNotLeading)>),
}

/// Whether the node may drop this answer to a read, and ask again. Other reads change a state of the node, such as the position
/// in a backup.
pub fn is_repeatable(answer: &Outcome) -> bool {
    matches!(
        answer,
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

    /// Whether a read has lost its first answer. No later read may start before the second answer.
    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(self, DeferredRead::Waiting { .. } | DeferredRead::Repeated { .. })
    }

    /// The size of the answer, if the read with this `sequence` waits for memory.
    #[inline]
    pub fn awaited_bytes(&self, sequence: u64) -> Option<usize> {
        match *self {
            DeferredRead::Waiting { sequence: own, answer_bytes, .. } if own == sequence => Some(answer_bytes),
            _ => None,
        }
    }

    pub fn admit_moderate_answer(&mut self) {
        if let DeferredRead::Waiting { answer_bytes, is_admitted, .. } = self {
            *is_admitted = *answer_bytes <= lowered!(MODERATE_BYTES);
        }
    }

    /// Whether the read with this `sequence` may not start yet.
    pub fn must_wait(&self, sequence: u64, pressure: MemoryPressure) -> bool {
        let is_admitted = matches!(self, DeferredRead::Waiting { is_admitted: true, .. });
        let has_memory = pressure == MemoryPressure::Low || (pressure == MemoryPressure::High && is_admitted);
        !has_memory && self.awaited_bytes(sequence).is_some()
    }

    /// Notes a released request whose answer may be large. Returns the memory to reserve for that answer.
    pub fn on_release(&mut self, sequence: u64, request: &Request, if_not_leading: IfNotLeading) -> usize {
        if let Some(answer_bytes) = self.awaited_bytes(sequence) {
            *self = DeferredRead::Repeated { sequence, answer_bytes };
            return answer_bytes;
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
        answer_bytes: usize,
        pressure: MemoryPressure,
    ) -> AnswerFate {
        match std::mem::take(self) {
            DeferredRead::Repeated { sequence: own, answer_bytes } if own == sequence => {
                return AnswerFate::Kept { reserved_bytes: answer_bytes };
            }
            DeferredRead::Repeatable { sequence: own, read } if own == sequence => {
                let fits = pressure == MemoryPressure::Low || answer_bytes <= lowered!(SMALL_ANSWER_BYTES);
                if !fits && reply.result.as_ref().is_ok_and(is_repeatable) {
                    *self = DeferredRead::Waiting { sequence, answer_bytes, is_admitted: false };
                    return AnswerFate::Dropped(read);
                }
            }
            of_other_read => *self = of_other_read,
        }
        AnswerFate::Undecided
    }
}
