//! The space that the log takes on the disk.

use std::io;

use super::segment::WAL_DIR;
use crate::disk::Disk;

/// The size of all files of the log. Segments that are ready for later entries count, too. The wal may create and remove files
/// at the same time.
pub fn log_bytes(disk: &dyn Disk) -> io::Result<u64> {
    let mut bytes = 0;
    for name in disk.list(WAL_DIR)? {
        match disk.open(&format!("{WAL_DIR}/{name}")).and_then(|file| file.len()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            length => bytes += length?,
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn all_files_of_the_log_count_and_no_others() {
        let disk = MemoryDisk::new().attach();
        assert!(log_bytes(&*disk).is_err());
        disk.create_dir(WAL_DIR).unwrap();
        assert_eq!(log_bytes(&*disk).unwrap(), 0);
        for (name, length) in [("wal/1.seg", 100), ("wal/2.seg.new", 20), ("term", 3)] {
            disk.create(name).unwrap().write_at(0, &vec![1; length]).unwrap();
        }
        assert_eq!(log_bytes(&*disk).unwrap(), 120);
    }
}
