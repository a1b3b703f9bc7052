//! A blocking client of gRPC on one connection. It obeys the server's windows, and keeps its own wide open by default.

use std::collections::BTreeMap;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;

use super::frames::{self, *};
use super::inflater::Inflater;
use crate::common::site::connect;
use crate::common::{WAIT_MAX, eventually};

/// The code and the sentence at the end of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallEnd(pub u32, pub String);

pub fn ended(code: u32, sentence: &str) -> CallEnd {
    CallEnd(code, sentence.to_string())
}

/// A cluster can have its leader before all nodes listen.
pub fn await_port(address: &str) {
    eventually("the node listens", || TcpStream::connect(address).is_ok());
}

pub trait Link: Read + Write {}

impl<T: Read + Write> Link for T {}

#[derive(Default)]
struct Stream {
    /// The sum of the server's window updates, less the sent bytes.
    credit_bytes: i64,
    input: BytesMut,
    end: Option<CallEnd>,
}

pub struct GrpcClient {
    link: BufReader<Box<dyn Link>>,
    inflater: Inflater,
    /// Stream 0 stands for the connection.
    streams: BTreeMap<u32, Stream>,
    /// The server's window for a new stream.
    pub initial_window_bytes: i64,
    next_stream: u32,
    /// The last accepted stream and the error code in the server's GOAWAY.
    goaway: Option<(u32, u32)>,
    /// Each further call sends it.
    pub metadata: Vec<(&'static str, &'static str)>,
    pub token: Option<String>,
}

impl GrpcClient {
    pub fn to(address: &str) -> GrpcClient {
        GrpcClient::with_window(address, WINDOW_BYTES_MAX)
    }

    /// The server may send only `window_bytes` on a stream, until [`GrpcClient::widen`].
    pub fn with_window(address: &str, window_bytes: u32) -> GrpcClient {
        await_port(address);
        let socket = connect(address);
        socket.set_write_timeout(Some(WAIT_MAX)).unwrap();
        GrpcClient::over(socket, window_bytes)
    }

    pub fn over(link: impl Link + 'static, window_bytes: u32) -> GrpcClient {
        let mut client = GrpcClient {
            link: BufReader::new(Box::new(link)),
            inflater: Inflater::new(),
            streams: BTreeMap::from([(0, Stream::default())]),
            initial_window_bytes: DEFAULT_WINDOW_BYTES.into(),
            next_stream: 1,
            goaway: None,
            metadata: Vec::new(),
            token: None,
        };
        client.write(&greeting(window_bytes));
        // The server's first frame has its settings.
        client.read_frame();
        client
    }

    pub fn try_call<A: Message + Default>(&mut self, path: &str, request: &impl Message) -> Result<A, CallEnd> {
        let stream = self.begin(path, request);
        let answer = self.try_receive(stream)?;
        assert_eq!(self.end_of(stream), ended(0, ""));
        Ok(answer)
    }

    #[track_caller]
    pub fn call<A: Message + Default>(&mut self, path: &str, request: &impl Message) -> A {
        self.try_call(path, request).expect(path)
    }

    #[track_caller]
    pub fn refusal(&mut self, path: &str, request: &impl Message) -> CallEnd {
        self.try_call::<()>(path, request).expect_err(path)
    }

    /// Sends the only request of a call.
    pub fn begin(&mut self, path: &str, request: &impl Message) -> u32 {
        let stream = self.open(path);
        self.send(stream, request);
        self.end_input(stream);
        stream
    }

