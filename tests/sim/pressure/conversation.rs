//! The requests and answers of one connection, as bytes of its protocol.

use prost::Message;
use raftkv_etcd::messages::etcdserverpb::{PutRequest, RangeRequest};

use crate::agents::etcd::{Http2Client, Received};
use crate::prelude::*;

listed_enum! {
    pub enum Protocol {
        Redis,
        Grpc,
        Lines,
        Http,
        Frames,
    }
}

impl Protocol {
    pub fn is_of_http_port(self) -> bool {
        matches!(self, Protocol::Http | Protocol::Grpc)
    }
}

listed_enum! {
    pub enum ValueSize {
        Moderate,
        Large,
    }
}

impl ValueSize {
    /// The key at which the store has a value of this size.
    pub fn key(self) -> &'static str {
        if self == ValueSize::Large { "large" } else { "moderate" }
    }

    pub fn bytes(self) -> usize {
        if self == ValueSize::Large { 1_000_000 } else { 100_000 }
    }

    pub fn value(self) -> String {
        "v".repeat(self.bytes())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Put(ValueSize),
    Get(ValueSize),
}

pub struct Conversation {
    protocol: Protocol,
    http2: Http2Client,
    calls: u32,
    /// The stream of the small call that is open beside the others.
    pub small_call: Option<u32>,
    pub output: BytesMut,
    pub input: BytesMut,
}

impl Conversation {
    pub fn new(protocol: Protocol) -> Conversation {
        Conversation {
            protocol,
            http2: Http2Client::open(None),
            calls: 0,
            small_call: None,
            output: BytesMut::new(),
            input: BytesMut::new(),
        }
    }

    /// Opens a stream for watches, as most clients of etcd do beside their calls.
    pub fn open_watch_stream(&mut self) {
        self.calls += 1;
        self.http2.begin(2 * self.calls - 1, "/etcdserverpb.Watch/Watch", &[]);
    }

    /// Reads an absent key in gRPC. Its answer does not count in [`Conversation::take_replies`].
    pub fn send_small_call(&mut self) {
        self.calls += 1;
        self.small_call = Some(2 * self.calls - 1);
        self.send_range("absent");
    }

    pub fn send(&mut self, call: Call) {
        self.calls += 1;
        let bulk = |word: &str| format!("${}\r\n{word}\r\n", word.len());
        let text = match (self.protocol, call) {
            (Protocol::Frames, _) => return self.send_frame(call),
            (Protocol::Grpc, Call::Put(size)) => {
                let put = PutRequest { key: "k".into(), value: size.value().into(), ..PutRequest::default() };
                return self.send_unary("/etcdserverpb.KV/Put", put);
            }
            (Protocol::Grpc, Call::Get(size)) => return self.send_range(size.key()),
            (Protocol::Lines, Call::Put(size)) => format!("PUT k {}\n", size.value()),
            (Protocol::Lines, Call::Get(size)) => format!("GET {}\n", size.key()),
            (Protocol::Redis, Call::Put(size)) => format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n{}", bulk(&size.value())),
            (Protocol::Redis, Call::Get(size)) => format!("*2\r\n$3\r\nGET\r\n{}", bulk(size.key())),
            (Protocol::Http, Call::Put(size)) => {
                let (bytes, value) = (size.bytes(), size.value());
                format!("PUT /v1/kv/k HTTP/1.1\r\nX-Raftkv: 1\r\nContent-Length: {bytes}\r\n\r\n{value}")
            }
            (Protocol::Http, Call::Get(size)) => format!("GET /v1/kv/{} HTTP/1.1\r\n\r\n", size.key()),
        };
        self.output.extend_from_slice(text.as_bytes());
    }

    fn send_frame(&mut self, call: Call) {
        let request = match call {
            Call::Put(size) => Request::Write(Operation::Put { key: "k".into(), value: size.value().into() }),
            Call::Get(size) => Request::Get { key: size.key().into(), revision: None },
        };
        raftkv_wire::encode_request(self.calls.into(), &request, IfNotLeading::Forward, &mut self.output);
    }

    fn send_range(&mut self, key: &'static str) {
        self.send_unary("/etcdserverpb.KV/Range", RangeRequest { key: key.into(), ..RangeRequest::default() });
    }

    fn send_unary(&mut self, path: &str, message: impl Message) {
        let stream = 2 * self.calls - 1;
        self.http2.begin(stream, path, &[]);
        self.http2.send(stream, &message.encode_to_vec());
        self.http2.end(stream);
        self.output.unsplit(self.http2.output.split());
    }

    /// Takes the complete answers off the input, and returns their number. The error describes a call that has failed.
    pub fn take_replies(&mut self) -> Result<usize, String> {
        if self.protocol == Protocol::Grpc {
            return self.take_grpc_answers();
        }
        let mut answers = 0;
        while let Some(answer) = self.take_ordered_answer() {
            answer?;
            answers += 1;
        }
        Ok(answers)
    }

    fn take_grpc_answers(&mut self) -> Result<usize, String> {
        let mut answers = 0;
        for (stream, received) in self.http2.receive(&mut self.input) {
            match received {
                Received::Message(_) => {}
                Received::End(Ok(())) if self.small_call == Some(stream) => self.small_call = None,
                Received::End(Ok(())) => answers += 1,
                Received::End(Err(status)) => return Err(status.message),
                Received::Reset { .. } => return Err("the node has reset the stream".into()),
            }
        }
        self.output.unsplit(self.http2.output.split());
        Ok(answers)
    }

    fn take_ordered_answer(&mut self) -> Option<Result<(), String>> {
        if self.protocol == Protocol::Frames {
            return Some(take_frame(&mut self.input)?.1.map(drop).map_err(|error| error.to_string()));
        }
        let text = std::str::from_utf8(&self.input).expect("all values are text");
        let end_of_head = if self.protocol == Protocol::Http { "\r\n\r\n" } else { "\n" };
        let head = &text[..text.find(end_of_head)? + end_of_head.len()];
        let number = |text: &str| text.trim().parse::<usize>().expect("a length is a number");
        let (body_bytes, has_failed) = match self.protocol {
            Protocol::Redis => (head.strip_prefix('$').map_or(0, |length| number(length) + 2), head.starts_with('-')),
            Protocol::Http => {
                let length = head.lines().find_map(|line| line.strip_prefix("Content-Length:"));
                (length.map_or(0, number), !head.starts_with("HTTP/1.1 2"))
            }
            _ => (0, head.starts_with("ERR")),
        };
        let answer = text.get(..head.len() + body_bytes)?;
        let (length, result) = (answer.len(), if has_failed { Err(answer.to_string()) } else { Ok(()) });
        drop(self.input.split_to(length));
        Some(result)
    }
}
