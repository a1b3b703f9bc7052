//! Opens a backup for the commands that read it: `verify`, `restore` and `export --from`.

use std::fs::File;
use std::io::{self, Cursor, IsTerminal, Read};
use std::path::Path;

use raftkv_disk::{EtcdImage, ImageError, ImageHead, ImageReader, begins_like_etcd};

use super::continuous::{self, Position, SearchPurpose};
use super::crypt::{self, KeyArgs};
use super::etcd;
use super::hash::{HashChecked, has_hash};
use crate::output::complain;
use crate::when::When;

/// Enough bytes to tell the kinds of files apart.
const BEGINNING_BYTES: u64 = 20;

/// A backup that is open for reading.
pub struct BackupFile {
    /// For messages.
    pub name: String,
    /// The size of the image, to show progress. 0: it is unknown.
    pub bytes: u64,
    pub image: ImageReader<Box<dyn Read + Send>>,
    /// `None`: the file is a backup of raftkv.
    pub etcd: Option<FromEtcd>,
    /// The moment that was built from a continuous backup.
    pub position: Option<Position>,
}

/// The facts about a snapshot of etcd that its image does not state.
pub struct FromEtcd {
    pub leases: u64,
    pub warnings: Vec<String>,
}

/// Why a command can't use a backup, or the place for its data.
pub struct Refusal {
    /// For programs.
    pub code: &'static str,
    /// Names the file.
    pub message: String,
}

impl Refusal {
    pub fn new(name: &str, error: &ImageError) -> Refusal {
        let code = match error {
            ImageError::Unsuitable(_) => "no_backup",
            ImageError::Damaged { .. } => "damaged",
            ImageError::Io(_) => "input",
        };
        Refusal { code, message: format!("{name}: {error}") }
    }
}

impl BackupFile {
    /// [`BackupFile::open_for`] a command that reads only keys.
    pub fn open_at(
        path: &Path,
        when: Option<When>,
        keys: &KeyArgs,
        temporary_folder: &Path,
    ) -> Result<BackupFile, Refusal> {
        BackupFile::open_for(SearchPurpose::Keys, path, when, keys, temporary_folder)
    }

    /// Like [`BackupFile::open`], but also takes the directory of a continuous backup, and builds its state at `when`.
    pub fn open_for(
        purpose: SearchPurpose,
        path: &Path,
        when: Option<When>,
        keys: &KeyArgs,
        temporary_folder: &Path,
    ) -> Result<BackupFile, Refusal> {
        let name = path.display().to_string();
        if !continuous::is_directory(path) {
            if when.is_some() && (path == Path::new("-") || path.exists()) {
                let message = format!("{name} has only one moment; --to needs a directory of raftkv backup --follow");
                return Err(Refusal { code: "refused", message });
            }
            return BackupFile::open(path, keys, temporary_folder);
        }
        let (store, position) = continuous::state_at(path, keys, when, purpose)?;
        let source: Box<dyn Read + Send> = Box::new(position.image_of(&store));
        let image = ImageReader::open(source).map_err(|error| Refusal::new(&name, &error))?;
        Ok(BackupFile { name, bytes: 0, image, etcd: None, position: Some(position) })
    }

    /// Opens the file at `path`, or standard input for `-`. Decrypts it if necessary. Converts a snapshot of etcd, with
    /// temporary files in `temporary_folder`, and prints the warnings of the conversion.
    pub fn open(path: &Path, keys: &KeyArgs, temporary_folder: &Path) -> Result<BackupFile, Refusal> {
        let unreadable = |message| Refusal { code: "input", message };
        let Source { name, mut stream, regular } = Source::open(path).map_err(unreadable)?;
        let mut beginning = Vec::new();
        let begun = stream.by_ref().take(BEGINNING_BYTES).read_to_end(&mut beginning);
        begun.map_err(|error| unreadable(format!("{name}: {error}")))?;
        let (is_etcd, is_plain) = (begins_like_etcd(&beginning), ImageHead::has_magic(&beginning));
        let mut stream = crypt::open(Cursor::new(beginning).chain(stream), &name, keys).map_err(unreadable)?;
        if is_etcd {
            let converted = etcd::convert(stream, regular, temporary_folder);
            return BackupFile::of_etcd(name, converted, temporary_folder);
        }
        let bytes = regular.map(|(_, bytes)| bytes);
        if is_plain && bytes.is_none_or(has_hash) {
            stream = Box::new(HashChecked::new(stream));
        }
        let image = ImageReader::open(stream).map_err(|error| Refusal::new(&name, &error))?;
        Ok(BackupFile { name, bytes: bytes.unwrap_or(0), image, etcd: None, position: None })
    }

    fn of_etcd(
        name: String,
        converted: Result<EtcdImage<File>, ImageError>,
        temporary_folder: &Path,
    ) -> Result<BackupFile, Refusal> {
        let refuse = |error: ImageError| {
            let mut refusal = Refusal::new(&name, &error);
            if matches!(error, ImageError::Io(_)) {
                refusal.message += &format!("; the conversion keeps temporary files in {}", temporary_folder.display());
            }
            refusal
        };
        let EtcdImage { source, bytes, leases, warnings } = converted.map_err(refuse)?;
        let image = ImageReader::open(Box::new(source) as Box<dyn Read + Send>).map_err(refuse)?;
        for warning in &warnings {
            complain(&format!("{name}: {warning}"));
        }
        Ok(BackupFile { name, bytes, image, etcd: Some(FromEtcd { leases, warnings }), position: None })
    }
}

struct Source {
    name: String,
    stream: Box<dyn Read + Send>,
    /// A second handle of a regular file, and its size. `None` for a pipe or a device.
    regular: Option<(File, u64)>,
}

impl Source {
    fn open(path: &Path) -> Result<Source, String> {
        if path == Path::new("-") {
            if io::stdin().is_terminal() {
                return Err("standard input is a terminal; name a file, or send one through a pipe".to_string());
            }
            return Ok(Source { name: "standard input".to_string(), stream: Box::new(io::stdin()), regular: None });
        }
        let name = path.display().to_string();
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file.try_clone()?, file)));
        let (about, second, file) = opened.map_err(|error| format!("{name}: {error}"))?;
        if about.is_dir() {
            return Err(format!("{name} is a directory; name a file of raftkv backup, or a snapshot of etcd"));
        }
        Ok(Source { name, stream: Box::new(file), regular: about.is_file().then_some((second, about.len())) })
    }
}
