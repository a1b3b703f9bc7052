//! Finds the messages in the input of a stream. Pure. `raftkv_etcd` describes their prefix.

use bytes::{Buf, BytesMut};
use raftkv_base::limits::{GRPC_MESSAGE_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};
use raftkv_etcd::{Call, CallError, Code, PREFIX_BYTES};

#[derive(Default)]
pub struct Inbound {
    input: BytesMut,
    has_ended: bool,
    has_failed: bool,
    has_passed: bool,
    /// The length of the passed messages for which the client has got no new window.
    passed_bytes: usize,
    /// The length of the large message that has got its window.
    reserved_bytes: usize,
}

impl Inbound {
    pub fn on_data(&mut self, data: &[u8]) {
        if !self.has_failed {
            self.input.extend_from_slice(data);
        }
    }

    pub fn on_end(&mut self) {
        self.has_ended = true;
    }

    pub fn held_bytes(&self) -> usize {
        self.input.capacity()
    }

    pub fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    pub fn has_passed(&self) -> bool {
        self.has_passed
    }

    pub fn is_within_message(&self) -> bool {
        !self.input.is_empty()
    }

    pub fn take_passed_bytes(&mut self) -> usize {
        std::mem::take(&mut self.passed_bytes)
    }

    /// The length of the next message, with its prefix.
    fn next_bytes(&self) -> Option<usize> {
        Some(PREFIX_BYTES + self.input.get(1..PREFIX_BYTES)?.get_u32() as usize)
    }

    /// Gives `call` the complete messages, and the end of the input.
    pub fn pass_to(&mut self, call: &mut Call) -> Result<(), CallError> {
        let passed = self.pass_messages(call);
        if passed.is_err() {
            *self = Inbound { has_failed: true, ..Inbound::default() };
        }
        passed
    }

    fn pass_messages(&mut self, call: &mut Call) -> Result<(), CallError> {
        while let Some(bytes) = self.next_bytes() {
            check_prefix(self.input[0], bytes - PREFIX_BYTES)?;
            if self.input.len() < bytes {
                break;
            }
            let mut message =
                if self.input.len() == bytes { std::mem::take(&mut self.input) } else { self.input.split_to(bytes) };
            message.advance(PREFIX_BYTES);
            call.on_message(message.freeze());
            self.has_passed = true;
            self.reserved_bytes = 0;
            self.passed_bytes += bytes;
        }
        if self.has_ended && self.is_within_message() {
            return Err(CallError::new(Code::Internal, "the request ends within a message"));
        }
        if self.has_ended {
            call.on_input_end();
        }
        Ok(())
    }

    /// The window that the next message needs, if it is large. HTTP/2 renews a window only after half of it is used.
    pub fn wanted_window_bytes(&self) -> Option<u32> {
        let bytes =
            self.next_bytes().filter(|bytes| 2 * bytes > GRPC_STREAM_WINDOW_BYTES && self.reserved_bytes == 0)?;
        u32::try_from(2 * bytes).ok()
    }

    /// Takes the memory for the next message.
    pub fn reserve(&mut self) {
        self.reserved_bytes = self.next_bytes().unwrap_or(0);
        self.input.reserve(self.reserved_bytes.saturating_sub(self.input.len()));
    }
}

/// The sentences are those of gRPC's server for Go.
fn check_prefix(flags: u8, bytes: usize) -> Result<(), CallError> {
    if bytes > GRPC_MESSAGE_BYTES_MAX {
        let message = format!("grpc: received message larger than max ({bytes} vs. {GRPC_MESSAGE_BYTES_MAX})");
        return Err(CallError::new(Code::ResourceExhausted, message));
    }
    if flags != 0 {
        return Err(CallError::new(
            Code::Unimplemented,
            "grpc: Decompressor is not installed; send the message uncompressed",
        ));
    }
    Ok(())
}
