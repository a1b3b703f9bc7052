//! The sorted keys of one tree node. A search compares numbers that are next to each other in memory, and follows few
//! pointers.
//!
//! The keys of a node are neighbours, so they usually begin with the same bytes. The node stores the length of the
//! prefix that all its keys share. For each key, it also stores the next 8 bytes as a big-endian number, the key's
//! *head*. If a key ends within its head, zeros fill the rest:
//!
//! ```text
//!   key of the node      prefix        head               not in the head
//!   user/0017/name       user/00       17/name, 0x00      -
//!   user/0023/address    user/00       23/addre           ss
//!   user/0023/admin      user/00       23/admin           -
//! ```
//!
//! A greater head means a greater key. Keys with the same head are compared in one of two ways:
//!
//! - If a key ends within the head, the shorter key is the lesser. The longer key has real zero bytes where the shorter
//!   key has only padding.
//! - Otherwise the bytes after the head decide.
//!
//! So a search compares the prefix once, then numbers, and reads whole keys only where heads are equal.

use std::cmp::Ordering;
use std::ops::Range;
use std::slice;

use raftkv_api::Record;
use raftkv_api::prefetch::{CACHE_LINE_BYTES, prefetch};
use triomphe::ThinArc;

use super::lists;

/// Most keys of a node. In a larger node, each write moves and copies more. With smaller nodes, the tree is higher and
/// the nodes themselves take more of the memory. Between 32 and 96 keys, the size has no effect on the rates.
pub const KEYS_MAX: usize = 64;

const HEAD_BYTES: usize = size_of::<u64>();
/// The longest prefix that is copied beside the heads. A longer prefix is read from the first key, which costs one more
/// memory access on each level of the tree.
const PREFIX_NEAR_BYTES: usize = 24;
/// Number of slots in a group of [`Keys::lesser`]: as many as fit into a cache line.
const GROUP: usize = CACHE_LINE_BYTES / size_of::<KeySlot<Record>>();

/// An item that is found by its key. The key never changes.
pub trait Keyed {
    fn key(&self) -> &[u8];

    /// Prefetches the item into the processor's cache. Does nothing by default.
    #[inline]
    fn prefetch(&self) {}

    /// Prefetches the reference count, which a clone of the item changes. Does nothing by default.
    fn prefetch_count(&self) {}
}

impl Keyed for Record {
    fn key(&self) -> &[u8] {
        Record::key(self)
    }

    #[inline]
    fn prefetch(&self) {
        Record::prefetch(self);
    }

    fn prefetch_count(&self) {
        Record::prefetch_count(self);
    }
}

/// A key without a value. It takes one word, like a record.
#[derive(Clone, Debug)]
pub struct Separator(ThinArc<(), u8>);

impl Separator {
    pub fn new(key: &[u8]) -> Separator {
        Separator(ThinArc::from_header_and_slice((), key))
    }
}

impl Keyed for Separator {
    fn key(&self) -> &[u8] {
        &self.0.slice
    }
}

/// Items with keys, sorted by key.
#[derive(Clone, Debug)]
pub struct Keys<K> {
    /// Length of the prefix that the first and the last key share. So all keys share it.
    prefix_bytes: usize,
    /// A copy of the prefix, if the prefix fits.
    prefix_near: [u8; PREFIX_NEAR_BYTES],
    slots: Vec<KeySlot<K>>,
}

#[derive(Clone, Debug)]
struct KeySlot<K> {
    head: u64,
    keyed: K,
}

/// The items must be in ascending order.
impl<K: Keyed> FromIterator<K> for Keys<K> {
    fn from_iter<I: IntoIterator<Item = K>>(items: I) -> Keys<K> {
        Keys::from_slots(items.into_iter().map(|keyed| KeySlot { head: 0, keyed }).collect())
    }
}

impl<K: Keyed> Keys<K> {
    pub fn new() -> Keys<K> {
        Keys { prefix_bytes: 0, prefix_near: [0; PREFIX_NEAR_BYTES], slots: Vec::new() }
    }

    /// A list of one item.
    pub fn from_key(keyed: K) -> Keys<K> {
        Keys::from_slots(vec![KeySlot { head: 0, keyed }])
    }

