//! One non-blocking connection: requests go in, and their outcomes come out. It speaks each [`Protocol`].

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use clap::ValueEnum;
use mio::net::TcpStream;
use raftkv_api::{Applied, Credentials, ErrorCode, Operation, Outcome, ReadBy, Request};
use raftkv_client::Pipeline;
use raftkv_tls::TlsSession;
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

use crate::grpc::{CallResult, Calls, Responses};
use crate::history::{Asked, Found};
use crate::nats::NatsCodec;
use crate::resp;
use crate::zookeeper::ZooKeeperCodec;

/// Bytes of one read. After `READS_MAX` reads, other connections have their turn.
const READ_BYTES: usize = 64 * 1024;
const READS_MAX: usize = 4;
const UNASKED: &str = "an answer without a request";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// Length-prefixed protobuf, as in the client library
    Frames,
    /// One command per line, as with netcat
    Lines,
    /// The protocol of Redis, for comparisons
    Resp,
    /// etcd's gRPC, on etcd or on raftkv's HTTP port; --depth is the number of streams
    Grpc,
    /// Only `compare` uses these two, because their servers need a bucket or nodes first. They carry only plain puts.
    #[value(skip)]
    Nats,
    #[value(skip)]
    ZooKeeper,
}

impl Protocol {
    /// Whether only raftkv speaks this protocol. Then a node can name the other nodes and the leader.
    pub fn is_native(self) -> bool {
        matches!(self, Protocol::Frames | Protocol::Lines)
    }
}

/// A request in flight.
#[derive(Clone, Debug)]
pub struct Sent {
    /// Start of its latency: when it was sent, or, in an open loop, when it was due.
    pub since: Instant,
    pub is_write: bool,
    /// A login counts in no rate or latency.
    pub is_login: bool,
    /// Only in a recorded run.
    pub asked: Option<Asked>,
}

/// Whether a request succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Done,
    Refused { code: String, applied: Applied },
}

/// An answer that has arrived.
#[derive(Debug)]
pub struct Answered {
    pub sent: Sent,
    pub verdict: Verdict,
    /// The content of the answer. Only in a recorded run.
    pub found: Option<Found>,
    /// The leader's address, if the protocol names it.
    pub leader: Option<Arc<str>>,
}

enum Codec {
    Frames(Box<Pipeline>),
    Lines { outgoing: BytesMut, incoming: BytesMut },
    Resp { outgoing: BytesMut, incoming: BytesMut },
    Grpc(Calls),
    Nats(NatsCodec),
    ZooKeeper(ZooKeeperCodec),
}

pub struct Link {
    pub stream: TcpStream,
    tls: Option<TlsSession>,
    codec: Codec,
    waiting: VecDeque<Sent>,
    /// The connection is established.
    writable: bool,
    /// An event has reported that the server closed its side. No further event will.
    is_ended: bool,
}

impl Link {
    /// Starts to connect. The first writable event shows whether that succeeded. gRPC takes only a token as `credentials`.
    pub fn connect(
        address: SocketAddr,
        source: Option<IpAddr>,
        protocol: Protocol,
        tls: Option<TlsSession>,
        credentials: Option<&Credentials>,
    ) -> io::Result<Link> {
        let stream = match source {
            Some(source) => connect_from(source, address)?,
            None => TcpStream::connect(address)?,
        };
        let codec = match protocol {
            Protocol::Frames => Codec::Frames(Box::default()),
            Protocol::Lines => Codec::Lines { outgoing: BytesMut::new(), incoming: BytesMut::new() },
            Protocol::Resp => Codec::Resp { outgoing: BytesMut::new(), incoming: BytesMut::new() },
            Protocol::Grpc => {
                let token = credentials.map(|credentials| String::from_utf8_lossy(credentials.secret.expose()));
                Codec::Grpc(Calls::new(token.as_deref(), Responses::Discard))
            }
            Protocol::Nats => Codec::Nats(NatsCodec::connect()),
            Protocol::ZooKeeper => Codec::ZooKeeper(ZooKeeperCodec::connect()),
        };
        let mut link = Link { stream, tls, codec, waiting: VecDeque::new(), writable: false, is_ended: false };
        if let Some(credentials) = credentials.filter(|_| protocol != Protocol::Grpc) {
            link.queue(&Request::Login(Box::new(credentials.clone())), ReadBy::Leader, Instant::now(), None);
        }
        Ok(link)
    }

