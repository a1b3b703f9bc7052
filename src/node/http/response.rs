//! The response and error types that both versions of HTTP share, and the HTTP status for each of the node's errors.
//! Runs on an event loop of the HTTP port. It does no input or output, but reads the wall clock for the header `Date`.

use std::fmt::Write;

use bytes::{Bytes, BytesMut};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use raftkv_api::{Applied, Error, ErrorCode};
use raftkv_base::Moment;
use serde_json::Value;

use raftkv_json::failure_json;

/// The headers of every response. A stored value may be any user's HTML or script. So a browser must not run it, cache
/// it, or show it inside another page.
const ALWAYS: &str = "Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nX-Frame-Options: DENY\r\n\
                      Cross-Origin-Resource-Policy: same-origin\r\n";

#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    /// Complete header lines. They never contain text from a client, who could otherwise inject further headers.
    headers: String,
    /// `None` if the body is streamed, or if the status has no body.
    pub body: Option<Bytes>,
}

/// The result of one step towards an answer.
pub enum HttpProgress {
    /// The exchange can take its next step at once.
    Works,
    /// The exchange waits for the node's answer, but at most until this time.
    Waits(Moment),
    Responds(HttpResponse),
    /// The whole answer is in the [`ResponseSink`].
    Streamed,
    /// A streamed answer has failed. The client must see that it is incomplete.
    Aborted,
}

/// The output for a streamed answer: first its head, and then the parts of its body.
pub trait ResponseSink {
    fn begin(&mut self, head: HttpResponse);
    fn body(&mut self) -> &mut BytesMut;
}

/// The output of a connection in HTTP/1. Such a connection closes after a streamed answer.
impl ResponseSink for BytesMut {
    fn begin(&mut self, head: HttpResponse) {
        head.with("Connection", "close").write_head(self);
    }

    fn body(&mut self) -> &mut BytesMut {
        self
    }
}

impl HttpResponse {
    pub fn without_body(status: u16) -> HttpResponse {
        HttpResponse { status, headers: String::new(), body: None }
    }

    pub fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> HttpResponse {
        let body = body.into();
        let head =
            HttpResponse::without_body(status).with("Content-Type", content_type).with("Content-Length", body.len());
        HttpResponse { body: Some(body), ..head }
    }

    pub fn json(status: u16, value: &Value) -> HttpResponse {
        HttpResponse::new(status, "application/json", format!("{value}\n"))
    }

    pub fn with(mut self, name: &str, value: impl std::fmt::Display) -> HttpResponse {
        write!(self.headers, "{name}: {value}\r\n").expect("a string grows");
        self
    }

    pub fn write_head(&self, out: &mut BytesMut) {
        write!(out, "HTTP/1.1 {} {}\r\n", self.status, phrase(self.status)).expect("the buffer grows");
        if let Some(date) = date() {
            write!(out, "Date: {date}\r\n").expect("the buffer grows");
        }
        write!(out, "{}{ALWAYS}\r\n", self.headers).expect("the buffer grows");
    }

    /// Like [`HttpResponse::write_head`], as the header fields of HTTP/2.
    pub fn http2_fields(&self) -> Vec<(String, String)> {
        let mut fields = vec![(":status".to_string(), self.status.to_string())];
        fields.extend(date().map(|date| ("date".to_string(), date)));
        let lines = self.headers.lines().chain(ALWAYS.lines()).filter_map(|line| line.split_once(": "));
        fields.extend(lines.map(|(name, value)| (name.to_ascii_lowercase(), value.to_string())));
        fields
    }
}

/// Returns `None` if the wall clock is invalid. The response then has no date (RFC 9110, section 6.6.1).
fn date() -> Option<String> {
    DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::try_from(raftkv_clock::date()).ok()?).ok()
}

fn phrase(status: u16) -> &'static str {
    match status {
        200 => "OK",
        304 => "Not Modified",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        409 => "Conflict",
        410 => "Gone",
        412 => "Precondition Failed",
        413 => "Content Too Large",
        421 => "Misdirected Request",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        507 => "Insufficient Storage",
        _ => "",
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct HttpError {
    status: u16,
    pub code: &'static str,
    pub message: String,
    applied: Applied,
}

impl HttpError {
    pub fn new(status: u16, code: &'static str, message: impl Into<String>) -> HttpError {
        HttpError { status, code, message: message.into(), applied: Applied::No }
    }

    pub fn bad(message: impl Into<String>) -> HttpError {
        Error::new(ErrorCode::BadArguments, message).into()
    }

    pub fn with_status(self, status: u16) -> HttpError {
        HttpError { status, ..self }
    }

    /// Whether the same request may succeed soon, or on another node.
    pub fn is_transient(&self) -> bool {
        self.status == 503
    }

    pub fn json(&self) -> Value {
        failure_json(self.code, &self.message, self.applied)
    }

    pub fn response(&self) -> HttpResponse {
        HttpResponse::json(self.status, &self.json())
    }
}

impl From<Error> for HttpError {
    fn from(Error { code, message }: Error) -> HttpError {
        use raftkv_api::views::ErrorCodeView::*;
        let status = match code.view() {
            UnknownCommand | BadArguments | BadFrame | KeyTooLarge | RevisionFuture => 400,
            LoginRequired | LoginFailed => 401,
            TlsRequired | PermissionDenied => 403,
            QuotaExceeded => 507,
            RateLimited => 429,
            NotANumber | Overflow | SessionExpired | LeaseExpired | UpgradeNeeded | NoSnapshot => 409,
            RevisionCompacted => 410,
            ValueTooLarge | LineTooLong | ResultTooLarge | TooManyKeys | TransactionTooLarge => 413,
            Busy | NoLeader | NotLeader | Timeout | ShuttingDown => 503,
            OutcomeUnknown => 504,
            NoSpace | TooManyLeases => 507,
        };
        HttpError { status, code: code.as_str(), message, applied: code.applied() }
    }
}
