//! One connection that sends batches of gRPC calls as fixed HTTP/2 frames, and checks every answer. It decodes no headers:
//! a refused call has no message.
//!
//! ```text
//! frame:   | length: u24 | type: u8 | flags: u8 | stream: u32 | payload |
//! message: | 0: not compressed | length: u32 | protobuf |
//! ```

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use crate::nodes::PATIENCE;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The window for the answers of a whole measurement. The node's window of 16 MiB holds each batch.
const WINDOW_BYTES: u32 = 1 << 30;
const INITIAL_WINDOW_SETTING: &[u8] = &[0, 4];
const MESSAGE_PREFIX_BYTES: usize = 5;
/// The headers after the path. The first call enters them into HPACK's table.
const FIRST_HEADERS_END: &[u8] = b"\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers";
/// Later calls name all headers by their index, as real clients do.
const LATER_HEADERS: &[u8] = b"\x83\x86\xc1\xc0\xbf\xbe";
const LATER_HEADERS_WITH_TOKEN: &[u8] = b"\x83\x86\xc2\xc1\xc0\xbf\xbe";

#[derive(Clone, Copy)]
pub struct Method {
    pub path: &'static str,
    /// Encodes the request with this number.
    pub request: fn(u64) -> Vec<u8>,
    /// Checks a response.
    pub is_expected: fn(&[u8]) -> bool,
}

