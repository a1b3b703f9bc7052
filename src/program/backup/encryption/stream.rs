//! The format of an encrypted file.
//!
//! ```text
//! head, 64 bytes, big-endian:
//!   0                  8             12           16               20            24             40
//!   | magic "raftkvEN" | version u32 | key u32 | iterations u32 | memory u32 | salt: 16 bytes | nonce: 24 bytes |
//!                                     1: passphrase                in KiB
//!                                     2: key file, and the next three are zero
//!
//! pieces: the content in parts of 64 KiB, each encrypted with XChaCha20-Poly1305 (libsodium's secretstream), which adds 17
//! bytes. The last piece can be shorter, and says that it is the last.
//! ```
//!
//! Argon2id makes the key from a passphrase, with the salt and the cost in the head. Each piece proves that it is whole, and at
//! its position in the file. So a reader notices every change, and also a missing end.

use std::io;
use std::io::{ErrorKind, Read, Write};

use orion::aead::SecretKey;
use orion::aead::streaming::{ABYTES, Nonce, StreamOpener, StreamSealer, StreamTag};
use orion::errors::UnknownCryptoError;
use orion::kdf;
use orion::kdf::{CostParams, Password, Salt};

use super::EncryptionKey;

pub const HEAD_BYTES: usize = 64;

const MAGIC: &[u8; 8] = b"raftkvEN";
const VERSION: u32 = 1;
const SALT_BYTES: usize = 16;
const NONCE_BYTES: usize = 24;
const PIECE_BYTES: usize = 64 * 1024;
/// The cost of the key derivation for new files: three passes over 64 MiB.
const COST: Argon2Cost = Argon2Cost { iterations: 3, memory_kib: 64 * 1024 };
/// The highest cost that a reader accepts from a head.
const COST_MAX: Argon2Cost = Argon2Cost { iterations: 100, memory_kib: 2 * 1024 * 1024 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Argon2Cost {
    iterations: u32,
    memory_kib: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    Passphrase = 1,
    File = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncryptionHead {
    pub kind: KeyKind,
    cost: Argon2Cost,
    salt: [u8; SALT_BYTES],
    nonce: [u8; NONCE_BYTES],
}

/// Why the head of an encrypted file can't be read. The message continues a sentence that begins with the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    #[error("is encrypted, and its beginning is damaged")]
    Damaged,
    #[error(
        "has version {0} of the format for encrypted files, and this program knows {VERSION}; use the version of \
         raftkv that wrote it"
    )]
    Version(u32),
}

impl EncryptionHead {
    pub fn encode(&self) -> Vec<u8> {
        let EncryptionHead { kind, cost: Argon2Cost { iterations, memory_kib }, salt, nonce } = self;
        let numbers = [VERSION, *kind as u32, *iterations, *memory_kib].map(u32::to_be_bytes);
        [&MAGIC[..], numbers.as_flattened(), salt, nonce].concat()
    }

    /// `None`: this is no encrypted file of raftkv.
    pub fn decode(bytes: &[u8]) -> Option<Result<EncryptionHead, HeadError>> {
        let rest = bytes.strip_prefix(MAGIC)?;
        let Ok(rest) = <&[u8; HEAD_BYTES - MAGIC.len()]>::try_from(rest) else { return Some(Err(HeadError::Damaged)) };
        let number = |at: usize| u32::from_be_bytes([rest[at], rest[at + 1], rest[at + 2], rest[at + 3]]);
        if number(0) != VERSION {
            return Some(Err(HeadError::Version(number(0))));
        }
        let (mut salt, mut nonce) = ([0; SALT_BYTES], [0; NONCE_BYTES]);
        salt.copy_from_slice(&rest[16..16 + SALT_BYTES]);
        nonce.copy_from_slice(&rest[16 + SALT_BYTES..]);
        let cost = Argon2Cost { iterations: number(8), memory_kib: number(12) };
        let is_affordable = cost.iterations <= COST_MAX.iterations && cost.memory_kib <= COST_MAX.memory_kib;
        let is_unused = (cost.iterations, cost.memory_kib, salt) == (0, 0, [0; SALT_BYTES]);
        let kind = match number(4) {
            1 if is_affordable => KeyKind::Passphrase,
            2 if is_unused => KeyKind::File,
            _ => return Some(Err(HeadError::Damaged)),
        };
        Some(Ok(EncryptionHead { kind, cost, salt, nonce }))
    }

