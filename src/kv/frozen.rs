//! A copy of the store's state that never changes. The background thread reads it, for example to write a snapshot,
//! while the consensus thread goes on with the store.
//!
//! The copy and the store share all tree nodes and records at first. A write copies the nodes on its way before it
//! changes them. So the memory of a copy grows with the part of the tree that is written while the copy exists. After a
//! freeze of 1,000,000 keys, the first 20,000 puts take about twice as long as usual, and need 16 MB. So a copy should
//! not live longer than its reader needs.

use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use raftkv_base::{Record, Revision};

use super::annex::{Annex, AnnexCursor};
use super::keys::KEYS_MAX;
use super::store::Store;
use super::tree::{Remains, Tree};

/// The state at one revision. [`Store::freeze`] makes it.
///
/// Dropping the copy frees all nodes that only the copy holds, in one step. With many keys, use [`Frozen::free_some`].
#[derive(Debug)]
pub struct Frozen {
    records: Tree<Record>,
    revision: Revision,
    readable_from: Revision,
    digest: u64,
    annex: Box<Annex>,
    /// The nodes that [`Frozen::free_some`] has not visited yet.
    remains: Remains<Record>,
    /// See [`Store::has_copies`].
    _counted: Arc<()>,
}

impl Frozen {
    pub(super) fn new(store: &Store, annex: Annex, counted: Arc<()>) -> Frozen {
        Frozen {
            records: store.records.clone(),
            revision: store.revision,
            readable_from: store.readable_from,
            digest: store.digest.plus(annex.digest).at(store.revision),
            annex: Box::new(annex),
            remains: Remains::default(),
            _counted: counted,
        }
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// See [`View::readable_from`](super::View::readable_from).
    pub fn readable_from(&self) -> Revision {
        self.readable_from
    }

    /// Equals [`View::digest`](super::View::digest) at the time of the freeze, if the copy has the annex.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The records with keys greater than `after`, ascending. A reader that works in steps continues after its last
    /// key.
    pub fn records_after<'a>(&'a self, after: Option<&[u8]>) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.records_from(after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// The records from `start` on, ascending.
    pub fn records_from<'a>(&'a self, start: Bound<&[u8]>) -> impl Iterator<Item = &'a Record> + use<'a> {
        self.records.iter_from(start)
    }

    /// Passes the items of the annex to `take`, from `cursor` on, until `take` returns false. The next call begins with the
    /// declined item.
    pub fn annex_items(&self, cursor: &mut AnnexCursor, take: impl FnMut(&[u8]) -> bool) {
        self.annex.offer(cursor, take);
    }

    /// Visits at most `nodes` tree nodes, and frees those that only this copy holds. Returns true if no node is left.
    /// The first call takes all records away from the copy: it is empty from then on.
    pub fn free_some(&mut self, nodes: usize) -> bool {
        if !self.records.is_empty() {
            self.remains = mem::take(&mut self.records).into();
        }
        self.annex.versions.drop_front(nodes.saturating_mul(KEYS_MAX));
        self.remains.free_some(nodes) && self.annex.versions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use raftkv_base::{Command, Operation, Random};
    use smallvec::smallvec;

    use super::*;
    use crate::Store;

    const KEYS: u64 = 2_000;

    /// Mostly puts. Half of the values are as long as the value before, so that records would change in place.
    fn write(store: &mut Store, random: &mut Random) {
        let key = format!("key{}", random.below(KEYS)).into();
        let operation = match random.below(4) {
            0 => Operation::Delete { key },
            digits => Operation::Put { key, value: format!("{:01$}", random.below(10), digits as usize).into() },
        };
        store.apply(&Command { operations: smallvec![operation], ..Command::default() });
    }

    /// A deep copy: the records share no memory with the store.
    fn copied<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<String> {
        records.map(|record| format!("{record:?}")).collect()
    }

    #[test]
    fn a_frozen_copy_stays_as_it_was_while_the_store_goes_on() {
        for seed in 0..5 {
            let mut random = Random::new(seed);
            let mut store = Store::new();
            let mut copies = Vec::new();
            for step in 0..12_000 {
                if step % 3_000 == 0 {
                    let frozen = store.freeze();
                    let (digest, len) = (store.view().digest(), store.view().len());
                    assert_eq!((frozen.revision(), frozen.digest(), frozen.len()), (Revision(step), digest, len));
                    assert_eq!(frozen.is_empty(), step == 0);
                    let records = copied(frozen.records_after(None));
                    copies.push((frozen, digest, records));
                }
                write(&mut store, &mut random);
            }
            let (digest, records) = (store.view().digest(), copied(store.freeze().records_after(None)));
            assert!(store.has_copies());
            for (mut frozen, digest, records) in copies {
                assert_eq!(copied(frozen.records_after(None)), records, "seed {seed}, {:?}", frozen.revision());
                assert_eq!(frozen.digest(), digest);
                while !frozen.free_some(3) {}
                assert_eq!((frozen.len(), frozen.records_after(None).count()), (0, 0));
                assert!(frozen.free_some(0), "nothing is left to free");
            }
            assert_eq!(copied(store.freeze().records_after(None)), records, "the store lost records with its copies");
            assert_eq!(store.view().digest(), digest);
            assert!(!store.has_copies());
        }
    }

    #[test]
    fn another_thread_reads_a_copy_in_steps_and_frees_it_while_the_store_goes_on() {
        let mut random = Random::new(1);
        let mut store = Store::new();
        (0..5_000).for_each(|_| write(&mut store, &mut random));
        let (expected, mut frozen) = (copied(store.freeze().records_after(None)), store.freeze());
        let reader = thread::spawn(move || {
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let step: Vec<Record> = frozen.records_after(after.as_deref()).take(10).cloned().collect();
                let Some(last) = step.last() else { break };
                after = Some(last.key().to_vec());
                found.extend(copied(step.iter()));
            }
            while !frozen.free_some(1) {}
            found
        });
        while !reader.is_finished() {
            write(&mut store, &mut random);
        }
        assert_eq!(reader.join().unwrap(), expected);
    }
}
