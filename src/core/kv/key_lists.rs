//! Deletes a list of keys that may be too long for one log entry. Pure.
//!
//! The list comes in numbered parts. The store *stages* each part until the last one arrives, and then deletes all keys at one
//! revision, in slices. Staged parts belong to the state, so snapshots and the digest have them. All limits here are format constants.
//!
//! | event | staged list |
//! |---|---|
//! | its next part | grows |
//! | its last part | is deleted from the store |
//! | a part with another number | is dropped |
//! | a change of the users | is dropped, because its parts were judged by the old rules |
//! | all lists together pass a limit | is dropped, if it has waited longest for its next part |
//! | a trim, or a part of any list | is dropped, if it has waited for [`IDLE_MS_MAX`] |

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use bytes::Bytes;
use raftkv_api::InstructionResult;
use raftkv_api::access::Caller;
use raftkv_api::packing::{Pack, Unpacker};
use raftkv_api::routine::ListPart;

use super::auxiliary::{STAGED_PART, item_digest};
use super::digest::Digest;
use super::key_writer::KeyWriter;

const STAGED_BYTES_MAX: usize = 64 * 1024 * 1024;
const STAGED_PARTS_MAX: usize = 1024;
const IDLE_MS_MAX: u64 = 60_000;

/// One part, as an item of the auxiliary state.
#[derive(Debug)]
pub(super) struct PackedPart {
    /// No caller can add to the list of another one.
    list: (Caller, u64),
    time_ms: u64,
    item: Bytes,
    /// The end of `item`: the keys in ascending order, each with its length.
    keys: Bytes,
    digest: Digest,
}

impl PackedPart {
    fn new(caller: Caller, time_ms: u64, part: &ListPart) -> PackedPart {
        let mut keys = Vec::from_iter(part.keys.iter().map(|key| &key[..]));
        keys.sort_unstable();
        let mut item = Vec::new();
        item.tag(STAGED_PART).number(caller.0).number(part.list).number(time_ms);
        for key in keys {
            item.sized(key);
        }
        PackedPart::unpack(&item).expect("it was packed above")
    }

    pub fn unpack(item: &[u8]) -> Option<PackedPart> {
        let item = Bytes::copy_from_slice(item);
        let mut from = Unpacker(item.strip_prefix(&[STAGED_PART])?);
        let list = (Caller(from.number()?), from.number()?);
        let time_ms = from.number()?;
        let keys = item.slice_ref(from.0);
        let mut previous = &[][..];
        while !from.0.is_empty() {
            previous = from.sized().filter(|key| *key >= previous)?;
        }
        Some(PackedPart { list, time_ms, digest: item_digest(&item), item, keys })
    }
}

#[derive(Debug, Default)]
pub(super) struct StagedLists {
    /// The parts of each list. The list that has waited longest comes first, and no list is empty.
    lists: VecDeque<Vec<PackedPart>>,
    digest: Digest,
}

/// The effect of a part on its list.
pub(super) enum Staging {
    /// The part has another number than the next one. The list is dropped.
    OutOfOrder,
    Staged,
    /// The part was the last one.
    Complete(ListDeletion),
}

impl StagedLists {
    #[inline]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    pub fn items(&self) -> impl Iterator<Item = &Bytes> {
        self.lists.iter().flatten().map(|part| &part.item)
    }

    /// Takes the next of the [`StagedLists::items`].
    pub fn restore(&mut self, part: PackedPart) {
        let mut parts = self.take(part.list);
        parts.push(part);
        self.push(parts);
    }

    /// Adds `part` to the list of `caller`, at the cluster time `now_ms`.
    pub fn add(&mut self, caller: Caller, part: &ListPart, now_ms: u64) -> Staging {
        self.drop_idle(now_ms);
        let mut parts = self.take((caller, part.list));
        if parts.len() as u64 != part.number {
            return Staging::OutOfOrder;
        }
        parts.push(PackedPart::new(caller, now_ms, part));
        if part.is_last {
            return Staging::Complete(ListDeletion::from_parts(parts));
        }
        self.push(parts);
        Staging::Staged
    }

    pub fn drop_idle(&mut self, now_ms: u64) {
        while let Some(newest) = self.lists.front().and_then(|parts| parts.last())
            && now_ms.saturating_sub(newest.time_ms) >= IDLE_MS_MAX
        {
            self.take(newest.list);
        }
    }

    fn take(&mut self, list: (Caller, u64)) -> Vec<PackedPart> {
        let position = self.lists.iter().position(|parts| parts[0].list == list);
        let parts = position.and_then(|position| self.lists.remove(position)).unwrap_or_default();
        self.digest = parts.iter().map(|part| part.digest).fold(self.digest, Digest::minus);
        parts
    }

    fn push(&mut self, parts: Vec<PackedPart>) {
        self.digest = parts.iter().map(|part| part.digest).fold(self.digest, Digest::plus);
        self.lists.push_back(parts);
        while self.items().count() > STAGED_PARTS_MAX || self.items().map(Bytes::len).sum::<usize>() > STAGED_BYTES_MAX
        {
            self.take(self.lists[0][0].list);
        }
    }
}

/// Merges the parts of a list, because the history needs the keys of a revision in ascending order.
#[derive(Debug, Default)]
pub(super) struct ListDeletion {
    parts: Vec<Bytes>,
    /// The least remaining key of each part, with the position of that part.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    deleted: i64,
}

impl ListDeletion {
    fn from_parts(parts: Vec<PackedPart>) -> ListDeletion {
        let parts = parts.into_iter().map(|part| part.keys).collect();
        let mut deletion = ListDeletion { parts, ..ListDeletion::default() };
        (0..deletion.parts.len()).for_each(|position| deletion.advance(position));
        deletion
    }

    fn advance(&mut self, position: usize) {
        let keys = &self.parts[position];
        let mut from = Unpacker(keys);
        if let Some(key) = from.sized() {
            self.heads.push(Reverse((keys.slice_ref(key), position)));
            self.parts[position] = keys.slice_ref(from.0);
        }
    }

    /// Deletes the next key. Returns whether work is left.
    pub fn step(&mut self, writer: &mut KeyWriter<'_>) -> bool {
        if writer.evict_some() {
            return true;
        }
        let Some(Reverse((key, position))) = self.heads.pop() else { return false };
        self.advance(position);
        self.deleted += i64::from(writer.set(&key, None));
        writer.count_visits(1);
        if self.heads.is_empty() {
            writer.finish_eviction();
        }
        !self.heads.is_empty()
    }

    /// The result after the last step.
    pub fn result(&self) -> InstructionResult {
        InstructionResult::Number(self.deleted)
    }
}
