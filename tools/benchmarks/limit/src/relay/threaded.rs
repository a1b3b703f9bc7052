//! The threaded relay: the limit for a store with raftkv's three threads on each node.
//!
//! ```text
//!                  turn                     batch
//! sockets <-> net ------------> consensus ----------> fsync -> file
//!                 <------------           <----------
//!               batches to forward,      durable bytes
//!               committed bytes
//! ```
//!
//! The consensus thread only passes batches on and counts acknowledgements. No thread sends a message for a single
//! request. An idle thread sleeps at once, and never spins.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crossbeam_channel::{Receiver, Sender};
use mio::{Events, Poll, Token, Waker};

use super::fsync::Fsync;
use super::leader::Leader;
use super::{Batch, Quorum, Turn};
use crate::connection::Connection;

const LEADER: Token = Token(0);
const WAKER: Token = Token(1);

enum ToConsensus {
    Turn(Turn),
    /// The number of durable bytes in this node's file.
    Synced(u64),
}

struct ToNet {
    /// Batches for the followers.
    batches: Vec<Batch>,
    committed: u64,
}

/// The leader's net thread.
pub fn lead(listener: TcpListener, followers: &[SocketAddr], file: &Path) -> io::Result<()> {
    let (mut leader, waker) = Leader::new(listener, followers)?;
    let consensus = Consensus::start(followers.len(), file, leader.syncs(), waker)?;
    loop {
        consensus.submit(leader.wait()?)?;
        for ToNet { batches, committed } in consensus.output.try_iter() {
            leader.forward(&batches)?;
            leader.answer(committed);
        }
    }
}

/// A follower's net thread. A follower has no followers, so its consensus thread commits every synced byte.
pub fn follow(listener: &TcpListener, file: &Path) -> io::Result<()> {
    let mut poll = Poll::new()?;
    let consensus = Consensus::start(0, file, Arc::default(), Waker::new(poll.registry(), WAKER)?)?;
    let mut leader = Connection::from_std(listener.accept()?.0, poll.registry(), LEADER)?;
    let mut events = Events::with_capacity(2);
    loop {
        poll.poll(&mut events, None)?;
        if events.iter().any(|event| event.token() == LEADER) && !leader.read()? {
            return Ok(());
        }
        consensus.submit(Turn { batch: super::take_batch(&mut leader.incoming), ..Turn::default() })?;
        if let Some(last) = consensus.output.try_iter().last() {
            leader.outgoing.extend_from_slice(&last.committed.to_be_bytes());
        }
        leader.flush()?;
    }
}

/// The net thread's ends of the channels to and from the consensus thread.
struct Consensus {
    input: Sender<ToConsensus>,
    output: Receiver<ToNet>,
}

impl Consensus {
    /// Starts the consensus thread and the fsync thread. `waker` wakes the net thread.
    fn start(followers: usize, file: &Path, syncs: Arc<AtomicU64>, waker: Waker) -> io::Result<Consensus> {
        let (input, inbox) = crossbeam_channel::unbounded();
        let (to_net, output) = crossbeam_channel::unbounded();
        let reports = input.clone();
        let report = move |durable| reports.send(ToConsensus::Synced(durable)).map_err(io::Error::other);
        let fsync = Fsync::start(file, syncs, report)?;
        super::spawn("consensus", move || run_consensus(Quorum::new(followers), &inbox, &fsync, &to_net, &waker))?;
        Ok(Consensus { input, output })
    }

    fn submit(&self, turn: Turn) -> io::Result<()> {
        if turn.batch.is_none() && turn.acknowledgements.is_empty() {
            return Ok(());
        }
        self.input.send(ToConsensus::Turn(turn)).map_err(io::Error::other)
    }
}

/// The consensus thread. It takes all waiting messages, and then wakes the net thread once if that thread has work.
fn run_consensus(
    mut quorum: Quorum,
    inbox: &Receiver<ToConsensus>,
    fsync: &Fsync,
    to_net: &Sender<ToNet>,
    waker: &Waker,
) -> io::Result<()> {
    for first in inbox {
        let committed_before = quorum.committed();
        let mut batches = Vec::new();
        for message in [first].into_iter().chain(inbox.try_iter()) {
            match message {
                ToConsensus::Turn(turn) => {
                    batches.extend(turn.batch);
                    quorum.count(&turn.acknowledgements);
                }
                ToConsensus::Synced(durable) => quorum.own = durable,
            }
        }
        let forwarded = if quorum.followers.is_empty() { Vec::new() } else { batches.clone() };
        let committed = quorum.committed();
        if !forwarded.is_empty() || committed > committed_before {
            if to_net.send(ToNet { batches: forwarded, committed }).is_err() {
                // The net thread has ended, and reports its own reason.
                break;
            }
            waker.wake()?;
        }
        batches.into_iter().try_for_each(|batch| fsync.submit(batch))?;
    }
    Ok(())
}
