//! The client's messages that the handler has not taken yet.

use std::collections::VecDeque;

use bytes::Bytes;

/// A queue that allocates nothing for the only message of a unary call.
#[derive(Default)]
pub(crate) struct MessageQueue {
    first: Option<Bytes>,
    later: VecDeque<Bytes>,
}

impl MessageQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.later.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Bytes> {
        self.first.iter().chain(&self.later)
    }

    #[inline]
    pub fn push_back(&mut self, message: Bytes) {
        if self.is_empty() {
            self.first = Some(message);
        } else {
            self.later.push_back(message);
        }
    }

    pub fn pop_front(&mut self) -> Option<Bytes> {
        std::mem::replace(&mut self.first, self.later.pop_front())
    }

    pub fn clear(&mut self) {
        if self.first.take().is_some() {
            self.later.clear();
        }
    }
}
