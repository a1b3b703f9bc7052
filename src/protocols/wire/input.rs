//! Input buffers: they keep the received bytes until a frame is complete. Pure.
//!
//! These functions avoid two dangers. A frame that announces a large length must not take memory before its bytes
//! arrive. And a small message that lives long, such as a log entry, must not keep a large read buffer alive.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use crate::{BadFrame, FRAME_HEADER_BYTES, SMALL_FRAME_BYTES};

/// An empty buffer above this size is freed, so that idle connections need little memory.
const KEPT_BUFFER_BYTES: usize = 4 * 1024;
/// Up to this size, an emptied buffer keeps its capacity, which counts against the budget for buffers.
const REWOUND_BUFFER_BYTES: usize = 256;
const KEPT_CAPACITY: usize = 32;

/// The announced size of the first frame in `input`, with its header. Returns 0 while the header is incomplete.
pub fn announced_bytes(input: &[u8], frame_bytes_max: usize) -> usize {
    match input.first_chunk::<FRAME_HEADER_BYTES>() {
        Some(&prefix) => (u32::from_be_bytes(prefix) as usize).min(frame_bytes_max) + FRAME_HEADER_BYTES,
        None => 0,
    }
}

/// Appends `bytes`. The buffer doubles when it is full, but does not grow beyond the `announced` size of the frame (0
/// if that is unknown).
pub fn append(input: &mut BytesMut, bytes: &[u8], announced: usize) {
    let needed = input.len() + bytes.len();
    if needed > input.capacity() && !input.is_empty() {
        let doubled = input.len() * 2;
        let capacity = if announced > 0 { doubled.min(announced) } else { doubled };
        let mut larger = BytesMut::with_capacity(capacity.max(needed));
        larger.extend_from_slice(input);
        *input = larger;
    }
    input.extend_from_slice(bytes);
}

/// Takes the first frame out of `input`, if it is complete. The frame and the input do not share memory.
pub fn take_frame(input: &mut BytesMut, frame_bytes_max: usize) -> Result<Option<Bytes>, BadFrame> {
    take_with(input, |input| crate::take_frame(input, frame_bytes_max))
}

/// Calls a decoder that takes at most one frame out of `input`.
pub fn take_with<T>(input: &mut BytesMut, take: impl FnOnce(&mut BytesMut) -> T) -> T {
    let bytes_before = input.len();
    let taken = take(input);
    // A large frame keeps the memory of `input`, so the remaining input moves to a new buffer.
    if bytes_before - input.len() > FRAME_HEADER_BYTES + SMALL_FRAME_BYTES {
        *input = BytesMut::from(&input[..]);
    }
    taken
}

/// Drops the first `bytes` of `buffer`. After a single small request or reply, the next one need not reclaim the capacity.
#[inline]
pub fn consume(buffer: &mut BytesMut, bytes: usize) {
    if bytes == buffer.len() && buffer.capacity() <= REWOUND_BUFFER_BYTES {
        buffer.clear();
    } else {
        buffer.advance(bytes);
    }
}

/// Frees an empty buffer that is larger than `KEPT_BUFFER_BYTES`. `capacity` does not include bytes that were taken
/// from the front, so `try_reclaim` finds the real size.
pub fn release_drained(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(KEPT_BUFFER_BYTES + 1) {
        *buffer = BytesMut::new();
    }
}

/// Frees an empty queue with capacity for more than `KEPT_CAPACITY` elements.
pub fn release_drained_queue<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() && queue.capacity() > KEPT_CAPACITY {
        *queue = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_follows_the_arrived_bytes_and_never_the_announced_size() {
        let max = 16 * 1024 * 1024;
        let mut input = BytesMut::new();
        append(&mut input, &u32::to_be_bytes(16 * 1024 * 1024), 0);
        let mut peak_of_first = 0;
        while input.len() < max {
            let announced = announced_bytes(&input, max);
            append(&mut input, &[7; 64 * 1024], announced);
            let bound = (2 * input.len()).max(128 * 1024).min(max + 128 * 1024);
            assert!(input.capacity() <= bound, "{} bytes hold {}", input.len(), input.capacity());
            peak_of_first = peak_of_first.max(input.capacity());
        }
        assert!(peak_of_first <= max + 128 * 1024);
    }

    #[test]
    fn a_frame_is_taken_whole_and_the_following_bytes_stay() {
        for length in [1, SMALL_FRAME_BYTES, SMALL_FRAME_BYTES + 1, 100_000] {
            let mut input = BytesMut::new();
            let content = vec![9; length];
            let bytes = [&u32::try_from(length).unwrap().to_be_bytes()[..], &content, b"rest"].concat();
            for chunk in bytes[..length + 3].chunks(1000) {
                let announced = announced_bytes(&input, 1 << 20);
                append(&mut input, chunk, announced);
            }
            assert!(take_frame(&mut input, 1 << 20).unwrap().is_none());
            append(&mut input, &bytes[length + 3..], 0);
            assert_eq!(take_frame(&mut input, 1 << 20).unwrap().unwrap(), content);
            assert_eq!(input, b"rest"[..]);
        }
    }

    #[test]
    fn a_buffer_that_was_drained_bit_by_bit_is_freed_too() {
        for (length, is_kept) in [(KEPT_BUFFER_BYTES, true), (KEPT_BUFFER_BYTES + 1, false), (1 << 20, false)] {
            let mut buffer = BytesMut::with_capacity(length);
            buffer.extend_from_slice(&vec![7; length]);
            while !buffer.is_empty() {
                buffer.advance(buffer.len().min(1000));
            }
            release_drained(&mut buffer);
            assert_eq!(buffer.try_reclaim(length), is_kept, "{length} bytes");
        }
    }
}
