//! The relays: the least that a replicated write can cost with three processes on one machine.
//!
//! A request is one line. The leader forwards requests to two followers. All three write them to a preallocated file
//! and sync it. The leader answers `OK` when two of the three have done so. There is no election, no encoding and no
//! checksum. All requests that have arrived go into one write, through the page cache. A follower acknowledges with the
//! number of its durable bytes: 8 bytes, big-endian.
//!
//! `bare` uses as few threads as possible. `threaded` gives each node the three threads of a raftkv node. Both use the
//! sockets in `leader` and the thread in `fsync`.

use std::io;
use std::sync::Arc;

pub mod bare;
mod fsync;
mod leader;
pub mod threaded;

/// Requests that have arrived together.
type Batch = Arc<[u8]>;

/// Empties `bytes`, and keeps their memory for the next batch.
fn take_batch(bytes: &mut Vec<u8>) -> Option<Batch> {
    let batch = (!bytes.is_empty()).then(|| bytes.as_slice().into());
    bytes.clear();
    batch
}

/// The input of one poll.
#[derive(Default)]
struct Turn {
    batch: Option<Batch>,
    /// The index of a follower, and its durable bytes.
    acknowledgements: Vec<(usize, u64)>,
}

/// The durable bytes of each node.
struct Quorum {
    own: u64,
    followers: Vec<u64>,
}

impl Quorum {
    fn new(followers: usize) -> Quorum {
        Quorum { own: 0, followers: vec![0; followers] }
    }

    fn count(&mut self, acknowledgements: &[(usize, u64)]) {
        for &(follower, durable) in acknowledgements {
            self.followers[follower] = durable;
        }
    }

    /// The bytes that are durable on a majority.
    fn committed(&self) -> u64 {
        let nodes = || self.followers.iter().copied().chain([self.own]);
        let is_on_majority = |bytes: &u64| 2 * nodes().filter(|durable| durable >= bytes).count() > nodes().count();
        nodes().filter(is_on_majority).max().expect("all nodes have the bytes of the slowest node")
    }
}

/// Starts a thread whose failure ends the process, because an incomplete relay measures nothing.
fn spawn(name: &'static str, run: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let run = move || {
        if let Err(error) = run() {
            eprintln!("limit: the relay's {name} thread: {error}");
            std::process::exit(1);
        }
    };
    std::thread::Builder::new().name(name.to_string()).spawn(run).map(drop)
}
