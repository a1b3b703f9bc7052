//! Reads the headers of a gRPC request, and builds the headers and trailers of its response. Runs on an event loop of
//! the HTTP port. Pure.

use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftkv_api::access::Secret;
use raftkv_etcd::{Call, CallError, CallOptions, CallShape, ClientLibrary, Code, Dialect, Method};
use raftkv_http2::{FIELD_BYTES_MAX, Header, HeaderBlock};

use super::inbound::{Compression, Inbound};
use super::{CallPhase, GrpcStream, Response};
use crate::http2::TrafficClass;

const CONTENT_TYPE: Header<'_> = ("content-type", "application/grpc");
pub const RESPONSE: HeaderBlock<'_> = HeaderBlock::Static(&[(":status", "200"), CONTENT_TYPE]);
/// The trailer for raftkv's own explanation of an error. `grpc-message` must hold etcd's message.
const CAUSE: &str = "raftkv-cause";
/// Forbids gRPC's own retries. Some libraries turn them on for each call that ends with UNAVAILABLE, also for writes.
const NO_RETRY: Header<'_> = ("grpc-retry-pushback-ms", "-1");
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// A longer error message is truncated, because clients accept only 8 KiB of trailers.
const SENTENCE_CHARACTERS_MAX: usize = 600;
/// The most bytes in the names and values of a call's headers. A call with more fails.
const METADATA_BYTES_MAX: usize = 256 * 1024;

/// Collects the headers that affect a call, while they arrive. It ignores all other metadata.
#[derive(Default)]
pub struct GrpcHead {
    bytes: usize,
    is_too_large: bool,
    method: Option<Result<Method, Box<CallError>>>,
    is_post: bool,
    is_grpc: bool,
    requires_leader: bool,
    library: ClientLibrary,
    token: Option<Secret>,
    timeout: Option<Duration>,
    compression: Compression,
}

/// The error for a request whose headers are no valid call.
pub struct Refusal {
    pub status: CallError,
    pub http_status: &'static str,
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
    /// Whether the request is meant as gRPC, judging by its path or by its content type.
    pub fn is_call(&self) -> bool {
        self.is_grpc || matches!(self.method, Some(Ok(_)))
    }

    /// It stays after [`GrpcHead::open`], until the next stream begins.
    pub fn method(&self) -> Option<Method> {
        self.method.as_ref()?.as_ref().ok().copied()
    }

    pub fn is_post(&self) -> bool {
        self.is_post
    }

    /// The length of all names and values so far.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes one header.
    pub fn note(&mut self, name: &[u8], value: &[u8]) {
        let field_bytes = name.len() + value.len();
        self.bytes = self.bytes.saturating_add(field_bytes);
        if field_bytes >= FIELD_BYTES_MAX || self.bytes > METADATA_BYTES_MAX {
            self.is_too_large = true;
            return;
        }
        // `==` is faster here than `match`, which would compare the name byte by byte.
        if name == b":method" {
            self.is_post = value == b"POST";
        } else if name == b":path" {
            self.note_path(value);
        } else if name == b"content-type" {
            self.is_grpc |= matches!(value.strip_prefix(b"application/grpc"), Some(b"" | b"+proto" | [b';', ..]));
        } else if name == b"hasleader" {
            self.requires_leader = value == b"true";
        } else if name == b"grpc-timeout" {
            self.timeout = parse_timeout(value);
        } else if name == b"grpc-encoding" && value == b"gzip" {
            self.compression = Compression::Gzip;
        } else if name == b"token" || (name == b"authorization" && self.token.is_none()) {
            self.note_token(value);
        } else if name == b"client-api-version" {
            self.library = ClientLibrary::Go;
        }
    }

    #[inline(never)]
    fn note_path(&mut self, path: &[u8]) {
        self.method.get_or_insert_with(|| Method::at(path).map_err(Box::new));
    }

    #[inline(never)]
    fn note_token(&mut self, value: &[u8]) {
        self.token = Some(Call::token_in(value));
    }

