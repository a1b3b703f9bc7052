//! Drives many watchers on one thread. Each watcher has a connection. In frames, it sends the same polls as the client library.
//! A watcher never retries, so any error ends the run.

use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

use loadgen::link::Protocol;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use raftkv_api::{IfNotLeading, Outcome, Watch, WatchCursor};
use raftkv_client::Pipeline;

use super::trace::Event;
use crate::grpc::{GrpcConnection, READ_BYTES, connect, read_some};

/// The client library's wait.
const POLL_WAIT: Duration = Duration::from_secs(5);
/// The timeout for the events after the last write.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the thread checks whether the load has ended.
const TICK: Duration = Duration::from_millis(50);

pub struct Watchers {
    poll: Poll,
    watchers: Vec<Watcher>,
}

struct Watcher {
    stream: TcpStream,
    dialogue: Dialogue,
    events: Vec<Event>,
}

enum Dialogue {
    Polls(Box<Polls>),
    Stream(Box<GrpcConnection>),
}

struct Polls {
    pipeline: Pipeline,
    cursor: WatchCursor,
}

impl Watchers {
    /// Spreads `count` watchers of `key` over `addresses`. Returns after all watches have begun.
    pub fn begin(addresses: &[String], protocol: Protocol, count: usize, key: &str) -> io::Result<Watchers> {
        let (poll, mut watchers) = (Poll::new()?, Vec::new());
        for address in addresses.iter().cycle().take(count) {
            let mut stream = connect(address)?;
            let dialogue = if protocol == Protocol::Grpc {
                Dialogue::Stream(Box::new(GrpcConnection::watch(&mut stream, [key.to_string()])?))
            } else {
                Dialogue::Polls(Box::new(Polls::begin(&mut stream, key)?))
            };
            stream.set_nonblocking(true)?;
            poll.registry().register(&mut SourceFd(&stream.as_raw_fd()), Token(watchers.len()), Interest::READABLE)?;
            watchers.push(Watcher { stream, dialogue, events: Vec::new() });
        }
        Ok(Watchers { poll, watchers })
    }

    /// Runs `load` on another thread, and awaits `expected` events for each watcher. Returns the result of `load` and
    /// each watcher's events, even if events are missing. Their times count from `begun`.
    pub fn during<T: Send>(
        &mut self,
        begun: Instant,
        expected: usize,
        load: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<(T, Vec<Vec<Event>>)> {
        let mut ready = Events::with_capacity(1024);
        let result = thread::scope(|scope| {
            let load = scope.spawn(load);
            while !load.is_finished() {
                self.serve(&mut ready, begun)?;
            }
            load.join().expect("the load does not panic")
        })?;
        let until = Instant::now() + REPLY_TIMEOUT;
        while self.watchers.iter().any(|watcher| watcher.events.len() < expected) && Instant::now() < until {
            self.serve(&mut ready, begun)?;
        }
        Ok((result, self.watchers.iter_mut().map(|watcher| std::mem::take(&mut watcher.events)).collect()))
    }

    fn serve(&mut self, ready: &mut Events, begun: Instant) -> io::Result<()> {
        match self.poll.poll(ready, Some(TICK)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            polled => polled?,
        }
        for Token(at) in ready.iter().map(|event| event.token()) {
            match self.watchers[at].receive(begun) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(io::Error::other(format!("watcher {at}: {error}"))),
            }
        }
        Ok(())
    }
}

impl Watcher {
    fn receive(&mut self, begun: Instant) -> io::Result<()> {
        let revisions = match &mut self.dialogue {
            Dialogue::Polls(polls) => polls.receive(&mut self.stream)?,
            Dialogue::Stream(connection) => connection.receive_events(&mut self.stream)?,
        };
        let arrived_us = begun.elapsed().as_micros() as u64;
        self.events.extend(revisions.into_iter().map(|revision| (revision, arrived_us)));
        match &mut self.dialogue {
            Dialogue::Polls(polls) => polls.send(&mut self.stream, POLL_WAIT),
            Dialogue::Stream(_) => Ok(()),
        }
    }
}

impl Polls {
    fn begin(stream: &mut TcpStream, key: &str) -> io::Result<Polls> {
        let mut polls = Polls { pipeline: Pipeline::default(), cursor: WatchCursor::new(Watch::key(key)) };
        polls.send(stream, Duration::ZERO)?;
        polls.receive(stream)?;
        polls.send(stream, POLL_WAIT)?;
        Ok(polls)
    }

    /// Only one small request is in flight, so it always fits into the socket's buffer.
    fn send(&mut self, stream: &mut TcpStream, wait: Duration) -> io::Result<()> {
        self.pipeline.queue(&self.cursor.request(wait), IfNotLeading::Read);
        stream.write_all(&self.pipeline.outgoing().split())
    }

    /// Reads one answer, and returns the revisions of its changes. After `WouldBlock`, the next call continues that answer.
    fn receive(&mut self, stream: &mut TcpStream) -> io::Result<Vec<u64>> {
        let mut chunk = [0; READ_BYTES];
        let reply = loop {
            self.pipeline.incoming().extend_from_slice(read_some(stream, &mut chunk)?);
            if let Some((_, reply)) = self.pipeline.take_reply().map_err(io::Error::other)? {
                break reply;
            }
        };
        let Ok(Outcome::Changes { revision, page }) = &reply.result else {
            return Err(io::Error::other(format!("a poll got the answer {:?}", reply.result)));
        };
        self.cursor.advance(*revision, page);
        Ok(page.changes.iter().map(|change| change.revision.0).collect())
    }
}
