//! One new node for one case: writes to it, and reads its use of memory and disk.

use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use limit::leftovers::directory_in;
use raftkv_api::{Operation, Outcome, StoredData};
use raftkv_base::Revision;
use raftkv_base::limits::WRITES_MAX;
use raftkv_client::{Client, ClientSettings};
use tempfile::TempDir;

use crate::machine;
use crate::programs::Programs;
use crate::systems::Running;
use crate::table::Spread;

/// The writes of one list share an fsync, like the writes of many clients.
const LIST_BYTES: usize = 256 * 1024;
/// The client repeats a refused write for this long.
const TIMEOUT: Duration = Duration::from_secs(120);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

pub struct MeasuredNode {
    pub running: Running,
    pub client: Client,
    /// The keys and values of all calls of `put_list`.
    pub received_bytes: usize,
    /// Dropped last, after the process that uses it.
    directory: TempDir,
}

impl MeasuredNode {
    pub fn start(programs: &Programs, directory: &Path, arguments: &[String]) -> io::Result<MeasuredNode> {
        let directory = directory_in(directory)?;
        let running = Running::cluster(programs, directory.path(), 1, arguments)?;
        let settings = ClientSettings { timeout: TIMEOUT, ..ClientSettings::default() };
        let client = Client::new(running.addresses.clone(), settings);
        Ok(MeasuredNode { running, client, received_bytes: 0, directory })
    }

    /// Writes the next pairs as one list, and returns their revisions. At least one pair must be left.
    pub fn put_list(&mut self, pairs: &mut impl Iterator<Item = (Bytes, Bytes)>) -> io::Result<Vec<Revision>> {
        let full_bytes = self.received_bytes + LIST_BYTES;
        let mut list = Vec::new();
        for (key, value) in pairs.take(WRITES_MAX) {
            self.received_bytes += key.len() + value.len();
            list.push(Operation::Put { key, value });
            if self.received_bytes >= full_bytes {
                break;
            }
        }
        let revision = |outcome| match outcome {
            Outcome::Put { revision } => Ok(revision),
            other => Err(io::Error::other(format!("a put got the answer {other:?}"))),
        };
        self.client.write_all(&list).map_err(io::Error::other)?.into_iter().map(revision).collect()
    }

    pub fn storage(&self) -> io::Result<StoredData> {
        self.client.storage(&self.running.addresses[0]).map_err(io::Error::other)
    }

    /// `read` is a function of [`machine`].
    pub fn process_figure(&self, read: fn(u32) -> Option<f64>) -> io::Result<f64> {
        let figure = self.running.process_ids().next().and_then(read);
        figure.ok_or_else(|| io::Error::other("the node has ended, or /proc lacks its figures"))
    }

    /// Returns the result of `work`, and the bytes of the data directory meanwhile.
    pub fn sample_disk<T>(&mut self, work: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<(T, Spread)> {
        let data = self.directory.path().join("1");
        let (stop, stopped) = mpsc::channel::<()>();
        let sampler = thread::spawn(move || {
            let mut samples = vec![machine::disk_bytes(&data)];
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                samples.push(machine::disk_bytes(&data));
            }
            Spread::from_values(samples).expect("there is a first sample")
        });
        let result = work(self);
        drop(stop);
        let spread = sampler.join().expect("the sampler does not panic");
        Ok((result?, spread))
    }
}