    /// Computes the prefix and all heads, whatever heads the `slots` have.
    fn from_slots(slots: Vec<KeySlot<K>>) -> Keys<K> {
        let mut keys = Keys { slots, ..Keys::new() };
        keys.renew();
        keys
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn get(&self, at: usize) -> Option<&K> {
        self.slots.get(at).map(|slot| &slot.keyed)
    }

    /// The caller must not change the item's key.
    pub fn get_mut(&mut self, at: usize) -> Option<&mut K> {
        self.slots.get_mut(at).map(|slot| &mut slot.keyed)
    }

    pub fn iter_from(&self, at: usize) -> KeysIter<'_, K> {
        KeysIter(self.slots[at..].iter())
    }

    /// The items before position `at`, in descending order.
    pub fn iter_below(&self, at: usize) -> impl Iterator<Item = &K> {
        self.slots[..at].iter().rev().map(|slot| &slot.keyed)
    }

    /// `Ok` has the position of `key`, `Err` the position at which `key` would be inserted.
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        match self.compare_prefix(key) {
            Ordering::Less => Err(0),
            Ordering::Greater => Err(self.len()),
            Ordering::Equal => self.find(self.alike(key), key),
        }
    }

    /// Searches for `key`, but stops before it compares whole keys, so that the caller can prefetch them. It reads the
    /// first key only if the prefix is longer than [`PREFIX_NEAR_BYTES`].
    pub fn seek<'k>(&self, key: &'k [u8]) -> KeySearch<'_, 'k, K> {
        let alike = if self.compare_prefix(key).is_eq() { self.alike(key) } else { 0..0 };
        KeySearch { keys: self, key, alike }
    }

    /// Prefetches the slots, which every search reads. A prefix longer than [`PREFIX_NEAR_BYTES`] is not prefetched.
    #[inline]
    pub fn prefetch(&self) {
        prefetch(self.slots.as_ptr(), size_of_val(&self.slots[..]));
    }

    /// Compares the start of `key` with the prefix.
    #[inline(always)]
    fn compare_prefix(&self, key: &[u8]) -> Ordering {
        let start = &key[..self.prefix_bytes.min(key.len())];
        let prefix = self.prefix_near.get(..self.prefix_bytes);
        start.cmp(prefix.unwrap_or_else(|| &self.slots[0].keyed.key()[..self.prefix_bytes]))
    }

    /// The slots with the same head as `key`, which must begin with the prefix. If there are none, the empty range is
    /// at the position where they would be.
    #[inline(always)]
    fn alike(&self, key: &[u8]) -> Range<usize> {
        let head = head_of(key, self.prefix_bytes);
        let from = self.lesser(head);
        from..from + self.slots[from..].iter().take_while(|slot| slot.head == head).count()
    }

    /// [`Keys::search`] within `alike`, the slots with the same head as `key`.
    fn find(&self, alike: Range<usize>, key: &[u8]) -> Result<usize, usize> {
        let (from, behind) = (alike.start, self.prefix_bytes + HEAD_BYTES);
        let found = self.slots[alike].binary_search_by(|slot| compare_behind(slot.keyed.key(), key, behind));
        found.map(|at| from + at).map_err(|at| from + at)
    }

    /// How many heads are less than `head`.
    ///
    /// In a binary search, each step must wait for memory before it knows the next address. Here all first addresses
    /// are known at once: the last head of every group. After that, only the heads of one group are compared. Most of
    /// them have arrived together with the last head, because a group is as large as a cache line.
    fn lesser(&self, head: u64) -> usize {
        let (groups, rest) = self.slots.as_chunks::<GROUP>();
        let before = groups.iter().map(|group| usize::from(group[GROUP - 1].head < head)).sum::<usize>();
        let count = |slots: &[KeySlot<K>]| slots.iter().map(|slot| usize::from(slot.head < head)).sum::<usize>();
        // The last head of that group is not less. A fixed number of heads needs no loop.
        before * GROUP + groups.get(before).map_or_else(|| count(rest), |group| count(&group[..GROUP - 1]))
    }

    /// `at` is the position that a search for the item's key returned.
    pub fn insert(&mut self, at: usize, keyed: K) {
        let is_end = at == 0 || at == self.len();
        lists::insert(&mut self.slots, at, KeySlot { head: 0, keyed });
        if !(is_end && self.renew_if_stale()) {
            self.slots[at].head = head_of(self.slots[at].keyed.key(), self.prefix_bytes);
        }
    }

    pub fn remove(&mut self, at: usize) -> K {
        let removed = lists::remove(&mut self.slots, at);
        if at == 0 || at == self.len() {
            self.renew_if_stale();
        }
        removed.keyed
    }

    /// Removes and returns the items from `start` to before `end`. `None`: to the last item.
    pub fn remove_between(&mut self, start: &[u8], end: Option<&[u8]>) -> Vec<K> {
        let position = |key| self.search(key).unwrap_or_else(|at| at);
        let positions = position(start)..end.map_or(self.len(), position);
        let removed = lists::remove_range(&mut self.slots, positions).map(|slot| slot.keyed).collect();
        self.renew();
        removed
    }

    /// Keeps the items before `cut` and returns the others.
    pub fn split_off(&mut self, cut: usize) -> Keys<K> {
        let behind = Keys::from_slots(lists::split_off(&mut self.slots, cut));
        self.renew();
        behind
    }

    /// Appends `more`, whose keys must be greater than all keys here.
    pub fn append(&mut self, more: Keys<K>) {
        // `renew` reads each key.
        more.iter_from(0).for_each(Keyed::prefetch);
        lists::append(&mut self.slots, more.slots);
        self.renew();
    }

    /// Must follow each change of the first or last item, since these two keys decide the prefix. Returns true if the
    /// prefix has changed; then all heads have been computed again.
    fn renew_if_stale(&mut self) -> bool {
        let is_stale = self.shared_by_ends() != self.prefix_bytes;
        if is_stale {
            self.renew();
        }
        is_stale
    }

    fn renew(&mut self) {
        self.prefix_bytes = self.shared_by_ends();
        self.prefix_near = [0; PREFIX_NEAR_BYTES];
        if let (Some(first), Some(near)) = (self.slots.first(), self.prefix_near.get_mut(..self.prefix_bytes)) {
            near.copy_from_slice(&first.keyed.key()[..self.prefix_bytes]);
        }
        for slot in &mut self.slots {
            slot.head = head_of(slot.keyed.key(), self.prefix_bytes);
        }
    }

    fn shared_by_ends(&self) -> usize {
        match &self.slots[..] {
            [first, .., last] => shared_bytes(first.keyed.key(), last.keyed.key()),
            [only] => only.keyed.key().len(),
            [] => 0,
        }
    }

    /// Panics unless the keys are in order, the prefix and the heads are up to date, and little capacity is unused.
    #[cfg(test)]
    pub fn check(&self)
    where
        K: Clone,
    {
        let anew = Keys::from_slots(self.slots.clone());
        assert!(self.slots.is_sorted_by(|a, b| a.keyed.key() < b.keyed.key()), "keys out of order");
        assert_eq!((self.prefix_bytes, self.prefix_near), (anew.prefix_bytes, anew.prefix_near), "wrong prefix");
        assert!(self.slots.iter().map(|slot| slot.head).eq(anew.slots.iter().map(|slot| slot.head)), "wrong heads");
        assert!(self.slots.capacity() <= self.slots.len() + 2 * lists::SPARE_SLOTS, "unused capacity is not freed");
    }
}