    /// Creates the stream after the last header. A `GrpcStream` is large, so a single expression builds it, even for a
    /// refused request. The compiler can then build it directly in its allocation, without a copy.
    #[inline(always)]
    pub fn open(&mut self) -> GrpcStream {
        let method = match self.method {
            Some(Ok(method)) if self.is_post && self.is_grpc && !self.is_too_large => Some(method),
            _ => None,
        };
        let refusal = method.is_none().then(|| self.refusal());
        // A refused call fails before it runs, so any method will do.
        let method = method.unwrap_or(Method::PUT);
        let options =
            CallOptions { dialect: Dialect::Grpc, requires_leader: self.requires_leader, library: self.library };
        let is_bulk = method == Method::RANGE || method.shape() == CallShape::Download;
        GrpcStream {
            call: Call::new(method, options, self.token.take()),
            inbound: Inbound::new(self.compression),
            shape: method.shape(),
            class: if is_bulk { TrafficClass::Bulk } else { TrafficClass::Interactive },
            needs_certificate: method.needs_certificate(),
            timeout: self.timeout,
            refusal,
            response: Response::Unsent,
            phase: CallPhase::New,
            meter: None,
        }
    }

    #[cold]
    fn refusal(&mut self) -> Box<Refusal> {
        let (status, http_status) = match self.method.take() {
            _ if self.is_too_large => {
                let message = format!(
                    "the metadata reach the limit of {FIELD_BYTES_MAX} bytes for one entry, or {METADATA_BYTES_MAX} for all"
                );
                (CallError::new(Code::ResourceExhausted, message), "200")
            }
            Some(Err(status)) if self.is_post && self.is_grpc => (*status, "200"),
            _ => (CallError::new(Code::Internal, "a call needs POST and the content type application/grpc"), "415"),
        };
        Box::new(Refusal { status, http_status })
    }
}

/// Calls `send` with the trailers for the call's status.
pub fn with_trailers(end: &Result<(), CallError>, send: &mut dyn FnMut(HeaderBlock<'_>)) {
    match end {
        Ok(()) => send(HeaderBlock::Static(&[("grpc-status", "0")])),
        Err(status) => with_error_trailers(status, send),
    }
}

#[cold]
fn with_error_trailers(status: &CallError, send: &mut dyn FnMut(HeaderBlock<'_>)) {
    let escaped = |text: &str| {
        let short: String = text.chars().take(SENTENCE_CHARACTERS_MAX).collect();
        utf8_percent_encode(short.trim(), ESCAPED).to_string()
    };
    let (code, message, cause) = ((status.code as u8).to_string(), escaped(&status.message), escaped(&status.cause));
    let mut trailers = vec![("grpc-status", &*code), ("grpc-message", &message)];
    if !cause.is_empty() {
        trailers.push((CAUSE, &cause));
    }
    if status.is_in_doubt {
        trailers.push(NO_RETRY);
    }
    send(HeaderBlock::Borrowed(&trailers));
}

/// Calls `send` with a response that has no messages. gRPC puts its headers and its trailers into one block.
pub fn with_whole_response(http_status: &str, end: &Result<(), CallError>, mut send: impl FnMut(&[Header<'_>])) {
    let headers = [(":status", http_status), CONTENT_TYPE, ("grpc-accept-encoding", "gzip")];
    with_trailers(end, &mut |trailers| send(&[&headers, trailers.headers()].concat()));
}

#[cfg(test)]
mod tests {
    use raftkv_api::ErrorCode;

    use super::*;

    #[test]
    fn only_a_write_in_doubt_forbids_the_retries_of_grpc() {
        for code in ErrorCode::ALL {
            let mut forbids = false;
            with_whole_response("200", &Err(CallError::from_code(*code, "")), |headers| {
                forbids = headers.contains(&NO_RETRY)
            });
            assert_eq!(forbids, *code == ErrorCode::OutcomeUnknown, "{code:?}");
        }
    }
}
