//! Makes the data directories in `tests/golden`; `tests/cluster/formats.rs` describes their form.

use std::fs;
use std::path::Path;

pub fn from_hex(digits: &str) -> Vec<u8> {
    let pair = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(pair).collect()
}

/// Makes the files of a `directory.txt` in `target`.
pub fn expand(text: &str, target: &Path) {
    for part in text.split("file ").skip(1) {
        let (head, rows) = part.split_once('\n').expect("a line for each file");
        let (name, bytes) = head.split_once(' ').expect("a name and a length");
        let mut content = vec![0; bytes.parse().expect("a length")];
        for row in rows.lines() {
            let (offset, bytes) = row.split_once(' ').expect("an offset and bytes");
            let (offset, bytes) = (usize::from_str_radix(offset, 16).expect("an offset"), from_hex(bytes));
            content[offset..offset + bytes.len()].copy_from_slice(&bytes);
        }
        let path = target.join(name);
        fs::create_dir_all(path.parent().expect("it is in the directory")).expect("the folder is made");
        fs::write(path, content).expect("the file is written");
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
