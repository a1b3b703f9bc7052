//! Builds the B+ tree of a bucket from its sorted pairs. Each page follows its children, so only one page of each level is in memory.

use std::mem;

use bytes::{BufMut, Bytes, BytesMut};

use crate::page::{self, BRANCH, BUCKET_FLAG, FREELIST, LEAF, META, Meta};

/// bbolt takes the page size from the file, so it need not be that of the machine.
const PAGE_BYTES: usize = 4096;
const HEAD_BYTES: usize = page::HEAD_BYTES as usize;
const ELEMENT_BYTES: usize = page::ELEMENT_BYTES as usize;
/// The two meta pages come before the freelist, and all trees come after it.
const FREELIST_PAGE: u64 = 2;
/// A leaf continues over further pages while more than one of this many bytes would be padding.
const BYTES_PER_PADDING: usize = 8;
/// bbolt panics at a delete below a branch with fewer children.
const CHILDREN_MIN: usize = 2;

/// The facts that the meta pages state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLayout {
    root: u64,
    pages: u64,
}

impl FileLayout {
    pub fn bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// Numbers the pages of a file, and holds their bytes until the caller takes them.
pub struct PageSink {
    next_id: u64,
    /// `None`: the pages are only counted.
    output: Option<BytesMut>,
}

impl PageSink {
    pub fn counting() -> PageSink {
        PageSink { next_id: FREELIST_PAGE + 1, output: None }
    }

    /// Begins the file. `layout` is the result of counting the same pages.
    pub fn writing(layout: FileLayout) -> PageSink {
        let mut sink = PageSink { next_id: 0, output: Some(BytesMut::new()) };
        // bbolt writes an even transaction to page 0, and an odd one to page 1.
        for transaction in [2, 3] {
            let meta = Meta { page_bytes: PAGE_BYTES as u64, root: layout.root, pages: layout.pages, transaction };
            let body = meta.encode(FREELIST_PAGE);
            sink.add(META, 0, HEAD_BYTES + body.len(), |output| output.put_slice(&body));
        }
        sink.add(FREELIST, 0, HEAD_BYTES, |_| ());
        sink
    }

    /// Returns the id of the page. `bytes` includes the head, and `write_body` appends the rest.
    fn add(&mut self, kind: u16, count: usize, bytes: usize, write_body: impl FnOnce(&mut BytesMut)) -> u64 {
        let id = self.next_id;
        let pages = bytes.div_ceil(PAGE_BYTES);
        self.next_id += pages as u64;
        if let Some(output) = &mut self.output {
            output.put_u64_le(id);
            output.put_u16_le(kind);
            output.put_u16_le(u16::try_from(count).expect("a few pages of elements end a leaf"));
            output.put_u32_le(pages as u32 - 1);
            write_body(output);
            output.put_bytes(0, pages * PAGE_BYTES - bytes);
        }
        id
    }

