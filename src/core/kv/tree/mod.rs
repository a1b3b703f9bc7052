//! An ordered set of items with keys. It is quick to search and cheap to freeze, and it never does much work in one
//! step.
//!
//! It is a B+ tree. All items are in the leaves, and all leaves have the same depth. An inner node has one child more
//! than separators. Separator n is greater than every key of child n, and at most the least key of child n + 1. The
//! module `keys` describes how a node finds a key among its own.
//!
//! A clone costs nothing, because it shares all nodes, and it never changes. On its way down to the key, a write copies
//! each node that a clone shares before it changes that node. So a write changes or copies one node on each level, and
//! a few more for a split or merge. No table grows or is freed in one step. Only the drop of a tree frees all
//! nodes that no clone shares; [`TreeDrain`] frees them in steps. The height of the tree and [`KEYS_MAX`] limit the cost of a write.
//!
//! A node has at least a quarter of [`KEYS_MAX`] keys; only the root may have fewer. A node that falls below is merged
//! with a neighbour, or the two share their keys evenly, so that deletes free memory. A full node is split in the
//! middle, unless the new key is its first or last. Keys that arrive in order would otherwise leave all nodes half
//! empty.
//!
//! On one thread and with 10,000 to 1,000,000 keys, reads are 1.6 to 1.7 times as fast as in a `BTreeMap`, and writes
//! 1.5 to 1.6 times. After 1,000,000 puts in random order, a key of 16 bytes with a value of 128 bytes takes 214 bytes
//! of resident memory: 192 for the record, and 22 for the tree (`cargo bench --bench micro`). Redis 7.0.15 takes 257
//! bytes for the same data.

use raftkv_api::prefetch::prefetch;
use smallvec::SmallVec;
// Without weak references, the test for a single owner is a plain load. The standard library needs an atomic exchange.
use triomphe::Arc;

pub use self::build::TreeBuilder;
pub use self::drain::TreeDrain;
pub use self::path::Path;
use super::keys::{KEYS_MAX, KeySearch, Keyed, Keys, Separator, shared_bytes};
use super::lists;

mod build;
mod drain;
mod iter;
mod path;

/// Most keys that are prefetched together. With more, the data for the last key could evict the data for the first from
/// the cache.
pub const PREFETCHED_MAX: usize = 16;
/// Fewest keys of a node other than the root.
const KEYS_MIN: usize = KEYS_MAX / 4;
/// Two neighbours are merged into one node if they have at most this many keys together. The free slots keep the next
/// write from splitting the node again.
const MERGED_KEYS_MAX: usize = KEYS_MAX * 3 / 4;

/// A clone is a frozen copy and costs nothing (see the module).
#[derive(Clone, Debug)]
pub struct Tree<R> {
    root: Arc<TreeNode<R>>,
}

#[derive(Clone, Debug)]
enum TreeNode<R> {
    Leaf(Keys<R>),
    Inner(InnerNode<R>),
}

#[derive(Clone, Debug)]
struct InnerNode<R> {
    separators: Keys<Separator>,
    children: Vec<Arc<TreeNode<R>>>,
    /// The number of items below this node.
    len: usize,
}

/// The part that a node with too many keys hands over to its parent.
struct Split<R> {
    separator: Separator,
    right: Arc<TreeNode<R>>,
}

impl<R: Keyed> Default for Tree<R> {
    fn default() -> Tree<R> {
        Tree { root: Arc::new(TreeNode::Leaf(Keys::new())) }
    }
}

