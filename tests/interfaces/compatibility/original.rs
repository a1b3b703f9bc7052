//! A server of another project.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use crate::common::eventually;

/// A drop kills it.
pub struct Original(pub Child);

impl Original {
    /// Waits until the server listens at `address`.
    pub fn start(command: &mut Command, address: &str) -> Original {
        let log = tempfile::NamedTempFile::new().unwrap();
        let output = || log.as_file().try_clone().unwrap();
        let mut server = Original(command.stdin(Stdio::null()).stdout(output()).stderr(output()).spawn().unwrap());
        eventually("the server listens", || {
            assert_eq!(server.0.try_wait().unwrap(), None, "{}", std::fs::read_to_string(&log).unwrap());
            TcpStream::connect(address).is_ok()
        });
        server
    }
}

impl Drop for Original {
    fn drop(&mut self) {
        // Ignores an error, because the server may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The seeds of a comparison. `RAFTKV_SEEDS=10..500` chooses others.
pub fn seeds() -> std::ops::Range<u64> {
    let text = std::env::var("RAFTKV_SEEDS").unwrap_or("0..4".to_string());
    let (first, end) = text.split_once("..").expect("RAFTKV_SEEDS is a range");
    first.parse().unwrap()..end.parse().unwrap()
}
