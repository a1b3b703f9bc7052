//! Checks the path of a log file or of the audit log, before the node opens it.

use std::io;
use std::path::Path;

/// Checks that this process could append to the file, or create it. The check opens nothing: if the file is a named pipe, its
/// reader would take the close for the end of the log.
pub fn check_writable(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Err(rustix::io::Errno::ISDIR.into());
    }
    let folder = path.parent().unwrap_or(path).join(".");
    Ok(rustix::fs::access(if path.exists() { path } else { &folder }, rustix::fs::Access::WRITE_OK)?)
}
