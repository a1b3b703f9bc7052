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

use data_encoding::HEXLOWER_PERMISSIVE;
use raftkv_backup::new_file::{IfExists, NewFile};
use raftkv_base::text::decode_file;
use raftkv_tls::{AUTHORITY_NAME, Block, BlockKind, RevocationList, pem_blocks, pem_text};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
};

const AUTHORITY_DAYS: u64 = 30 * 365;
/// Dates begin this early, because the clocks of the machines differ.
const BACKDATED: Duration = Duration::from_secs(24 * 3600);
const CERTIFICATE: &str = "authority/ca.pem";
const KEY: &str = "authority/key.pem";
const ISSUED: &str = "authority/issued.txt";

/// A node or a client.
#[derive(Clone, Debug)]
pub struct CertificateSubject {
    pub name: String,
    /// Empty for a client.
    pub hosts: BTreeSet<String>,
}

struct Issued {
    subject: CertificateSubject,
    is_valid: bool,
}

pub struct Authority {
    folder: PathBuf,
    /// The authority's certificate, then those of its issuers.
    certificates: Vec<Block>,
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
            &format!("{AUTHORITY_NAME} {}", HEXLOWER_PERMISSIVE.encode(&key.public_key_raw()[1..9])),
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
        let mut certificates = blocks_in(&folder.join(CERTIFICATE))?;
        certificates.retain(|block| block.kind == BlockKind::Certificate);
        let key = read_key(&folder.join(KEY))?;
        let issuer = certificates.first().and_then(|own| Issuer::from_ca_cert_pem(&own.text, key).ok());
        let issuer = issuer.ok_or_else(|| about(&folder.join(CERTIFICATE), "it holds no certificate"))?;
        let issued = decode_file(&read(&folder.join(ISSUED))?).map_err(|error| about(&folder.join(ISSUED), error))?;
        let issued = issued.lines().map(Issued::parse).collect::<Option<_>>();
        let issued =
            issued.ok_or_else(|| about(&folder.join(ISSUED), "a line is damaged; put its newest copy back"))?;
        let authority = Authority { folder: folder.to_path_buf(), certificates, issuer, issued, _lock };
        authority.check_current().map(|()| authority)
    }

    /// An older copy of `issued.txt` would lift revocations, and use serial numbers again. The folders' lists expose it.
    fn check_current(&self) -> io::Result<()> {
        let own = own_list(&self.revocations()?);
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path().join("crl.pem");
            let mut lists = blocks_with_lists(&path)?.into_iter().filter_map(|(_, list)| list);
            if lists.any(|list| list.has_issuer_name_of(&own) && list.number > own.number) {
                let advice = format!("it is older than {}; put its newest copy back", path.display());
                return Err(about(&self.folder.join(ISSUED), advice));
            }
        }
        Ok(())
    }

    /// The subject of each valid certificate, oldest first.
    pub fn subjects(&self) -> Vec<CertificateSubject> {
        self.issued.iter().filter(|issued| issued.is_valid).map(|issued| issued.subject.clone()).collect()
    }

    pub fn has_issued(&self, name: &str) -> bool {
        self.issued.iter().any(|issued| issued.subject.name == name)
    }

    /// A subject with a valid certificate keeps its hosts, and its key if the folder still has it.
    pub fn issue(&mut self, mut subject: CertificateSubject, days: u64) -> io::Result<()> {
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
        self.add_own_certificates(&folder.join("ca.pem"))?;
        replace_list(&folder.join("crl.pem"), &self.revocations()?)?;
        write(&folder.join("cert.pem"), &params.signed_by(&key, &self.issuer).map_err(io::Error::other)?.pem())
    }

    /// The operator may have appended another authority.
    fn add_own_certificates(&self, path: &Path) -> io::Result<()> {
        let trusted = if path.exists() { pem_text(&read(path)?) } else { String::new() };
        // The damage stays in the file, and the node or client reports it.
        let present = pem_blocks(&trusted).unwrap_or_default();
        let is_missing =
            |own: &&Block| present.iter().all(|block| block.der != own.der) && !trusted.starts_with(&own.text);
        let missing: String = self.certificates.iter().filter(is_missing).map(|own| own.text.as_str()).collect();
        if missing.is_empty() { Ok(()) } else { write(path, &(missing + &trusted)) }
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
        Some(Issued {
            is_valid: state == "valid",
            subject: CertificateSubject { name: words.next()?, hosts: words.collect() },
        })
    }

    fn line(&self) -> String {
        let hosts: String = self.subject.hosts.iter().flat_map(|host| [" ", host]).collect();
        format!("{} {}{hosts}\n", if self.is_valid { "valid" } else { "revoked" }, self.subject.name)
    }
}

/// A certificate without an authority, and its key, in the PEM format.
pub struct SelfSigned {
    pub certificate: String,
    pub key: String,
}

impl SelfSigned {
    pub fn new(hosts: Vec<String>, days: u64) -> io::Result<SelfSigned> {
        let pair = new_key()?;
        let signed = params("raftkv", hosts, days)?.self_signed(&pair).map_err(io::Error::other)?;
        Ok(SelfSigned { certificate: signed.pem(), key: pair.serialize_pem() })
    }

    /// The certificate comes last, so an interrupted call leaves no mismatched pair.
    pub fn write(&self, certificate: &Path, key: &Path) -> io::Result<()> {
        if certificate.exists() {
            fs::remove_file(certificate).map_err(|error| about(certificate, error))?;
        }
        write(key, &self.key)?;
        write(certificate, &self.certificate)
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

fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| about(path, error))
}

fn blocks_in(path: &Path) -> io::Result<Vec<Block>> {
    pem_blocks(&pem_text(&read(path)?)).map_err(|damage| about(path, damage))
}

fn own_list(text: &str) -> RevocationList {
    let blocks = pem_blocks(text).expect("rcgen writes valid PEM");
    RevocationList::parse(&blocks[0].der).expect("rcgen writes valid lists")
}

/// Keeps the revocation lists of other authorities.
fn replace_list(path: &Path, text: &str) -> io::Result<()> {
    let own = own_list(text);
    let mut others = blocks_with_lists(path)?;
    others.retain(|(_, list)| list.as_ref().is_none_or(|list| !list.has_issuer_name_of(&own)));
    write(path, &(others.into_iter().map(|(block, _)| block.text).collect::<String>() + text))
}

/// The blocks of a `crl.pem`, each with its list. Unreadable data is an error, because rewriting the file would drop
/// the revocations in that data.
fn blocks_with_lists(path: &Path) -> io::Result<Vec<(Block, Option<RevocationList>)>> {
    let advise = |error| io::Error::other(format!("{error}; repair the file, or remove it to get a new one"));
    let blocks = if path.exists() { blocks_in(path).map_err(advise)? } else { Vec::new() };
    let with_list = |block: Block| match (block.kind, RevocationList::parse(&block.der)) {
        (BlockKind::List | BlockKind::Unknown, None) => {
            Err(advise(about(path, format_args!("line {} starts no revocation list in the PEM format", block.line))))
        }
        (_, list) => Ok((block, list)),
    };
    blocks.into_iter().map(with_list).collect()
}

/// The parser's own error may quote the key.
fn read_key(path: &Path) -> io::Result<KeyPair> {
    let block = blocks_in(path)?.into_iter().find(|block| block.kind == BlockKind::Key);
    block.and_then(|block| KeyPair::from_pem(&block.text).ok()).ok_or_else(|| about(path, "it holds no usable key"))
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
