//! The request type that both versions of HTTP share, and the parser for HTTP/1 (RFC 9112). Runs on an event loop of
//! the HTTP port. Pure.
//!
//! If the length of a body is ambiguous, a proxy in front of the node may read it differently. A client could then
//! smuggle a request past that proxy. So the parser refuses every ambiguous length, and the connection closes after any
//! error.

use bytes::{Buf, BytesMut};
use httparse::Status;

use super::response::HttpError;
use crate::limits::{HTTP_BODY_BYTES_MAX, HTTP_HEAD_BYTES_MAX, HTTP_HEADERS_MAX};

/// Longest line with the size of a chunk.
const CHUNK_LINE_BYTES_MAX: usize = 256;
const DOUBTFUL_LENGTH: &str = "send either one Content-Length, or Transfer-Encoding: chunked";

#[derive(Debug, PartialEq, Eq)]
pub struct HttpRequest {
    pub method: String,
    pub path: String,
    pub query: String,
    headers: HeaderList,
    pub body: BytesMut,
    /// The client wants the connection to close after the answer.
    pub is_last: bool,
    pub version: HttpVersion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.0 has neither chunks nor `100 Continue`. nginx uses it by default for its upstream servers.
    Http10,
    Http11,
    Http2,
}

/// The headers of a request, with names in lower case. The values of a repeated header are joined with commas.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HeaderList(Vec<(String, String)>);

impl HeaderList {
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn add(&mut self, name: String, value: &str) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, list)) => list.extend([", ", value]),
            None => self.0.push((name, value.into())),
        }
    }

    pub fn set_host(&mut self, authority: &str) {
        self.0.retain(|(name, _)| name != "host");
        self.0.push(("host".into(), authority.into()));
    }
}

impl HttpRequest {
    pub(crate) fn new(method: &str, target: &str, headers: HeaderList, version: HttpVersion) -> HttpRequest {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = if path.is_empty() { "/" } else { path };
        let mut request = HttpRequest {
            method: method.to_ascii_uppercase(),
            path: path.into(),
            query: query.into(),
            headers,
            body: BytesMut::new(),
            is_last: false,
            version,
        };
        request.is_last = version == HttpVersion::Http10 || request.has_token("connection", "close");
        request
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let of_headers = self.headers.0.iter().map(|header| size_of_val(header) + header.0.len() + header.1.len());
        self.method.len() + self.path.len() + self.query.len() + of_headers.sum::<usize>() + self.body.capacity()
    }

    pub(crate) fn expects_continue(&self) -> bool {
        self.version != HttpVersion::Http10 && self.has_token("expect", "100-continue")
    }

    pub(crate) fn content_length(&self) -> Result<Option<usize>, HttpError> {
        let Some(digits) = self.header("content-length") else { return Ok(None) };
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(HttpError::bad(DOUBTFUL_LENGTH));
        }
        within_limit(digits.parse().unwrap_or(u64::MAX)).map(Some)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub fn only_reads(&self) -> bool {
        self.method == "GET" || self.method == "HEAD"
    }

    fn has_token(&self, name: &str, token: &str) -> bool {
        self.header(name).is_some_and(|list| list.split(',').any(|item| item.trim().eq_ignore_ascii_case(token)))
    }
}

#[derive(Debug, Default)]
pub struct RequestParser {
    /// The parser has searched the input up to this offset without finding the end of the head or of the trailers.
    scanned: usize,
    /// The request whose head is parsed, and whose body is still arriving.
    begun: Option<(HttpRequest, BodyLength)>,
    /// The client waits for `100 Continue`. The connection clears this flag when it sends that status.
    pub owes_continue: bool,
}

#[derive(Clone, Copy, Debug)]
enum BodyLength {
    Bytes(usize),
    Chunked,
    /// The last chunk has arrived, and the trailers follow. The input still begins with the line break after that
    /// chunk's size.
    Trailers,
}

impl RequestParser {
    pub fn has_begun(&self) -> bool {
        self.begun.is_some()
    }

