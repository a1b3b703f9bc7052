//! Checks the SHA-256 that ends a file of `etcdctl snapshot save`, whether etcd or raftkv has sent the file.
//!
//! ```text
//! | content: a multiple of 512 bytes | SHA-256 of the content: 32 bytes |
//! ```
//!
//! Only the length tells whether a file has the hash. etcd's tools use the same rule.

use std::io;
use std::io::Read;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

const UNIT_BYTES: usize = 512;
const BUFFER_BYTES: usize = 256 * 1024;

/// Whether a file of this length ends with a hash.
pub fn has_hash(file_bytes: u64) -> bool {
    file_bytes % UNIT_BYTES as u64 == SHA256_OUTPUT_LEN as u64
}

/// Reads the content of a file. A wrong hash is an error of the kind `InvalidData`. A file without a hash passes unchanged.
pub struct HashChecked<R> {
    source: R,
    hasher: Context,
    /// `buffer[read..hashed]` is content. `buffer[hashed..filled]` is less than a unit, so it may be the hash.
    buffer: Vec<u8>,
    read: usize,
    hashed: usize,
    filled: usize,
    has_ended: bool,
    had_hash: bool,
}

impl<R: Read> HashChecked<R> {
    pub fn new(source: R) -> HashChecked<R> {
        let (hasher, buffer) = (Context::new(&SHA256), vec![0; BUFFER_BYTES]);
        HashChecked { source, hasher, buffer, read: 0, hashed: 0, filled: 0, has_ended: false, had_hash: false }
    }

    /// Whether the file has ended with the right hash.
    pub fn had_hash(&self) -> bool {
        self.had_hash
    }

    fn fill(&mut self) -> io::Result<()> {
        self.buffer.copy_within(self.hashed..self.filled, 0);
        self.filled -= self.hashed;
        self.read = 0;
        self.hashed = 0;
        let count = self.source.read(&mut self.buffer[self.filled..])?;
        if count == 0 {
            return self.end();
        }
        self.filled += count;
        self.hashed = self.filled - self.filled % UNIT_BYTES;
        self.hasher.update(&self.buffer[..self.hashed]);
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        if self.filled != SHA256_OUTPUT_LEN {
            self.hashed = self.filled;
        } else if self.hasher.clone().finish().as_ref() == &self.buffer[..self.filled] {
            self.had_hash = true;
        } else {
            let what = "the SHA-256 at its end does not match: some bytes have changed, or it ends early";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        self.has_ended = true;
        Ok(())
    }
}

impl<R: Read> Read for HashChecked<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.read == self.hashed && !self.has_ended {
            self.fill()?;
        }
        let count = (&self.buffer[self.read..self.hashed]).read(into)?;
        self.read += count;
        Ok(count)
    }
}
