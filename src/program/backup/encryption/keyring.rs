//! The keys for many files. The user gives a passphrase once, and Argon2id runs once for each salt.

use std::io;

use orion::aead::SecretKey;

use super::stream::{DerivedKey, EncryptionHead, KeyKind};
use super::{DecryptionError, Encryption, EncryptionKey};

/// Supplies the secrets of a [`Keyring`], for example from a file or a prompt.
pub trait KeyProvider {
    /// The keyring calls this once for each kind of key, when the first file needs it.
    fn key_for(&self, name: &str, kind: KeyKind) -> Result<EncryptionKey, DecryptionError>;

    /// The keyring calls this for the first file that is not encrypted.
    fn on_plain_file(&self, name: &str);
}

#[derive(Default)]
pub struct Keyring {
    provider: Option<Box<dyn KeyProvider>>,
    /// The provider's answer for a passphrase. It is `None` until a file needs one.
    passphrase: Option<Result<EncryptionKey, DecryptionError>>,
    /// The provider's answer for a key file.
    file_key: Option<Result<EncryptionKey, DecryptionError>>,
    derived: Vec<EncryptionKey>,
    has_met_plain: bool,
}

impl Keyring {
    pub fn new(provider: Box<dyn KeyProvider>) -> Keyring {
        Keyring { provider: Some(provider), ..Keyring::default() }
    }

    /// A keyring with only the secret of `encryption`.
    pub(crate) fn from_encryption(encryption: Encryption) -> Keyring {
        let mut keyring = Keyring::default();
        match encryption {
            Encryption::None => {}
            Encryption::With(key @ EncryptionKey::File(_)) => keyring.file_key = Some(Ok(key)),
            Encryption::With(key) => keyring.passphrase = Some(Ok(key)),
        }
        keyring
    }

    /// The reverse of [`Keyring::from_encryption`].
    pub(crate) fn into_secret(self) -> Encryption {
        [self.file_key, self.passphrase]
            .into_iter()
            .flatten()
            .find_map(Result::ok)
            .map_or(Encryption::None, Encryption::With)
    }

    pub(crate) fn has_secret(&self) -> bool {
        self.file_key.iter().chain(&self.passphrase).any(Result::is_ok)
    }

    /// The encryption for new files. A passphrase keeps the salt of the files that were read, so that a reader of the whole
    /// directory derives only one key.
    pub(crate) fn encryption_for_new_files(&mut self) -> io::Result<Encryption> {
        let key = match (&self.file_key, &self.passphrase, self.derived.pop()) {
            (Some(Ok(EncryptionKey::File(key))), ..) => EncryptionKey::File(
                SecretKey::try_from(key.unprotected_as_ref()).expect("the bytes are those of a key"),
            ),
            (.., Some(key)) => key,
            (_, Some(Ok(EncryptionKey::Passphrase(passphrase))), None) => {
                EncryptionKey::Derived(DerivedKey::with_new_salt(passphrase)?)
            }
            _ => return Ok(Encryption::None),
        };
        Ok(Encryption::With(key))
    }

    pub(crate) fn on_plain(&mut self, name: &str) {
        if !self.has_met_plain
            && let Some(provider) = &self.provider
        {
            provider.on_plain_file(name);
        }
        self.has_met_plain = true;
    }

    /// The key for the file with this head. It may still be the wrong one.
    pub(crate) fn key_for(&mut self, name: &str, head: &EncryptionHead) -> Result<&EncryptionKey, DecryptionError> {
        let secret = match head.kind {
            KeyKind::Passphrase => &mut self.passphrase,
            KeyKind::File => &mut self.file_key,
        };
        let secret = secret.get_or_insert_with(|| match &self.provider {
            Some(provider) => provider.key_for(name, head.kind),
            None => Err(DecryptionError::OtherKeyKind(head.kind)),
        });
        let secret = secret.as_ref().map_err(DecryptionError::clone)?;
        let EncryptionKey::Passphrase(passphrase) = secret else { return Ok(secret) };
        let known =
            self.derived.iter().position(|key| matches!(key, EncryptionKey::Derived(derived) if derived.fits(head)));
        if known.is_none() {
            let derived = DerivedKey::for_head(passphrase, head)
                .ok_or_else(|| DecryptionError::WrongKey { name: name.to_string(), kind: head.kind })?;
            self.derived.push(EncryptionKey::Derived(derived));
        }
        Ok(&self.derived[known.unwrap_or(self.derived.len() - 1)])
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use orion::aead::SecretKey;

    use super::*;

    /// Records the files that it hears of.
    struct Recorder(Rc<RefCell<Vec<String>>>);

    impl KeyProvider for Recorder {
        fn key_for(&self, name: &str, _: KeyKind) -> Result<EncryptionKey, DecryptionError> {
            self.0.borrow_mut().push(name.to_string());
            Err(DecryptionError::KeyUnavailable("no key".to_string()))
        }

        fn on_plain_file(&self, name: &str) {
            self.0.borrow_mut().push(name.to_string());
        }
    }

    #[test]
    fn the_provider_hears_only_of_the_first_encrypted_and_the_first_plain_file() {
        let (head, _) =
            EncryptionHead::begin_sealing(&EncryptionKey::File(SecretKey::try_from(&[7; 32]).unwrap())).unwrap();
        let names = Rc::default();
        let mut keyring = Keyring::new(Box::new(Recorder(Rc::clone(&names))));
        for (encrypted, plain) in [("a", "b"), ("c", "d")] {
            assert!(matches!(keyring.key_for(encrypted, &head), Err(DecryptionError::KeyUnavailable(_))));
            keyring.on_plain(plain);
        }
        assert_eq!(*names.borrow(), ["a", "b"]);
    }
}
