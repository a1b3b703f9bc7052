//! Collects the headers of a new stream while they arrive, and then opens the stream as gRPC or as plain HTTP. Runs on
//! an event loop of the HTTP port. Pure.
//!
//! The kind of a request is unknown until its path or its content type has arrived. So every header goes to
//! [`GrpcHead`], which copies almost nothing. This file copies a header for plain HTTP only while the request may still
//! be a plain one. A typical call of gRPC then allocates nothing here.
//!
//! The crate `raftkv_http2` turns off the library's checks of headers. So this file validates the headers of plain
//! requests.

use std::mem::take;

use raftkv_etcd::Method;
use raftkv_http2::StreamId;

use super::plain::PlainStream;
use super::responder::Responder;
use crate::grpc::GrpcHead;
use crate::limits::{HTTP_HEAD_BYTES_MAX, HTTP_HEADERS_MAX};
use crate::request::{HeaderList, HttpRequest, HttpVersion};
use crate::response::HttpError;

#[derive(Default)]
pub struct RequestHead {
    /// The stream whose headers are being collected.
    stream: StreamId,
    grpc: GrpcHead,
    /// The header `:authority`. It may arrive before the kind of the request is known, so its buffer is reused for all
    /// streams.
    authority: Vec<u8>,
    plain: Option<Box<PlainHead>>,
}

#[derive(Default)]
struct PlainHead {
    /// `None` if the method is missing, or if it is POST. [`GrpcHead`] notes POST, so that a call of gRPC needs no
    /// `PlainHead`.
    method: Option<String>,
    target: Option<String>,
    headers: HeaderList,
    is_malformed: bool,
}

impl RequestHead {
    /// Takes one header.
    pub fn note(&mut self, stream: StreamId, name: &[u8], value: &[u8]) {
        // Start afresh for each stream. The library may have refused the previous one in the middle of its headers.
        if stream != self.stream {
            self.reset(stream);
        }
        self.grpc.note(name, value);
        if self.grpc.is_call() || self.grpc.bytes() >= HTTP_HEAD_BYTES_MAX {
            return;
        }
        if name == b":authority" {
            value.clone_into(&mut self.authority);
        } else if name != b":scheme" && (name != b":method" || value != b"POST") {
            self.note_plain(name, value);
        }
    }

    #[inline(never)]
    fn note_plain(&mut self, name: &[u8], value: &[u8]) {
        self.plain.get_or_insert_default().note(name, value);
    }

    fn reset(&mut self, stream: StreamId) {
        self.stream = stream;
        self.grpc = GrpcHead::default();
        self.authority.clear();
        self.plain = None;
    }

    /// The method of the newest stream, even if that stream has closed. `None`: the stream is no call of gRPC.
    pub fn last_method(&self) -> Option<Method> {
        self.grpc.method()
    }

    /// Creates the responder after the last header.
    pub fn open(&mut self, stream: StreamId) -> Responder {
        // If the stream has had no header at all, the collected ones belong to the previous stream.
        if stream != self.stream {
            self.reset(stream);
        }
        if self.grpc.is_call() {
            return Responder::Grpc(self.grpc.open());
        }
        Responder::Plain(self.open_plain())
    }

    #[inline(never)]
    fn open_plain(&mut self) -> Box<PlainStream> {
        Box::new(PlainStream::new(self.take_request()))
    }

    fn take_request(&mut self) -> Result<HttpRequest, HttpError> {
        let PlainHead { method, target, mut headers, is_malformed } = *self.plain.take().unwrap_or_default();
        let authority = take(&mut self.authority);
        if self.grpc.bytes() >= HTTP_HEAD_BYTES_MAX || headers.count() > HTTP_HEADERS_MAX {
            let message = format!("the head has more than {HTTP_HEAD_BYTES_MAX} bytes or {HTTP_HEADERS_MAX} headers");
            return Err(HttpError::bad(message).with_status(431));
        }
        let method = method.as_deref().or(self.grpc.is_post().then_some("POST"));
        let (Some(method), Some(target), false) = (method, target, is_malformed) else {
            return Err(HttpError::bad(
                "a request of HTTP/2 needs one :method, one :path, and valid headers in lower case",
            ));
        };
        if !authority.is_empty() {
            headers.set_host(&String::from_utf8_lossy(&authority));
        }
        Ok(HttpRequest::new(method, &target, headers, HttpVersion::Http2))
    }
}

impl PlainHead {
    fn note(&mut self, name: &[u8], value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        let is_valid = match name {
            b":method" => self.method.replace(text.into()).is_none(),
            b":path" => self.target.replace(text.into()).is_none() && str::from_utf8(value).is_ok(),
            _ => {
                if self.headers.count() <= HTTP_HEADERS_MAX {
                    self.headers.add(String::from_utf8_lossy(name).into(), &text);
                }
                name.iter().all(|byte| byte.is_ascii_graphic() && !byte.is_ascii_uppercase() && *byte != b':')
            }
        };
        self.is_malformed |= !is_valid || value.iter().any(|byte| b"\0\r\n".contains(byte));
    }
}

#[cfg(feature = "mutants")]
impl RequestHead {
    pub fn check_invariants(&self) {
        let (stream, authority_bytes) = (self.stream, self.authority.len());
        assert!(authority_bytes < HTTP_HEAD_BYTES_MAX, "stream {stream} keeps an authority of {authority_bytes} bytes");
        // One further header shows that the request has too many.
        let headers = self.plain.as_ref().map_or(0, |plain| plain.headers.count());
        assert!(headers <= HTTP_HEADERS_MAX + 1, "stream {stream} keeps {headers} headers");
    }
}
