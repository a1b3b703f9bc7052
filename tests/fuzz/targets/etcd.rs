//! The target for snapshots of etcd.

use std::io::{self, Cursor};

use raftkv::backup::{ImageReader, Workspace, convert_etcd};
use raftkv::disk::{ImageError, ImageHead};

use super::within_memory;

/// The smallest page of bbolt.
const PAGE_BYTES: usize = 512;

struct InMemory;

impl Workspace for InMemory {
    type File = Cursor<Vec<u8>>;

    fn temporary_file(&mut self) -> io::Result<Self::File> {
        Ok(Cursor::default())
    }

    fn on_progress(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Zeros fill the last page, so that most inputs pass the check of the length.
pub(super) fn with_whole_pages(bytes: &[u8]) -> Vec<u8> {
    let mut file = bytes.to_vec();
    file.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
    file
}

/// A database is refused with a cause, or becomes an intact image.
pub fn etcd_snapshot(bytes: &[u8]) -> bool {
    let file = with_whole_pages(bytes);
    let head = ImageHead { taken_ms: 0, cluster_name: "demo".into() };
    let converted =
        match within_memory(&file, || convert_etcd(Cursor::new(&file), file.len() as u64, &head, &mut InMemory)) {
            Ok(converted) => converted,
            Err(ImageError::Io(error)) => panic!("the conversion has read beyond a file: {error}"),
            Err(_) => return false,
        };
    let mut image = ImageReader::open(converted.source).expect("the image has a sound beginning");
    while image.next(|_| ()).expect("the image is intact") {}
    assert_eq!(image.bytes_read(), converted.bytes);
    true
}