impl<R: Keyed> Tree<R> {
    pub fn len(&self) -> usize {
        self.root.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of items with keys less than `key`. Its cost depends only on the height of the tree.
    pub fn count_below(&self, key: &[u8]) -> usize {
        let (mut node, mut count) = (&*self.root, 0);
        loop {
            match node {
                TreeNode::Inner(inner) => {
                    let at = inner.child_of(key);
                    count += len_of(&inner.children[..at]);
                    node = &inner.children[at];
                }
                TreeNode::Leaf(leaf) => {
                    let (Ok(at) | Err(at)) = leaf.search(key);
                    return count + at;
                }
            }
        }
    }

    /// The item that has `position` items before it. Its cost depends only on the height of the tree.
    pub fn at(&self, mut position: usize) -> Option<&R> {
        let mut node = &*self.root;
        loop {
            match node {
                TreeNode::Inner(inner) => {
                    let mut children = inner.children.iter();
                    node = children.next()?;
                    while position >= node.len() {
                        position -= node.len();
                        node = children.next()?;
                    }
                }
                TreeNode::Leaf(leaf) => return leaf.get(position),
            }
        }
    }

    pub fn get(&self, key: &[u8]) -> Option<&R> {
        self.seek(key).found()
    }

    /// The item under `key`, if `path` still leads to it.
    #[inline]
    pub fn get_at(&self, mut path: Path, key: &[u8]) -> Option<&R> {
        let mut node = &*self.root;
        loop {
            let at = path.take_step()?;
            match node {
                TreeNode::Inner(inner) => node = inner.children.get(at)?,
                TreeNode::Leaf(leaf) => return leaf.get(at).filter(|item| item.key() == key),
            }
        }
    }

    /// Searches for `key`, but stops before it compares whole keys. See [`Keys::seek`].
    pub fn seek<'k>(&self, key: &'k [u8]) -> KeySearch<'_, 'k, R> {
        let mut node = &*self.root;
        loop {
            match node {
                TreeNode::Inner(inner) => node = &inner.children[inner.child_of(key)],
                TreeNode::Leaf(leaf) => return leaf.seek(key),
            }
        }
    }

    /// Prefetches the memory that searches for `keys` will read, for at most [`PREFETCHED_MAX`] keys. The searches go
    /// down the tree together, level by level, so that their memory arrives at the same time. A single search would
    /// wait for memory at every level. Returns the path of each search, so that a write need not search again.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> [Path; PREFETCHED_MAX] {
        let mut ways = [(&b""[..], &*self.root); PREFETCHED_MAX];
        let count = ways.iter_mut().zip(keys).map(|(way, key)| way.0 = key).count();
        let (ways, mut paths) = (&mut ways[..count], [Path::default(); PREFETCHED_MAX]);
        for level in 0.. {
            let at_leaves = ways.first().is_none_or(|(_, first)| matches!(first, TreeNode::Leaf(_)));
            for ((key, node), path) in ways.iter_mut().zip(&mut paths) {
                match node {
                    TreeNode::Leaf(leaf) => {
                        let sought = leaf.seek(key);
                        sought.prefetch();
                        *path = sought.only_position().map_or_else(Path::default, |at| path.with(level, at));
                    }
                    TreeNode::Inner(inner) => {
                        let at = inner.child_of(key);
                        *path = path.with(level, at);
                        *node = &inner.children[at];
                        prefetch(*node, size_of::<TreeNode<R>>());
                    }
                }
            }
            if at_leaves {
                break;
            }
            ways.iter().for_each(|(_, node)| node.prefetch_keys());
        }
        paths
    }

    /// Like [`Tree::prefetch`], for at most [`PREFETCHED_MAX`] known `paths`. It compares no key, and a stale path only wastes a
    /// prefetch.
    pub fn prefetch_at(&self, paths: impl Iterator<Item = Path>) {
        let mut ways: SmallVec<_, PREFETCHED_MAX> = paths.map(|path| (path, &*self.root)).collect();
        while !ways.is_empty() {
            for (mut path, node) in std::mem::take(&mut ways) {
                match (node, path.take_step()) {
                    (TreeNode::Inner(inner), Some(at)) if let Some(child) = inner.children.get(at) => {
                        prefetch(&**child, size_of::<TreeNode<R>>());
                        ways.push((path, child));
                    }
                    (TreeNode::Leaf(leaf), Some(at)) if let Some(item) = leaf.get(at) => item.prefetch(),
                    _ => {}
                }
            }
        }
    }
}

