//! Queues the messages that the client has sent in one call to etcd's API, until the method's handler takes them. Runs
//! on an event loop of the HTTP port.

use std::collections::VecDeque;

use bytes::Bytes;

/// A first-in, first-out queue. It keeps its first message inline, so a unary call allocates nothing for its only
/// message.
#[derive(Default)]
pub(crate) struct MessageQueue {
    /// `None` only if `later` is empty too.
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
