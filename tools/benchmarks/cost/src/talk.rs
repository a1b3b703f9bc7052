//! One connection that sends batches of requests, and checks every answer. A refusal would look like a cheap request.

use std::io::{self, BufRead, BufReader, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Instant;

use raftkv_api::{Credentials, IfNotLeading, InstructionResult, Outcome, Request, WriteId};
use raftkv_base::{Revision, SessionId};
use raftkv_client::Pipeline;
use raftkv_tls::{Certificates, TlsSession};

use crate::grpc::GrpcTalk;
use crate::loads::{DEPTH, Kind, key, put};
use crate::nodes::TIMEOUT;
use crate::users::CALLER;

pub struct Talk {
    stream: BufReader<Stream>,
    pipeline: Pipeline,
    session: Option<SessionId>,
    grpc: Option<GrpcTalk>,
    watchers: Vec<Talk>,
}

struct Stream {
    socket: TcpStream,
    tls: Option<TlsSession>,
}

impl Talk {
    pub fn open(address: &str, certificates: Option<&Certificates>) -> io::Result<Talk> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut stream = Stream { socket, tls: certificates.map(|own| own.dial(address)).transpose()? };
        stream.shake_hands()?;
        Ok(Talk {
            stream: BufReader::new(stream),
            pipeline: Pipeline::default(),
            session: None,
            grpc: None,
            watchers: Vec::new(),
        })
    }

    /// Adds a connection to the HTTP port, for [`Kind::Grpc`].
    pub fn open_grpc(&mut self, address: &str, token: Option<&str>) -> io::Result<()> {
        self.grpc = Some(GrpcTalk::open(address, token)?);
        Ok(())
    }

    /// Adds [`DEPTH`] connections that watch one key each, for [`Kind::Event`].
    pub fn open_watchers(&mut self, address: &str, key_count: u64) -> io::Result<()> {
        let first = self.put_watched(key_count)?;
        for number in (0..key_count).cycle().take(DEPTH as usize) {
            let (mut watcher, revision) = (Talk::open(address, None)?, first + number);
            watcher.texts(vec![format!("KEY WATCH {} FROM {revision}\n", key(number))], &format!("{revision} PUT"))?;
            self.watchers.push(watcher);
        }
        Ok(())
    }

    /// Returns the revision of the first put.
    fn put_watched(&mut self, key_count: u64) -> io::Result<u64> {
        match self.frames((0..key_count).map(put), IfNotLeading::Refuse)? {
            Some(Outcome::Put { revision: Revision(last) }) => Ok(last + 1 - key_count),
            other => Err(io::Error::other(format!("a put got the answer {other:?}"))),
        }
    }

    /// Logs in, in the protocol of `kind`.
    pub fn log_in(&mut self, kind: Kind, token: &str) -> io::Result<()> {
        match kind {
            Kind::Line(..) => self.texts(vec![format!("LOGIN {token}\n")], "OK"),
            Kind::Resp(..) => self.texts(vec![resp(&["AUTH", CALLER, token].map(String::from))], "+OK"),
            _ => self.frames([Request::Login(Box::new(Credentials::token(token)))], IfNotLeading::Refuse).map(drop),
        }
    }

    /// Sends the requests with these numbers at once, and waits for all answers.
    pub fn batch(&mut self, kind: Kind, numbers: Range<u64>) -> io::Result<()> {
        match kind {
            Kind::Line(line, answer) => self.texts(numbers.map(|number| line(number) + "\n").collect(), answer),
            Kind::Resp(words, answer) => self.texts(numbers.map(|number| resp(&words(number))).collect(), answer),
            Kind::Frame(request) => self.frames(numbers.map(request), IfNotLeading::Refuse).map(drop),
            Kind::Grpc(method) => self.grpc.as_mut().expect("a load in gRPC opens it").batch(method, numbers),
            Kind::Event { key_count } => {
                let first = self.put_watched(key_count)?;
                let mut revisions = self.watchers.iter_mut().zip((first..first + key_count).cycle());
                revisions.try_for_each(|(watcher, revision)| watcher.read_text(&format!("{revision} PUT")))
            }
            Kind::InSession(request) => {
                let (session, confirmed) = (self.session()?, numbers.start);
                let numbered =
                    |number| request(number).numbered(Some(WriteId { session, number: number + 1, confirmed }));
                self.frames(numbers.map(numbered), IfNotLeading::Refuse).map(drop)
            }
        }
    }

    /// Returns the outcome of the last request.
    pub fn frames(
        &mut self,
        requests: impl IntoIterator<Item = Request>,
        if_not_leading: IfNotLeading,
    ) -> io::Result<Option<Outcome>> {
        for request in requests {
            self.pipeline.queue(&request, if_not_leading);
        }
        self.stream.get_mut().write_all(&self.pipeline.outgoing().split())?;
        let mut last = None;
        while self.pipeline.waiting() > 0 {
            match self.pipeline.take_reply().map_err(io::Error::other)? {
                Some((_, reply)) => last = Some(checked(reply.result.map_err(io::Error::other)?)?),
                None => self.read_frames()?,
            }
        }
        Ok(last)
    }

    fn read_frames(&mut self) -> io::Result<()> {
        let bytes = self.stream.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.pipeline.incoming().extend_from_slice(bytes);
        self.stream.consume(length);
        Ok(())
    }

    fn session(&mut self) -> io::Result<SessionId> {
        if self.session.is_none()
            && let Some(Outcome::Session { id, .. }) = self.frames([Request::OpenSession], IfNotLeading::Refuse)?
        {
            self.session = Some(id);
        }
        self.session.ok_or_else(|| io::Error::other("the node has opened no session"))
    }

    fn texts(&mut self, requests: Vec<String>, expected: &str) -> io::Result<()> {
        self.stream.get_mut().write_all(requests.concat().as_bytes())?;
        requests.iter().try_for_each(|_| self.read_text(expected))
    }

    fn read_text(&mut self, expected: &str) -> io::Result<()> {
        let mut answer = String::new();
        self.stream.read_line(&mut answer)?;
        if !answer.starts_with(expected) {
            return Err(io::Error::other(format!("the node answers {answer:?}")));
        }
        // Redis's protocol has the value on a second line.
        if answer.starts_with('$') {
            self.stream.skip_until(b'\n')?;
        }
        Ok(())
    }
}

fn checked(outcome: Outcome) -> io::Result<Outcome> {
    match outcome {
        Outcome::Value { found: None, .. } => Err(io::Error::other("a key is missing")),
        Outcome::Transaction(result) if !result.is_committed() => Err(io::Error::other("a condition is unmet")),
        Outcome::Routine(result) if result.returned != InstructionResult::Done => {
            Err(io::Error::other(format!("{result:?}")))
        }
        outcome => Ok(outcome),
    }
}

fn resp(words: &[String]) -> String {
    let parts: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{parts}", words.len())
}

impl Stream {
    fn shake_hands(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        let until = Instant::now() + TIMEOUT;
        let mut result = tls.write(&mut self.socket, &[]);
        while tls.is_handshaking() {
            if let Some(error) =
                result.err().filter(|error| error.kind() != ErrorKind::WouldBlock || Instant::now() >= until)
            {
                return Err(error);
            }
            result = tls.read(&mut self.socket, &mut [0; 4096]);
        }
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(into) };
        let until = Instant::now() + TIMEOUT;
        loop {
            match tls.read(&mut self.socket, into) {
                // A part of a record has arrived.
                Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < until => {}
                other => return other,
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => tls.write(&mut self.socket, &[IoSlice::new(bytes)]),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