    /// Calls `begin` with the key of the cipher. Derives that key if `key` is a passphrase.
    fn with_key<T>(
        &self,
        key: &EncryptionKey,
        begin: impl FnOnce(&SecretKey) -> Result<T, UnknownCryptoError>,
    ) -> Result<T, UnknownCryptoError> {
        match key {
            EncryptionKey::File(key) | EncryptionKey::Derived(DerivedKey { key, .. }) => begin(key),
            EncryptionKey::Passphrase(passphrase) => begin(&DerivedKey::new(passphrase, self.cost, self.salt)?.key),
        }
    }

    /// The head of a new file, and the state that encrypts its pieces. Each call draws a new nonce.
    pub fn begin_sealing(key: &EncryptionKey) -> io::Result<(EncryptionHead, StreamSealer)> {
        let (kind, cost, salt) = match key {
            EncryptionKey::Passphrase(_) => (KeyKind::Passphrase, COST, random().map_err(no_random)?),
            EncryptionKey::Derived(derived) => (KeyKind::Passphrase, derived.cost, derived.salt),
            EncryptionKey::File(_) => (KeyKind::File, Argon2Cost { iterations: 0, memory_kib: 0 }, [0; SALT_BYTES]),
        };
        let mut head = EncryptionHead { kind, cost, salt, nonce: [0; NONCE_BYTES] };
        let (sealer, nonce) = head.with_key(key, StreamSealer::new).map_err(no_random)?;
        head.nonce.copy_from_slice(nonce.as_ref());
        Ok((head, sealer))
    }

    /// The state that decrypts the pieces. Returns `None` if Argon2id refuses the cost in the head.
    pub fn begin_opening(&self, key: &EncryptionKey) -> Option<StreamOpener> {
        self.with_key(key, |key| StreamOpener::new(key, &Nonce::try_from(&self.nonce)?)).ok()
    }
}

/// The key of a passphrase. Many files can share it, because each has its own random nonce.
pub struct DerivedKey {
    cost: Argon2Cost,
    salt: [u8; SALT_BYTES],
    key: SecretKey,
}

impl DerivedKey {
    fn new(passphrase: &Password, cost: Argon2Cost, salt: [u8; SALT_BYTES]) -> Result<DerivedKey, UnknownCryptoError> {
        let parameters = CostParams::new(cost.iterations, cost.memory_kib, 1)?;
        Ok(DerivedKey { cost, salt, key: kdf::derive_key(passphrase, &Salt::try_from(&salt)?, &parameters, 32)? })
    }

    pub fn with_new_salt(passphrase: &Password) -> io::Result<DerivedKey> {
        random().and_then(|salt| DerivedKey::new(passphrase, COST, salt)).map_err(no_random)
    }

    /// Returns `None` if Argon2id refuses the cost in the head.
    pub fn for_head(passphrase: &Password, head: &EncryptionHead) -> Option<DerivedKey> {
        DerivedKey::new(passphrase, head.cost, head.salt).ok()
    }

    pub fn fits(&self, head: &EncryptionHead) -> bool {
        (self.cost, self.salt) == (head.cost, head.salt)
    }
}

fn no_random(_: UnknownCryptoError) -> io::Error {
    io::Error::other("the system gives no random numbers")
}

/// Encrypts on the way to `sink`.
pub struct Encryptor<W> {
    sink: W,
    sealer: StreamSealer,
    /// The content of the next piece.
    piece: Vec<u8>,
}

impl<W: Write> Encryptor<W> {
    pub fn begin(key: &EncryptionKey, mut sink: W) -> io::Result<Encryptor<W>> {
        let (head, sealer) = EncryptionHead::begin_sealing(key)?;
        sink.write_all(&head.encode())?;
        Ok(Encryptor { sink, sealer, piece: Vec::with_capacity(PIECE_BYTES) })
    }

    fn seal(&mut self, tag: StreamTag) -> io::Result<()> {
        let sealed = self.sealer.seal_chunk(&self.piece, &tag).expect("a piece is far below the limit");
        self.piece.clear();
        self.sink.write_all(&sealed)
    }

    pub fn finish(mut self) -> io::Result<W> {
        self.seal(StreamTag::Finish)?;
        Ok(self.sink)
    }
}

