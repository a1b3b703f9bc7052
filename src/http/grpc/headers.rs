//! The headers of a request in gRPC, and the headers and trailers of its answer. Pure.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftkv_base::access::Secret;
use raftkv_etcd::{Call, CallError, CallOptions, Code, Dialect, Method, Shape};
use raftkv_http2::{Header, StreamId};

const CONTENT_TYPE: Header<'_> = ("content-type", "application/grpc");
pub const RESPONSE: [Header<'_>; 2] = [(":status", "200"), CONTENT_TYPE];
/// The trailer with raftkv's own code and sentence.
const CAUSE: &str = "raftkv-cause";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Clients limit the size of all trailers together to 8 KiB.
const SENTENCE_CHARACTERS_MAX: usize = 600;

/// What matters in the headers of a request. Other metadata is ignored.
#[derive(Default)]
pub struct RequestHead {
    stream: StreamId,
    method: Option<Result<Method, CallError>>,
    is_post: bool,
    is_grpc: bool,
    requires_leader: bool,
    token: Option<Secret>,
}

pub struct OpenedCall {
    pub call: Call,
    pub shape: Shape,
    pub needs_certificate: bool,
    pub http_status: &'static str,
}

impl RequestHead {
    pub fn note(&mut self, stream: StreamId, name: &[u8], value: &[u8]) {
        // HTTP/2 may have refused the last request after some of its headers.
        if stream != self.stream {
            *self = RequestHead { stream, ..RequestHead::default() };
        }
        match name {
            b":path" => self.method = Some(Method::at(value)),
            b":method" => self.is_post = value == b"POST",
            b"content-type" => {
                self.is_grpc = matches!(value.strip_prefix(b"application/grpc"), Some(b"" | b"+proto" | [b';', ..]));
            }
            b"hasleader" => self.requires_leader = value == b"true",
            b"token" => self.token = Some(Secret::new(value)),
            b"authorization" if self.token.is_none() => self.token = Some(Secret::new(value)),
            _ => {}
        }
    }

    pub fn open(self) -> OpenedCall {
        let options = CallOptions { dialect: Dialect::Grpc, requires_leader: self.requires_leader };
        let (status, http_status) = match self.method.filter(|_| self.is_post && self.is_grpc) {
            Some(Ok(method)) => {
                let (shape, needs_certificate) = (method.shape(), method.needs_certificate());
                let mut call = Call::new(method, options);
                if let Some(token) = &self.token {
                    call.set_token(token.expose());
                }
                return OpenedCall { call, shape, needs_certificate, http_status: "200" };
            }
            Some(Err(status)) => (status, "200"),
            None => (CallError::new(Code::Internal, "this port speaks HTTP/2 only for gRPC; use HTTP/1.1"), "415"),
        };
        OpenedCall { call: Call::refused(status, options), shape: Shape::Unary, needs_certificate: false, http_status }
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
    with_trailers(end, &mut |trailers| send(&[&[(":status", http_status), CONTENT_TYPE], trailers].concat()));
}
