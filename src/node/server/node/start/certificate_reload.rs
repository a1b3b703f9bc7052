//! The thread that reads a node's certificates again, because the threads of the ports must not wait for a disk. It compares
//! the content, so it also notices a swapped link or mount.

use std::io;
use std::sync::Arc;

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use raftkv_base::limits::TLS_RELOAD_INTERVAL;
use raftkv_disk::as_root;
use raftkv_tls::Certificates;

/// A drop ends the thread.
pub struct CertificateReloader {
    _ends: Sender<()>,
}

impl CertificateReloader {
    pub fn begin(certificates: Certificates) -> io::Result<CertificateReloader> {
        let (_ends, ended) = bounded(0);
        let (mut trust, mut said) = (certificates.trust(), Vec::new());
        std::thread::Builder::new().name("certificates".into()).spawn(move || {
            while ended.recv_timeout(TLS_RELOAD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                as_root(|| certificates.reload());
                if !Arc::ptr_eq(&std::mem::replace(&mut trust, certificates.trust()), &trust) {
                    log::info!("the changed files of the certificates are in use");
                }
                let problems = certificates.problems();
                problems.iter().filter(|problem| !said.contains(*problem)).for_each(|problem| log::warn!("{problem}"));
                said = problems;
            }
        })?;
        Ok(CertificateReloader { _ends })
    }
}
