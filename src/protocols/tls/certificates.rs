//! The current certificates of a process. The threads of a node's ports never wait for the files; a client does.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Instant, SystemTime};
use std::{fmt, io};

use raftkv_base::NodeId;
use raftkv_base::limits::TLS_RELOAD_INTERVAL;

use super::files::PemFiles;
use super::listed_serials::ListedSerials;
use super::{CertificateError, Counterpart, TlsFiles, TlsSession, Trust};

/// Most reports about single blocks of the files. A system's bundle of authorities could fill each status otherwise.
const BLOCK_PROBLEMS_MAX: usize = 16;

/// A certificate, its key, and the authorities to trust. Connections follow changes of the files. Clones share all this.
#[derive(Clone)]
pub struct Certificates(Arc<CertificateSource>);

struct CertificateSource {
    files: TlsFiles,
    node: Option<NodeId>,
    /// The content of the files in use, and the time of the last look at them.
    read: Mutex<(PemFiles, Instant)>,
    trust: Mutex<Arc<Trust>>,
    /// Why the present files are not in use.
    failure: Mutex<Option<CertificateError>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.files.fmt(f)
    }
}

impl Certificates {
    /// Reads the files of a client.
    pub fn load(files: TlsFiles) -> Result<Certificates, CertificateError> {
        Certificates::load_as(files, None)
    }

    #[doc(hidden)]
    pub fn load_as(files: TlsFiles, node: Option<NodeId>) -> Result<Certificates, CertificateError> {
        let read = files.read(None)?;
        let trust = Trust::new(&read, node, None)?;
        trust.expired.clone().map_or(Ok(()), Err)?;
        if let Some(certificate) = read.certificate().filter(|_| trust.is_revoked) {
            return Err(certificate.error(match read.rules {
                Some(_) => "it is revoked: the list has its serial number, or that of another certificate of this node",
                None => "it is revoked; raftkv certs add makes a new certificate",
            }));
        }
        let trust = Mutex::new(Arc::new(trust));
        let read = Mutex::new((read, Instant::now()));
        Ok(Certificates(Arc::new(CertificateSource { files, node, read, trust, failure: Mutex::default() })))
    }

    /// The time at which the certificate or one of its authorities expires.
    pub fn expires(&self) -> SystemTime {
        self.trust().expires
    }

    /// `None`: the files serve both clients and peers.
    #[doc(hidden)]
    pub fn counterpart(&self) -> Option<Counterpart> {
        self.0.files.rules.as_ref().map(|rules| rules.counterpart)
    }

    /// Begins a client's session with the node at `HOST:PORT`.
    #[doc(hidden)]
    pub fn dial(&self, address: &str) -> io::Result<TlsSession> {
        self.reloaded_trust().dial_address(address)
    }

    /// For a client, which has no thread that follows the files.
    #[doc(hidden)]
    pub fn reloaded_trust(&self) -> Arc<Trust> {
        if locked(&self.0.read).1.elapsed() >= TLS_RELOAD_INTERVAL {
            self.reload();
        }
        self.trust()
    }

    #[doc(hidden)]
    pub fn trust(&self) -> Arc<Trust> {
        locked(&self.0.trust).clone()
    }

    /// Why the last reload has kept the earlier files.
    #[doc(hidden)]
    pub fn failure(&self) -> Option<CertificateError> {
        locked(&self.0.failure).clone()
    }

    /// Takes changed files into use. Faulty files leave the earlier ones in use, because a copy may be half done.
    #[doc(hidden)]
    pub fn reload(&self) {
        let (in_use, looked_at) = &mut *locked(&self.0.read);
        *looked_at = Instant::now();
        // A fault in another file must not hold back a new list of serial numbers.
        let serials = in_use.serials.as_ref().map(ListedSerials::read_again);
        let listed = if serials == in_use.serials {
            Ok(())
        } else {
            self.replace(PemFiles { serials, ..in_use.clone() }, in_use)
        };
        let reloaded = self.0.files.read(Some(in_use)).and_then(|read| self.replace(read, in_use));
        *locked(&self.0.failure) = listed.and(reloaded).err();
    }