impl<R: Keyed + Clone> Tree<R> {
    /// Calls `write` with the item under `key`, which `write` may change in place. If there is no item, `write` may
    /// return a new one. `write` must not change the item's key. Its change must not show in clones of the item,
    /// because a frozen tree may hold such a clone.
    pub fn upsert(&mut self, key: &[u8], write: impl FnOnce(Option<&mut R>) -> Option<R>) {
        if let Some(Split { separator, right }) = TreeNode::upsert(&mut self.root, key, write) {
            let children = vec![Arc::clone(&self.root), right];
            self.root = Arc::new(TreeNode::Inner(InnerNode::new(Keys::from_key(separator), children)));
        }
    }

    /// Like [`Tree::upsert`], but needs no search if `path` still leads to `key`. Any path gives the right result.
    #[inline(always)]
    pub fn upsert_at(&mut self, path: Path, key: &[u8], write: impl FnOnce(Option<&mut R>) -> Option<R>) {
        match self.follow(path).filter(|item| item.key() == key) {
            Some(item) => drop(write(Some(item))),
            None => self.upsert(key, write),
        }
    }

    fn follow(&mut self, mut path: Path) -> Option<&mut R> {
        let mut node = &mut self.root;
        loop {
            let at = path.take_step()?;
            match TreeNode::unshared(node) {
                TreeNode::Inner(inner) => node = inner.children.get_mut(at)?,
                TreeNode::Leaf(leaf) => return leaf.get_mut(at),
            }
        }
    }

    /// Like [`Tree::get`], and also returns the path for a later write.
    pub fn locate(&self, key: &[u8]) -> (Option<&R>, Path) {
        let (mut node, mut path, mut level) = (&*self.root, Path::default(), 0);
        loop {
            match node {
                TreeNode::Inner(inner) => {
                    let at = inner.child_of(key);
                    (node, path) = (&inner.children[at], path.with(level, at));
                }
                TreeNode::Leaf(leaf) => {
                    let sought = leaf.seek(key);
                    let path = sought.only_position().map_or_else(Path::default, |at| path.with(level, at));
                    return (sought.found(), path);
                }
            }
            level += 1;
        }
    }

    /// Stores a clone of `item`. Returns the item that had its key.
    pub fn insert(&mut self, item: &R) -> Option<R> {
        self.insert_at(Path::default(), item)
    }

    /// Stores a clone of `item`, and returns the item that had its key. See [`Tree::upsert_at`].
    pub fn insert_at(&mut self, path: Path, item: &R) -> Option<R> {
        let mut old = None;
        self.upsert_at(path, item.key(), |stored| {
            let Some(stored) = stored else { return Some(item.clone()) };
            old = Some(std::mem::replace(stored, item.clone()));
            None
        });
        old
    }

    /// Removes and returns the item under `key`. If there is none, no node is copied.
    pub fn remove(&mut self, key: &[u8]) -> Option<R> {
        self.get(key)?;
        self.shrink_leaf(key, |leaf| leaf.search(key).ok().map(|at| leaf.remove(at)))
    }

    /// Removes and returns the items from `start` to before `end`, but only those in the leaf to which `start` belongs. So the
    /// caller repeats the call with the next key of its range. `end` must not be less than `start`; `None` is no limit.
    pub fn remove_from_leaf(&mut self, start: &[u8], end: Option<&[u8]>) -> Vec<R> {
        self.shrink_leaf(start, |leaf| leaf.remove_between(start, end))
    }

