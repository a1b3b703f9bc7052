//! The keys for many files. The user gives a passphrase once, and Argon2id runs once for each salt.

use std::io;

use super::stream::{DerivedKey, Head, KeyKind};
use super::{Encryption, Key, KeyArgs, wrong_key};
use crate::output::complain;

pub struct Keyring {
    options: KeyArgs,
    /// The passphrase, or the reason why there is none. `None`: no file has needed it yet.
    passphrase: Option<Result<Key, String>>,
    /// The same for the key of a key file.
    file_key: Option<Result<Key, String>>,
    derived: Vec<Key>,
    has_met_plain: bool,
}

impl Keyring {
    /// Reads a secret when the first file needs it.
    pub fn new(options: &KeyArgs) -> Keyring {
        let options = options.clone();
        Keyring { options, passphrase: None, file_key: None, derived: Vec::new(), has_met_plain: false }
    }

    /// Has only the secret of `encryption`, and asks for no other.
    pub fn of(encryption: Encryption) -> Keyring {
        let mut keyring = Keyring::new(&KeyArgs::default());
        keyring.passphrase = Some(Err("its files are encrypted with a passphrase".to_string()));
        keyring.file_key = Some(Err("its files are encrypted with a key file".to_string()));
        match encryption {
            Encryption::None => {}
            Encryption::With(key @ Key::File(_)) => keyring.file_key = Some(Ok(key)),
            Encryption::With(key) => keyring.passphrase = Some(Ok(key)),
        }
        keyring
    }

    /// The reverse of [`Keyring::of`].
    pub fn into_secret(self) -> Encryption {
        [self.file_key, self.passphrase]
            .into_iter()
            .flatten()
            .find_map(Result::ok)
            .map_or(Encryption::None, Encryption::With)
    }

    /// Like [`Keyring::into_secret`], but a passphrase keeps the salt of the files that were read, so that a reader of the whole
    /// directory derives only one key.
    pub fn into_encryption(mut self) -> io::Result<Encryption> {
        let key = match (self.file_key, self.passphrase, self.derived.pop()) {
            (Some(Ok(key)), ..) | (.., Some(key)) => key,
            (_, Some(Ok(Key::Passphrase(passphrase))), None) => Key::Derived(DerivedKey::with_new_salt(&passphrase)?),
            _ => return Ok(Encryption::None),
        };
        Ok(Encryption::With(key))
    }

    /// Warns once if an option names a key in vain.
    pub fn on_plain(&mut self, name: &str) {
        if self.options.is_given() && !self.has_met_plain {
            complain(&format!("{name} is not encrypted; the key is not used"));
        }
        self.has_met_plain = true;
    }

    /// The key for the file with this head. It may still be the wrong one.
    pub fn key_for(&mut self, name: &str, head: &Head) -> Result<&Key, String> {
        let secret = match head.kind {
            KeyKind::Passphrase => &mut self.passphrase,
            KeyKind::File => &mut self.file_key,
        };
        let secret = secret.get_or_insert_with(|| self.options.for_reading(name, head.kind));
        let secret = secret.as_ref().map_err(String::clone)?;
        let Key::Passphrase(passphrase) = secret else { return Ok(secret) };
        let known = self.derived.iter().position(|key| matches!(key, Key::Derived(derived) if derived.fits(head)));
        if known.is_none() {
            let derived = DerivedKey::for_head(passphrase, head).ok_or_else(|| wrong_key(name, head))?;
            self.derived.push(Key::Derived(derived));
        }
        Ok(&self.derived[known.unwrap_or(self.derived.len() - 1)])
    }
}
