//! One blocking connection that sends batches of gRPC calls with loadgen's client, and checks every response.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use loadgen::grpc::{CallResult, Calls, Responses};

use crate::nodes::TIMEOUT;

const READ_BYTES: usize = 64 * 1024;

#[derive(Clone, Copy)]
pub struct Method {
    pub path: &'static str,
    /// Encodes the request with this number.
    pub request: fn(u64) -> Vec<u8>,
    /// Checks a response.
    pub is_expected: fn(&[u8]) -> bool,
}

pub struct GrpcTalk {
    socket: TcpStream,
    calls: Calls,
}

impl GrpcTalk {
    pub fn open(address: &str, token: Option<&str>) -> io::Result<GrpcTalk> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut talk = GrpcTalk { socket, calls: Calls::new(token, Responses::Keep) };
        talk.flush()?;
        // Wait until the client has queued the acknowledgement of the server's settings. It must precede the first call,
        // so that each run sends the same bytes.
        while talk.calls.outgoing.is_empty() {
            talk.read()?;
            talk.calls.take_ended().map_err(io::Error::other)?;
        }
        talk.flush()?;
        Ok(talk)
    }

    /// Sends the requests with these numbers at once, and waits for all answers. The node's window of 16 MiB holds each
    /// batch, so flow control never splits a batch.
    pub fn batch(&mut self, method: Method, numbers: Range<u64>) -> io::Result<()> {
        for number in numbers.clone() {
            self.calls.queue(method.path, &(method.request)(number));
        }
        let call_count = numbers.end - numbers.start;
        let mut expected_count = 0;
        for _ in numbers {
            match self.next_result()? {
                CallResult::Response(response) if (method.is_expected)(&response) => expected_count += 1,
                CallResult::Response(_) | CallResult::Refused => {}
                CallResult::Reset(code) => return Err(io::Error::other(format!("the node aborts a call: {code:?}"))),
            }
        }
        if expected_count != call_count {
            return Err(io::Error::other(format!("{expected_count} of {call_count} calls have the expected response")));
        }
        Ok(())
    }

    /// Sends the queued bytes, and waits until a call ends.
    fn next_result(&mut self) -> io::Result<CallResult> {
        loop {
            if let Some(ended) = self.calls.take_ended().map_err(io::Error::other)? {
                return Ok(ended.result);
            }
            self.flush()?;
            self.read()?;
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all(&self.calls.outgoing.split())
    }

    fn read(&mut self) -> io::Result<()> {
        let mut buffer = [0; READ_BYTES];
        match self.socket.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(length) => self.calls.incoming.extend_from_slice(&buffer[..length]),
            // The caller checks for a signal between two batches.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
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
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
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
