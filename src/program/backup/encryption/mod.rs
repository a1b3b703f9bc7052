//! Encrypts and decrypts backups. `stream` has the format of a file, and `keyring` caches the keys of many files.

mod keyring;
pub(crate) mod stream;

use std::io;
use std::io::{BufReader, Cursor, Read, Write};

pub use keyring::{KeyProvider, Keyring};
use orion::aead::SecretKey;
use orion::kdf::Password;
use stream::{Decryptor, EncryptionHead, HEAD_BYTES};
pub use stream::{DerivedKey, Encryptor, HeadError, KeyKind};

use crate::error::ReadError;

const READ_BYTES: usize = 256 * 1024;

/// The secret with which files are encrypted.
pub enum EncryptionKey {
    Passphrase(Password),
    Derived(DerivedKey),
    File(SecretKey),
}

/// How new files are encrypted.
pub enum Encryption {
    None,
    With(EncryptionKey),
}

impl Encryption {
    /// Returns a writer that encrypts everything on its way to `sink`.
    pub fn begin<W: Write>(&self, sink: W) -> io::Result<EncryptingWriter<W>> {
        match self {
            Encryption::None => Ok(EncryptingWriter::Plain(sink)),
            Encryption::With(key) => Encryptor::begin(key, sink).map(EncryptingWriter::Encrypted),
        }
    }
}

/// Call [`EncryptingWriter::finish`] at the end. A file without its end is no valid encrypted file.
pub enum EncryptingWriter<W: Write> {
    Plain(W),
    Encrypted(Encryptor<W>),
}

impl<W: Write> EncryptingWriter<W> {
    pub fn finish(self) -> io::Result<W> {
        match self {
            EncryptingWriter::Plain(sink) => Ok(sink),
            EncryptingWriter::Encrypted(sealer) => sealer.finish(),
        }
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            EncryptingWriter::Plain(sink) => sink.write(bytes),
            EncryptingWriter::Encrypted(sealer) => sealer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            EncryptingWriter::Plain(sink) => sink.flush(),
            EncryptingWriter::Encrypted(sealer) => sealer.flush(),
        }
    }
}

/// Why a file can't be decrypted. `name` names the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptionError {
    /// The [`KeyProvider`] has no key, and explains why.
    #[error("{0}")]
    KeyUnavailable(String),
    /// The files of a service need a key of this kind, which the service lacks.
    #[error("its files are encrypted with {}", .0.noun())]
    OtherKeyKind(KeyKind),
    #[error("{name} {source}")]
    BadHead { name: String, source: HeadError },
    #[error("{name} can't be decrypted: {}", kind.mismatch())]
    WrongKey { name: String, kind: KeyKind },
    #[error("{name} can't be decrypted: {}, or the beginning of the file is damaged", kind.mismatch())]
    WrongKeyOrDamage { name: String, kind: KeyKind },
}

impl KeyKind {
    fn noun(self) -> &'static str {
        match self {
            KeyKind::Passphrase => "a passphrase",
            KeyKind::File => "a key file",
        }
    }

    fn mismatch(self) -> &'static str {
        match self {
            KeyKind::Passphrase => "the passphrase is wrong",
            KeyKind::File => "it was encrypted with another key",
        }
    }
}

pub(crate) fn is_encrypted(source: impl Read) -> bool {
    let mut start = Vec::new();
    source.take(HEAD_BYTES as u64).read_to_end(&mut start).is_ok() && EncryptionHead::decode(&start).is_some()
}

/// Returns a reader of the plaintext of `source`. A source that is not encrypted passes unchanged.
pub fn decrypt(
    mut source: impl Read + Send + 'static,
    name: &str,
    keyring: &mut Keyring,
) -> Result<Box<dyn Read + Send>, ReadError> {
    let unreadable = |error: io::Error| ReadError::in_file(name, error);
    let mut start = Vec::new();
    source.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut start).map_err(unreadable)?;
    let Some(head) = EncryptionHead::decode(&start) else {
        keyring.on_plain(name);
        return Ok(Box::new(BufReader::with_capacity(READ_BYTES, Cursor::new(start).chain(source))));
    };
    let head = head.map_err(|source| DecryptionError::BadHead { name: name.to_string(), source })?;
    let key = keyring.key_for(name, &head)?;
    match Decryptor::begin(&head, key, BufReader::with_capacity(READ_BYTES, source)).map_err(unreadable)? {
        Some(decryptor) => Ok(Box::new(decryptor)),
        None => Err(DecryptionError::WrongKeyOrDamage { name: name.to_string(), kind: head.kind }.into()),
    }
}
