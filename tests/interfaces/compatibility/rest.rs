//! A small client for etcd's JSON gateway.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::common::site::connect;
use crate::common::talk::Talk;

pub struct Gateway(Talk<TcpStream>);

impl Gateway {
    pub fn to(address: &str) -> Gateway {
        Gateway(Talk(BufReader::new(connect(address))))
    }

    /// `request` is a method and a body. Returns the status, and the length of a body without chunks.
    fn begin(&mut self, request: &str, headers: &str) -> (u16, Option<usize>) {
        let (method, body) = request.split_once(' ').unwrap_or((request, ""));
        let text = format!(
            "POST /v3/{method} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.0.get_mut().write_all(text.as_bytes()).unwrap();
        let head: Vec<_> = std::iter::repeat_with(|| self.0.line()).take_while(|line| !line.is_empty()).collect();
        (
            head[0][9..12].parse().unwrap(),
            head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok()),
        )
    }

    /// Returns the status, and leaves the body unread.
    pub fn status_of(&mut self, request: &str) -> u16 {
        self.begin(request, "").0
    }

    /// Returns the gRPC code of a failed call, or 0. It leaves the body of a successful call unread.
    pub fn code_of(mut self, request: &str, headers: &str) -> u32 {
        let (status, length) = self.begin(request, headers);
        if status == 200 {
            return 0;
        }
        let error: Value = serde_json::from_slice(&self.bytes(length.unwrap())).unwrap();
        error["code"].as_u64().unwrap() as u32
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    fn chunk(&mut self) -> Option<Vec<u8>> {
        let length = usize::from_str_radix(&self.0.line(), 16).unwrap();
        let bytes = self.bytes(length);
        // Trailers may follow the last chunk.
        while !self.0.line().is_empty() {}
        (length > 0).then_some(bytes)
    }

    pub fn ask(&mut self, request: &str) -> (u16, Value) {
        self.ask_with(request, "")
    }

    /// Each of the `headers` ends with CRLF.
    pub fn ask_with(&mut self, request: &str, headers: &str) -> (u16, Value) {
        let (status, length) = self.begin(request, headers);
        let body = match length {
            Some(length) => self.bytes(length),
            None => std::iter::from_fn(|| self.chunk()).flatten().collect(),
        };
        (status, serde_json::from_slice(&body).unwrap())
    }

    #[track_caller]
    pub fn succeed(&mut self, request: &str) -> Value {
        let (status, answer) = self.ask(request);
        assert_eq!(status, 200, "{request:.200}: {answer}");
        answer
    }

    /// The messages of a watch, without their wrapper `result`. Each chunk must be one message.
    pub fn watch(address: &str, body: &str) -> impl Iterator<Item = Value> + use<> {
        Gateway::watch_with(address, body, "")
    }

    /// Each of the `headers` ends with CRLF.
    pub fn watch_with(address: &str, body: &str, headers: &str) -> impl Iterator<Item = Value> + use<> {
        let mut gateway = Gateway::to(address);
        assert_eq!(gateway.begin(&format!("watch {body}"), headers), (200, None));
        let chunks = std::iter::from_fn(move || gateway.chunk()).filter(|chunk| chunk != b"\n");
        chunks
            .map(|chunk| serde_json::from_slice::<Value>(&chunk).unwrap())
            .map(|message| message.get("result").cloned().unwrap_or(message))
    }
}

pub fn revision(answer: &Value) -> Option<u64> {
    answer["header"]["revision"].as_str()?.parse().ok()
}
