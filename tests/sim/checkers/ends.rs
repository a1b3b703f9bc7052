//! No fault of a disk removes a file of a running node, and a node waits while its disk is full. So neither error may end a node.

use std::io;
use std::sync::LazyLock;

use raftkv_disk::MemoryDisk;

use super::{Verdict, ensure};

/// A node gives only a sentence as the reason for its end. The words for both errors come from the simulated disk itself, because a
/// copy of them would silently stop matching after a rewording.
struct Causes {
    missing_file: String,
    full_disk: String,
}

static CAUSES: LazyLock<Causes> = LazyLock::new(|| {
    let memory = MemoryDisk::new();
    let disk = memory.attach();
    let file = disk.create("file").expect("a new disk has no faults");
    memory.set_capacity(0);
    Causes { missing_file: cause_of(disk.open("absent")), full_disk: cause_of(file.write_at(0, &[0; 4096])) }
});

/// The words after the operation and the name of the file.
fn cause_of<T>(result: io::Result<T>) -> String {
    let error = result.err().expect("the operation can't succeed").to_string();
    error.rsplit_once(": ").expect("an error names its file, and then the cause").1.to_string()
}

/// `why` is the reason for the end of a node.
pub fn check_end(why: &str) -> Verdict {
    ensure("a node knows its files", !why.contains(&CAUSES.missing_file), || why.to_string())?;
    ensure("a full disk ends no node", !why.contains(&CAUSES.full_disk), || why.to_string())
}
