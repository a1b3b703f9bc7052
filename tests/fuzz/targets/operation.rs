//! Targets for HTTP and for the configuration file. rustls has its own fuzzers for TLS and PEM.

use std::path::Path;

use bytes::BytesMut;
use raftkv::http::Site;
use raftkv::http::request::{HttpRequest, RequestParser};
use raftkv::http::response::HttpError;
use raftkv::http::routes::{ClientTrust, HttpStep, route};

use super::port::{PurePort, check_frame};
use super::within_memory;

fn first_request(bytes: &[u8], piece_bytes: usize) -> Option<Result<HttpRequest, HttpError>> {
    let (mut parser, mut input) = (RequestParser::default(), BytesMut::new());
    bytes.chunks(piece_bytes).find_map(|piece| {
        input.extend_from_slice(piece);
        parser.take(&mut input).transpose()
    })
}

/// The request must not depend on the pieces, and the node must be able to read the frame for it.
pub fn http_request(bytes: &[u8]) -> bool {
    let whole = within_memory(bytes, || first_request(bytes, usize::MAX));
    assert_eq!(whole, first_request(bytes, 1));
    // A node makes its site and its counters once, so they are no memory of a request.
    let site = Site::default();
    let port = raftkv_net::PortState { memory: raftkv_net::PortMemory::unused(256 << 20), ..Default::default() };
    let handled = within_memory(bytes, || route(whole?.ok()?, ClientTrust::Trusted, &port, &site).ok());
    let Some(HttpStep::Ask(request, _)) = handled else { return false };
    check_frame(&request);
    true
}

pub fn http_transaction(bytes: &[u8]) -> bool {
    let head = format!("POST /v1/txn HTTP/1.1\r\nX-Raftkv: 1\r\nContent-Length: {}\r\n\r\n", bytes.len());
    http_request(&[head.as_bytes(), bytes].concat())
}

/// The route only makes a call. A session must run that call, and the port checks the frame for each of its requests.
pub fn gateway_request(bytes: &[u8]) -> bool {
    let (method, body) = bytes.split_at(bytes.iter().position(|byte| *byte == b' ').unwrap_or(0));
    let head = format!("POST /v3/{} HTTP/1.1\r\nContent-Length: {}\r\n\r\n", method.escape_ascii(), body.len());
    let input = [head.as_bytes(), body].concat();
    let mut port = PurePort::new("value".into());
    let client = port.connect();
    port.send(client, &input);
    port.close(client);
    // The first session loads the descriptors of the messages, which must not count as the memory of one request.
    http_request(&input);
    port.requests > 0
}

pub fn config_file(bytes: &[u8]) -> bool {
    let parsed = raftkv::cli::config::parse_file(bytes, Path::new("node.toml"));
    parsed.inspect_err(|why| assert!(why.starts_with("node.toml:"), "{why}")).is_ok()
}
