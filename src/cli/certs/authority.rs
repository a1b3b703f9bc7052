//! The files of `raftkv certs`. Only their owner can read them. Each file is replaced in one step.
//!
//! ```text
//! DIR/authority/   ca.pem  key.pem  issued.txt
//! DIR/NAME/        ca.pem  key.pem  cert.pem  crl.pem
//! issued.txt       valid|revoked NAME HOST...          one line for each certificate; the line's number is its serial number
//! ```
//!
//! A certificate enters `issued.txt` before its file exists, so a revocation never misses one.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use raftkv_http::json::hex;
use raftkv_tls::{AUTHORITY_NAME, ListSummary};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
};

use crate::output::new_file::{IfExists, NewFile};

const AUTHORITY_DAYS: u64 = 30 * 365;
/// Dates begin this early, because the clocks of the machines differ.
const BACKDATED: Duration = Duration::from_secs(24 * 3600);
const CERTIFICATE: &str = "authority/ca.pem";
const KEY: &str = "authority/key.pem";
const ISSUED: &str = "authority/issued.txt";

/// A node or a client.
#[derive(Clone, Debug)]
pub struct Subject {
    pub name: String,
    /// Empty for a client.
    pub hosts: BTreeSet<String>,
}

struct Issued {
    subject: Subject,
    is_valid: bool,
}

pub struct Authority {
    folder: PathBuf,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
    issued: Vec<Issued>,
    /// Keeps two commands from taking the same serial number.
    _lock: File,
}

impl Authority {
    pub fn create(folder: &Path) -> io::Result<Authority> {
        if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(about(folder, "it is not empty; name a new folder, or use raftkv certs add"));
        }
        let key = new_key()?;
        let mut params = params(
            &format!("{AUTHORITY_NAME} {}", hex::encode(&key.public_key_raw()[1..9])),
            Vec::new(),
            AUTHORITY_DAYS,
        )?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        write(&folder.join(KEY), &key.serialize_pem())?;
        write(&folder.join(CERTIFICATE), &params.self_signed(&key).map_err(io::Error::other)?.pem())?;
        write(&folder.join(ISSUED), "")?;
        Authority::open(folder)
    }

    pub fn open(folder: &Path) -> io::Result<Authority> {
        let lock = File::open(folder.join("authority")).and_then(|lock| lock.lock().map(|()| lock));
        let _lock = lock.map_err(|error| {
            about(folder, format!("it has no usable authority ({error}); name the folder of raftkv certs new-cluster"))
        })?;
        let certificate = read(&folder.join(CERTIFICATE))?;
        let issuer = Issuer::from_ca_cert_pem(&certificate, read_key(&folder.join(KEY))?);
        let issuer = issuer.map_err(|_| about(&folder.join(CERTIFICATE), "it holds no certificate"))?;
        let issued = read(&folder.join(ISSUED))?.lines().map(Issued::parse).collect::<Option<_>>();
        let issued =
            issued.ok_or_else(|| about(&folder.join(ISSUED), "a line is damaged; put its newest copy back"))?;
        let authority = Authority { folder: folder.to_path_buf(), certificate, issuer, issued, _lock };
        authority.check_current().map(|()| authority)
    }

    /// An older copy of `issued.txt` would lift revocations, and use serial numbers again. The folders' lists expose it.
    fn check_current(&self) -> io::Result<()> {
        let own = ListSummary::from_pem(&self.revocations()?).expect("rcgen writes valid lists");
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path().join("crl.pem");
            if lists_in(&read_or_empty(&path)?).any(|(list, _)| list.issuer == own.issuer && list.number > own.number) {
                let advice = format!("it is older than {}; put its newest copy back", path.display());
                return Err(about(&self.folder.join(ISSUED), advice));
            }
        }
        Ok(())
    }

    /// The subject of each valid certificate, oldest first.
    pub fn subjects(&self) -> Vec<Subject> {
        self.issued.iter().filter(|issued| issued.is_valid).map(|issued| issued.subject.clone()).collect()
    }

    /// A subject with a valid certificate keeps its hosts, and its key if the folder still has it.
    pub fn issue(&mut self, mut subject: Subject, days: u64) -> io::Result<()> {
        let folder = self.folder.join(&subject.name);
        let earlier = self.subjects().into_iter().rfind(|earlier| earlier.name == subject.name);
        let key = match earlier.is_some() && folder.join("key.pem").exists() {
            true => read_key(&folder.join("key.pem"))?,
            false => new_key()?,
        };
        subject.hosts.extend(earlier.into_iter().flat_map(|earlier| earlier.hosts));
        let mut params = params(&subject.name, subject.hosts.iter().cloned().collect(), days)?;
        (params.is_ca, params.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend(subject.hosts.first().map(|_| ExtendedKeyUsagePurpose::ServerAuth));
        self.issued.push(Issued { subject, is_valid: true });
        params.serial_number = Some((self.issued.len() as u64).into());
        // The key comes first. Otherwise a retry after a failure would keep a revoked key.
        write(&folder.join("key.pem"), &key.serialize_pem())?;
        self.write_issued()?;
        // The operator may have appended another authority.
        let trusted = read_or_empty(&folder.join("ca.pem"))?;
        if !trusted.contains(&self.certificate) {
            write(&folder.join("ca.pem"), &(self.certificate.clone() + &trusted))?;
        }
        replace_list(&folder.join("crl.pem"), &self.revocations()?)?;
        write(&folder.join("cert.pem"), &params.signed_by(&key, &self.issuer).map_err(io::Error::other)?.pem())
    }

    pub fn revoke(&mut self, name: &str) -> io::Result<()> {
        let names: BTreeSet<String> = self.issued.iter().map(|issued| issued.subject.name.clone()).collect();
        if !names.contains(name) {
            return Err(about(
                &self.folder,
                format!("it has no certificate for {name}, only for {}", Vec::from_iter(names).join(", ")),
            ));
        }
        self.issued.iter_mut().for_each(|issued| issued.is_valid &= issued.subject.name != name);
        self.write_issued()?;
        let list = self.revocations()?;
        names.iter().try_for_each(|name| replace_list(&self.folder.join(name).join("crl.pem"), &list))
    }

    fn revocations(&self) -> io::Result<String> {
        let revocation_time = (SystemTime::now() - BACKDATED).into();
        let entry = |(serial, _): (u64, _)| RevokedCertParams {
            serial_number: serial.into(),
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let revoked_certs: Vec<_> = (1..).zip(&self.issued).filter(|(_, issued)| !issued.is_valid).map(entry).collect();
        let list = CertificateRevocationListParams {
            this_update: revocation_time,
            next_update: in_days(AUTHORITY_DAYS).into(),
            crl_number: ((self.issued.len() + revoked_certs.len()) as u64).into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(io::Error::other)
    }

    fn write_issued(&self) -> io::Result<()> {
        write(&self.folder.join(ISSUED), &self.issued.iter().map(Issued::line).collect::<String>())
    }
}

impl Issued {
    fn parse(line: &str) -> Option<Issued> {
        let mut words = line.split_whitespace().map(String::from);
        let state = words.next().filter(|state| state == "valid" || state == "revoked")?;
        Some(Issued { is_valid: state == "valid", subject: Subject { name: words.next()?, hosts: words.collect() } })
    }

    fn line(&self) -> String {
        let hosts: String = self.subject.hosts.iter().flat_map(|host| [" ", host]).collect();
        format!("{} {}{hosts}\n", if self.is_valid { "valid" } else { "revoked" }, self.subject.name)
    }
}

/// The default of rcgen is P-384, whose handshakes hold the net thread several times as long.
fn new_key() -> io::Result<KeyPair> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)
}

