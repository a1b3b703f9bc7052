//! The disk in memory as one process sees it: the two traits, and the effect of each fault on an operation. Any thread
//! may use it.

use std::io;
use std::sync::Arc;

use parking_lot::MutexGuard;

use super::faults::{DiskFailure, DiskFault};
use super::file::MemoryFile;
use super::pages::PAGE_BYTES;
use super::{DiskOperation, DiskState, Shared};
use crate::disk::{Disk, DiskFile, SYNC, SYNC_DIR, check_blocks, file_error};

#[derive(Clone)]
pub(super) struct Attached {
    pub shared: Arc<Shared>,
    pub process: u64,
}

struct AttachedFile {
    disk: Attached,
    file: usize,
    name: String,
}

fn named(operation: DiskOperation, name: &str, kind: io::ErrorKind, what: &'static str) -> io::Error {
    let doing = match operation {
        DiskOperation::Read => "read",
        DiskOperation::Write => "write",
        DiskOperation::Sync => SYNC,
        DiskOperation::Create => "create",
        DiskOperation::Rename => "rename",
        DiskOperation::Remove => "remove",
        DiskOperation::SyncDir => SYNC_DIR,
    };
    file_error(doing, name, io::Error::new(kind, what))
}

fn failed(operation: DiskOperation, name: &str, failure: DiskFailure) -> io::Error {
    match failure {
        DiskFailure::Interrupted | DiskFailure::PowerOff => {
            named(operation, name, io::ErrorKind::Other, "the power is off")
        }
        DiskFailure::Error { kind, .. } => named(operation, name, kind, "the disk was told to fail"),
    }
}

impl Attached {
    /// Locks the disk for an operation, unless the process has ended. A sync first waits while syncs are held.
    fn lock(&self, operation: DiskOperation, name: &str) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.shared.state.lock();
        if operation == DiskOperation::Sync && state.held > 0 {
            state.waiting += 1;
            self.shared.changed.notify_all();
            while state.held > 0 && state.process == self.process {
                self.shared.changed.wait(&mut state);
            }
            state.waiting -= 1;
        }
        if state.process != self.process {
            return Err(named(operation, name, io::ErrorKind::Other, "the process that opened it has ended"));
        }
        Ok(state)
    }

    /// Begins an operation that has no effect if it fails.
    fn begin(&self, operation: DiskOperation, name: &str) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.lock(operation, name)?;
        state.faults.begin(operation, name).map_err(|failure| failed(operation, name, failure))?;
        Ok(state)
    }

    fn handle(&self, file: usize, name: &str) -> Arc<dyn DiskFile> {
        Arc::new(AttachedFile { disk: self.clone(), file, name: name.to_string() })
    }
}

/// Why a name can't be opened, changed or listed.
fn refused(operation: DiskOperation, name: &str, kind: io::ErrorKind) -> io::Error {
    let what = match kind {
        io::ErrorKind::AlreadyExists => "there is a file of this name",
        _ => "there is no such file or folder",
    };
    named(operation, name, kind, what)
}

impl Disk for Attached {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let state = self.begin(DiskOperation::Read, name)?;
        let file = state.names.file(name).ok_or_else(|| refused(DiskOperation::Read, name, io::ErrorKind::NotFound))?;
        Ok(self.handle(file, name))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.begin(DiskOperation::Create, name)?;
        let file = state.files.len();
        state.names.create(name, file).map_err(|kind| refused(DiskOperation::Create, name, kind))?;
        state.files.push(MemoryFile::default());
        Ok(self.handle(file, name))
    }

    fn create_dir(&self, name: &str) -> io::Result<()> {
        let mut state = self.begin(DiskOperation::Create, name)?;
        state.names.create_folder(name).map_err(|kind| refused(DiskOperation::Create, name, kind))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.begin(DiskOperation::Rename, from)?;
        state.names.rename(from, to).map_err(|kind| refused(DiskOperation::Rename, from, kind))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.begin(DiskOperation::Remove, name)?;
        state.names.remove(name).map_err(|kind| refused(DiskOperation::Remove, name, kind))
    }

    fn shrink(&self, name: &str, _bytes: u64) -> io::Result<bool> {
        // Tests that schedule their faults count on one operation for each removed file.
        if !self.shared.state.lock().faults.is_seeded() {
            return Ok(false);
        }
        let mut state = self.begin(DiskOperation::Remove, name)?;
        Ok(state.names.file(name).is_some_and(|file| state.files[file].shrink()))
    }

    fn is_only_name(&self, _name: &str) -> bool {
        true
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let state = self.begin(DiskOperation::Read, dir)?;
        state.names.list(dir).map_err(|kind| refused(DiskOperation::Read, dir, kind))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.begin(DiskOperation::SyncDir, dir)?.names.sync(dir);
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let mut state = self.begin(DiskOperation::Read, "")?;
        if state.capacity.is_some_and(|bytes| bytes < u64::MAX) {
            state.faults.count(DiskFault::ReportedLimit, "", 1);
        }
        Ok(state.free_bytes())
    }

    fn total_bytes(&self) -> io::Result<Option<u64>> {
        self.begin(DiskOperation::Read, "").map(|state| state.capacity)
    }
}

