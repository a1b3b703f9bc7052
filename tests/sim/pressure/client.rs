//! One client of a run under memory pressure. It looks at its socket once in each tick.

use std::io::ErrorKind;
use std::net::SocketAddr;

use bytes::Buf;
use raftkv_net::EvictionCause;
use raftkv_net::network::{Network as _, Socket};
use simulated_sockets::Host;

use super::TICK;
use super::conversation::{Call, Conversation, Protocol};
use super::mix::{Group, QUICK_BYTES_PER_SECOND};
use super::node::NODE_IP;
use crate::network::{HTTP_PORT, OWN_PORT};
use crate::prelude::*;

const PACKET_BYTES: u64 = 1448;
const TIMED_CALL_PAUSE: Time = 200 * MILLI;
const SMALL_CALL_PAUSE: Time = SECOND;
/// A client that stops sending leaves this much of its request unsent.
const WITHHELD_BYTES: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    /// Makes one call after the other.
    Steady,
    /// The same, with pauses. Each call must end within a moment.
    Timed,
    /// Sends all its requests before it reads any answer.
    Pipelines,
    /// Begins all its calls at once, as a pipeline or on streams of HTTP/2. It reads meanwhile.
    Parallel,
    StopsSending,
    StopsReading,
}

pub struct PressureClient {
    pub group: Group,
    pub address: SocketAddr,
    socket: Socket,
    conversation: Conversation,
    begun_calls: usize,
    pub answered_calls: usize,
    /// The start of the open call, or else of the next one.
    call_at: Time,
    /// The time at which the client's rate lets its last small call leave.
    small_call_at: Time,
    /// The bytes that the client's rate allows now.
    credit_bytes: u64,
    sent_bytes: usize,
    pub failure: Option<String>,
    pub eviction: Option<EvictionCause>,
}

impl fmt::Debug for PressureClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PressureClient { group, answered_calls, sent_bytes, failure, eviction, .. } = self;
        write!(f, "a client of {group:?} has sent {sent_bytes} bytes, has {answered_calls} answers, ")?;
        write!(f, "and its last call began at {} ms; {failure:?}, {eviction:?}", self.call_at / MILLI)
    }
}

impl PressureClient {
    pub fn connect(host: &Host, group: &Group, random: &mut Random) -> PressureClient {
        let port = if group.protocol.is_of_http_port() { HTTP_PORT } else { OWN_PORT };
        let socket = host.connect(SocketAddr::new(NODE_IP, port)).unwrap();
        let address = host.kernel.lock().local_address(socket.descriptor()).unwrap();
        let mut conversation = Conversation::new(group.protocol);
        if group.protocol == Protocol::Grpc && random.one_in(2) {
            conversation.open_watch_stream();
        }
        PressureClient {
            group: group.clone(),
            address,
            socket,
            conversation,
            begun_calls: 0,
            answered_calls: 0,
            call_at: random.within(10 * MILLI, 300 * MILLI),
            small_call_at: 0,
            credit_bytes: 0,
            sent_bytes: 0,
            failure: None,
            eviction: None,
        }
    }

    pub fn reset(self) {
        self.socket.discard_output_at_close();
    }

    /// Whether the run must go on for this client.
    pub fn is_awaited(&self) -> bool {
        matches!(self.group.behavior, Behavior::Steady | Behavior::Pipelines | Behavior::Parallel)
            && !self.group.is_slow()
            && self.failure.is_none()
            && self.answered_calls < self.group.calls_max
    }

    /// The time of the open call that the client's own rate does not explain. A slow client makes only one call.
    pub fn delay(&self, now: Time) -> Time {
        if self.answered_calls == self.begun_calls {
            return 0;
        }
        let own_bytes = if self.group.is_slow() { self.sent_bytes as u64 } else { 0 };
        (now - self.call_at).saturating_sub(own_bytes * SECOND / self.group.bytes_per_second)
    }

    /// The time for which a small call has waited beside the client's upload.
    pub fn small_call_delay(&self, now: Time) -> Time {
        self.conversation.small_call.map_or(0, |_| now.saturating_sub(self.small_call_at))
    }

    pub fn has_finished_slow_upload(&self) -> bool {
        self.group.is_slow() && self.answered_calls == self.group.calls_max
    }

    /// Only the last call of a slow client is slow.
    fn bytes_per_second(&self) -> u64 {
        if self.begun_calls < self.group.calls_max { QUICK_BYTES_PER_SECOND } else { self.group.bytes_per_second }
    }

    pub fn run(&mut self, now: Time) {
        if self.failure.is_none() && now >= self.call_at {
            self.begin_call(now);
            self.begin_small_call(now);
            self.failure = self.write().and_then(|()| self.read(now)).err();
        }
    }

    fn begin_call(&mut self, now: Time) {
        let Group { calls, calls_max, behavior, .. } = self.group;
        let is_due = match behavior {
            Behavior::Pipelines => self.conversation.output.is_empty(),
            Behavior::Parallel => true,
            _ => self.answered_calls == self.begun_calls,
        };
        if is_due && self.begun_calls < calls_max {
            self.conversation.send(calls[self.begun_calls % calls.len()]);
            self.begun_calls += 1;
            self.call_at = now;
        }
    }

    /// A slow client of gRPC makes small calls during its upload, as a client that holds a lease does.
    fn begin_small_call(&mut self, now: Time) {
        let is_due = self.conversation.small_call.is_none() && now >= self.small_call_at + SMALL_CALL_PAUSE;
        if is_due && self.group.protocol == Protocol::Grpc && self.group.is_slow() {
            self.conversation.send_small_call();
            self.small_call_at = now + self.conversation.output.len() as u64 * SECOND / self.group.bytes_per_second;
        }
    }

    fn write(&mut self) -> Result<(), String> {
        self.credit_bytes = self.credit_bytes.min(PACKET_BYTES) + self.bytes_per_second() * TICK / SECOND;
        let mut bytes = self.conversation.output.len().min(self.credit_bytes as usize);
        if let (Behavior::StopsSending, Call::Put(size)) = (self.group.behavior, self.group.calls[0]) {
            bytes = bytes.min(size.bytes() - WITHHELD_BYTES - self.sent_bytes);
        }
        if bytes == 0 || self.credit_bytes < PACKET_BYTES {
            return Ok(());
        }
        match self.socket.write(&self.conversation.output[..bytes]) {
            Ok(written) => {
                self.conversation.output.advance(written);
                self.credit_bytes -= written as u64;
                self.sent_bytes += written;
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn read(&mut self, now: Time) -> Result<(), String> {
        let is_sending = self.begun_calls < self.group.calls_max || !self.conversation.output.is_empty();
        if self.group.behavior == Behavior::StopsReading || (self.group.behavior == Behavior::Pipelines && is_sending) {
            return Ok(());
        }
        let input_bytes = self.socket.kernel_memory().input_bytes;
        let mut chunk = vec![0; input_bytes.max(1)];
        match self.socket.read(&mut chunk) {
            Ok(0) => return Err("the node has closed the connection".into()),
            Ok(length) => self.conversation.input.extend_from_slice(&chunk[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error.to_string()),
        }
        self.answered_calls += self.conversation.take_replies()?;
        if self.group.behavior == Behavior::Timed && self.answered_calls == self.begun_calls {
            self.call_at = now + TIMED_CALL_PAUSE;
        }
        Ok(())
    }
}