    pub fn held_bytes(&self) -> usize {
        self.begun.as_ref().map_or(0, |(request, _)| request.held_bytes())
    }

    /// The `Content-Length` of the request whose body is incomplete.
    pub(crate) fn awaited_body_bytes(&self) -> Option<usize> {
        if let Some((_, BodyLength::Bytes(bytes))) = self.begun { Some(bytes) } else { None }
    }

    /// Takes the next request from `input`, if it is complete.
    pub fn take(&mut self, input: &mut BytesMut) -> Result<Option<HttpRequest>, HttpError> {
        if self.begun.is_none()
            && let Some(head) = self.take_head(input)?
        {
            let request = parse_head(&head)?;
            let length = body_length(&request)?;
            self.owes_continue = request.expects_continue();
            self.begun = Some((request, length));
        }
        if let Some((request, length @ BodyLength::Chunked)) = &mut self.begun
            && take_chunks(input, &mut request.body)?
        {
            *length = BodyLength::Trailers;
        }
        match &mut self.begun {
            Some((request, BodyLength::Bytes(length))) if input.len() >= *length => {
                request.body = input.split_to(*length)
            }
            Some((_, BodyLength::Trailers)) => match self.take_section(input, "the section of trailers")? {
                Some(section) => check_trailers(&section)?,
                None => return Ok(None),
            },
            _ => return Ok(None),
        }
        self.owes_continue = false;
        Ok(self.begun.take().map(|(request, _)| request))
    }

    fn take_head(&mut self, input: &mut BytesMut) -> Result<Option<BytesMut>, HttpError> {
        input.advance(input.iter().take_while(|byte| b"\r\n".contains(byte)).count());
        if input.first().is_some_and(|byte| !byte.is_ascii_alphabetic()) {
            return Err(HttpError::bad(
                "this port speaks HTTP; TLS needs --certs on the node, and frames need the node's other port",
            ));
        }
        self.take_section(input, "the head")
    }

    /// Takes the lines up to and including the first empty one. `name` describes them in the error message.
    fn take_section(&mut self, input: &mut BytesMut, name: &str) -> Result<Option<BytesMut>, HttpError> {
        let searched = input.len().min(HTTP_HEAD_BYTES_MAX);
        let end = (self.scanned..=searched)
            .find(|end| input[..*end].ends_with(b"\n\r\n") || input[..*end].ends_with(b"\n\n"));
        if end.is_none() && searched == HTTP_HEAD_BYTES_MAX {
            return Err(HttpError::bad(format!("{name} has more than {HTTP_HEAD_BYTES_MAX} bytes")).with_status(431));
        }
        self.scanned = if end.is_some() { 0 } else { searched };
        Ok(end.map(|end| input.split_to(end)))
    }
}

fn parse_head(head: &[u8]) -> Result<HttpRequest, HttpError> {
    let mut fields = [httparse::EMPTY_HEADER; HTTP_HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut fields);
    let status =
        parsed.parse(head).map_err(|error| HttpError::bad(format!("this is no request of HTTP/1: {error}")))?;
    let (Status::Complete(_), Some(method), Some(target)) = (status, parsed.method, parsed.path) else {
        return Err(HttpError::bad("the head of the request is incomplete"));
    };
    let mut headers = HeaderList::default();
    for field in parsed.headers {
        headers.add(field.name.to_ascii_lowercase(), &String::from_utf8_lossy(field.value));
    }
    let (authority, target) = split_target(target)?;
    if let Some(authority) = authority {
        headers.set_host(authority);
    }
    let version = if parsed.version == Some(0) { HttpVersion::Http10 } else { HttpVersion::Http11 };
    Ok(HttpRequest::new(method, target, headers, version))
}

/// Splits the authority off an absolute target. The authority replaces `Host` (RFC 9112, section 3.2.2).
fn split_target(target: &str) -> Result<(Option<&str>, &str), HttpError> {
    let is_http = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    let Some((_, rest)) = target.split_once("://").filter(|(scheme, _)| is_http(scheme)) else {
        return Ok((None, target));
    };
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if authority.is_empty() || authority.contains('@') {
        return Err(HttpError::bad("an absolute target needs a host, and takes no name of a user"));
    }
    Ok((Some(authority), rest))
}