    /// Ends the file with the root bucket. `buckets` has the name and the root page of each other bucket, sorted by name.
    pub fn add_root(&mut self, buckets: impl IntoIterator<Item = (&'static str, u64)>) -> FileLayout {
        let mut tree = BucketTree { element_flags: BUCKET_FLAG, ..BucketTree::default() };
        for (name, root) in buckets {
            tree.add(name.as_bytes(), &[&root.to_le_bytes(), &[0; 8]], self);
        }
        FileLayout { root: tree.finish(self), pages: self.next_id }
    }

    pub fn pending_bytes(&self) -> usize {
        self.output.as_ref().map_or(0, BytesMut::len)
    }

    pub fn take(&mut self, bytes_max: usize) -> Bytes {
        self.output.as_mut().map(|output| output.split_to(bytes_max.min(output.len())).freeze()).unwrap_or_default()
    }
}

/// The unwritten pages of a bucket.
#[derive(Default)]
pub struct BucketTree {
    element_flags: u32,
    leaf: OpenLeaf,
    /// The children of one branch for each level, from the parent of the leaf upwards.
    branches: Vec<Vec<ChildPage>>,
}

#[derive(Default)]
struct OpenLeaf {
    first_key: Vec<u8>,
    /// The lengths of each key and its value.
    lengths: Vec<(usize, usize)>,
    /// The keys and values. It stays empty while pages are only counted.
    data: Vec<u8>,
    body_bytes: usize,
}

struct ChildPage {
    first_key: Vec<u8>,
    id: u64,
}

impl BucketTree {
    /// The keys must ascend. The value consists of all `parts`.
    pub fn add(&mut self, key: &[u8], parts: &[&[u8]], sink: &mut PageSink) {
        let value_bytes: usize = parts.iter().map(|part| part.len()).sum();
        let added_bytes = ELEMENT_BYTES + key.len() + value_bytes;
        let used_bytes = HEAD_BYTES + self.leaf.body_bytes;
        let padding = used_bytes.next_multiple_of(PAGE_BYTES) - used_bytes;
        if added_bytes > padding && padding * BYTES_PER_PADDING <= used_bytes + padding {
            let leaf = self.write_leaf(sink);
            self.add_child(0, leaf, sink);
        }
        if self.leaf.lengths.is_empty() {
            self.leaf.first_key = key.to_vec();
        }
        self.leaf.lengths.push((key.len(), value_bytes));
        self.leaf.body_bytes += added_bytes;
        if sink.output.is_some() {
            self.leaf.data.extend_from_slice(key);
            parts.iter().for_each(|part| self.leaf.data.extend_from_slice(part));
        }
    }

    /// Returns the id of the root page.
    pub fn finish(mut self, sink: &mut PageSink) -> u64 {
        let mut last = self.write_leaf(sink);
        for mut children in self.branches {
            // No level is empty, so this branch has `CHILDREN_MIN`. It may need an overflow page.
            children.push(last);
            last = write_branch(children, sink);
        }
        last.id
    }

    fn write_leaf(&mut self, sink: &mut PageSink) -> ChildPage {
        let OpenLeaf { first_key, lengths, data, body_bytes } = &mut self.leaf;
        let id = sink.add(LEAF, lengths.len(), HEAD_BYTES + mem::take(body_bytes), |output| {
            let mut distance = lengths.len() * ELEMENT_BYTES;
            for &(key_bytes, value_bytes) in lengths.iter() {
                for field in [self.element_flags, distance as u32, key_bytes as u32, value_bytes as u32] {
                    output.put_u32_le(field);
                }
                distance = distance + key_bytes + value_bytes - ELEMENT_BYTES;
            }
            output.put_slice(data);
        });
        lengths.clear();
        data.clear();
        ChildPage { first_key: mem::take(first_key), id }
    }

    fn add_child(&mut self, level: usize, child: ChildPage, sink: &mut PageSink) {
        if level == self.branches.len() {
            self.branches.push(Vec::new());
        }
        let children = &mut self.branches[level];
        if children.len() >= CHILDREN_MIN && branch_bytes(children) + ELEMENT_BYTES + child.first_key.len() > PAGE_BYTES
        {
            let branch = write_branch(mem::take(children), sink);
            self.add_child(level + 1, branch, sink);
        }
        self.branches[level].push(child);
    }
}

fn branch_bytes(children: &[ChildPage]) -> usize {
    HEAD_BYTES + children.iter().map(|child| ELEMENT_BYTES + child.first_key.len()).sum::<usize>()
}

fn write_branch(mut children: Vec<ChildPage>, sink: &mut PageSink) -> ChildPage {
    assert!(children.len() >= CHILDREN_MIN, "a branch has too few children");
    let id = sink.add(BRANCH, children.len(), branch_bytes(&children), |output| {
        let mut distance = children.len() * ELEMENT_BYTES;
        for child in &children {
            output.put_u32_le(distance as u32);
            output.put_u32_le(child.first_key.len() as u32);
            output.put_u64_le(child.id);
            distance = distance + child.first_key.len() - ELEMENT_BYTES;
        }
        children.iter().for_each(|child| output.put_slice(&child.first_key));
    });
    ChildPage { first_key: children.swap_remove(0).first_key, id }
}
