//! The *manifest* of a folder lists the files that exports have written there. An export removes no other file.
//!
//! ```text
//! raftkv export 1 PREFIX
//! SHA-256 PATH                one line for each file; all three fields are hexadecimal
//! ttl:MILLISECONDS PATH       the time that the file's key had left, if it expires; an import gives it to the key
//! ```
//!
//! During an export, a path may have a line for its old content, and another for its new content. So a killed export
//! leaves no file that the manifest lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER_PERMISSIVE;

use super::target_folder::check_path;

pub const NAME: &str = ".raftkv-export";
const HEADING: &str = "raftkv export 1 ";
const TTL_LABEL: &str = "ttl:";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub prefix: Vec<u8>,
    /// The hashes of the contents that each relative path may have.
    files: BTreeMap<Vec<u8>, BTreeSet<String>>,
    ttls: BTreeMap<Vec<u8>, Duration>,
}

impl Manifest {
    pub fn new(prefix: &[u8]) -> Manifest {
        Manifest { prefix: prefix.to_vec(), files: BTreeMap::new(), ttls: BTreeMap::new() }
    }

    pub fn add(&mut self, path: &[u8], content: &[u8]) {
        self.files.entry(path.to_vec()).or_default().insert(hash(content));
    }

    pub fn remove(&mut self, path: &[u8]) {
        self.files.remove(path);
        self.ttls.remove(path);
    }

    pub fn set_ttl(&mut self, path: &[u8], ttl: Duration) {
        self.ttls.insert(path.to_vec(), ttl);
    }

    pub fn ttl(&self, path: &[u8]) -> Option<Duration> {
        self.ttls.get(path).copied()
    }

    pub fn has_ttls(&self) -> bool {
        !self.ttls.is_empty()
    }

    pub fn paths(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.files.keys()
    }

    pub fn has_path(&self, path: &[u8]) -> bool {
        self.files.contains_key(path)
    }

    pub fn has_content(&self, path: &[u8], content: &[u8]) -> bool {
        self.files.get(path).is_some_and(|hashes| hashes.contains(&hash(content)))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut text = format!("{HEADING}{}\n", HEXLOWER_PERMISSIVE.encode(&self.prefix));
        for (path, hashes) in &self.files {
            text.extend(hashes.iter().map(|hash| format!("{hash} {}\n", HEXLOWER_PERMISSIVE.encode(path))));
        }
        for (path, ttl) in &self.ttls {
            text += &format!("{TTL_LABEL}{} {}\n", ttl.as_millis(), HEXLOWER_PERMISSIVE.encode(path));
        }
        text.into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Option<Manifest> {
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        let mut manifest =
            Manifest::new(&HEXLOWER_PERMISSIVE.decode(lines.next()?.strip_prefix(HEADING)?.as_bytes()).ok()?);
        for line in lines {
            let (hash, path) = line.split_once(' ')?;
            let path = HEXLOWER_PERMISSIVE.decode(path.as_bytes()).ok()?;
            check_path(&path).ok()?;
            if let Some(ttl_ms) = hash.strip_prefix(TTL_LABEL) {
                manifest.set_ttl(&path, Duration::from_millis(ttl_ms.parse().ok()?));
            } else {
                manifest.files.entry(path).or_default().insert(hash.to_string());
            }
        }
        Some(manifest)
    }
}

fn hash(content: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(digest(&SHA256, content).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_keeps_its_layout_and_names_no_path_outside_its_folder() {
        let text = b"raftkv export 1 632f\ne3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 61\n";
        let mut manifest = Manifest::decode(text).unwrap();
        assert!(manifest.prefix == b"c/" && manifest.has_content(b"a", b"") && !manifest.has_content(b"a", b"1"));
        assert_eq!(manifest.encode(), text);
        manifest.add(b"../a", b"");
        assert_eq!(Manifest::decode(&manifest.encode()), None);
    }
}