    /// Whether a further request may leave. Behind a failed login, it could miss the user's home, and write other keys.
    pub fn has_room(&self, depth: usize) -> bool {
        self.waiting.len() < depth && self.waiting.front().is_none_or(|sent| !sent.is_login)
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// When the oldest waiting request started to wait.
    pub fn oldest(&self) -> Option<Instant> {
        self.waiting.front().map(|sent| sent.since)
    }

    /// Whether requests may have been sent: none is before the connection is established.
    pub fn has_connected(&self) -> bool {
        self.writable
    }

    /// Gives up the connection, and returns the requests in flight. If it was established, their writes may have been
    /// applied.
    pub fn abandon(self) -> VecDeque<Sent> {
        self.waiting
    }

    pub fn queue(&mut self, request: &Request, read_by: ReadBy, since: Instant, asked: Option<Asked>) {
        let is_login = matches!(request, Request::Login(_));
        self.waiting.push_back(Sent { since, is_write: request.is_write(), is_login, asked });
        match &mut self.codec {
            Codec::Frames(pipeline) => {
                pipeline.queue(request, read_by.if_not_leading(request));
            }
            Codec::Lines { outgoing, .. } => {
                if let (ReadBy::Any, Request::Get { .. }) = (read_by, request) {
                    outgoing.put_slice(b"ANY ");
                }
                write_line(request, outgoing);
            }
            Codec::Resp { outgoing, .. } => resp::write(request, outgoing),
            Codec::Grpc(calls) => calls.queue_request(request),
            Codec::Nats(codec) => codec.queue(request),
            Codec::ZooKeeper(codec) => codec.queue(request),
        }
    }

    /// Notes that the server closed its side. The bytes that it sent before are still read.
    pub fn note_end(&mut self) {
        self.is_ended = true;
    }

    /// `Err`: the connection failed.
    pub fn on_writable(&mut self) -> io::Result<()> {
        if !self.writable {
            if let Some(error) = self.stream.take_error()? {
                return Err(error);
            }
            match self.stream.peer_addr() {
                Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(()),
                connected => connected?,
            };
            self.stream.set_nodelay(true)?;
            self.writable = true;
        }
        self.flush()
    }

    /// Writes as much as the system takes. A writable event follows when it takes more.
    pub fn flush(&mut self) -> io::Result<()> {
        let outgoing = match &mut self.codec {
            Codec::Frames(pipeline) => pipeline.outgoing(),
            Codec::Lines { outgoing, .. } | Codec::Resp { outgoing, .. } => outgoing,
            Codec::Grpc(calls) => &mut calls.outgoing,
            Codec::Nats(codec) => &mut codec.outgoing,
            Codec::ZooKeeper(codec) => &mut codec.outgoing,
        };
        while self.writable && !outgoing.is_empty() {
            let written = match &mut self.tls {
                Some(tls) => tls.write(&mut self.stream, &[io::IoSlice::new(outgoing)]),
                None => self.stream.write(outgoing),
            };
            match written {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => outgoing.advance(written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads at most `READS_MAX` times, and appends the answers to `answers`. Returns true if there may be more to
    /// read.
    pub fn on_readable(&mut self, buffer: &mut Vec<u8>, answers: &mut Vec<Answered>) -> io::Result<bool> {
        buffer.resize(READ_BYTES, 0);
        for _ in 0..READS_MAX {
            let read = match &mut self.tls {
                Some(tls) => tls.read(&mut self.stream, buffer),
                None => self.stream.read(buffer),
            };
            let has_more = self.tls.as_ref().is_some_and(TlsSession::may_have_input);
            match read {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(read) => {
                    self.take_replies(&buffer[..read], answers)?;
                    // A short read has emptied the socket, and an event reports new bytes (epoll(7), on edge-triggered
                    // streams). Another read would find nothing, and its time would count as latency.
                    if read < READ_BYTES && !self.is_ended && !has_more {
                        return Ok(false);
                    }
                }
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected) => {
                    // Requests may have waited for the handshake.
                    return self.flush().map(|()| has_more);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn take_replies(&mut self, bytes: &[u8], answers: &mut Vec<Answered>) -> io::Result<()> {
        let broken = |why: String| io::Error::new(ErrorKind::InvalidData, why);
        let unasked = || broken(UNASKED.to_string());
        match &mut self.codec {
            Codec::Frames(pipeline) => {
                pipeline.incoming().put_slice(bytes);
                while let Some((_, reply)) = pipeline.take_reply().map_err(broken)? {
                    let sent = self.waiting.pop_front().ok_or_else(unasked)?;
                    let (verdict, found) = match reply.result {
                        Ok(outcome) => {
                            (outcome_verdict(&outcome), sent.asked.as_ref().and_then(|_| Found::in_reply(outcome)))
                        }
                        Err(error) => {
                            (Verdict::Refused { code: error.code.to_string(), applied: error.code.applied() }, None)
                        }
                    };
                    let leader = reply.leader.map(|leader| leader.address);
                    let leader = leader.filter(|address| !address.is_empty());
                    answers.push(Answered { sent, verdict, found, leader });
                }
            }
            Codec::Lines { incoming, .. } => {
                incoming.put_slice(bytes);
                while let Some(end) = incoming.iter().position(|byte| *byte == b'\n') {
                    let line = incoming.split_to(end + 1);
                    let sent = self.waiting.pop_front().ok_or_else(unasked)?;
                    let found = sent.asked.as_ref().map(|asked| asked.found_in_line(&line));
                    answers.push(Answered { sent, verdict: line_verdict(&line), found, leader: None });
                }
            }
            Codec::Resp { incoming, .. } => {
                incoming.put_slice(bytes);
                take_in_order(&mut self.waiting, answers, || resp::take(incoming)).map_err(broken)?;
            }
            Codec::Nats(codec) => {
                codec.incoming.put_slice(bytes);
                take_in_order(&mut self.waiting, answers, || codec.take()).map_err(broken)?;
            }
            Codec::ZooKeeper(codec) => {
                codec.incoming.put_slice(bytes);
                take_in_order(&mut self.waiting, answers, || codec.take()).map_err(broken)?;
            }
            Codec::Grpc(calls) => {
                calls.incoming.put_slice(bytes);
                while let Some(ended) = calls.take_ended().map_err(broken)? {
                    let sent = self.waiting.remove(ended.position).ok_or_else(unasked)?;
                    let verdict = match ended.result {
                        CallResult::Response(_) => Verdict::Done,
                        CallResult::Refused | CallResult::Reset(_) => failed_call(&sent),
                    };
                    answers.push(Answered { sent, verdict, found: None, leader: None });
                }
            }
        }
        Ok(())
    }
}

/// Gives each verdict that `take` finds to the oldest request.
fn take_in_order(
    waiting: &mut VecDeque<Sent>,
    answers: &mut Vec<Answered>,
    mut take: impl FnMut() -> Result<Option<Verdict>, String>,
) -> Result<(), String> {
    while let Some(verdict) = take()? {
        let sent = waiting.pop_front().ok_or(UNASKED)?;
        answers.push(Answered { sent, verdict, found: None, leader: None });
    }
    Ok(())
}

fn connect_from(source: IpAddr, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::new(source, 0).into())?;
    match socket.connect(&address.into()) {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => Err(error),
        _ => Ok(TcpStream::from_std(socket.into())),
    }
}

/// The status of a call is not decoded, so a failed write may have been applied.
fn failed_call(sent: &Sent) -> Verdict {
    let applied = if sent.is_write { Applied::Maybe } else { Applied::No };
    Verdict::Refused { code: "call_failed".to_string(), applied }
}

/// Keys and values consist of letters, digits, `/` and `-`, so they need no quotes.
fn write_line(request: &Request, out: &mut BytesMut) {
    let words: &[&[u8]] = match request {
        Request::Write(Operation::Put { key, value }) => &[b"PUT ", key, b" ", value, b"\n"],
        Request::Write(Operation::Delete { key }) => &[b"DELETE ", key, b"\n"],
        Request::Get { key, .. } => &[b"GET ", key, b"\n"],
        Request::Login(credentials) => return write_login(credentials, out),
        _ => &[b"PING\n"],
    };
    words.iter().for_each(|word| out.put_slice(word));
}

fn write_login(Credentials { user, secret, .. }: &Credentials, out: &mut BytesMut) {
    out.put_slice(b"LOGIN");
    for word in [user.as_bytes(), secret.expose()].into_iter().filter(|word| !word.is_empty()) {
        out.put_u8(b' ');
        raftkv_wire::write_key(word, out);
    }
    out.put_u8(b'\n');
}

/// The conditions of a load always hold. An unmet transaction has written nothing, so it must not raise the rate.
fn outcome_verdict(outcome: &Outcome) -> Verdict {
    match outcome {
        Outcome::Transaction(result) if result.unmet.is_some() => {
            Verdict::Refused { code: "unmet".to_string(), applied: Applied::No }
        }
        _ => Verdict::Done,
    }
}

fn line_verdict(line: &[u8]) -> Verdict {
    let Some(error) = line.strip_prefix(b"ERR ") else { return Verdict::Done };
    let code = error.split(|byte| byte.is_ascii_whitespace()).next().unwrap_or_default();
    let code = String::from_utf8_lossy(code).into_owned();
    let applied = match code == ErrorCode::OutcomeUnknown.as_str() {
        true => Applied::Maybe,
        false => Applied::No,
    };
    Verdict::Refused { code, applied }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{TransactionResult, Unmet};
    use raftkv_base::Revision;

    use super::*;

    #[test]
    fn lines_are_told_apart() {
        assert_eq!(line_verdict(b"OK\n"), Verdict::Done);
        assert_eq!(line_verdict(b"(nil)\r\n"), Verdict::Done);
        let busy = Verdict::Refused { code: "busy".into(), applied: Applied::No };
        assert_eq!(line_verdict(b"ERR busy the node has too much to do\n"), busy);
        let unknown = Verdict::Refused { code: "outcome_unknown".into(), applied: Applied::Maybe };
        assert_eq!(line_verdict(b"ERR outcome_unknown\n"), unknown);
    }

    #[test]
    fn an_unmet_transaction_is_an_error() {
        let verdict = |unmet| {
            let result = TransactionResult { revision: Revision(1), unmet, results: Vec::new() };
            outcome_verdict(&Outcome::Transaction(Box::new(result)))
        };
        assert_eq!(verdict(None), Verdict::Done);
        let unmet = Unmet { condition: 0, found: None, value_bytes: 0 };
        assert_eq!(verdict(Some(unmet)), Verdict::Refused { code: "unmet".into(), applied: Applied::No });
    }
}