    /// Lets `remove` take items out of the leaf to which `key` belongs, and then restores the rules of the tree.
    fn shrink_leaf<T>(&mut self, key: &[u8], remove: impl FnOnce(&mut Keys<R>) -> T) -> T {
        let removed = TreeNode::shrink_leaf(&mut self.root, key, remove);
        while let TreeNode::Inner(InnerNode { children, .. }) = &*self.root
            && let [only] = &children[..]
        {
            self.root = Arc::clone(only);
        }
        removed
    }
}

impl<R: Keyed + Clone> TreeNode<R> {
    /// Copies the node if a clone of the tree shares it.
    #[inline(always)]
    fn unshared(node: &mut Arc<TreeNode<R>>) -> &mut TreeNode<R> {
        if !node.is_unique() {
            TreeNode::unshare(node);
        }
        Arc::get_mut(node).expect("only this tree can share the node again")
    }

    /// The copy changes the reference count of every item, and each count is in other memory. So all counts are
    /// prefetched together.
    #[cold]
    fn unshare(node: &mut Arc<TreeNode<R>>) {
        if let TreeNode::Leaf(leaf) = &**node {
            leaf.iter_from(0).for_each(Keyed::prefetch_count);
        }
        Arc::make_mut(node);
    }

    fn upsert(
        node: &mut Arc<TreeNode<R>>,
        key: &[u8],
        write: impl FnOnce(Option<&mut R>) -> Option<R>,
    ) -> Option<Split<R>> {
        match TreeNode::unshared(node) {
            TreeNode::Leaf(leaf) => upsert_in_leaf(leaf, key, write),
            TreeNode::Inner(inner) => {
                let at = inner.child_of(key);
                let len_before = inner.children[at].len();
                let split = TreeNode::upsert(&mut inner.children[at], key, write);
                inner.len += usize::from(split.is_some() || inner.children[at].len() > len_before);
                inner.insert(at, split?)
            }
        }
    }

    fn shrink_leaf<T>(node: &mut Arc<TreeNode<R>>, key: &[u8], remove: impl FnOnce(&mut Keys<R>) -> T) -> T {
        match TreeNode::unshared(node) {
            TreeNode::Leaf(leaf) => remove(leaf),
            TreeNode::Inner(inner) => {
                let at = inner.child_of(key);
                let len_before = inner.children[at].len();
                let removed = TreeNode::shrink_leaf(&mut inner.children[at], key, remove);
                inner.len -= len_before - inner.children[at].len();
                if inner.children[at].keys() < KEYS_MIN {
                    inner.level(at);
                }
                removed
            }
        }
    }
}

impl<R: Keyed> TreeNode<R> {
    fn prefetch_keys(&self) {
        match self {
            TreeNode::Leaf(leaf) => leaf.prefetch(),
            TreeNode::Inner(inner) => inner.separators.prefetch(),
        }
    }

    /// The number of items in this node, or below it.
    fn len(&self) -> usize {
        match self {
            TreeNode::Leaf(leaf) => leaf.len(),
            TreeNode::Inner(inner) => inner.len,
        }
    }

    /// The number of items of a leaf, or of separators of an inner node.
    fn keys(&self) -> usize {
        match self {
            TreeNode::Leaf(leaf) => leaf.len(),
            TreeNode::Inner(inner) => inner.separators.len(),
        }
    }

    /// Appends `right` to this node. If the result is too large, it is split into two nodes of equal size, and the
    /// second is returned.
    fn merge(&mut self, separator: Separator, right: TreeNode<R>) -> Option<Split<R>> {
        let keys = self.keys() + right.keys();
        let cut = (keys > MERGED_KEYS_MAX).then_some(keys / 2);
        match (self, right) {
            (TreeNode::Leaf(left), TreeNode::Leaf(right)) => {
                left.append(right);
                cut.map(|cut| split_leaf(left, cut))
            }
            (TreeNode::Inner(left), TreeNode::Inner(right)) => {
                left.separators.insert(left.separators.len(), separator);
                left.separators.append(right.separators);
                lists::append(&mut left.children, right.children);
                left.len += right.len;
                cut.map(|cut| left.split(cut))
            }
            _ => unreachable!("neighbours have the same depth"),
        }
    }
}