/// Checks the form of the trailers, which are then ignored. A proxy checks only the head, so a trailer must never act
/// as a header.
fn check_trailers(section: &[u8]) -> Result<(), HttpError> {
    let has_whole_line_ends = section.split_inclusive(|byte| *byte == b'\n').all(|line| line.ends_with(b"\r\n"));
    let mut fields = [httparse::EMPTY_HEADER; HTTP_HEADERS_MAX];
    match httparse::parse_headers(&section[b"\r\n".len()..], &mut fields) {
        Ok(Status::Complete(_)) if has_whole_line_ends => Ok(()),
        _ => Err(HttpError::bad("the trailers after the body are malformed")),
    }
}

fn body_length(request: &HttpRequest) -> Result<BodyLength, HttpError> {
    match request.header("transfer-encoding") {
        None => Ok(BodyLength::Bytes(request.content_length()?.unwrap_or(0))),
        Some(coding) if coding.eq_ignore_ascii_case("chunked") && request.header("content-length").is_none() => {
            Ok(BodyLength::Chunked)
        }
        Some(_) => Err(HttpError::bad(DOUBTFUL_LENGTH)),
    }
}

pub(crate) fn within_limit(bytes: u64) -> Result<usize, HttpError> {
    let too_large = || {
        HttpError::bad(format!("the body has more than {HTTP_BODY_BYTES_MAX} bytes; a value has at most 1.5 MiB"))
            .with_status(413)
    };
    usize::try_from(bytes).ok().filter(|bytes| *bytes <= HTTP_BODY_BYTES_MAX).ok_or_else(too_large)
}

/// Moves the complete chunks to `body`, and returns whether the last chunk has arrived. The line break after the last
/// chunk's size stays in `input`, so that `take_section` finds the end of empty trailers too.
fn take_chunks(input: &mut BytesMut, body: &mut BytesMut) -> Result<bool, HttpError> {
    let malformed = || HttpError::bad("a chunk of the body is malformed");
    loop {
        let (start, size) = match httparse::parse_chunk_size(&input[..input.len().min(CHUNK_LINE_BYTES_MAX)]) {
            Ok(Status::Complete((start, size)))
                if input[0].is_ascii_hexdigit() && !input[..start - 1].contains(&b'\n') =>
            {
                (start, size)
            }
            Ok(Status::Partial) if input.len() < CHUNK_LINE_BYTES_MAX => return Ok(false),
            _ => return Err(malformed()),
        };
        if size == 0 {
            input.advance(start - b"\r\n".len());
            return Ok(true);
        }
        let end = start + within_limit(size.saturating_add(body.len() as u64))? - body.len();
        match input.get(end..end + 2) {
            None => return Ok(false),
            Some(b"\r\n") => body.extend_from_slice(&input[start..end]),
            Some(_) => return Err(malformed()),
        }
        input.advance(end + 2);
    }
}

#[cfg(feature = "mutants")]
impl RequestParser {
    /// Call this only before the parser has returned an error.
    pub(crate) fn check_invariants(&self, input: &[u8]) {
        let scanned = self.scanned;
        let seeks_empty_line = matches!(self.begun, None | Some((_, BodyLength::Trailers)));
        let scanned_max = if seeks_empty_line { input.len().min(HTTP_HEAD_BYTES_MAX - 1) } else { 0 };
        assert!(scanned <= scanned_max, "the parser has scanned {scanned} bytes, and at most {scanned_max} count");
        assert!(self.has_begun() || !self.owes_continue, "the status 100 is owed without a request");
        if let Some((request, _)) = &self.begun {
            let body_bytes = request.body.len().max(self.awaited_body_bytes().unwrap_or(0));
            assert!(body_bytes <= HTTP_BODY_BYTES_MAX, "the parser takes a body of {body_bytes} bytes");
        }
    }
}
