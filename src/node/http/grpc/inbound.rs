//! Splits the input of a gRPC stream into messages, decompresses them, and passes them to the call. Each message has a
//! prefix with its length and a flag for compression (see `encoding.rs` in the crate `etcd`). Runs on an event loop of
//! the HTTP port. Pure.
//!
//! A small message fits into the stream's initial flow-control window, so the client sends it at once. A large message
//! stalls there until it is admitted (`http2/uploads.rs`), and the stream has opened a larger window.

use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use raftkv_etcd::{Call, CallError, Code, PREFIX_BYTES};

use crate::http2::Upload;
use crate::limits::{GRPC_MESSAGE_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};

/// A compressed message waits for memory if it expands beyond this size.
const SMALL_MESSAGE_BYTES_MAX: usize = GRPC_STREAM_WINDOW_BYTES / 2;
/// Decompression pauses after this many bytes in one run of the stream, and while the call has this much unread input.
const DECOMPRESSED_BYTES_TARGET: usize = 128 * 1024;
/// Starting a decompressor counts as this many bytes of work.
const DECOMPRESSOR_WORK_BYTES: usize = 512;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// The client has named no encoding, or an unknown one.
    #[default]
    None,
    Gzip,
}

/// Why [`Inbound::pass_to`] has stopped.
pub enum InputState {
    /// No complete message is left.
    Empty,
    /// The stream has decompressed enough for now, or needs memory for a large result.
    NeedsPause,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum InputPhase {
    #[default]
    Open,
    /// The client has sent all its input.
    Ended,
    /// A message was invalid. The stream discards all further input.
    Failed,
}

#[derive(Default)]
pub struct Inbound {
    compression: Compression,
    phase: InputPhase,
    input: BytesMut,
    /// The next message is complete, and will be large after its decompression.
    decompresses_to_large: bool,
    /// The call has got at least one message.
    has_passed: bool,
    /// The length of the messages that the call has got, and for which the client's window is not renewed yet.
    passed_bytes: usize,
    /// The input that the metrics have not counted yet.
    uncounted_bytes: usize,
}

impl Inbound {
    pub fn new(compression: Compression) -> Inbound {
        Inbound { compression, ..Inbound::default() }
    }

    pub fn on_data(&mut self, data: &[u8], reserved_bytes: usize) {
        self.uncounted_bytes += data.len();
        if self.phase == InputPhase::Failed {
            return;
        }
        let bytes = self.input.len() + data.len();
        if self.input.capacity() == 0 {
            self.input = BytesMut::with_capacity(bytes);
        } else if bytes > self.input.capacity() {
            self.grow(bytes, reserved_bytes);
        }
        self.input.extend_from_slice(data);
    }

    /// Grows the buffer to the size of its reservation, or else to a power of two, as the size of each initial window is. Hundreds of
    /// streams can wait with a full window, and the usual doubling of a buffer would take up to twice their memory.
    #[cold]
    fn grow(&mut self, bytes: usize, reserved_bytes: usize) {
        let capacity = if bytes <= reserved_bytes { reserved_bytes } else { bytes.next_power_of_two() };
        let mut grown = BytesMut::with_capacity(capacity);
        grown.extend_from_slice(&self.input);
        self.input = grown;
    }

    pub fn on_end(&mut self) {
        if self.phase == InputPhase::Open {
            self.phase = InputPhase::Ended;
        }
    }

    pub fn held_bytes(&self) -> usize {
        self.input.capacity()
    }

    pub fn incomplete_bytes(&self) -> usize {
        self.input.len()
    }

    /// The next message, if only a part of it has arrived.
    #[inline]
    pub fn upload(&self) -> Option<Upload> {
        let arrived_bytes = self.input.len();
        self.next_message_bytes().filter(|bytes| arrived_bytes < *bytes).map(|bytes| Upload { bytes, arrived_bytes })
    }

    pub fn awaits_first_bytes(&self) -> bool {
        self.input.is_empty() && self.phase == InputPhase::Open
    }

    /// Whether the input is exactly this uncompressed message.
    pub fn holds_only(&self, message: &[u8]) -> bool {
        self.next_message_bytes() == Some(self.input.len())
            && !self.is_next_compressed()
            && self.input[PREFIX_BYTES..] == *message
    }

    pub fn has_passed(&self) -> bool {
        self.has_passed
    }

    pub fn is_within_message(&self) -> bool {
        !self.input.is_empty()
    }

    pub fn take_uncounted_bytes(&mut self) -> usize {
        std::mem::take(&mut self.uncounted_bytes)
    }

    pub fn take_passed_bytes(&mut self) -> usize {
        std::mem::take(&mut self.passed_bytes)
    }

    /// The length of the next message, with its prefix.
    fn next_message_bytes(&self) -> Option<usize> {
        Some(PREFIX_BYTES + self.input.get(1..PREFIX_BYTES)?.get_u32() as usize)
    }

    /// The input must hold the prefix of the next message.
    fn is_next_compressed(&self) -> bool {
        self.input[0] != 0
    }

    /// Gives `call` the complete messages, and the end of the input. Adds the cost of decompression to `work_bytes`.
    /// `has_memory` tells whether a message may become large through decompression.
    pub fn pass_to(
        &mut self,
        call: &mut Call,
        has_memory: impl Fn() -> bool,
        work_bytes: &mut usize,
    ) -> Result<InputState, CallError> {
        let passed = self.pass_messages(call, has_memory, work_bytes);
        if passed.is_err() {
            self.abandon();
        }
        passed
    }

