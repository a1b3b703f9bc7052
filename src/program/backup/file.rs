//! Opens a backup of any format as an image: a plain or encrypted file, a snapshot of etcd, or a state from a continuous backup.

use std::fs::File;
use std::io;
use std::io::{Cursor, Read};
use std::path::Path;

use raftkv_disk::{ImageError, ImageHead};
use raftkv_kv::Store;

use crate::continuous::ReplayPosition;
use crate::download::Backup;
use crate::encryption::{Keyring, decrypt};
use crate::error::{BackupError, ReadError};
use crate::etcd::{EtcdImage, EtcdOutput, convert_file};
use crate::hash::{HashChecked, has_hash};
use crate::host::ReadObserver;
use crate::image::ImageReader;

/// Enough bytes to tell the kinds of files apart.
const BEGINNING_BYTES: u64 = 20;

/// A backup that is open for reading.
pub struct BackupFile {
    /// The name for messages.
    pub name: String,
    /// The size of the image, to show progress. 0: it is unknown.
    pub bytes: u64,
    pub image: ImageReader<Box<dyn Read + Send>>,
    /// `None`: the file is a backup of raftkv, in its own format or in etcd's.
    pub etcd: Option<FromEtcd>,
    /// The moment that was built from a continuous backup.
    pub position: Option<ReplayPosition>,
    /// A second handle, if the image is a regular file without encryption. It shares its position with `image`.
    pub plain_file: Option<File>,
}

/// The facts about a snapshot of etcd that its image does not state.
pub struct FromEtcd {
    pub leases: u64,
    pub warnings: Vec<String>,
}

impl BackupFile {
    /// Decrypts `input` if necessary. Converts a snapshot of etcd, with temporary files in `temporary_folder`.
    pub fn open(
        input: BackupInput,
        keyring: &mut Keyring,
        temporary_folder: &Path,
        observer: &dyn ReadObserver,
    ) -> Result<BackupFile, ReadError> {
        if !raftkv_bbolt::has_magic(&input.beginning) {
            return BackupFile::open_image(input, keyring);
        }
        let BackupInput { name, beginning, rest, regular } = input;
        let refuse = |error| match error {
            ImageError::Io(source) => {
                ReadError::Conversion { name: name.clone(), folder: temporary_folder.to_path_buf(), source }
            }
            error => ReadError::in_file(&name, error),
        };
        let stream = decrypt(Cursor::new(beginning).chain(rest), &name, keyring)?;
        let EtcdImage { source, bytes, leases, warnings, is_original, .. } =
            convert_file(stream, regular, temporary_folder, observer).map_err(refuse)?;
        let image = ImageReader::open(Box::new(source) as Box<dyn Read + Send>).map_err(refuse)?;
        let etcd = (!is_original).then_some(FromEtcd { leases, warnings });
        Ok(BackupFile { name, bytes, image, etcd, position: None, plain_file: None })
    }

    /// Like [`BackupFile::open`], but refuses a snapshot of etcd.
    pub(crate) fn open_image(input: BackupInput, keyring: &mut Keyring) -> Result<BackupFile, ReadError> {
        let BackupInput { name, beginning, rest, regular } = input;
        let is_plain = ImageHead::has_magic(&beginning);
        let mut stream = decrypt(Cursor::new(beginning).chain(rest), &name, keyring)?;
        let (file, bytes) = regular.unzip();
        if is_plain && bytes.is_none_or(has_hash) {
            stream = Box::new(HashChecked::new(stream));
        }
        let image = ImageReader::open(stream).map_err(|error| ReadError::in_file(&name, error))?;
        Ok(BackupFile {
            name,
            bytes: bytes.unwrap_or(0),
            image,
            etcd: None,
            position: None,
            plain_file: file.filter(|_| is_plain),
        })
    }

    /// The backup of a state that [`state_at`](crate::continuous::state_at) has built.
    pub fn from_state(name: String, store: &Store, position: ReplayPosition) -> Result<BackupFile, ReadError> {
        let source: Box<dyn Read + Send> = Box::new(position.image_of(store));
        let image = ImageReader::open(source).map_err(|error| ReadError::in_file(&name, error))?;
        Ok(BackupFile { name, bytes: 0, image, etcd: None, position: Some(position), plain_file: None })
    }

    /// Checks every byte, and writes the backup in etcd's format.
    pub fn save_for_etcd(mut self, output: EtcdOutput<'_>) -> Result<Backup, BackupError> {
        output.save(&mut self.image, &self.name, self.bytes)
    }

    /// Checks every byte. `on_progress` gets the checked and the total bytes, and can end the check with an error.
    pub fn verify(&mut self, mut on_progress: impl FnMut(u64, u64) -> io::Result<()>) -> Result<(), ReadError> {
        self.image.verify(|done| on_progress(done, self.bytes)).map_err(|error| ReadError::in_file(&self.name, error))
    }
}

/// A file or a stream whose first bytes were read to recognize its format.
pub struct BackupInput {
    name: String,
    beginning: Vec<u8>,
    rest: Box<dyn Read + Send>,
    /// A second handle of a regular file, and its size. `None` for a pipe or a device.
    regular: Option<(File, u64)>,
}

impl BackupInput {
    /// `name` names the file in messages.
    pub fn from_file(name: String, path: &Path) -> Result<BackupInput, ReadError> {
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file.try_clone()?, file)));
        let (metadata, second, file) = opened.map_err(|error| ReadError::in_file(&name, error))?;
        if metadata.is_dir() {
            return Err(ReadError::IsDirectory { name });
        }
        let regular = metadata.is_file().then_some((second, metadata.len()));
        Ok(BackupInput { regular, ..BackupInput::from_stream(name, Box::new(file))? })
    }

    pub fn from_stream(name: String, mut stream: Box<dyn Read + Send>) -> Result<BackupInput, ReadError> {
        let mut beginning = Vec::new();
        let read = stream.by_ref().take(BEGINNING_BYTES).read_to_end(&mut beginning);
        read.map_err(|error| ReadError::in_file(&name, error))?;
        Ok(BackupInput { name, beginning, rest: stream, regular: None })
    }
}
