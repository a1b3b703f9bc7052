//! Makes the data directories in `tests/golden`; `tests/cluster/formats.rs` describes their form.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

pub fn from_hex(digits: &str) -> Vec<u8> {
    let pair = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(pair).collect()
}

/// The text of a file in `tests/golden`.
pub fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    fs::read_to_string(path).unwrap_or_else(|error| panic!("tests/golden/{name}: {error}"))
}

/// Makes the files of a `directory.txt` in `target`. The files are sparse, because etcd's log has 64 MB of zeros.
pub fn expand(text: &str, target: &Path) {
    let with_parent = |name: &str| {
        let path = target.join(name);
        fs::create_dir_all(path.parent().expect("it is in the directory")).expect("the folder is made");
        path
    };
    let mut current_file = None;
    for line in text.lines() {
        match Vec::from_iter(line.split(' '))[..] {
            ["folder", name] => fs::create_dir_all(target.join(name)).expect("the folder is made"),
            ["link", name, destination] => symlink(destination, with_parent(name)).expect("the link is made"),
            ["file", name, bytes] => {
                let file = File::create(with_parent(name)).expect("the file is made");
                file.set_len(bytes.parse().expect("a length")).expect("the file grows");
                current_file = Some(file);
            }
            [offset, digits] => {
                let file = current_file.as_ref().expect("a file's line precedes its bytes");
                let offset = u64::from_str_radix(offset, 16).expect("an offset");
                file.write_all_at(&from_hex(digits), offset).expect("the file is written");
            }
            _ => panic!("no golden file has a line like {line:?}"),
        }
    }
}

/// Changes the date of the backup at `path`. Both dates are in ms since 1970.
pub fn change_date_of_backup(path: &Path, new_date_ms: impl FnOnce(u64) -> u64) {
    let mut bytes = fs::read(path).expect("the backup is there");
    let mut head = raftkv::backup::ImageReader::open(&bytes[..]).expect("it is intact").head().clone();
    head.taken_ms = new_date_ms(head.taken_ms);
    bytes.splice(..head.encode().len(), head.encode());
    fs::write(path, bytes).expect("the disk has room");
}
