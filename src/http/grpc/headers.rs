//! The headers of a request in gRPC, and the headers and trailers of its answer. Pure.

use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftkv_api::access::Secret;
use raftkv_etcd::{Call, CallError, CallOptions, CallShape, Code, Dialect, Method};
use raftkv_http2::{FIELD_BYTES_MAX, Header};

use super::GrpcStream;
use super::inbound::{Compression, Inbound};
use crate::http2::TrafficClass;

const CONTENT_TYPE: Header<'_> = ("content-type", "application/grpc");
pub const RESPONSE: [Header<'_>; 2] = [(":status", "200"), CONTENT_TYPE];
/// The trailer with raftkv's own code and sentence.
const CAUSE: &str = "raftkv-cause";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Clients limit the size of all trailers together to 8 KiB.
const SENTENCE_CHARACTERS_MAX: usize = 600;
/// The names and values of all headers of a call. A call with more fails.
const METADATA_BYTES_MAX: usize = 256 * 1024;

/// The headers of a request that affect its call. Other metadata is ignored.
#[derive(Default)]
pub struct GrpcHead {
    bytes: usize,
    is_too_large: bool,
    method: Option<Result<Method, CallError>>,
    is_post: bool,
    is_grpc: bool,
    requires_leader: bool,
    token: Option<Secret>,
    timeout: Option<Duration>,
    compression: Compression,
}

/// Reads a value of `grpc-timeout`: up to eight digits, and a unit.
pub fn parse_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last().filter(|(_, digits)| (1..=8).contains(&digits.len()))?;
    let add_digit = |count: u64, digit: &u8| digit.is_ascii_digit().then(|| 10 * count + u64::from(digit - b'0'));
    let count = digits.iter().try_fold(0, add_digit)?;
    match unit {
        b'H' => Some(Duration::from_secs(3600 * count)),
        b'M' => Some(Duration::from_secs(60 * count)),
        b'S' => Some(Duration::from_secs(count)),
        b'm' => Some(Duration::from_millis(count)),
        b'u' => Some(Duration::from_micros(count)),
        b'n' => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

impl GrpcHead {
    /// Whether the path or the content type belongs to gRPC.
    pub fn is_call(&self) -> bool {
        self.is_grpc || matches!(self.method, Some(Ok(_)))
    }

    pub fn is_post(&self) -> bool {
        self.is_post
    }

    /// The length of all names and values so far.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn note(&mut self, name: &[u8], value: &[u8]) {
        let field_bytes = name.len() + value.len();
        self.bytes = self.bytes.saturating_add(field_bytes);
        if field_bytes >= FIELD_BYTES_MAX || self.bytes > METADATA_BYTES_MAX {
            self.is_too_large = true;
            return;
        }
        match name {
            b":path" if self.method.is_none() => self.method = Some(Method::at(value)),
            b":method" => self.is_post = value == b"POST",
            b"content-type" => {
                self.is_grpc |= matches!(value.strip_prefix(b"application/grpc"), Some(b"" | b"+proto" | [b';', ..]));
            }
            b"hasleader" => self.requires_leader = value == b"true",
            b"grpc-timeout" => self.timeout = parse_timeout(value),
            b"grpc-encoding" if value == b"gzip" => self.compression = Compression::Gzip,
            b"token" => self.token = Some(Secret::new(value)),
            b"authorization" if self.token.is_none() => self.token = Some(Secret::new(value)),
            _ => {}
        }
    }

    pub fn open(&mut self) -> GrpcStream {
        let options = CallOptions { dialect: Dialect::Grpc, requires_leader: self.requires_leader };
        let token = self.token.take();
        let (status, http_status) = match self.method.take().filter(|_| self.is_post && self.is_grpc) {
            _ if self.is_too_large => {
                let message = format!(
                    "the metadata reach the limit of {FIELD_BYTES_MAX} bytes for one entry, or {METADATA_BYTES_MAX} for all"
                );
                (CallError::new(Code::ResourceExhausted, message), "200")
            }
            Some(Ok(method)) => {
                let mut stream = GrpcStream::new(Call::new(method, options), method.shape());
                stream.inbound = Inbound::new(self.compression);
                stream.needs_certificate = method.needs_certificate();
                stream.timeout = self.timeout;
                if stream.shape == CallShape::Download || method.path().ends_with("/Range") {
                    stream.class = TrafficClass::Bulk;
                }
                if let Some(token) = token {
                    stream.call.set_token(token.expose());
                }
                return stream;
            }
            Some(Err(status)) => (status, "200"),
            None => (CallError::new(Code::Internal, "a call needs POST and the content type application/grpc"), "415"),
        };
        GrpcStream { http_status, ..GrpcStream::new(Call::refused(status, options), CallShape::Unary) }
    }
}

pub fn with_trailers(end: &Result<(), CallError>, send: &mut dyn FnMut(&[Header<'_>])) {
    let Err(status) = end else { return send(&[("grpc-status", "0")]) };
    let escaped = |text: &str| {
        let short: String = text.chars().take(SENTENCE_CHARACTERS_MAX).collect();
        utf8_percent_encode(short.trim(), ESCAPED).to_string()
    };
    let (code, message, cause) = ((status.code as u8).to_string(), escaped(&status.message), escaped(&status.cause));
    let trailers = [("grpc-status", &*code), ("grpc-message", &message), (CAUSE, &cause)];
    send(&trailers[..if cause.is_empty() { 2 } else { 3 }]);
}

/// An answer without messages has its trailers among its headers.
pub fn with_whole_response(http_status: &str, end: &Result<(), CallError>, mut send: impl FnMut(&[Header<'_>])) {
    let headers = [(":status", http_status), CONTENT_TYPE, ("grpc-accept-encoding", "gzip")];
    with_trailers(end, &mut |trailers| send(&[&headers, trailers].concat()));
}
