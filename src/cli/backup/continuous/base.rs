//! The bases of a continuous backup. A base has the format of a backup, with its own magic and the whole annex.
//!
//! A thread writes each base, so that the changes don't wait for it.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use raftkv_disk::{ImageError, ImageKind, ImageReader};

use super::catalog::{Catalog, Part, PartKind};
use crate::backup::copy::{Begun, Failure};
use crate::backup::crypt::{Encryption, Keyring};
use crate::backup::file::Refusal;
use crate::backup::inventory::Fingerprint;
use crate::backup::service::read_back;
use crate::backup::{Backup, crypt};
use crate::input::interrupt::Interrupt;
use crate::output::new_file::{IfExists, NewFile};

/// A base that is durable, and was read back.
pub struct StoredBase {
    pub backup: Backup,
    pub path: PathBuf,
    pub fingerprint: Fingerprint,
    /// The node still trusts the state that it has given.
    pub is_confirmed: bool,
}

/// A base on its way to the disk.
pub struct BaseJob {
    pub kind: PartKind,
    thread: JoinHandle<Result<StoredBase, Failure>>,
}

impl BaseJob {
    pub fn start(
        begun: Begun,
        path: PathBuf,
        kind: PartKind,
        encryption: Arc<Encryption>,
        interrupt: Interrupt,
    ) -> Result<BaseJob, Failure> {
        let work = move || store(begun, path, &encryption, &interrupt);
        Ok(BaseJob { kind, thread: thread::Builder::new().name("base".to_string()).spawn(work)? })
    }

    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    pub fn finish(self) -> Result<StoredBase, Failure> {
        self.thread.join().expect("writing a base does not panic")
    }
}

fn store(
    mut begun: Begun,
    path: PathBuf,
    encryption: &Encryption,
    interrupt: &Interrupt,
) -> Result<StoredBase, Failure> {
    let tally = begun.write_to(NewFile::create(&path, IfExists::Refuse)?, encryption, interrupt, None)?;
    let (bytes, checksum) = (tally.bytes, tally.checksum());
    tally.output.publish()?;
    let fingerprint = read_back(&path, checksum, interrupt)?;
    let backup = Backup::new(path.display().to_string(), &begun, bytes);
    let confirmed = begun.confirm();
    if let Err(error) = &confirmed {
        log::warn!("raftkv status won't show this base, and old files stay: {}", error.message());
    }
    Ok(StoredBase { backup, path, fingerprint, is_confirmed: confirmed.is_ok() })
}

/// A base of which only the description was read.
pub struct OpenBase {
    pub part: Part,
    pub image: ImageReader<Box<dyn Read + Send>>,
    pub is_encrypted: bool,
}

impl OpenBase {
    pub fn open(part: &Part, keyring: &mut Keyring) -> Result<OpenBase, Refusal> {
        let (name, unreadable) = (part.name(), |message| Refusal { code: "input", message });
        let file = File::open(&part.path).map_err(|error| unreadable(format!("{name}: {error}")))?;
        let source = crypt::open_with(file, &name, keyring).map_err(unreadable)?;
        let image = ImageReader::open_as(source, ImageKind::Whole).map_err(|error| Refusal::new(&name, &error))?;
        let index = image.about().last.index;
        if index != part.index {
            let what = format!("it has the state after entry {index}, and its name says {}", part.index);
            return Err(Refusal::new(&name, &ImageError::Unsuitable(what)));
        }
        Ok(OpenBase { part: part.clone(), image, is_encrypted: is_encrypted(part) })
    }

    /// Whether the newest readable base of a directory is encrypted. An error says why the key fits no base.
    pub fn is_newest_encrypted(catalog: &Catalog, keyring: &mut Keyring) -> Result<Option<bool>, String> {
        let mut wrong_key = None;
        for part in catalog.parts.iter().rev().filter(|part| part.is_base()) {
            match OpenBase::open(part, keyring) {
                Ok(base) => return Ok(Some(base.is_encrypted)),
                Err(refusal) => wrong_key = wrong_key.or(is_encrypted(part).then_some(refusal.message)),
            }
        }
        wrong_key.map_or(Ok(None), Err)
    }

    /// Checks every byte, without making the state.
    pub fn check(&mut self) -> Result<(), Refusal> {
        while self.image.next(|_| ()).map_err(|error| Refusal::new(&self.part.name(), &error))? {}
        Ok(())
    }
}

fn is_encrypted(part: &Part) -> bool {
    File::open(&part.path).is_ok_and(crypt::is_encrypted)
}