fn upsert_in_leaf<R: Keyed>(
    leaf: &mut Keys<R>,
    key: &[u8],
    write: impl FnOnce(Option<&mut R>) -> Option<R>,
) -> Option<Split<R>> {
    let at = match leaf.search(key) {
        Ok(at) => {
            let made = write(leaf.get_mut(at));
            debug_assert!(made.is_none(), "`write` returned a new item for a key that has one");
            debug_assert!(leaf.get(at).is_some_and(|changed| changed.key() == key), "`write` changed the item's key");
            return None;
        }
        Err(at) => at,
    };
    leaf.insert(at, write(None)?);
    (leaf.len() > KEYS_MAX).then(|| split_leaf(leaf, cut(at)))
}

/// Keeps the items before `cut`.
fn split_leaf<R: Keyed>(leaf: &mut Keys<R>, cut: usize) -> Split<R> {
    let right = leaf.split_off(cut);
    let separator = match (leaf.get(cut - 1), right.get(0)) {
        (Some(last), Some(first)) => separator_between(last, first),
        _ => unreachable!("a leaf is split between two keys"),
    };
    Split { separator, right: Arc::new(TreeNode::Leaf(right)) }
}

/// The shortest key that separates a leaf which ends with `last` from a leaf which starts with `first`.
fn separator_between<R: Keyed>(last: &R, first: &R) -> Separator {
    Separator::new(&first.key()[..=shared_bytes(last.key(), first.key())])
}

fn len_of<R: Keyed>(nodes: &[Arc<TreeNode<R>>]) -> usize {
    nodes.iter().map(|node| node.len()).sum()
}

impl<R: Keyed> InnerNode<R> {
    fn new(separators: Keys<Separator>, children: Vec<Arc<TreeNode<R>>>) -> InnerNode<R> {
        InnerNode { len: len_of(&children), separators, children }
    }

    fn child_of(&self, key: &[u8]) -> usize {
        match self.separators.search(key) {
            Ok(at) => at + 1,
            Err(at) => at,
        }
    }

    /// Takes in the node that the child at `at` has split off.
    fn insert(&mut self, at: usize, split: Split<R>) -> Option<Split<R>> {
        self.separators.insert(at, split.separator);
        lists::insert(&mut self.children, at + 1, split.right);
        (self.separators.len() > KEYS_MAX).then(|| self.split(cut(at)))
    }

    /// Keeps the separators before `cut` and the children beside them.
    fn split(&mut self, cut: usize) -> Split<R> {
        let children = lists::split_off(&mut self.children, cut + 1);
        let mut separators = self.separators.split_off(cut);
        let separator = separators.remove(0);
        let right = InnerNode::new(separators, children);
        self.len -= right.len;
        Split { separator, right: Arc::new(TreeNode::Inner(right)) }
    }
}

impl<R: Keyed + Clone> InnerNode<R> {
    /// Merges the child at `at`, which has too few keys, with a neighbour, or shares their keys evenly.
    fn level(&mut self, at: usize) {
        let left = at.saturating_sub(1);
        let separator = self.separators.remove(left);
        let right = Arc::unwrap_or_clone(lists::remove(&mut self.children, left + 1));
        if let Some(split) = Arc::make_mut(&mut self.children[left]).merge(separator, right) {
            self.separators.insert(left, split.separator);
            lists::insert(&mut self.children, left + 1, split.right);
        }
    }
}

/// The position at which to split a node with one key too many. The newest key is at `at`.
fn cut(at: usize) -> usize {
    match at {
        0 => KEYS_MIN,
        KEYS_MAX => KEYS_MAX - KEYS_MIN,
        _ => KEYS_MAX / 2,
    }
}

#[cfg(test)]
mod tests;
