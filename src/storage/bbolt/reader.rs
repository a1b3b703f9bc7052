//! Reads the buckets of a bbolt database, the storage engine of etcd. Never writes, and trusts no number of the file.
//!
//! `page` has the format.
//!
//! Only pages 0 and 1 have a checksum. So this code finds a damaged structure, but not a damaged byte within a value.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};

use raftkv_disk::ImageError;

use crate::page::{
    BRANCH, BUCKET_BYTES, BUCKET_FLAG, ELEMENT_BYTES, HEAD_BYTES, LEAF, META_BYTES, Meta, le_u32, le_u64,
};

/// Most levels of a tree. A tree of a terabyte has 6 levels. A deeper tree counts as damaged.
pub const DEPTH_MAX: usize = 16;
/// Longest key or value of a bucket. etcd advises against requests above 10 MiB. A longer one is refused.
const READ_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The minimum size of a read. Most leaves then need a single read.
const WINDOW_BYTES: u64 = 4096;
/// A leaf up to this size is read at once, which spares two reads for each of its values.
const WHOLE_LEAF_BYTES_MAX: u64 = 256 * 1024;
/// Most bytes of a bucket that is read into memory. A larger bucket is refused.
const WHOLE_BUCKET_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// A range of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    pub at: u64,
    pub bytes: u64,
}

impl Extent {
    pub fn end(self) -> u64 {
        self.at + self.bytes
    }
}

#[derive(Clone, Copy)]
pub enum Bucket {
    Paged { root: u64 },
    Inline(Extent),
}

/// A key of a bucket, and the location of its value.
pub struct Pair {
    pub key: Vec<u8>,
    pub value: Extent,
    is_bucket: bool,
}

/// A database of etcd that is open for reading.
pub struct EtcdDatabase<F> {
    file: F,
    file_bytes: u64,
    meta: Meta,
    /// Begins with the bytes of the last read. It never shrinks, because growing it fills it with zeros.
    buffer: Vec<u8>,
    /// The location of those bytes in the file.
    window: Extent,
}

impl<F: Read + Seek> EtcdDatabase<F> {
    /// The database takes the first `file_bytes` of `file`.
    pub fn open(file: F, file_bytes: u64) -> Result<EtcdDatabase<F>, ImageError> {
        let (meta, window) = Default::default();
        let mut database = EtcdDatabase { file, file_bytes, meta, buffer: Vec::new(), window };
        database.meta = database.newest_meta()?;
        let Meta { page_bytes, pages, .. } = database.meta;
        if pages > file_bytes / page_bytes {
            return Err(ImageError::damaged(
                file_bytes,
                format!("it ends early: it must have {pages} pages of {page_bytes} bytes"),
            ));
        }
        if !file_bytes.is_multiple_of(page_bytes) {
            let end = file_bytes - file_bytes % page_bytes;
            return Err(ImageError::damaged(end, "it ends with neither a whole page nor a whole SHA-256"));
        }
        Ok(database)
    }

    /// Fails if etcd has committed a transaction since [`EtcdDatabase::open`].
    ///
    /// A running etcd reuses pages, so a reader of its file can get a mix of several states.
    pub fn check_unchanged(&mut self) -> Result<(), ImageError> {
        self.window = Extent::default();
        if self.newest_meta()? == self.meta {
            return Ok(());
        }
        Err(ImageError::Unsuitable("it changed while raftkv read it; stop etcd, or use etcdctl snapshot save".into()))
    }

    /// bbolt would go on with one intact page. Here, that could drop the newest transaction in silence.
    fn newest_meta(&mut self) -> Result<Meta, ImageError> {
        let first = self.read_meta(0)?;
        let second = self.read_meta(first.page_bytes)?;
        if second.page_bytes != first.page_bytes {
            return Err(ImageError::damaged(first.page_bytes, "its two meta pages name different page sizes"));
        }
        Ok(if second.transaction > first.transaction { second } else { first })
    }

    fn read_meta(&mut self, at: u64) -> Result<Meta, ImageError> {
        Meta::decode(self.read(Extent { at, bytes: META_BYTES })?, at)
    }

