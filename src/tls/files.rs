//! Reads the PEM files of a client or a node. Any of them may hold a key by mistake, so no error quotes a file.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::TLS_FILE_BYTES_MAX;
use rustls::pki_types::pem::PemObject;

/// Why certificates can't be used. The sentence names the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CertificateError(String);

/// The PEM files of a client or a node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsFiles {
    /// The own certificate, followed by those of intermediate authorities.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The authorities of the nodes.
    pub authority: PathBuf,
    /// For a node: further authorities, which can vouch only for clients.
    pub client_authority: Option<PathBuf>,
    /// Revocation lists, at most one of each authority.
    pub revocations: Option<PathBuf>,
    /// The optional files may appear here later.
    #[doc(hidden)]
    pub directory: Option<PathBuf>,
}

impl TlsFiles {
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>, authority: impl Into<PathBuf>) -> TlsFiles {
        TlsFiles {
            certificate: certificate.into(),
            key: key.into(),
            authority: authority.into(),
            client_authority: None,
            revocations: None,
            directory: None,
        }
    }

    /// `cert.pem`, `key.pem` and `ca.pem`, as `raftkv certs` writes them. Also `client-ca.pem` and `crl.pem`, once they exist.
    pub fn in_directory(directory: impl AsRef<Path>) -> TlsFiles {
        let path = |name| directory.as_ref().join(name);
        let directory = Some(directory.as_ref().to_path_buf());
        TlsFiles { directory, ..TlsFiles::new(path("cert.pem"), path("key.pem"), path("ca.pem")) }
    }

    /// An optional file that is `in_use` becomes required. Otherwise its loss would lift all revocations.
    pub(super) fn read(&self, in_use: Option<&PemFiles>) -> Result<PemFiles, CertificateError> {
        let optional = |named: &Option<PathBuf>, name: &str, is_in_use: bool| {
            let found = self.directory.as_ref().map(|directory| directory.join(name));
            let found = found.filter(|path| is_in_use || path.symlink_metadata().is_ok());
            named.as_deref().or(found.as_deref()).map(PemFile::read).transpose()
        };
        let (has_clients, has_lists) =
            in_use.map_or((false, false), |files| (files.client_authority.is_some(), files.revocations.is_some()));
        Ok(PemFiles {
            certificate: PemFile::read(&self.certificate)?,
            key: PemFile::read(&self.key)?,
            authority: PemFile::read(&self.authority)?,
            client_authority: optional(&self.client_authority, "client-ca.pem", has_clients)?,
            revocations: optional(&self.revocations, "crl.pem", has_lists)?,
        })
    }
}

/// Refuses the content of a PEM file in place of its name, before any message can show it.
#[doc(hidden)]
pub fn check_file_name(name: &Path) -> Result<(), CertificateError> {
    // The second form is the first one in base64, as stores for secrets keep it.
    let name = name.to_string_lossy();
    let is_content = ["-----BEGIN", "LS0tLS1CRUdJT"].iter().any(|start| name.contains(start));
    // A key without its BEGIN line starts with one of these prefixes: a DER sequence in base64.
    let is_base64 = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "+/=\r\n".contains(c));
    let is_body = |text: &str| {
        text.len() >= 64 && ["MI", "MH", "MC4C"].iter().any(|start| text.starts_with(start)) && is_base64(text)
    };
    match (is_content || name.split('=').any(is_body)) && holds(Guard::SecretHidden) {
        true => Err(CertificateError("the content of a PEM file stands in place of its name; name the file".into())),
        false => Ok(()),
    }
}

#[derive(PartialEq)]
pub(super) struct PemFiles {
    pub certificate: PemFile,
    pub key: PemFile,
    pub authority: PemFile,
    pub client_authority: Option<PemFile>,
    pub revocations: Option<PemFile>,
}

#[derive(PartialEq)]
pub(super) struct PemFile {
    pub path: PathBuf,
    content: Vec<u8>,
}

impl PemFile {
    fn read(path: &Path) -> Result<PemFile, CertificateError> {
        check_file_name(path)?;
        let mut file = PemFile { path: path.to_path_buf(), content: Vec::new() };
        let read =
            File::open(path).and_then(|opened| opened.take(TLS_FILE_BYTES_MAX + 1).read_to_end(&mut file.content));
        if read.map_err(|error| file.error(error))? as u64 > TLS_FILE_BYTES_MAX {
            return Err(file.error(format_args!("it has more than {} MiB", TLS_FILE_BYTES_MAX >> 20)));
        }
        // PEM is ASCII. So this drops byte-order marks, and decodes UTF-16.
        file.content.retain(|byte| (1..128).contains(byte));
        Ok(file)
    }

    /// All items of one `kind`, at least one.
    pub fn items<T: PemObject>(&self, kind: &str) -> Result<Vec<T>, CertificateError> {
        match T::pem_slice_iter(&self.content).collect::<Result<Vec<T>, _>>() {
            Ok(items) if !items.is_empty() => Ok(items),
            _ if String::from_utf8_lossy(&self.content).contains("ENCRYPTED") => {
                Err(self.error("it has a passphrase; remove that with openssl pkey"))
            }
            Ok(_) => {
                Err(self.error(format_args!("it has no {kind} in the PEM format; openssl converts DER and PKCS #12")))
            }
            Err(_) => Err(self.error("its PEM text is damaged or incomplete")),
        }
    }

    pub fn error(&self, why: impl Display) -> CertificateError {
        CertificateError(format!("{}: {why}", self.path.display()))
    }
}
