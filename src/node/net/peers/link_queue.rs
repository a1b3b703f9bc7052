//! The queue of encoded messages that wait to be sent to one peer. The first event loop fills it and writes it to the
//! socket.
//!
//! Control messages (votes, heartbeats, acknowledgements) overtake data (entries, forwarded requests). The queue
//! gathers data in *chunks* of about 64 KiB. A heartbeat waits for at most two chunks, never for all queued entries.
//! But a chunk holds whole frames, so one large entry can delay it for seconds: see `links/arrival.rs`.
//!
//! Raft permits this reordering, since any message may be lost or late. Control messages keep their order among
//! themselves, and so do data messages.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, BytesMut};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::lowered;
use raftkv_raft::{Body, Message};

/// Approximate size of the chunks into which frames are gathered. Control messages overtake whole chunks only.
const CHUNK_BYTES: usize = 64 * 1024;
/// The maximum number of chunks that one write offers to the socket.
const CHUNKS_AT_ONCE: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    Control,
    Data,
}

impl Urgency {
    pub fn from_message(message: &Message) -> Urgency {
        match message.body {
            Body::Append { .. } | Body::Refilled { .. } | Body::SnapshotPart(_) => Urgency::Data,
            _ => Urgency::Control,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct QueueFull;

/// A queue of encoded frames with a limit in bytes.
#[derive(Debug)]
pub struct LinkQueue {
    /// The chunks for the next write. The first chunk may be written in part. No message overtakes these chunks.
    sending: VecDeque<BytesMut>,
    control: BytesMut,
    /// The oldest chunk comes first. Only the last chunk may be smaller than [`CHUNK_BYTES`].
    data: VecDeque<BytesMut>,
    /// The length of all chunks. It exceeds `bytes_max` only until the caller closes the link.
    bytes: usize,
    bytes_max: usize,
}

impl LinkQueue {
    pub fn new(bytes_max: usize) -> LinkQueue {
        let (sending, data) = (VecDeque::new(), VecDeque::new());
        LinkQueue { sending, control: BytesMut::new(), data, bytes: 0, bytes_max }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether further data would wait for more than one write to the socket.
    pub fn has_backlog(&self) -> bool {
        self.bytes > CHUNKS_AT_ONCE * CHUNK_BYTES
    }

    /// Whether a whole chunk of data or more waits, and the socket has got none of it.
    pub fn begins_burst(&self) -> bool {
        self.bytes >= lowered!("link_chunk_bytes", CHUNK_BYTES) && self.sending.is_empty()
    }

    /// Queues the frames that `encode` appends. After `QueueFull`, the caller must close the connection to the peer, so
    /// that consensus learns that messages are lost.
    pub fn push(&mut self, urgency: Urgency, encode: impl FnOnce(&mut BytesMut)) -> Result<(), QueueFull> {
        let chunk = match urgency {
            Urgency::Control if !mutant(Guard::HeartbeatFirst) => &mut self.control,
            Urgency::Control | Urgency::Data => {
                if self.data.back().is_none_or(|chunk| chunk.len() >= lowered!("link_chunk_bytes", CHUNK_BYTES)) {
                    self.data.push_back(BytesMut::new());
                }
                self.data.back_mut().expect("pushed above if there was none")
            }
        };
        let before = chunk.len();
        encode(chunk);
        self.bytes += chunk.len() - before;
        if self.bytes > self.bytes_max { Err(QueueFull) } else { Ok(()) }
    }

    /// Passes chunks to `write` until the queue is empty, `write` fails, or at least `bytes_max` bytes are written.
    /// Returns the number of written bytes and the result. `WouldBlock` counts as an error.
    pub fn write_to(
        &mut self,
        bytes_max: usize,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> (usize, io::Result<()>) {
        let mut total = 0;
        while self.bytes > 0 && total < bytes_max {
            self.refill();
            let slices: Vec<IoSlice<'_>> = self.sending.iter().map(|chunk| IoSlice::new(chunk)).collect();
            match write(&slices) {
                Ok(0) => return (total, Err(io::ErrorKind::WriteZero.into())),
                Ok(written) => {
                    total += written;
                    self.forget(written);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return (total, Err(error)),
            }
        }
        (total, Ok(()))
    }

    /// Moves chunks to `sending`, control messages first. Does nothing while `sending` has enough chunks for a write,
    /// so that later control messages can still overtake the other chunks.
    fn refill(&mut self) {
        if self.sending.len() >= CHUNKS_AT_ONCE {
            return;
        }
        if !self.control.is_empty() {
            self.sending.push_back(self.control.split());
        }
        while self.sending.len() < CHUNKS_AT_ONCE
            && let Some(chunk) = self.data.pop_front()
        {
            raftkv_base::assert_rule!(
                self.data.is_empty() || chunk.len() >= lowered!("link_chunk_bytes", CHUNK_BYTES),
                "the newest data overtake {} older chunks",
                self.data.len()
            );
            self.sending.push_back(chunk);
        }
    }

    /// Removes the `written` bytes from the front of `sending`.
    fn forget(&mut self, mut written: usize) {
        self.bytes -= written;
        while let Some(chunk) = self.sending.front_mut() {
            if chunk.len() > written {
                return chunk.advance(written);
            }
            written -= chunk.len();
            self.sending.pop_front();
        }
        raftkv_base::assert_rule!(written == 0, "{written} written bytes belong to no chunk");
    }
}

#[cfg(any(test, feature = "mutants"))]
impl LinkQueue {
    pub(super) fn check_invariants(&self) {
        let chunks = || self.sending.iter().chain(&self.data);
        let recounted = self.control.len() + chunks().map(BytesMut::len).sum::<usize>();
        assert_eq!(self.bytes, recounted, "the bytes of a link's queue differ from a recount");
        assert!(self.bytes <= self.bytes_max, "a link's queue holds {} of {} bytes", self.bytes, self.bytes_max);
        assert!(chunks().all(|chunk| !chunk.is_empty()), "a link's queue holds an empty chunk");
        assert!(self.sending.len() <= CHUNKS_AT_ONCE, "a heartbeat would wait for {} chunks", self.sending.len());
        let chunk_bytes = lowered!("link_chunk_bytes", CHUNK_BYTES);
        for chunk in self.data.iter().rev().skip(1) {
            assert!(chunk.len() >= chunk_bytes, "further data follow a chunk of only {} bytes", chunk.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn push(queue: &mut LinkQueue, urgency: Urgency, byte: u8, length: usize) -> Result<(), QueueFull> {
        queue.push(urgency, |out| out.put_bytes(byte, length))
    }

    /// Empties the queue with writes of at most `step` bytes, like a slow socket.
    fn drain(queue: &mut LinkQueue, step: usize) -> Vec<u8> {
        let mut taken = Vec::new();
        let (written, result) = queue.write_to(usize::MAX, |slices| {
            let first = slices.iter().find(|slice| !slice.is_empty()).expect("a write has at least one byte");
            let length = first.len().min(step);
            taken.extend_from_slice(&first[..length]);
            Ok(length)
        });
        assert!(result.is_ok());
        assert_eq!(written, taken.len());
        taken
    }

    #[test]
    fn control_messages_overtake_queued_data_but_never_a_frame_that_is_half_written() {
        let mut queue = LinkQueue::new(usize::MAX);
        for byte in 0..10 {
            push(&mut queue, Urgency::Data, byte, CHUNK_BYTES).unwrap();
        }
        let mut blocked = false;
        let (written, result) = queue.write_to(usize::MAX, |_| {
            if std::mem::replace(&mut blocked, true) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(100) }
        });
        assert_eq!((written, result.unwrap_err().kind()), (100, io::ErrorKind::WouldBlock));
        push(&mut queue, Urgency::Control, 99, 7).unwrap();
        let taken = drain(&mut queue, 1000);
        let offset = taken.iter().position(|&byte| byte == 99).unwrap();
        assert!(offset <= CHUNKS_AT_ONCE * CHUNK_BYTES, "the heartbeat waited for {offset} bytes of data");
        assert_eq!(offset % CHUNK_BYTES, CHUNK_BYTES - 100, "the heartbeat is in the middle of a frame");
        let data: Vec<u8> = taken.into_iter().filter(|&byte| byte != 99).collect();
        assert!(data.is_sorted(), "the data changed its order");
        assert_eq!(data.len(), 10 * CHUNK_BYTES - 100);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_turn_writes_its_budget_and_a_later_control_message_goes_first_in_the_next_turn() {
        let mut queue = LinkQueue::new(usize::MAX);
        for byte in 0..10 {
            push(&mut queue, Urgency::Data, byte, CHUNK_BYTES).unwrap();
        }
        let (written, result) = queue.write_to(2 * CHUNK_BYTES, |slices| Ok(slices[0].len()));
        assert!(result.is_ok());
        assert_eq!(written, 2 * CHUNK_BYTES);
        push(&mut queue, Urgency::Control, 99, 7).unwrap();
        let offset = drain(&mut queue, usize::MAX).iter().position(|&byte| byte == 99).unwrap();
        assert!(offset <= CHUNK_BYTES, "the heartbeat waited for {offset} bytes of data");
    }

    #[test]
    fn the_bound_is_in_bytes_and_written_bytes_no_longer_count() {
        let mut queue = LinkQueue::new(1000);
        push(&mut queue, Urgency::Data, 1, 600).unwrap();
        push(&mut queue, Urgency::Control, 1, 400).unwrap();
        assert_eq!(queue.bytes(), 1000);
        drain(&mut queue, 7);
        push(&mut queue, Urgency::Data, 1, 1000).unwrap();
        assert_eq!(push(&mut queue, Urgency::Control, 1, 1), Err(QueueFull));
    }
}
