//! A table whose slots are reused. An event loop keeps its connections and its pending calls in such tables.
//!
//! An id consists of a slot and a *generation*, which grows with each use of the slot. Events and replies carry the
//! whole id. So a reply for a closed connection never reaches the next connection in the same slot. This holds even
//! if one batch of events concerns both connections. The code is pure: it does no I/O.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::marker::PhantomData;

use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::events::{ConnectionId, RequestHandle};

pub trait SlotId: Copy {
    fn new(slot: u32, generation: u32) -> Self;
    fn slot(self) -> u32;
    fn generation(self) -> u32;
}

impl SlotId for ConnectionId {
    fn new(slot: u32, generation: u32) -> Self {
        Self { slot, generation }
    }

    fn slot(self) -> u32 {
        self.slot
    }

    fn generation(self) -> u32 {
        self.generation
    }
}

impl SlotId for RequestHandle {
    fn new(slot: u32, generation: u32) -> Self {
        Self { slot, generation }
    }

    fn slot(self) -> u32 {
        self.slot
    }

    fn generation(self) -> u32 {
        self.generation
    }
}

/// The generation wraps around after 2^32 uses of one slot. No event or reply is pending for that long.
#[derive(Debug)]
struct Slot<T> {
    generation: u32,
    value: Option<T>,
}

impl<T> Slot<T> {
    fn is_of(&self, id: impl SlotId) -> bool {
        self.generation == id.generation() || mutant(Guard::GenerationCompared)
    }
}

#[derive(Debug)]
pub struct Slots<Id, T> {
    id: PhantomData<Id>,
    slots: Vec<Slot<T>>,
    /// The indexes of the empty slots. Each index appears once.
    free: Vec<u32>,
}

impl<Id: SlotId, T> Slots<Id, T> {
    /// Reserves capacity for `usual` slots, so that the table copies nothing while it grows up to that size. Reserved
    /// memory costs nothing before its first use.
    pub fn new(usual: usize) -> Self {
        Slots { id: PhantomData, slots: Vec::with_capacity(usual), free: Vec::with_capacity(usual) }
    }

    /// The id that the next `insert` will return. The caller registers a socket under this id before it inserts the
    /// connection.
    pub fn next_id(&self) -> Id {
        match self.free.last() {
            Some(&slot) => Id::new(slot, self.slots[slot as usize].generation),
            None => {
                let slot = u32::try_from(self.slots.len()).expect("descriptors and budgets allow far fewer than 2^32");
                Id::new(slot, 0)
            }
        }
    }

    pub fn insert(&mut self, value: T) -> Id {
        let id = self.next_id();
        match self.free.pop() {
            Some(slot) => self.slots[slot as usize].value = Some(value),
            None => self.slots.push(Slot { generation: id.generation(), value: Some(value) }),
        }
        id
    }

    pub fn get(&self, id: Id) -> Option<&T> {
        self.slots.get(id.slot() as usize).filter(|slot| slot.is_of(id))?.value.as_ref()
    }

    pub fn get_mut(&mut self, id: Id) -> Option<&mut T> {
        self.slots.get_mut(id.slot() as usize).filter(|slot| slot.is_of(id))?.value.as_mut()
    }

    pub fn remove(&mut self, id: Id) -> Option<T> {
        let slot = self.slots.get_mut(id.slot() as usize).filter(|slot| slot.is_of(id))?;
        let value = slot.value.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(id.slot());
        Some(value)
    }

    /// The ids in use, in the order of their slots.
    pub fn ids(&self) -> Vec<Id> {
        let id = |(slot, entry): (u32, &Slot<T>)| entry.value.is_some().then_some(Id::new(slot, entry.generation));
        (0..).zip(&self.slots).filter_map(id).collect()
    }
}

#[cfg(any(test, feature = "mutants"))]
impl<Id: SlotId, T> Slots<Id, T> {
    /// Unlike [`Slots::ids`], this allocates nothing.
    pub fn entries(&self) -> impl Iterator<Item = (Id, &T)> {
        (0..)
            .zip(&self.slots)
            .filter_map(|(slot, entry)| Some((Id::new(slot, entry.generation), entry.value.as_ref()?)))
    }

    pub fn check_invariants(&self) {
        assert_eq!(self.free.len(), self.slots.len() - self.entries().count(), "the number of free slots");
        for slot in &self.free {
            assert!(self.slots[*slot as usize].value.is_none(), "the free slot {slot} has a value");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_removed_value_never_finds_its_successor() {
        let mut slots = Slots::<ConnectionId, _>::new(0);
        let (a, b) = (slots.insert("a"), slots.insert("b"));
        assert_eq!(slots.remove(a), Some("a"));
        let c = slots.insert("c");
        assert_eq!(c.slot, a.slot, "the slot is used again");
        assert_eq!(slots.get(a), None);
        assert_eq!(slots.get_mut(a), None);
        assert_eq!(slots.remove(a), None);
        assert_eq!((slots.get(b), slots.get(c)), (Some(&"b"), Some(&"c")));
        assert_eq!(slots.ids(), [c, b]);
    }

    #[test]
    fn next_id_predicts_the_id_of_the_next_insert() {
        let mut slots = Slots::<ConnectionId, _>::new(0);
        for round in 0..20 {
            let next = slots.next_id();
            assert_eq!(slots.insert(round), next);
            if round % 3 == 0 {
                slots.remove(next);
            }
        }
    }
}
