//! Writes small databases as etcd and bbolt do. The fuzz tests include this file, too.
//!
//! This writer repeats the format on purpose, and uses nothing of the crate `bbolt`. Otherwise, a wrong constant or field number
//! there would change both sides of a test, and the test would still pass.

use std::collections::BTreeMap;

pub const PAGE_BYTES: usize = 512;
pub const BRANCH: u16 = 1;
pub const LEAF: u16 = 2;
const META: u16 = 4;
/// Few elements in a page give deep trees.
const PAGE_ELEMENTS: usize = 4;

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// The buckets of an etcd.
pub struct Etcd {
    pub buckets: BTreeMap<&'static str, Pairs>,
    pub revision: u64,
    /// The create revision and the version of each current key.
    current: BTreeMap<Vec<u8>, (u64, u64)>,
}

impl Etcd {
    pub fn new() -> Etcd {
        let buckets = ["key", "lease", "meta"].map(|name| (name, Pairs::new())).into();
        Etcd { buckets, revision: 1, current: BTreeMap::new() }
    }

    pub fn set(&mut self, bucket: &'static str, key: &[u8], value: &[u8]) {
        self.buckets.entry(bucket).or_default().insert(key.to_vec(), value.to_vec());
    }

    pub fn put(&mut self, key: &[u8], value: &[u8], lease: u64) {
        self.revision += 1;
        let (created, version) = self.current.entry(key.to_vec()).or_insert((self.revision, 0));
        *version += 1;
        let numbers = [number(2, *created), number(3, self.revision), number(4, *version)].concat();
        let message = [sized(1, key), numbers, sized(5, value), number(6, lease)].concat();
        self.set("key", &revision_key(self.revision), &message);
    }

    pub fn delete(&mut self, key: &[u8]) {
        self.revision += 1;
        self.current.remove(key);
        self.set("key", &[revision_key(self.revision), b"t".to_vec()].concat(), &sized(1, key));
    }

    pub fn grant(&mut self, id: u64, ttl_s: u64, remaining_s: u64) {
        self.set("lease", &id.to_be_bytes(), &[number(1, id), number(2, ttl_s), number(3, remaining_s)].concat());
    }

    pub fn file(&self) -> Vec<u8> {
        let mut file = BoltFile::new();
        let buckets = self.buckets.iter().map(|(name, pairs)| (name.as_bytes().to_vec(), file.add_bucket(pairs)));
        let buckets = buckets.collect();
        file.finish(&buckets)
    }
}

pub fn revision_key(revision: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

fn number(field: u8, number: u64) -> Vec<u8> {
    [vec![field << 3], varint(number)].concat()
}

fn sized(field: u8, bytes: &[u8]) -> Vec<u8> {
    [vec![field << 3 | 2], varint(bytes.len() as u64), bytes.to_vec()].concat()
}

pub struct BoltFile(Vec<u8>);

impl BoltFile {
    pub fn new() -> BoltFile {
        BoltFile(vec![0; 2 * PAGE_BYTES])
    }

    pub fn next_id(&self) -> u64 {
        (self.0.len() / PAGE_BYTES) as u64
    }

    /// Gives the page its id and its overflow pages.
    pub fn add_page(&mut self, mut page: Vec<u8>) -> u64 {
        let id = self.next_id();
        let pages = page.len().div_ceil(PAGE_BYTES);
        page[..8].copy_from_slice(&id.to_le_bytes());
        page[12..16].copy_from_slice(&(pages as u32 - 1).to_le_bytes());
        page.resize(pages * PAGE_BYTES, 0);
        self.0.extend(page);
        id
    }

    /// Returns the value that describes the bucket. A small bucket is inline.
    pub fn add_bucket(&mut self, pairs: &Pairs) -> Vec<u8> {
        let pairs: Vec<_> = pairs.iter().collect();
        if pairs.len() <= PAGE_ELEMENTS && leaf(&pairs, 0).len() <= PAGE_BYTES / 4 {
            return [bucket(0), leaf(&pairs, 0)].concat();
        }
        let mut level: Vec<(&[u8], u64)> =
            pairs.chunks(PAGE_ELEMENTS).map(|pairs| (&pairs[0].0[..], self.add_page(leaf(pairs, 0)))).collect();
        while level.len() > 1 {
            level = level.chunks(PAGE_ELEMENTS).map(|pages| (pages[0].0, self.add_page(branch(pages)))).collect();
        }
        bucket(level[0].1)
    }

    /// Page 1 gets the newer transaction. Page 0 describes an older database without buckets.
    pub fn finish(mut self, buckets: &Pairs) -> Vec<u8> {
        let old_root = self.add_page(leaf(&[], 0));
        let root = self.add_page(leaf(&Vec::from_iter(buckets), 1));
        for (id, root) in [old_root, root].into_iter().enumerate() {
            let mut page = head(META, 0);
            page[0] = id as u8;
            page.extend([0xED0C_DAED, 2, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).concat());
            page.extend([root, 0, u64::MAX, self.next_id(), 6 + id as u64, 0].map(u64::to_le_bytes).concat());
            seal_meta(&mut page);
            self.0[id * PAGE_BYTES..][..page.len()].copy_from_slice(&page);
        }
        self.0
    }
}

pub fn seal_meta(page: &mut [u8]) {
    let mut hash: u64 = 14_695_981_039_346_656_037;
    for byte in &page[16..72] {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(1_099_511_628_211);
    }
    page[72..80].copy_from_slice(&hash.to_le_bytes());
}

pub fn bucket(root: u64) -> Vec<u8> {
    [root, 0].map(u64::to_le_bytes).concat()
}

fn head(kind: u16, count: usize) -> Vec<u8> {
    [&[0; 8][..], &kind.to_le_bytes(), &(count as u16).to_le_bytes(), &[0; 4]].concat()
}

pub fn leaf(pairs: &[(&Vec<u8>, &Vec<u8>)], flags: usize) -> Vec<u8> {
    let (mut page, mut data) = (head(LEAF, pairs.len()), Vec::new());
    for (done, (key, value)) in pairs.iter().enumerate() {
        let distance = 16 * (pairs.len() - done) + data.len();
        page.extend([flags, distance, key.len(), value.len()].map(|field| (field as u32).to_le_bytes()).concat());
        data.extend_from_slice(key);
        data.extend_from_slice(value);
    }
    [page, data].concat()
}

pub fn branch(children: &[(&[u8], u64)]) -> Vec<u8> {
    let (mut page, mut data) = (head(BRANCH, children.len()), Vec::new());
    for (done, (key, child)) in children.iter().enumerate() {
        let distance = 16 * (children.len() - done) + data.len();
        page.extend([distance, key.len()].map(|field| (field as u32).to_le_bytes()).concat());
        page.extend(child.to_le_bytes());
        data.extend_from_slice(key);
    }
    [page, data].concat()
}