fn in_days(days: u64) -> SystemTime {
    SystemTime::now() + Duration::from_secs(days * 24 * 3600)
}

fn params(name: &str, hosts: Vec<String>, days: u64) -> io::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = ((SystemTime::now() - BACKDATED).into(), in_days(days).into());
    Ok(params)
}

fn about(path: &Path, what: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {what}", path.display()))
}

fn read(path: &Path) -> io::Result<String> {
    fs::read_to_string(path).map_err(|error| about(path, error))
}

fn read_or_empty(path: &Path) -> io::Result<String> {
    if path.exists() { read(path) } else { Ok(String::new()) }
}

/// Keeps the revocation lists of other authorities.
fn replace_list(path: &Path, list: &str) -> io::Result<()> {
    let (own, before) = (ListSummary::from_pem(list).expect("rcgen writes valid lists"), read_or_empty(path)?);
    let others: String =
        lists_in(&before).filter(|(other, _)| other.issuer != own.issuer).map(|(_, text)| text).collect();
    write(path, &(others + list))
}

/// The readable revocation lists in a file, each with its text.
fn lists_in(file: &str) -> impl Iterator<Item = (ListSummary, String)> {
    let texts = file.split_inclusive("-----END X509 CRL-----").map(|text| format!("{}\n", text.trim()));
    texts.filter_map(|text| Some((ListSummary::from_pem(&text)?, text)))
}

/// The parser's own error may quote the key.
fn read_key(path: &Path) -> io::Result<KeyPair> {
    KeyPair::from_pem(&read(path)?).map_err(|_| about(path, "it holds no usable key"))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(path.parent().ok_or(ErrorKind::NotFound)?)?;
        let mut file = NewFile::create(path, IfExists::Replace)?;
        file.write_all(text.as_bytes())?;
        file.publish()
    };
    write().map_err(|error| about(path, error))
}
