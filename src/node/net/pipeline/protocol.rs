//! The protocol of one ordered connection, and the differences between the protocols.
//!
//! All protocols decode and encode through the trait [`Protocol`]. Code that needs a feature of only one protocol, such
//! as Redis's Pub/Sub, matches on [`ConnectionProtocol`]. The connection's event loop runs this pure code.

use raftkv_api::SimpleAction;
use raftkv_base::limits::FRAME_BYTES_MAX;
use raftkv_redis::Resp;
use raftkv_wire::input;
use raftkv_wire::protocol::{Frames, Lines, Protocol};

use crate::pipeline::detection::Detection;

/// A connection begins as `Detecting`, and changes its variant at most once.
#[derive(Debug)]
pub(crate) enum ConnectionProtocol {
    /// The other side may be a client or a peer. The connection has no requests yet.
    Detecting(Box<Detection>),
    Frames(Box<Frames>),
    Lines(Box<Lines>),
    Redis(Box<Resp>),
}

impl ConnectionProtocol {
    /// The decoder and the encoder. Returns `None` during the detection.
    #[inline(always)]
    pub fn codec(&mut self) -> Option<&mut dyn Protocol> {
        match self {
            Self::Detecting(_) => None,
            Self::Frames(frames) => Some(&mut **frames),
            Self::Lines(lines) => Some(&mut **lines),
            Self::Redis(resp) => Some(&mut **resp),
        }
    }

    /// The name that operators see. Returns `None` if the protocol is not known yet.
    pub fn name(&self) -> Option<&'static str> {
        match self {
            Self::Detecting(detection) => detection.awaits_first_frame().then_some("frames"),
            Self::Frames(_) => Some("frames"),
            Self::Lines(_) => Some("lines"),
            Self::Redis(_) => Some("redis"),
        }
    }

    /// The running detection. Returns `None` once the other side is known to be a client.
    pub fn detection(&self) -> Option<&Detection> {
        if let Self::Detecting(detection) = self { Some(detection) } else { None }
    }

    /// Whether the protocol's clients repeat a request only after a closed connection, and never after an error. A
    /// stopping node then refuses nothing: it sends the replies that it has, and closes. A removed node, or a node that
    /// stays without a leader, also closes these connections.
    pub fn retries_only_after_close(&self) -> bool {
        matches!(self, Self::Redis(_))
    }

    /// Whether the newest open reply is a watch, which goes on for as long as the connection lasts.
    #[inline(always)]
    pub fn is_watching(&self) -> bool {
        matches!(self, Self::Lines(lines) if lines.is_watching())
    }

    /// Whether `bytes` begin with a simple get in this protocol.
    pub fn is_simple_get(&self, bytes: &[u8]) -> bool {
        let request = match self {
            Self::Detecting(_) => None,
            Self::Frames(frames) => frames.simple_get(bytes),
            Self::Lines(lines) => lines.simple_get(bytes),
            Self::Redis(resp) => resp.simple_get(bytes),
        };
        request.is_some_and(|request| matches!(request.action, SimpleAction::Get(_)))
    }

    /// Whether the next request depends on an open reply. The pipeline must not decode meanwhile.
    #[inline(always)]
    pub(super) fn is_paused(&self) -> bool {
        match self {
            Self::Detecting(_) | Self::Frames(_) => false,
            Self::Lines(lines) => lines.is_paused(),
            Self::Redis(resp) => resp.is_paused(),
        }
    }

    /// The size of the frame at the front of `input`, or 0 if no header announces a size.
    #[inline]
    pub(super) fn announced_bytes(&self, input: &[u8]) -> usize {
        match self {
            Self::Detecting(_) | Self::Frames(_) => input::announced_bytes(input, FRAME_BYTES_MAX),
            Self::Lines(_) | Self::Redis(_) => 0,
        }
    }

    /// The rest of the first request in `input`, if its client has announced it.
    pub(super) fn missing_bytes(&self, input: &[u8]) -> Option<usize> {
        let announced_bytes =
            if let Self::Redis(resp) = self { resp.announced_bytes(input)? } else { self.announced_bytes(input) };
        announced_bytes.checked_sub(input.len()).filter(|bytes| *bytes > 0)
    }

    /// The protocol's memory that counts against the buffer budget.
    #[inline]
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Self::Detecting(_) => 0,
            Self::Frames(frames) => frames.held_bytes(),
            Self::Lines(lines) => lines.held_bytes(),
            Self::Redis(resp) => resp.held_bytes(),
        }
    }

    #[inline]
    pub(super) fn release_drained(&mut self) {
        match self {
            Self::Detecting(_) => {}
            Self::Frames(frames) => frames.release_drained(),
            Self::Lines(lines) => lines.release_drained(),
            Self::Redis(resp) => resp.release_drained(),
        }
    }
}
