//! Drives many watchers on one thread. Each watcher has a connection. In frames, it sends the same polls as the client library.
//! A watcher never retries, so any error ends the run.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use raftkv_api::{IfNotLeading, Outcome, Watch, WatchCursor};
use raftkv_base::Revision;
use raftkv_client::Pipeline;

use super::trace::Event;

/// The client library's wait.
const POLL_WAIT: Duration = Duration::from_secs(5);
/// The timeout for a first answer, and for the events after the last write.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the thread checks whether the load has ended.
const TICK: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 4096;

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
    /// The node pushes a line for each change. These bytes begin the next line.
    Lines(Vec<u8>),
}

struct Polls {
    pipeline: Pipeline,
    cursor: WatchCursor,
}

impl Watchers {
    /// Spreads the watches over `addresses`. Returns after all watches have begun.
    pub fn in_frames(addresses: &[String], watches: Vec<Watch>) -> io::Result<Watchers> {
        let count = watches.len();
        let mut begun = Vec::new();
        for (watch, address) in watches.into_iter().zip(addresses.iter().cycle()) {
            let mut stream = connect(address)?;
            let mut polls = Box::new(Polls { pipeline: Pipeline::default(), cursor: WatchCursor::new(watch) });
            polls.send(&mut stream, Duration::ZERO)?;
            polls.receive(&mut stream)?;
            begun.push((stream, polls));
        }
        let watchers = (1..).zip(begun).map(|(position, (mut stream, mut polls))| {
            // Equal waits would end in one burst, and a short measurement could miss that burst.
            polls.send(&mut stream, POLL_WAIT.mul_f64(f64::from(position) / count as f64))?;
            Ok((stream, Dialogue::Polls(polls)))
        });
        Watchers::register(watchers)
    }

    /// Spreads `count` watchers of `key` over `addresses`. The last change of `key` has the revision `last`, and its line shows
    /// that a watch has begun.
    pub fn on_lines(addresses: &[String], count: usize, key: &str, last: Revision) -> io::Result<Watchers> {
        Watchers::register(addresses.iter().cycle().take(count).map(|address| {
            let (mut stream, mut unfinished) = (connect(address)?, Vec::new());
            stream.write_all(format!("KEY WATCH {key} FROM {last}\n").as_bytes())?;
            receive_lines(&mut stream, &mut unfinished)?;
            Ok((stream, Dialogue::Lines(unfinished)))
        }))
    }

    fn register(begun: impl Iterator<Item = io::Result<(TcpStream, Dialogue)>>) -> io::Result<Watchers> {
        let (poll, mut watchers) = (Poll::new()?, Vec::new());
        for watcher in begun {
            let (stream, dialogue) = watcher?;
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
        let until = Instant::now() + ANSWER_TIMEOUT;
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
            Dialogue::Lines(unfinished) => receive_lines(&mut self.stream, unfinished)?,
        };
        let arrived_us = begun.elapsed().as_micros() as u64;
        self.events.extend(revisions.into_iter().map(|revision| (revision, arrived_us)));
        match &mut self.dialogue {
            Dialogue::Polls(polls) => polls.send(&mut self.stream, POLL_WAIT),
            Dialogue::Lines(_) => Ok(()),
        }
    }
}

impl Polls {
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

/// Reads until the socket is empty after a whole line, and returns the revisions of the lines. After `WouldBlock`, the next call
/// continues with `unfinished`.
fn receive_lines(stream: &mut TcpStream, unfinished: &mut Vec<u8>) -> io::Result<Vec<u64>> {
    let mut chunk = [0; READ_BYTES];
    loop {
        match read_some(stream, &mut chunk) {
            Ok(read) => {
                unfinished.extend_from_slice(read);
                if read.len() < READ_BYTES && read.ends_with(b"\n") {
                    break;
                }
            }
            // The last chunk was full by chance.
            Err(error) if error.kind() == ErrorKind::WouldBlock && unfinished.ends_with(b"\n") => break,
            Err(error) => return Err(error),
        }
    }
    let revision_of = |line: &str| {
        let revision = line.split(' ').next().and_then(|word| word.parse().ok());
        revision.ok_or_else(|| io::Error::other(format!("a watch got the line {line:?}")))
    };
    String::from_utf8_lossy(&std::mem::take(unfinished)).lines().map(revision_of).collect()
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(stream)
}

fn read_some<'a>(stream: &mut TcpStream, chunk: &'a mut [u8]) -> io::Result<&'a [u8]> {
    match stream.read(chunk)? {
        0 => Err(io::Error::other("the node closed the connection")),
        length => Ok(&chunk[..length]),
    }
}