    pub fn read(&mut self, extent: Extent) -> Result<&[u8], ImageError> {
        let Extent { at, bytes } = extent;
        if extent.end() > self.file_bytes {
            return Err(ImageError::damaged(self.file_bytes, "it ends early"));
        }
        if bytes > READ_BYTES_MAX {
            return Err(ImageError::Unsuitable(format!(
                "the entry at byte {at} has {bytes} bytes, and the limit is {READ_BYTES_MAX}; delete its key in etcd, \
                 compact the history, and save a new snapshot"
            )));
        }
        if at < self.window.at || extent.end() > self.window.end() {
            self.load(Extent { at, bytes: bytes.max(WINDOW_BYTES).min(self.file_bytes - at) })?;
        }
        Ok(&self.buffer[(at - self.window.at) as usize..][..bytes as usize])
    }

    fn load(&mut self, window: Extent) -> io::Result<()> {
        let bytes = window.bytes as usize;
        if self.buffer.len() < bytes {
            self.buffer.resize(bytes, 0);
        }
        self.window = Extent::default();
        self.file.seek(SeekFrom::Start(window.at))?;
        self.file.read_exact(&mut self.buffer[..bytes])?;
        self.window = window;
        Ok(())
    }

    /// Finds a bucket within the root bucket.
    pub fn bucket(&mut self, name: &str) -> Result<Option<Bucket>, ImageError> {
        let root = Bucket::Paged { root: self.meta.root };
        let Some(Pair { value, is_bucket, .. }) = self.find(root, name)? else { return Ok(None) };
        if !is_bucket || value.bytes < BUCKET_BYTES {
            return Err(ImageError::damaged(value.at, format!("the entry of the bucket {name:?} describes no bucket")));
        }
        Ok(Some(match le_u64(self.read(Extent { at: value.at, bytes: BUCKET_BYTES })?, 0) {
            0 => Bucket::Inline(Extent { at: value.at + BUCKET_BYTES, bytes: value.bytes - BUCKET_BYTES }),
            root => Bucket::Paged { root },
        }))
    }

    /// Visits the whole bucket, so that damage can't hide the key. Use it only for small buckets.
    pub fn find(&mut self, bucket: Bucket, key: &str) -> Result<Option<Pair>, ImageError> {
        let mut found = None;
        let mut cursor = self.cursor(bucket)?;
        while let Some(pair) = cursor.next(self)? {
            if pair.key == key.as_bytes() {
                found = Some(pair);
            }
        }
        Ok(found)
    }