fn random() -> Result<[u8; SALT_BYTES], UnknownCryptoError> {
    let mut salt = [0; SALT_BYTES];
    salt.copy_from_slice(Salt::generate()?.as_ref());
    Ok(salt)
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full piece waits for more content, because it may be the last one.
        if self.piece.len() == PIECE_BYTES && !bytes.is_empty() {
            self.seal(StreamTag::Message)?;
        }
        let taken = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// Decrypts `source`. Its errors say that the file is damaged.
pub struct Decryptor<R> {
    source: R,
    opener: StreamOpener,
    /// The content of the last piece that was read.
    piece: Vec<u8>,
    /// How much of it was given to the reader.
    given: usize,
    is_last: bool,
}

impl<R: Read> Decryptor<R> {
    /// `source` begins after the head. `None`: the key does not fit, or the first piece is damaged.
    pub fn begin(head: &EncryptionHead, key: &EncryptionKey, source: R) -> io::Result<Option<Decryptor<R>>> {
        let Some(opener) = head.begin_opening(key) else { return Ok(None) };
        let mut opened = Decryptor { source, opener, piece: Vec::new(), given: 0, is_last: false };
        match opened.next() {
            Err(error) if error.kind() == ErrorKind::InvalidData => Ok(None),
            read => read.map(|()| Some(opened)),
        }
    }

    fn next(&mut self) -> io::Result<()> {
        let mut sealed = Vec::with_capacity(PIECE_BYTES + ABYTES);
        self.source.by_ref().take((PIECE_BYTES + ABYTES) as u64).read_to_end(&mut sealed)?;
        let damaged = |what| io::Error::new(ErrorKind::InvalidData, format!("the encrypted file is damaged: {what}"));
        if sealed.is_empty() {
            return Err(damaged("its end is missing"));
        }
        let (piece, tag) = self.opener.open_chunk(&sealed).map_err(|_| damaged("a piece of it was changed or cut"))?;
        (self.piece, self.given, self.is_last) = (piece, 0, tag == StreamTag::Finish);
        if self.is_last && self.source.by_ref().take(1).read_to_end(&mut sealed)? > 0 {
            return Err(damaged("more bytes follow its end"));
        }
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.given == self.piece.len() && !self.is_last {
            self.next()?;
        }
        let given = (&self.piece[self.given..]).read(buffer)?;
        self.given += given;
        Ok(given)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> EncryptionKey {
        EncryptionKey::File(SecretKey::try_from(&[7; 32]).unwrap())
    }

    fn sealed(content: &[u8]) -> Vec<u8> {
        let mut sealer = Encryptor::begin(&key(), Vec::new()).unwrap();
        sealer.write_all(content).unwrap();
        sealer.finish().unwrap()
    }

    /// `None`: the head or the first piece is refused.
    fn opened(sealed: &[u8]) -> Option<io::Result<Vec<u8>>> {
        let (head, pieces) = sealed.split_at_checked(HEAD_BYTES)?;
        let mut opened = Decryptor::begin(&EncryptionHead::decode(head)?.ok()?, &key(), pieces).unwrap()?;
        let mut content = Vec::new();
        Some(opened.read_to_end(&mut content).map(|_| content))
    }

    #[test]
    fn content_of_any_length_comes_back() {
        for length in [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, 2 * PIECE_BYTES + 9] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let sealed = sealed(&content);
            let pieces = length.div_ceil(PIECE_BYTES).max(1);
            assert_eq!(sealed.len(), HEAD_BYTES + length + pieces * ABYTES);
            assert!(opened(&sealed).unwrap().unwrap() == content, "{length} bytes");
        }
    }

    #[test]
    fn every_flipped_bit_and_every_missing_or_further_byte_is_found() {
        let sealed = sealed(b"the content of a backup");
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(opened(&flipped).is_none(), "bit {bit}");
        }
        for length in 0..sealed.len() {
            assert!(opened(&sealed[..length]).is_none(), "{length} bytes");
        }
        assert!(opened(&[&sealed[..], b"x"].concat()).is_none());
    }

    #[test]
    fn pieces_can_not_be_removed_or_reordered() {
        let sealed = sealed(&[1; 3 * PIECE_BYTES]);
        let (head, pieces) = sealed.split_at(HEAD_BYTES);
        let pieces: Vec<&[u8]> = pieces.chunks(PIECE_BYTES + ABYTES).collect();
        for order in [&[0, 1][..], &[0, 2], &[0, 2, 1], &[0, 0, 1, 2], &[0, 1, 2, 2]] {
            let order: Vec<&[u8]> = order.iter().map(|piece| pieces[*piece]).collect();
            let error = opened(&[head, &order.concat()].concat()).unwrap().unwrap_err();
            assert!(error.kind() == ErrorKind::InvalidData && error.to_string().contains("damaged"), "{error}");
        }
    }

    #[test]
    fn a_newer_version_is_named() {
        let mut newer = sealed(b"");
        newer[11] = 2;
        assert!(EncryptionHead::decode(&newer[..HEAD_BYTES]).unwrap().unwrap_err().to_string().contains("version 2"));
        assert_eq!(EncryptionHead::decode(b"raftkvBK"), None);
    }
}
