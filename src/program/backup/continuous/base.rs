//! The bases of a continuous backup. A base has the format of a backup, with its own magic and with the sessions and the history.
//!
//! A thread writes each base, so that the changes don't wait for it.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::thread::JoinHandle;

use raftkv_disk::{ImageError, ImageKind};

use super::catalog::{BackupPart, Catalog, PartKind};
use crate::download::{Backup, Download};
use crate::encryption::{Encryption, Keyring, decrypt};
use crate::error::{BackupError, ReadError};
use crate::host::Cancellation;
use crate::image::ImageReader;
use crate::inventory::Fingerprint;

/// A base that is durable, and was read back.
pub struct StoredBase {
    pub backup: Backup,
    pub path: PathBuf,
    pub fingerprint: Fingerprint,
    /// The node still trusts the state that it has given.
    pub is_confirmed: bool,
}

/// A thread that writes a base.
pub struct BaseJob {
    pub kind: PartKind,
    thread: JoinHandle<Result<StoredBase, BackupError>>,
}

impl BaseJob {
    pub fn start(
        download: Download,
        path: PathBuf,
        kind: PartKind,
        encryption: Arc<Encryption>,
        cancellation: Cancellation,
    ) -> Result<BaseJob, BackupError> {
        let work = move || store(download, path, &encryption, &cancellation);
        Ok(BaseJob { kind, thread: thread::Builder::new().name("base".to_string()).spawn(work)? })
    }

    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    pub fn finish(self) -> Result<StoredBase, BackupError> {
        self.thread.join().expect("writing a base does not panic")
    }
}

fn store(
    mut download: Download,
    path: PathBuf,
    encryption: &Encryption,
    cancellation: &Cancellation,
) -> Result<StoredBase, BackupError> {
    let (backup, fingerprint) = download.save_and_read_back(&path, encryption, cancellation, None)?;
    let confirmed = download.confirm();
    if let Err(error) = &confirmed {
        log::warn!("raftkv status won't show this base, and old files stay: {}", error.message());
    }
    Ok(StoredBase { backup, path, fingerprint, is_confirmed: confirmed.is_ok() })
}

/// A base of which only the description was read.
pub struct OpenBase {
    pub part: BackupPart,
    pub image: ImageReader<Box<dyn Read + Send>>,
    pub is_encrypted: bool,
}

impl OpenBase {
    pub fn open(part: &BackupPart, keyring: &mut Keyring) -> Result<OpenBase, ReadError> {
        let name = part.name();
        let file = File::open(&part.path).map_err(|error| ReadError::in_file(&name, error))?;
        let source = decrypt(file, &name, keyring)?;
        let image = ImageReader::open_as(source, ImageKind::Whole).map_err(|error| ReadError::in_file(&name, error))?;
        let index = image.about().last.index;
        if index != part.index {
            let what = format!("it has the state after entry {index}, and its name says {}", part.index);
            return Err(ReadError::in_file(&name, ImageError::Unsuitable(what)));
        }
        Ok(OpenBase { part: part.clone(), image, is_encrypted: is_encrypted(part) })
    }

    /// Whether the newest readable base of a directory is encrypted. An error says why the key fits no base.
    pub fn is_newest_encrypted(catalog: &Catalog, keyring: &mut Keyring) -> Result<Option<bool>, ReadError> {
        let mut wrong_key = None;
        for part in catalog.parts.iter().rev().filter(|part| part.is_base()) {
            match OpenBase::open(part, keyring) {
                Ok(base) => return Ok(Some(base.is_encrypted)),
                Err(error) => wrong_key = wrong_key.or(is_encrypted(part).then_some(error)),
            }
        }
        wrong_key.map_or(Ok(None), Err)
    }

    /// Checks every byte, without making the state.
    pub fn check(&mut self) -> Result<(), ReadError> {
        self.image.verify(|_| Ok(())).map_err(|error| ReadError::in_file(&self.part.name(), error))
    }
}

fn is_encrypted(part: &BackupPart) -> bool {
    File::open(&part.path).is_ok_and(crate::encryption::is_encrypted)
}
