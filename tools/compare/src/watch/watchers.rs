//! Drives many watchers on one thread. Each watcher has a connection, and sends the same polls as the client library.
//! A watcher never retries, so any error ends the run.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use raftkv_base::api::{IfNotLeading, Outcome, Watch, WatchCursor};
use raftkv_client::Pipeline;

use super::trace::Event;

/// The client library's wait.
const POLL_WAIT: Duration = Duration::from_secs(5);
/// The timeout for a first answer, and for the events after the last write.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often the thread checks whether the load has ended.
const TICK: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 4096;

pub struct Watchers {
    poll: Poll,
    watchers: Vec<Watcher>,
}

struct Watcher {
    stream: TcpStream,
    pipeline: Pipeline,
    cursor: WatchCursor,
    events: Vec<Event>,
}

impl Watchers {
    /// Spreads the watches over `addresses`. Returns after all watches have begun.
    pub fn connect(addresses: &[String], watches: impl Iterator<Item = Watch>) -> io::Result<Watchers> {
        let watchers = watches.zip(addresses.iter().cycle()).map(|(watch, address)| Watcher::connect(address, watch));
        let mut watchers = watchers.collect::<io::Result<Vec<_>>>()?;
        let (poll, count) = (Poll::new()?, watchers.len());
        for (at, watcher) in watchers.iter_mut().enumerate() {
            watcher.stream.set_nonblocking(true)?;
            poll.registry().register(&mut SourceFd(&watcher.stream.as_raw_fd()), Token(at), Interest::READABLE)?;
            // Equal waits would end in one burst, and a short measurement could miss that burst.
            watcher.send(POLL_WAIT.mul_f64((at + 1) as f64 / count as f64))?;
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
        let until = Instant::now() + PATIENCE;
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
                Ok(()) => self.watchers[at].send(POLL_WAIT)?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(io::Error::other(format!("watcher {at}: {error}"))),
            }
        }
        Ok(())
    }
}

impl Watcher {
    fn connect(address: &str, watch: Watch) -> io::Result<Watcher> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let cursor = WatchCursor::new(watch);
        let mut watcher = Watcher { stream, pipeline: Pipeline::default(), cursor, events: Vec::new() };
        watcher.send(Duration::ZERO)?;
        watcher.receive(Instant::now())?;
        Ok(watcher)
    }

    /// Only one small request is in flight, so the socket always has room.
    fn send(&mut self, wait: Duration) -> io::Result<()> {
        self.pipeline.queue(&self.cursor.request(wait), IfNotLeading::Read);
        self.stream.write_all(&self.pipeline.outgoing().split())
    }

    /// Reads one answer. After `WouldBlock`, the next call continues that answer.
    fn receive(&mut self, begun: Instant) -> io::Result<()> {
        let mut chunk = [0; READ_BYTES];
        let reply = loop {
            match self.stream.read(&mut chunk)? {
                0 => return Err(io::Error::other("the node closed the connection")),
                length => self.pipeline.incoming().extend_from_slice(&chunk[..length]),
            }
            if let Some((_, reply)) = self.pipeline.take_reply().map_err(io::Error::other)? {
                break reply;
            }
        };
        let arrived_us = begun.elapsed().as_micros() as u64;
        let Ok(Outcome::Changes { revision, page }) = &reply.result else {
            return Err(io::Error::other(format!("a poll got the answer {:?}", reply.result)));
        };
        self.cursor.advance(*revision, page);
        self.events.extend(page.changes.iter().map(|change| (change.revision.0, arrived_us)));
        Ok(())
    }
}
