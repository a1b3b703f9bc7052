//! Measures how long it takes to wake a sleeping thread and to be woken by it, on the same core and on another one. On
//! a virtual machine whose idle cores halt, such wakes make up much of every latency.

use std::io;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender};
use mio::{Events, Poll, Token, Waker};
use raftkv_threads::wake_cost::{stay_on, two_cores};

use crate::figures::Latencies;

/// How one thread wakes the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Means {
    /// A poll with a waker, like the net thread.
    Poll,
    /// A channel, like the consensus and wal threads.
    Channel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Where {
    SameCore,
    OtherCore,
}

/// Measures rounds to the other thread and back. `None`: this process may use only one core.
pub fn measure(means: Means, place: Where, duration: Duration) -> io::Result<Option<Latencies>> {
    let [here, other] = two_cores();
    let there = match place {
        Where::SameCore => here,
        Where::OtherCore if other.is_none() => return Ok(None),
        Where::OtherCore => other,
    };
    let (ours, theirs) = match means {
        Means::Channel => {
            let ((to_them, from_us), (to_us, from_them)) =
                (crossbeam_channel::bounded(1), crossbeam_channel::bounded(1));
            (End::Channel(to_them, from_them), End::Channel(to_us, from_us))
        }
        Means::Poll => {
            let (our_poll, their_poll) = (Poll::new()?, Poll::new()?);
            let our_waker = Waker::new(our_poll.registry(), Token(0))?;
            let their_waker = Waker::new(their_poll.registry(), Token(0))?;
            (
                End::Poll(their_waker, our_poll, Events::with_capacity(4)),
                End::Poll(our_waker, their_poll, Events::with_capacity(4)),
            )
        }
    };
    // `stay_on` binds a thread to a core for good, so that the measurement needs new threads.
    let measured = std::thread::scope(|scope| {
        scope.spawn(move || serve(theirs, there));
        scope.spawn(move || ask(ours, here, duration)).join().expect("it does not panic")
    })?;
    Ok(Some(measured))
}

enum End {
    Channel(Sender<bool>, Receiver<bool>),
    Poll(Waker, Poll, Events),
}

impl End {
    fn send(&self) -> io::Result<()> {
        match self {
            End::Channel(sender, _) => sender.send(true).map_err(io::Error::other),
            End::Poll(waker, ..) => waker.wake(),
        }
    }

    /// False: the other end is gone.
    fn receive(&mut self) -> io::Result<bool> {
        match self {
            End::Channel(_, receiver) => Ok(receiver.recv().is_ok()),
            End::Poll(_, poll, events) => {
                // A poll does not notice that its last waker is gone, so it needs a timeout.
                poll.poll(events, Some(Duration::from_millis(200)))?;
                Ok(!events.is_empty())
            }
        }
    }
}

fn serve(mut end: End, core: Option<usize>) -> io::Result<()> {
    stay_on(core)?;
    while end.receive()? {
        if end.send().is_err() {
            break;
        }
    }
    Ok(())
}

fn ask(mut end: End, core: Option<usize>, duration: Duration) -> io::Result<Latencies> {
    stay_on(core)?;
    let mut latencies = Latencies::default();
    let begun = Instant::now();
    while begun.elapsed() < duration {
        let since = Instant::now();
        end.send()?;
        if !end.receive()? {
            return Err(io::Error::other("the other thread does not answer"));
        }
        latencies.record(since.elapsed());
    }
    latencies.took(begun.elapsed());
    Ok(latencies)
}