    /// Returns all keys and values of a small bucket. A missing bucket has no keys.
    pub fn read_bucket(&mut self, name: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, ImageError> {
        let mut pairs = BTreeMap::new();
        let Some(bucket) = self.bucket(name)? else { return Ok(pairs) };
        let mut cursor = self.cursor(bucket)?;
        let mut bytes = 0;
        while let Some(pair) = cursor.next(self)? {
            bytes += pair.key.len() as u64 + pair.value.bytes;
            if bytes > WHOLE_BUCKET_BYTES_MAX {
                let what = format!("its bucket {name} has more than {WHOLE_BUCKET_BYTES_MAX} bytes");
                return Err(ImageError::Unsuitable(what));
            }
            pairs.insert(pair.key, self.read(pair.value)?.to_vec());
        }
        Ok(pairs)
    }

    pub fn cursor(&mut self, bucket: Bucket) -> Result<Cursor, ImageError> {
        let root = match bucket {
            Bucket::Paged { root } => self.page(root, 0)?,
            Bucket::Inline(extent) => self.node(extent)?,
        };
        Ok(Cursor { path: vec![root], last_key: Vec::new(), visited_bytes: 0 })
    }

    /// `named_at` is the offset of the reference to the page, for errors.
    fn page(&mut self, id: u64, named_at: u64) -> Result<Node, ImageError> {
        let Meta { page_bytes, pages, .. } = self.meta;
        if !(2..pages).contains(&id) {
            return Err(ImageError::damaged(
                named_at,
                format!("a tree refers to page {id}, but the database has {pages} pages"),
            ));
        }
        let at = id * page_bytes;
        let head = self.read(Extent { at, bytes: HEAD_BYTES })?;
        let (own_id, overflow) = (le_u64(head, 0), u64::from(le_u32(head, 12)));
        if own_id != id {
            return Err(ImageError::damaged(at, format!("page {id} has the id {own_id}")));
        }
        if overflow >= pages - id {
            return Err(ImageError::damaged(
                at,
                format!("page {id} continues over {overflow} pages, beyond the last page"),
            ));
        }
        self.node(Extent { at, bytes: (1 + overflow) * page_bytes })
    }

    fn node(&mut self, extent: Extent) -> Result<Node, ImageError> {
        let head = self.read(Extent { at: extent.at, bytes: HEAD_BYTES })?;
        let [kind, count] = [8, 10].map(|at| u16::from_le_bytes([head[at], head[at + 1]]));
        if kind != BRANCH && kind != LEAF {
            return Err(ImageError::damaged(
                extent.at,
                format!("a page of kind {kind} is neither a branch nor a leaf"),
            ));
        }
        let table = Extent { at: extent.at + HEAD_BYTES, bytes: u64::from(count) * ELEMENT_BYTES };
        if table.end() > extent.end() || (kind == BRANCH && count == 0) {
            return Err(ImageError::damaged(
                extent.at,
                format!("a page of {} bytes can't have {count} elements", extent.bytes),
            ));
        }
        if kind == LEAF && extent.bytes <= WHOLE_LEAF_BYTES_MAX {
            self.read(extent)?;
        }
        Ok(Node { extent, kind, table: self.read(table)?.to_vec(), table_done: 0, data_at: table.end() })
    }
}

/// A page on the path of a cursor. Its keys and values stay in the file, because they can be large.
struct Node {
    extent: Extent,
    kind: u16,
    /// The elements, and how many of their bytes the cursor has passed.
    table: Vec<u8>,
    table_done: usize,
    /// The least offset of the next key. Without this rule, each element could name the same large value.
    data_at: u64,
}

enum Element {
    Child { id: u64, named_at: u64 },
    Pair { key: Extent, value: Extent, is_bucket: bool },
}

impl Node {
    fn next(&mut self) -> Result<Option<Element>, ImageError> {
        let Some(element) = self.table[self.table_done..].get(..ELEMENT_BYTES as usize) else { return Ok(None) };
        let at = self.extent.at + HEAD_BYTES + self.table_done as u64;
        self.table_done += element.len();
        if self.kind == BRANCH {
            return Ok(Some(Element::Child { id: le_u64(element, 8), named_at: at }));
        }
        let [distance, key_bytes, value_bytes] = [4, 8, 12].map(|field| u64::from(le_u32(element, field)));
        let key = Extent { at: at + distance, bytes: key_bytes };
        let value = Extent { at: key.end(), bytes: value_bytes };
        if key.at < self.data_at || value.end() > self.extent.end() {
            let what = format!("a key of {key_bytes} bytes and a value of {value_bytes} bytes don't fit their page");
            return Err(ImageError::damaged(at, what));
        }
        self.data_at = value.end();
        Ok(Some(Element::Pair { key, value, is_bucket: le_u32(element, 0) & BUCKET_FLAG != 0 }))
    }
}

/// Visits the keys of a bucket in ascending order. Its work is bounded by the size of the file.
pub struct Cursor {
    /// The pages from the root to the current one.
    path: Vec<Node>,
    last_key: Vec<u8>,
    visited_bytes: u64,
}

impl Cursor {
    pub fn next(&mut self, database: &mut EtcdDatabase<impl Read + Seek>) -> Result<Option<Pair>, ImageError> {
        while let Some(node) = self.path.last_mut() {
            match node.next()? {
                None => drop(self.path.pop()),
                Some(Element::Child { id, named_at }) => self.descend(database, id, named_at)?,
                Some(Element::Pair { key: key_extent, value, is_bucket }) => {
                    let key = database.read(key_extent)?.to_vec();
                    if key <= self.last_key {
                        return Err(ImageError::damaged(key_extent.at, "the keys of a bucket are out of order"));
                    }
                    self.last_key.clone_from(&key);
                    return Ok(Some(Pair { key, value, is_bucket }));
                }
            }
        }
        Ok(None)
    }

    /// The size of the pages so far, to show progress.
    pub fn visited_bytes(&self) -> u64 {
        self.visited_bytes
    }

    fn descend(
        &mut self,
        database: &mut EtcdDatabase<impl Read + Seek>,
        id: u64,
        named_at: u64,
    ) -> Result<(), ImageError> {
        let child = database.page(id, named_at)?;
        if self.path.iter().any(|node| node.extent.at == child.extent.at) {
            return Err(ImageError::damaged(named_at, format!("the pages of a tree form a cycle through page {id}")));
        }
        if self.path.len() == DEPTH_MAX {
            return Err(ImageError::damaged(named_at, format!("a tree has more than {DEPTH_MAX} levels")));
        }
        self.visited_bytes += child.extent.bytes;
        if self.visited_bytes > database.file_bytes {
            return Err(ImageError::damaged(named_at, "a tree uses some pages several times"));
        }
        self.path.push(child);
        Ok(())
    }
}