    pub fn open(&mut self, path: &str) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.streams.insert(stream, Stream::default());
        let token = self.token.as_deref().map(|token| ("token", token));
        let metadata: Vec<_> = self.metadata.iter().copied().chain(token).collect();
        self.write(&frames::open(stream, path, &metadata));
        stream
    }

    pub fn send(&mut self, stream: u32, message: &impl Message) {
        let has_gzip = self.metadata.contains(&("grpc-encoding", "gzip"));
        self.send_bytes(stream, &if has_gzip { compressed(message) } else { with_prefix(message) });
    }

    /// Messages that fit one frame reach the server together.
    pub fn send_all(&mut self, stream: u32, messages: &[impl Message]) {
        self.send_bytes(stream, &messages.iter().map(with_prefix).collect::<Vec<_>>().concat());
    }

    pub fn end_input(&mut self, stream: u32) {
        if self.streams[&stream].end.is_none() {
            self.write(&frame(DATA, END_STREAM, stream, &[]));
        }
    }

    pub fn widen(&mut self, stream: u32, bytes: u32) {
        self.write(&window_update(stream, bytes));
    }

    pub fn cancel(&mut self, stream: u32) {
        self.write(&cancel(stream));
    }

    pub fn try_receive<A: Message + Default>(&mut self, stream: u32) -> Result<A, CallEnd> {
        loop {
            let Stream { input, end, .. } = self.stream(stream);
            if let Some(message) = take_message(input) {
                return Ok(A::decode(message).unwrap());
            }
            if let Some(end) = end {
                assert!(input.is_empty(), "the call ends within a message: {end:?}");
                return Err(end.clone());
            }
            self.read_frame();
        }
    }

    #[track_caller]
    pub fn receive<A: Message + Default>(&mut self, stream: u32) -> A {
        self.try_receive(stream).expect("the call has a further message")
    }

    #[track_caller]
    pub fn end_of(&mut self, stream: u32) -> CallEnd {
        self.try_receive::<()>(stream).expect_err("the call has no further message")
    }

    /// Returns the last accepted stream and the error code.
    pub fn await_goaway(&mut self) -> (u32, u32) {
        loop {
            match self.goaway {
                Some(goaway) => return goaway,
                None => self.read_frame(),
            }
        }
    }

    fn stream(&mut self, stream: u32) -> &mut Stream {
        self.streams.get_mut(&stream).expect("the client has opened the stream")
    }

    fn write(&mut self, bytes: &[u8]) {
        self.link.get_mut().write_all(bytes).unwrap();
    }

    /// Stops early if the server ends the call.
    fn send_bytes(&mut self, stream: u32, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.streams[&stream].end.is_none() {
            let of_stream = self.initial_window_bytes + self.streams[&stream].credit_bytes;
            let of_connection = i64::from(DEFAULT_WINDOW_BYTES) + self.streams[&0].credit_bytes;
            let length = of_stream.min(of_connection).min(bytes.len().min(PAYLOAD_BYTES_MAX) as i64);
            if length <= 0 {
                self.read_frame();
                continue;
            }
            self.stream(stream).credit_bytes -= length;
            self.stream(0).credit_bytes -= length;
            let (payload, rest) = bytes.split_at(length as usize);
            self.write(&frame(DATA, 0, stream, payload));
            bytes = rest;
        }
    }

    fn read_frame(&mut self) {
        let mut head = [0; HEAD_BYTES];
        self.link.read_exact(&mut head).expect("the server sends a frame");
        let mut payload = vec![0; (&head[..]).get_uint(3) as usize];
        self.link.read_exact(&mut payload).expect("the server completes its frame");
        let stream = (&head[5..]).get_u32();
        let mut payload = &payload[..];
        match head[3] {
            DATA => self.stream(stream).input.extend_from_slice(payload),
            HEADERS => self.on_headers(stream, payload),
            RESET => drop(self.stream(stream).end.get_or_insert(ended(1, "the server has reset the stream"))),
            SETTINGS if head[4] != ACK => self.on_settings(payload),
            GOAWAY => self.goaway = Some((payload.get_u32(), payload.get_u32())),
            WINDOW_UPDATE => self.stream(stream).credit_bytes += i64::from(payload.get_u32()),
            _ => {}
        }
    }

    fn on_headers(&mut self, stream: u32, block: &[u8]) {
        let mut headers = self.inflater.headers(block);
        if let Some(code) = headers.remove("grpc-status") {
            let sentence = headers.remove("grpc-message").unwrap_or_default();
            self.stream(stream).end = Some(CallEnd(code.parse().unwrap(), sentence));
        }
    }

    fn on_settings(&mut self, payload: &[u8]) {
        if let Some(mut value) = payload.chunks(6).find_map(|setting| setting.strip_prefix(&INITIAL_WINDOW_SETTING)) {
            self.initial_window_bytes = value.get_u32().into();
        }
        self.write(&frame(SETTINGS, ACK, 0, &[]));
    }
}

fn take_message(input: &mut BytesMut) -> Option<Bytes> {
    let length = 5 + input.get(1..5)?.get_u32() as usize;
    (input.len() >= length).then(|| input.split_to(length).freeze().slice(5..))
}
