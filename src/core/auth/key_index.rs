//! Finds in a few steps that a key lies within one of many ranges. It can't tell that for a key that is too like a bound, so
//! `key_set` has the last word.
//!
//! Each key and each bound counts as its *search key*: 64 bits of its head, after the bits that all bounds share.
//! A lesser search key means a lesser key.

use raftkv_api::KeyRange;

const HEAD_BYTES: usize = size_of::<u128>();

/// The first bytes of a key as a number, padded with zeros. A lesser head means a lesser key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHead(u128);

impl KeyHead {
    #[inline(always)]
    pub fn from_key(key: &[u8]) -> KeyHead {
        if let Some(head) = key.first_chunk() {
            return KeyHead(u128::from_be_bytes(*head));
        }
        // Two overlapping loads are faster than a copy of a variable length.
        if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
            let lacking_bits = 8 * (HEAD_BYTES - key.len()) as u32;
            let low = u64::from_be_bytes(*last) << 8 << (lacking_bits - 8);
            return KeyHead(u128::from(u64::from_be_bytes(*first)) << 64 | u128::from(low));
        }
        let bytes = key.iter().fold(0, |head, byte| head << 8 | u64::from(*byte));
        KeyHead(u128::from(bytes.checked_shl(64 - 8 * key.len() as u32).unwrap_or(0)) << 64)
    }

    #[inline(always)]
    fn high(self) -> u64 {
        (self.0 >> 64) as u64
    }

    #[inline(always)]
    fn search_key(self, shared_bits: u32) -> u64 {
        KeyHead(self.0 << (shared_bits % 64)).high()
    }
}

#[derive(Debug, Default)]
pub struct KeyIndex {
    /// Less than 64.
    shared_bits: u32,
    /// The high half of a head with these bits is `shared` after `& shared_mask`.
    shared_mask: u64,
    shared: u64,
    /// The search keys of the starts, as a search tree: the children of slot `n` are at `2n` and `2n + 1`. Slot 0 is no range.
    starts: Vec<u64>,
    /// The search keys of the ends, in the same slots.
    ends: Vec<u64>,
}

impl KeyIndex {
    /// `ranges` are sorted, and don't overlap.
    pub fn from_ranges(ranges: &[KeyRange]) -> KeyIndex {
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return KeyIndex::default() };
        let (least, greatest) =
            (KeyHead::from_key(&first.start), last.end.as_deref().map_or(KeyHead(u128::MAX), KeyHead::from_key));
        let shared_bits = (least.high() ^ greatest.high()).leading_zeros().min(63);
        let (shared_mask, slots) = (!(u64::MAX >> shared_bits), vec![0; ranges.len() + 1]);
        let shared = least.high() & shared_mask;
        let mut index = KeyIndex { shared_bits, shared_mask, shared, starts: slots.clone(), ends: slots };
        index.fill(1, &mut ranges.iter());
        index
    }

    fn fill(&mut self, slot: usize, ranges: &mut std::slice::Iter<'_, KeyRange>) {
        if slot >= self.starts.len() {
            return;
        }
        self.fill(2 * slot, ranges);
        let range = ranges.next().expect("each slot has a range");
        self.starts[slot] = KeyHead::from_key(&range.start).search_key(self.shared_bits);
        self.ends[slot] =
            range.end.as_deref().map_or(u64::MAX, |end| KeyHead::from_key(end).search_key(self.shared_bits));
        self.fill(2 * slot + 1, ranges);
    }

    #[inline(always)]
    pub fn surely_contains(&self, head: KeyHead) -> bool {
        let (search_key, mut slot) = (head.search_key(self.shared_bits), 1);
        while let Some(start) = self.starts.get(slot) {
            slot = 2 * slot + usize::from(*start < search_key);
        }
        // The last turn to the right was at the greatest start below the search key.
        let slot = slot >> slot.trailing_zeros() >> 1;
        self.ends.get(slot).is_some_and(|end| search_key < *end) && head.high() & self.shared_mask == self.shared
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    #[test]
    fn heads_have_the_order_of_the_first_sixteen_bytes() {
        for length in 0..20 {
            let key: Vec<u8> = (1..=length).collect();
            let padded: [u8; HEAD_BYTES] = std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
            assert_eq!(KeyHead::from_key(&key), KeyHead(u128::from_be_bytes(padded)));
        }
    }

    #[test]
    fn the_index_finds_most_keys_of_its_ranges_and_no_other_key() {
        let (mut random, mut found, mut within) = (Random::new(7), 0, 0);
        for _ in 0..2000 {
            let shared_bytes = random.below(10) as usize;
            let key = |random: &mut Random, shared_bytes| -> Vec<u8> {
                let own = (0..random.below(9)).map(|_| [0, 1, b'k', 255][random.below(4) as usize]);
                std::iter::repeat_n(b'k', shared_bytes).chain(own).collect()
            };
            let mut bounds: Vec<_> = (0..random.below(24)).map(|_| key(&mut random, shared_bytes)).collect();
            bounds.sort();
            bounds.dedup();
            let range = |pair: &[Vec<u8>]| KeyRange {
                start: pair[0].clone().into(),
                end: pair.get(1).cloned().map(Into::into),
            };
            let ranges: Vec<KeyRange> = bounds.chunks(2).map(range).collect();
            let index = KeyIndex::from_ranges(&ranges);
            for fewer_bytes in (0..40).map(|turn| usize::from(turn % 4 == 0) * turn / 4) {
                let key = key(&mut random, shared_bytes.saturating_sub(fewer_bytes));
                let (is_found, is_within) =
                    (index.surely_contains(KeyHead::from_key(&key)), ranges.iter().any(|it| it.contains(&key)));
                assert!(is_within || !is_found, "{key:?} in {ranges:?}");
                (found, within) = (found + u32::from(is_found), within + u32::from(is_within));
            }
        }
        assert!(2 * found > within, "{found} of {within}");
    }
}