/// A search that has not yet compared whole keys. See [`Keys::seek`].
pub struct KeySearch<'a, 'k, K> {
    keys: &'a Keys<K>,
    key: &'k [u8],
    alike: Range<usize>,
}

impl<'a, K: Keyed> KeySearch<'a, '_, K> {
    /// Prefetches the items that [`KeySearch::found`] will read: nearly always one at most.
    #[inline]
    pub fn prefetch(&self) {
        self.keys.slots[self.alike.clone()].iter().for_each(|slot| slot.keyed.prefetch());
    }

    /// The position of the item if the node has it. `None`: no item or several items have the same head.
    #[inline]
    pub fn only_position(&self) -> Option<usize> {
        (self.alike.len() == 1).then_some(self.alike.start)
    }

    pub fn found(self) -> Option<&'a K> {
        self.keys.find(self.alike, self.key).ok().and_then(|at| self.keys.get(at))
    }
}

/// See [`Keys::iter_from`].
#[derive(Debug)]
pub struct KeysIter<'a, K>(slice::Iter<'a, KeySlot<K>>);

impl<'a, K> Iterator for KeysIter<'a, K> {
    type Item = &'a K;

    fn next(&mut self) -> Option<&'a K> {
        self.0.next().map(|slot| &slot.keyed)
    }
}