impl AttachedFile {
    /// Fails a write for which the disk has no space.
    fn check_space(&self, state: &mut DiskState, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let growth = (offset + bytes.len()).saturating_sub(state.files[self.file].length());
        if growth > 0 && growth as u64 > state.free_bytes() {
            state.faults.count(DiskFault::RefusedGrowth, &self.name, 1);
        } else if growth == 0 && state.copies_on_write && bytes.len() as u64 > state.free_bytes() {
            state.faults.count(DiskFault::RefusedOverwrite, &self.name, 1);
            // A file system allocates whole pages, so the write ends between two of them.
            let end = (offset + state.faults.below(bytes.len())) / PAGE_BYTES * PAGE_BYTES;
            let written = end.saturating_sub(offset);
            state.files[self.file].write_partially(offset, &bytes[..written]);
        } else {
            return Ok(());
        }
        Err(named(DiskOperation::Write, &self.name, io::ErrorKind::StorageFull, "the disk is full"))
    }
}

impl DiskFile for AttachedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let DiskState { files, faults, .. } = &mut *self.disk.lock(DiskOperation::Read, &self.name)?;
        faults.begin_read(&self.name).map_err(|failure| failed(DiskOperation::Read, &self.name, failure))?;
        let file = &mut files[self.file];
        assert!(!file.is_shrunk(), "{} is read after it has shrunk", self.name);
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        if file.is_broken(offset, buffer.len()) {
            faults.count(DiskFault::ReadError, &self.name, 1);
            return Err(named(DiskOperation::Read, &self.name, io::ErrorKind::Other, "a sector can't be read"));
        }
        if !file.read(offset, buffer) {
            return Err(named(DiskOperation::Read, &self.name, io::ErrorKind::UnexpectedEof, "the file is too short"));
        }
        if file.take_inherited_cache() {
            faults.count(DiskFault::InheritedCache, &self.name, 1);
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let state = &mut *self.disk.lock(DiskOperation::Write, &self.name)?;
        let offset = offset as usize;
        if let Err(failure) = state.faults.begin(DiskOperation::Write, &self.name) {
            let written = match failure {
                // The kernel copies in order, so the cache may have the beginning.
                DiskFailure::Interrupted => state.faults.below(bytes.len() + 1),
                DiskFailure::PowerOff => 0,
                DiskFailure::Error { written, .. } => written.min(bytes.len()),
            };
            state.files[self.file].write_partially(offset, &bytes[..written]);
            return Err(failed(DiskOperation::Write, &self.name, failure));
        }
        self.check_space(state, offset, bytes)?;
        let file = &mut state.files[self.file];
        if let Some(target) = state.faults.misdirect(offset, bytes.len(), file.length()) {
            state.faults.count(DiskFault::MisdirectedWrite, &self.name, 1);
            file.write_misdirected(offset, bytes, target);
        } else {
            file.write(offset, bytes);
        }
        Ok(())
    }

    fn write_blocks(&self, offset: u64, blocks: &[u8]) -> io::Result<()> {
        check_blocks(offset, blocks);
        self.disk.shared.state.lock().direct_writes += 1;
        self.write_at(offset, blocks)
    }

    fn sync_data(&self) -> io::Result<()> {
        let DiskState { files, faults, .. } = &mut *self.disk.lock(DiskOperation::Sync, &self.name)?;
        let result = faults.begin_sync(&self.name);
        match result {
            Ok(()) => files[self.file].sync(),
            // The sync may have finished just before the machine went off.
            Err(DiskFailure::Interrupted) if faults.flip_coin() => files[self.file].sync(),
            Err(DiskFailure::Interrupted | DiskFailure::PowerOff) => {}
            Err(DiskFailure::Error { .. }) => files[self.file].fail_sync(),
        }
        result.map_err(|failure| failed(DiskOperation::Sync, &self.name, failure))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.begin(DiskOperation::Read, &self.name)?.files[self.file].length() as u64)
    }
}
