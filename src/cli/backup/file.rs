//! Opens a backup for the commands that read it: `verify`, `restore` and `export --from`.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use raftkv_disk::{ImageError, ImageReader};

use super::crypt::{self, KeyArgs};

/// A backup that is open for reading.
pub struct BackupFile {
    /// For messages.
    pub name: String,
    /// The size of the file, to show progress. 0: it is unknown.
    pub bytes: u64,
    pub image: ImageReader<Box<dyn Read + Send>>,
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
    /// Opens the file at `path`, or standard input for `-`. Decrypts it if necessary.
    pub fn open(path: &Path, keys: &KeyArgs) -> Result<BackupFile, Refusal> {
        let (name, source, bytes) = source(path).map_err(|message| Refusal { code: "input", message })?;
        let source = crypt::open(source, &name, keys).map_err(|message| Refusal { code: "input", message })?;
        let image = ImageReader::open(source).map_err(|error| Refusal::new(&name, &error))?;
        Ok(BackupFile { name, bytes, image })
    }
}

/// The name of the source, the source, and its size.
fn source(path: &Path) -> Result<(String, Box<dyn Read + Send>, u64), String> {
    if path == Path::new("-") {
        return match io::stdin().is_terminal() {
            true => Err("standard input is a terminal; name a file, or send one through a pipe".to_string()),
            false => Ok(("standard input".to_string(), Box::new(io::stdin()), 0)),
        };
    }
    let name = path.display().to_string();
    let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
    match opened {
        Err(error) => Err(format!("{name}: {error}")),
        Ok((about, _)) if about.is_dir() => Err(format!("{name} is a directory; name a file of raftkv backup")),
        Ok((about, file)) => Ok((name, Box::new(file), about.len())),
    }
}