/// Length of the longest common prefix of `a` and `b`.
pub fn shared_bytes(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// The 8 bytes of `key` after the prefix as a big-endian number, padded with zeros. `key` must have at least
/// `prefix_bytes`.
#[inline]
fn head_of(key: &[u8], prefix_bytes: usize) -> u64 {
    let rest = &key[prefix_bytes..];
    if let Some(head) = rest.first_chunk() {
        return u64::from_be_bytes(*head);
    }
    // Shifting the key's last 8 bytes is faster than copying a variable number of bytes.
    if let Some(last) = key.last_chunk() {
        let lacking_bits = 8 * (HEAD_BYTES - rest.len()) as u32;
        return u64::from_be_bytes(*last).checked_shl(lacking_bits).unwrap_or(0);
    }
    let mut head = [0; HEAD_BYTES];
    head[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(head)
}

/// Compares two keys with the same prefix and head. The head ends `behind` bytes after the start of a key.
fn compare_behind(a: &[u8], b: &[u8], behind: usize) -> Ordering {
    if a.len().min(b.len()) <= behind { a.len().cmp(&b.len()) } else { a[behind..].cmp(&b[behind..]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_the_8_bytes_behind_the_prefix_padded_with_zeros() {
        assert_eq!(head_of(b"abcdefghij", 1), u64::from_be_bytes(*b"bcdefghi"));
        assert_eq!(head_of(b"abcdefghij", 7), u64::from_be_bytes(*b"hij\0\0\0\0\0"));
        assert_eq!(head_of(b"abcdefghij", 10), 0);
        assert_eq!(head_of(b"abc", 1), u64::from_be_bytes(*b"bc\0\0\0\0\0\0"));
        assert_eq!(head_of(b"", 0), 0);
    }

    fn keys(of: &[impl AsRef<[u8]>]) -> Keys<Separator> {
        let mut keys = Keys::new();
        of.iter().for_each(|key| keys.insert(keys.len(), Separator::new(key.as_ref())));
        keys.check();
        keys
    }

    #[test]
    fn keys_that_differ_only_in_zeros_at_their_ends_are_told_apart() {
        let all: Vec<Vec<u8>> = (0..20).map(|zeros| [&b"a"[..], &vec![0; zeros]].concat()).collect();
        for present in 0..20 {
            let some: Vec<&Vec<u8>> = all.iter().skip(present % 3).step_by(1 + present % 4).collect();
            let keys = keys(&some);
            for zeros in 0..22 {
                let key = [&b"a"[..], &vec![0; zeros]].concat();
                assert_eq!(keys.search(&key), some.binary_search(&&key), "{zeros} zeros");
            }
        }
    }

    /// The search compares the last head of each group first. So this test tries every number of keys, which also gives
    /// every size of the last group.
    #[test]
    fn each_key_is_found_among_any_number() {
        for count in 0..=KEYS_MAX {
            let all: Vec<String> = (0..count).map(|number| format!("key{:03}", 2 * number + 1)).collect();
            let keys = keys(&all);
            for number in 0..2 * count + 1 {
                let key = format!("key{number:03}");
                assert_eq!(keys.search(key.as_bytes()), all.binary_search(&key), "{key} of {count}");
            }
        }
    }

    #[test]
    fn a_key_without_the_prefix_is_before_all_or_behind_all() {
        let keys = keys(&["prefix/a", "prefix/b"]);
        for before in ["", "p", "prefix", "prefix.z", "prefix/"] {
            assert_eq!(keys.search(before.as_bytes()), Err(0), "{before}");
        }
        for behind in ["prefix0", "q", "prefixed/a"] {
            assert_eq!(keys.search(behind.as_bytes()), Err(2), "{behind}");
        }
    }

    #[test]
    fn nothing_is_found_among_no_keys() {
        let keys = Keys::<Separator>::new();
        assert_eq!(keys.search(b""), Err(0));
        assert_eq!(keys.search(b"a"), Err(0));
    }
}