    fn replace(&self, read: PemFiles, in_use: &mut PemFiles) -> Result<(), CertificateError> {
        if read == *in_use {
            return Ok(());
        }
        let before = self.trust();
        let trust = Arc::new(Trust::new(&read, self.0.node, Some(&before))?);
        let is_new_fault = read.certificate() != in_use.certificate() || before.expires > SystemTime::now();
        trust.expired.clone().filter(|_| is_new_fault).map_or(Ok(()), Err)?;
        *locked(&self.0.trust) = trust;
        *in_use = read;
        Ok(())
    }

    /// The problems of the own certificates, with their solutions.
    #[doc(hidden)]
    pub fn problems(&self) -> Vec<String> {
        self.expiry_problem().into_iter().chain(self.file_problems()).collect()
    }

    #[doc(hidden)]
    pub fn expiry_problem(&self) -> Option<String> {
        about_expiry(&self.trust(), SystemTime::now())
    }

    #[doc(hidden)]
    pub fn file_problems(&self) -> Vec<String> {
        let (trust, now) = (self.trust(), SystemTime::now());
        let revoked = trust.is_revoked.then(|| "its certificate is revoked: stop it, or replace the files".to_string());
        let unlisted = trust
            .lacks_list
            .then(|| "it has no crl.pem, so revoked certificates pass: copy the newest one".to_string());
        let failure = self.failure();
        let failure = failure
            .map(|error| format!("it keeps its earlier certificates and revocations until this is fixed: {error}"));
        let unreadable = trust.authorities().list_fault();
        let unreadable = unreadable
            .map(|error| format!("it refuses all new connections with a certificate until this is fixed: {error}"));
        let own = revoked.into_iter().chain(unlisted).chain(unreadable).chain(failure);
        own.chain(about_blocks(&trust, now)).collect()
    }
}

fn about_expiry(trust: &Trust, now: SystemTime) -> Option<String> {
    let lifetimes = trust.authorities().own_lifetimes().enumerate();
    let lifetimes = lifetimes.chain(trust.dialing_lifetime.map(|lifetime| (0, lifetime)));
    let warnings = lifetimes.filter_map(|(depth, lifetime)| Some((lifetime.expires, depth, lifetime.warning(now)?)));
    let (_, depth, when) = warnings.min()?;
    if let Some(counterpart) = trust.counterpart().filter(|_| depth == 0) {
        let side = if counterpart.is_peer() { "peers" } else { "clients" };
        return Some(format!(
            "its certificate for {side} {when}: renew it (raftkv manual security#tls-and-certificates)"
        ));
    }
    Some(match depth {
        0 => format!("its certificate {when}: renew it (raftkv certs renew), and replace the file"),
        _ => format!(
            "the authority of its certificate {when}: change the authority (raftkv manual security#tls-and-certificates)"
        ),
    })
}

fn about_blocks(trust: &Trust, now: SystemTime) -> Vec<String> {
    let mut all = trust.unused.iter().cloned().chain(trust.authorities().problems(now));
    let mut shown: Vec<String> = all.by_ref().take(BLOCK_PROBLEMS_MAX).collect();
    shown.extend(all.next().map(|_| "further blocks of its files have problems; correct these ones first".to_string()));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_certificate_blocks_no_reload_if_it_is_in_use_and_is_refused_if_it_is_new() {
        let (folder, key) = (tempfile::tempdir().unwrap(), rcgen::KeyPair::generate().unwrap());
        let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let [own, other] = [2001, 2002].map(|year| {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            params.self_signed(&key).unwrap().pem()
        });
        write("key.pem", &key.serialize_pem());
        write("cert.pem", &own);
        write("ca.pem", &own);
        // A client's load checks no date. The result equals a node whose certificate expired while it ran.
        let mut certificates = Certificates::load(TlsFiles::in_directory(folder.path())).unwrap();
        Arc::get_mut(&mut certificates.0).unwrap().node = NodeId::new(1);
        let takes = |name| {
            let before = certificates.trust();
            write(name, &other);
            certificates.reload();
            !Arc::ptr_eq(&before, &certificates.trust())
        };
        assert_eq!(["ca.pem", "cert.pem"].map(takes), [true, false], "{:?}", certificates.problems());
    }
}
