//! The bare relay. A follower has one thread. The leader has a second thread for its disk.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Quorum;
use super::fsync::Fsync;
use super::leader::Leader;
use crate::sync::Preallocated;

/// The most bytes that a follower writes at once.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Writes and syncs the bytes that have arrived, and then acknowledges them.
pub fn follow(listener: &TcpListener, file: &Path) -> io::Result<()> {
    let mut log = Preallocated::create(file)?;
    let (mut leader, _) = listener.accept()?;
    leader.set_nodelay(true)?;
    let mut buffer = vec![0; BATCH_BYTES_MAX];
    let mut durable = 0_u64;
    loop {
        let read = leader.read(&mut buffer)?;
        if read == 0 {
            return Ok(());
        }
        log.append(&buffer[..read])?;
        durable += read as u64;
        leader.write_all(&durable.to_be_bytes())?;
    }
}

pub fn lead(listener: TcpListener, followers: &[SocketAddr], file: &Path) -> io::Result<()> {
    let (mut leader, waker) = Leader::new(listener, followers)?;
    let own = Arc::new(AtomicU64::new(0));
    let reported = Arc::clone(&own);
    let fsync = Fsync::start(file, leader.syncs(), move |durable| {
        reported.store(durable, Ordering::Release);
        waker.wake()
    })?;
    let mut quorum = Quorum::new(followers.len());
    loop {
        let turn = leader.wait()?;
        leader.forward(turn.batch.as_slice())?;
        if let Some(batch) = turn.batch {
            fsync.submit(batch)?;
        }
        quorum.count(&turn.acknowledgements);
        quorum.own = own.load(Ordering::Acquire);
        leader.answer(quorum.committed());
    }
}
