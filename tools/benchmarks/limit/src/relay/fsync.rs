//! A relay's fsync thread. It owns the file, and makes all waiting batches durable with one write and one fdatasync.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam_channel::Sender;

use super::Batch;
use crate::sync::Preallocated;

pub struct Fsync {
    batches: Sender<Batch>,
}

impl Fsync {
    /// After each fdatasync, the thread passes the number of all durable bytes to `report`, and then raises `syncs`.
    pub fn start(
        file: &Path,
        syncs: Arc<AtomicU64>,
        report: impl Fn(u64) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Fsync> {
        let mut log = Preallocated::create(file)?;
        let (batches, inbox) = crossbeam_channel::unbounded::<Batch>();
        super::spawn("fsync", move || {
            let mut bytes = Vec::new();
            let mut durable = 0;
            for first in &inbox {
                bytes.clear();
                bytes.extend_from_slice(&first);
                inbox.try_iter().for_each(|more| bytes.extend_from_slice(&more));
                log.append(&bytes)?;
                durable += bytes.len() as u64;
                report(durable)?;
                syncs.fetch_add(1, Ordering::Release);
            }
            Ok(())
        })?;
        Ok(Fsync { batches })
    }

    pub fn submit(&self, batch: Batch) -> io::Result<()> {
        self.batches.send(batch).map_err(|_| io::Error::other("the fsync thread is gone"))
    }
}
