//! Reads the files of `/proc` and of the control groups.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Most of these files fit.
const FIRST_READ_BYTES: usize = 4096;

/// Such a file reports a length of 0. `fs::read_to_string` would therefore begin with 32 bytes, and need eight reads for `/proc/meminfo`.
pub(super) fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    let mut text = String::with_capacity(FIRST_READ_BYTES);
    // Unlike a `File`, a `Take` does not ask the kernel for the length and the position.
    File::open(path)?.take(u64::MAX).read_to_string(&mut text)?;
    Ok(text)
}