    /// Drops all present and further input, because the call has failed.
    pub fn abandon(&mut self) {
        *self = Inbound { phase: InputPhase::Failed, ..Inbound::default() };
    }

    fn pass_messages(
        &mut self,
        call: &mut Call,
        has_memory: impl Fn() -> bool,
        work_bytes: &mut usize,
    ) -> Result<InputState, CallError> {
        let has_ended = self.phase == InputPhase::Ended;
        while let Some(bytes) = self.next_message_bytes() {
            check_prefix(self.input[0], bytes - PREFIX_BYTES, self.compression)?;
            if self.input.len() < bytes {
                break;
            }
            if !self.is_next_compressed() {
                call.on_message(self.take_message(bytes));
            } else if call.unread_bytes().max(*work_bytes) >= DECOMPRESSED_BYTES_TARGET {
                return Ok(InputState::NeedsPause);
            } else {
                let Some(message) = self.decompress(bytes, has_memory(), work_bytes)? else {
                    return Ok(InputState::NeedsPause);
                };
                call.on_message(message);
            }
            self.has_passed = true;
            self.passed_bytes += bytes;
        }
        if has_ended && self.is_within_message() {
            return Err(CallError::new(Code::Internal, "the request ends within a message"));
        }
        if has_ended {
            call.on_input_end();
        }
        Ok(InputState::Empty)
    }

    fn take_message(&mut self, bytes: usize) -> Bytes {
        let mut message =
            if self.input.len() == bytes { std::mem::take(&mut self.input) } else { self.input.split_to(bytes) };
        message.advance(PREFIX_BYTES);
        message.freeze()
    }

    /// Takes the next message out of the input, and decompresses it. Returns `None`, and leaves the message there, if
    /// the result is large and the port has no memory for it.
    #[cold]
    fn decompress(
        &mut self,
        bytes: usize,
        has_memory: bool,
        work_bytes: &mut usize,
    ) -> Result<Option<Bytes>, CallError> {
        if !has_memory && self.decompresses_to_large {
            return Ok(None);
        }
        let bytes_max = if has_memory { GRPC_MESSAGE_BYTES_MAX } else { SMALL_MESSAGE_BYTES_MAX };
        let mut message = Vec::new();
        let mut rest = &self.input[PREFIX_BYTES..bytes];
        let read = GzDecoder::new(&mut rest).take(bytes_max as u64 + 1).read_to_end(&mut message);
        *work_bytes += DECOMPRESSOR_WORK_BYTES + message.len();
        read.map_err(|error| {
            CallError::new(Code::Internal, format!("grpc: failed to decompress the received message: {error}"))
        })?;
        if message.len() > GRPC_MESSAGE_BYTES_MAX {
            let message =
                format!("grpc: received message after decompression larger than max {GRPC_MESSAGE_BYTES_MAX}");
            return Err(CallError::new(Code::ResourceExhausted, message));
        }
        self.decompresses_to_large = message.len() > bytes_max;
        if self.decompresses_to_large {
            return Ok(None);
        }
        // gzip allows several members in a row, but no client of gRPC sends more than one. Thousands of empty members
        // would block the loop.
        if !rest.is_empty() {
            return Err(CallError::new(Code::Internal, "a compressed message must be one gzip member"));
        }
        self.take_message(bytes);
        Ok(Some(message.into_boxed_slice().into()))
    }
}

/// Checks the length and the compression flag of a message. The errors begin like those of gRPC's server for Go, which
/// etcd uses.
fn check_prefix(flags: u8, bytes: usize, compression: Compression) -> Result<(), CallError> {
    if bytes > GRPC_MESSAGE_BYTES_MAX {
        let message = format!("grpc: received message larger than max ({bytes} vs. {GRPC_MESSAGE_BYTES_MAX})");
        return Err(CallError::new(Code::ResourceExhausted, message));
    }
    if flags > u8::from(compression == Compression::Gzip) {
        return Err(CallError::new(
            Code::Unimplemented,
            "grpc: Decompressor is not installed; send the message uncompressed, or with grpc-encoding gzip",
        ));
    }
    Ok(())
}

#[cfg(feature = "mutants")]
impl Inbound {
    /// Whether the next run of the stream would find input to pass on or to count.
    pub fn needs_run(&self) -> bool {
        self.has_complete_message() || self.uncounted_bytes > 0
    }

    pub fn passed_bytes(&self) -> usize {
        self.passed_bytes
    }

    fn has_complete_message(&self) -> bool {
        self.next_message_bytes().is_some_and(|bytes| bytes <= self.input.len())
    }

    pub fn check_invariants(&self) {
        let held_bytes = self.held_bytes();
        assert!(self.phase != InputPhase::Failed || held_bytes == 0, "failed input keeps {held_bytes} bytes");
        assert!(self.has_passed || self.passed_bytes == 0, "{} bytes have passed without a message", self.passed_bytes);
        assert!(
            !self.decompresses_to_large || (self.has_complete_message() && self.is_next_compressed()),
            "{} bytes of input begin with no compressed message, but wait for memory",
            self.input.len()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_with_a_full_window_holds_no_further_memory() {
        let mut inbound = Inbound::default();
        vec![0; GRPC_STREAM_WINDOW_BYTES].chunks(15_000).for_each(|part| inbound.on_data(part, 0));
        assert_eq!(inbound.held_bytes(), GRPC_STREAM_WINDOW_BYTES);
    }
}