/// All calls of one connection must have the same method.
pub struct GrpcTalk {
    stream: BufReader<TcpStream>,
    calls: u32,
    /// The header with the user's token, for HPACK's table. It is empty without a user.
    token_header: Vec<u8>,
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl GrpcTalk {
    pub fn open(address: &str, token: Option<&str>) -> io::Result<GrpcTalk> {
        let mut socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let window = frame(WINDOW_UPDATE, 0, 0, &WINDOW_BYTES.to_be_bytes());
        let settings = frame(SETTINGS, 0, 0, &[INITIAL_WINDOW_SETTING, &WINDOW_BYTES.to_be_bytes()].concat());
        socket.write_all(&[PREFACE, &settings, &window].concat())?;
        let token_header = token.map(|token| [b"\x40\x05token", &[token.len() as u8][..], token.as_bytes()].concat());
        let mut talk =
            GrpcTalk { stream: BufReader::new(socket), calls: 0, token_header: token_header.unwrap_or_default() };
        // A server's first frame has its settings.
        talk.read_frame()?;
        talk.stream.get_mut().write_all(&frame(SETTINGS, ACK, 0, &[]))?;
        Ok(talk)
    }

    /// Sends the requests with these numbers at once, and waits for all answers.
    pub fn batch(&mut self, method: Method, numbers: Range<u64>) -> io::Result<()> {
        let calls: Vec<Vec<u8>> = numbers.map(|number| self.next_call(method, number)).collect();
        self.stream.get_mut().write_all(&calls.concat())?;
        let mut bodies = BTreeMap::<u32, Vec<u8>>::new();
        let mut ended = 0;
        while ended < calls.len() {
            let Frame { kind, flags, stream, payload } = self.read_frame()?;
            match kind {
                DATA => bodies.entry(stream).or_default().extend_from_slice(&payload),
                HEADERS if flags & END_STREAM != 0 => ended += 1,
                RST_STREAM | GOAWAY => return Err(io::Error::other(format!("the node aborts a call: {payload:?}"))),
                _ => {}
            }
        }
        let answered =
            bodies.values().filter(|body| body.get(MESSAGE_PREFIX_BYTES..).is_some_and(method.is_expected)).count();
        if answered != ended {
            return Err(io::Error::other(format!("{answered} of {ended} calls have the expected response")));
        }
        Ok(())
    }

    fn next_call(&mut self, Method { path, request, .. }: Method, number: u64) -> Vec<u8> {
        let headers = match self.calls {
            0 => [b"\x83\x86\x44", &[path.len() as u8][..], path.as_bytes(), FIRST_HEADERS_END, &self.token_header]
                .concat(),
            _ if self.token_header.is_empty() => LATER_HEADERS.to_vec(),
            _ => LATER_HEADERS_WITH_TOKEN.to_vec(),
        };
        let stream = 2 * self.calls + 1;
        self.calls += 1;
        let request = request(number);
        let message = [&[0][..], &(request.len() as u32).to_be_bytes(), &request].concat();
        [frame(HEADERS, END_HEADERS, stream, &headers), frame(DATA, END_STREAM, stream, &message)].concat()
    }

    fn read_frame(&mut self) -> io::Result<Frame> {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head)?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        self.stream.read_exact(&mut payload)?;
        let [_, _, _, kind, flags, stream @ ..] = head;
        Ok(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// The preface, the settings, the connection's window, and the acknowledgement of the server's settings.
    const OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
        \0\0\x06\x04\0\0\0\0\0\0\x04\x40\0\0\0\
        \0\0\x04\x08\0\0\0\0\0\x40\0\0\0\
        \0\0\0\x04\x01\0\0\0\0";
    const FIRST_HEADERS: &[u8] = b"\x83\x86\x44\x04/a/B\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers";
    const METHOD: Method = Method { path: "/a/B", request: |number| vec![number as u8], is_expected: |it| it == b"ok" };

    /// The frames of a call with a request of one byte.
    fn call(stream: u8, headers: &[u8], request: u8) -> Vec<u8> {
        let headers_head = [0, 0, headers.len() as u8, 1, 4, 0, 0, 0, stream];
        [&headers_head, headers, &[0, 0, 6, 0, 1, 0, 0, 0, stream], &[0, 0, 0, 0, 1, request]].concat()
    }

    /// Sends a batch of two calls to a server that answers each with `response`. Returns the result and all sent bytes.
    fn send_two_calls(token: Option<&str>, response: &'static [u8; 2], sent_bytes: usize) -> (io::Result<()>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            socket.write_all(b"\0\0\0\x04\0\0\0\0\0").unwrap();
            let mut sent = vec![0; sent_bytes];
            socket.read_exact(&mut sent).unwrap();
            for stream in [1, 3] {
                let data = [&[0, 0, 7, 0, 0, 0, 0, 0, stream, 0, 0, 0, 0, 2][..], response].concat();
                socket.write_all(&[&data[..], &[0, 0, 0, 1, 5, 0, 0, 0, stream]].concat()).unwrap();
            }
            socket.read_to_end(&mut sent).unwrap();
            sent
        });
        let result = GrpcTalk::open(&address, token).unwrap().batch(METHOD, 7..9);
        (result, server.join().unwrap())
    }

    /// The recorded counts depend on these bytes. For example, a header that is spelled out costs more than an index.
    #[test]
    fn the_calls_have_the_bytes_of_the_recorded_counts() {
        let anonymous = [OPENING, &call(1, FIRST_HEADERS, 7), &call(3, b"\x83\x86\xc1\xc0\xbf\xbe", 8)].concat();
        let first_with_token = [FIRST_HEADERS, b"\x40\x05token\x03abc"].concat();
        let of_user = [OPENING, &call(1, &first_with_token, 7), &call(3, b"\x83\x86\xc2\xc1\xc0\xbf\xbe", 8)].concat();
        for (token, expected) in [(None, anonymous), (Some("abc"), of_user)] {
            let (result, sent) = send_two_calls(token, b"ok", expected.len());
            result.unwrap();
            assert_eq!(sent, expected);
        }
    }

    #[test]
    fn an_unexpected_response_fails_the_batch() {
        let sent_bytes = OPENING.len() + call(1, FIRST_HEADERS, 7).len() + call(3, &[0; 6], 8).len();
        let (result, _) = send_two_calls(None, b"no", sent_bytes);
        assert_eq!(result.unwrap_err().to_string(), "0 of 2 calls have the expected response");
    }
}
