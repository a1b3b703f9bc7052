//! Measures durable writes on this disk: small writes, each followed by an fdatasync.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_disk::{Disk, DiskFile, RealDisk};

use crate::figures::Latencies;

/// Like a log segment, the file is filled with zeros and synced before its first use. Later syncs then change no
/// metadata. Each sync of a growing file would also wait for the file system's journal.
const PREALLOCATED_BYTES: u64 = 64 * 1024 * 1024;
/// The size of raftkv's smallest batch on disk.
const WRITE_BYTES: usize = 4096;

/// A file of fixed length, which is written from start to end again and again.
pub struct Preallocated {
    file: Arc<dyn DiskFile>,
    at: u64,
}

impl Preallocated {
    pub fn create(path: &Path) -> io::Result<Preallocated> {
        let file = create(path)?;
        let zeros = vec![0; 1024 * 1024];
        for at in (0..PREALLOCATED_BYTES).step_by(zeros.len()) {
            file.write_at(at, &zeros)?;
        }
        file.sync_data()?;
        Ok(Preallocated { file, at: 0 })
    }

    /// Writes and syncs `bytes`.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.at + bytes.len() as u64 > PREALLOCATED_BYTES {
            self.at = 0;
        }
        self.file.write_at(self.at, bytes)?;
        self.at += bytes.len() as u64;
        self.file.sync_data()
    }
}

fn create(path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{}: not a path of a file", path.display())));
    };
    RealDisk::open(directory)?.create(name)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Through the page cache, as the relays write.
    Buffered,
    /// Around the page cache if the system allows it, as raftkv writes its log.
    Direct,
}

/// Measures `files` files at the same time, each with its own thread.
pub fn measure(directory: &Path, files: usize, mode: WriteMode, duration: Duration) -> io::Result<Latencies> {
    let logs: Vec<Arc<dyn DiskFile>> = (0..files)
        .map(|file| Preallocated::create(&directory.join(format!("sync-{file}"))).map(|log| log.file))
        .collect::<io::Result<_>>()?;
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            logs.iter().map(|file| scope.spawn(move || write_and_sync(&**file, mode, duration))).collect();
        let mut all = Latencies::default();
        for thread in threads {
            all.add(&thread.join().expect("it does not panic")?);
        }
        all.took(duration);
        Ok(all)
    })
}

fn write_and_sync(file: &dyn DiskFile, mode: WriteMode, duration: Duration) -> io::Result<Latencies> {
    let (mut latencies, block) = (Latencies::default(), vec![b'x'; WRITE_BYTES]);
    let (begun, mut at) = (Instant::now(), 0);
    while begun.elapsed() < duration {
        if at + WRITE_BYTES as u64 > PREALLOCATED_BYTES {
            at = 0;
        }
        let since = Instant::now();
        match mode {
            WriteMode::Direct => file.write_blocks(at, &block)?,
            WriteMode::Buffered => file.write_at(at, &block)?,
        }
        file.sync_data()?;
        latencies.record(since.elapsed());
        at += WRITE_BYTES as u64;
    }
    Ok(latencies)
}
