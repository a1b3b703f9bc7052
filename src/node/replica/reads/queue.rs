//! Holds batches of requests until Raft has named their read index, and this node has applied that index.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Moment};
use raftkv_raft::{Outputs, ReadId};

use crate::context::TurnContext;
use crate::effects::Recipient;

/// The source of the proof that a read is linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfirmedBy {
    /// This node leads, and a majority confirms that it still does.
    Majority,
    /// Another node leads, and names the index up to which this node must apply the log.
    Leader,
}

/// The requests that wait for the same confirmation.
#[derive(Debug)]
pub struct Batch<T> {
    pub items: Vec<(Recipient, T)>,
    pub confirmed_by: ConfirmedBy,
    pub deadline: Moment,
    /// The requests must see the log up to here, whatever their read index is.
    index_min: LogIndex,
}

/// It needs no limit of its own, because the net thread limits the number of requests.
#[derive(Debug)]
pub struct ConfirmationQueue<T> {
    /// At a follower, no batch waits for a majority, because Raft fails those confirmations when this node loses the lead.
    unconfirmed: BTreeMap<ReadId, Batch<T>>,
    /// By the index that must be applied first.
    /// No list is empty, and no index is below the `index_min` of its batches. Between turns, each index is unapplied, unless the
    /// state is unsettled.
    confirmed: BTreeMap<LogIndex, Vec<Batch<T>>>,
    request_timeout: Duration,
}

impl<T> ConfirmationQueue<T> {
    pub fn new(request_timeout: Duration) -> ConfirmationQueue<T> {
        ConfirmationQueue { unconfirmed: BTreeMap::new(), confirmed: BTreeMap::new(), request_timeout }
    }

    pub fn is_empty(&self) -> bool {
        self.unconfirmed.is_empty() && self.confirmed.is_empty()
    }

    pub fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Asks Raft for the read index of `items`.
    pub fn add(
        &mut self,
        turn: &mut TurnContext,
        items: Vec<(Recipient, T)>,
        confirmed_by: ConfirmedBy,
        out: &mut Outputs,
    ) -> ReadId {
        let id = turn.cluster.request_read_index(turn.now, confirmed_by, out);
        #[cfg(any(test, feature = "mutants"))]
        turn.ledger.on_confirmation_begun(id, items.iter().map(|(recipient, _)| *recipient));
        let deadline = turn.now + self.request_timeout;
        self.unconfirmed.insert(id, Batch { items, confirmed_by, deadline, index_min: LogIndex::ZERO });
        id
    }

    /// Adds requests that have proven the lead themselves, so they need only the committed entries. If the batch `earlier` is still
    /// unconfirmed, they join it, and so don't overtake it.
    pub fn add_proven(&mut self, turn: &TurnContext, mut items: Vec<(Recipient, T)>, earlier: Option<ReadId>) {
        let index_min = turn.cluster.raft().commit_index();
        if let Some(batch) = earlier.and_then(|id| self.unconfirmed.get_mut(&id)) {
            batch.items.append(&mut items);
            batch.index_min = index_min;
            return;
        }
        let deadline = turn.now + self.request_timeout;
        let batch = Batch { items, confirmed_by: ConfirmedBy::Majority, deadline, index_min };
        self.confirmed.entry(index_min).or_default().push(batch);
    }

    /// The batch `id` is linearizable once `index` is applied.
    #[inline]
    pub fn confirm(&mut self, id: ReadId, index: LogIndex) {
        if let Some(batch) = self.unconfirmed.remove(&id) {
            self.confirmed.entry(index.max(batch.index_min)).or_default().push(batch);
        }
    }

    pub fn take_unconfirmed(&mut self, id: ReadId) -> Option<Batch<T>> {
        self.unconfirmed.remove(&id)
    }

    /// Removes the confirmed batches whose index is applied.
    pub fn take_readable(&mut self, turn: &TurnContext) -> Vec<Batch<T>> {
        let readable_to =
            if mutant(Guard::ReadAfterApplied) { turn.cluster.raft().view().commit } else { turn.state.applied() };
        let mut readable = Vec::new();
        while let Some(entry) = self.confirmed.first_entry().filter(|entry| *entry.key() <= readable_to) {
            readable.extend(entry.remove());
        }
        readable
    }

    /// Removes the wanted items of all confirmed batches.
    pub fn take_confirmed(&mut self, is_wanted: impl Fn(&T) -> bool) -> Vec<(Recipient, T)> {
        let batches = self.confirmed.values_mut().flatten();
        batches.flat_map(|batch| batch.items.extract_if(.., |(_, item)| is_wanted(item))).collect()
    }

    /// Removes the batches whose deadline is `cutoff` or earlier, and returns their clients.
    pub fn take_expired(&mut self, cutoff: Moment) -> Vec<Recipient> {
        if self.is_empty() {
            return Vec::new();
        }
        let is_late = |batch: &Batch<T>| batch.deadline <= cutoff;
        let unconfirmed = self.unconfirmed.extract_if(.., |_, batch| is_late(batch)).map(|(_, batch)| batch);
        let confirmed = self.confirmed.values_mut().flat_map(|batches| batches.extract_if(.., |batch| is_late(batch)));
        let expired =
            unconfirmed.chain(confirmed).flat_map(|batch| batch.items).map(|(recipient, _)| recipient).collect();
        self.confirmed.retain(|_, batches| !batches.is_empty());
        expired
    }

    /// All batches, the oldest first.
    pub fn batches(&mut self) -> impl Iterator<Item = &mut Batch<T>> {
        self.confirmed.values_mut().flatten().chain(self.unconfirmed.values_mut())
    }

    /// Moves all deadlines.
    pub fn postpone(&mut self, time: Duration) {
        self.batches().for_each(|batch| batch.deadline = batch.deadline + time);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        for (index, batches) in &self.confirmed {
            let index_min = batches.iter().map(|batch| batch.index_min).max();
            let Some(index_min) = index_min else { panic!("the list of the batches for entry {index} is empty") };
            assert!(index_min <= *index, "a batch must see entry {index_min}, but waits only for entry {index}");
        }
        if let Some(index) = self.confirmed.keys().next().filter(|_| turn.state.is_settled()) {
            let applied = turn.state.applied();
            assert!(*index > applied, "a confirmed batch waits for entry {index}, but entry {applied} is applied");
        }
        for batch in self.all_batches() {
            turn.check_deadline(
                "a batch of reads or verdicts",
                batch.deadline,
                self.request_timeout + turn.ledger.paused(),
            );
            for (recipient, _) in &batch.items {
                turn.ledger.check_waiting(*recipient, batch.index_min);
            }
        }
        if let Some((id, _)) = self.unconfirmed.last_key_value() {
            assert!(
                *id <= turn.cluster.last_read_id(),
                "a batch waits for the confirmation {id:?}, which has not begun"
            );
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn all_batches(&self) -> impl Iterator<Item = &Batch<T>> {
        self.confirmed.values().flatten().chain(self.unconfirmed.values())
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.all_batches().map(|batch| batch.items.len()).sum()
    }

    /// Call this only while another node leads.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_following(&self) {
        let id =
            self.unconfirmed.iter().find(|(_, batch)| batch.confirmed_by == ConfirmedBy::Majority).map(|(id, _)| id);
        assert_eq!(id, None, "a batch of a follower waits for a majority");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Rig, client};

    #[test]
    fn a_batch_waits_for_its_confirmation_and_then_for_its_index() {
        let mut rig = Rig::start(0);
        let (_, turn) = rig.replica.budget();
        let mut queue = ConfirmationQueue::new(Duration::ZERO);
        for id in [1, 2].map(ReadId) {
            let batch = Batch {
                items: vec![(client(id.0), ())],
                confirmed_by: ConfirmedBy::Majority,
                deadline: Moment(9),
                index_min: LogIndex::ZERO,
            };
            queue.unconfirmed.insert(id, batch);
        }
        assert!(queue.take_readable(turn).is_empty());
        queue.confirm(ReadId(1), turn.state.applied());
        queue.confirm(ReadId(2), turn.state.applied().next());
        assert_eq!(queue.take_readable(turn).len(), 1);
        assert_eq!(queue.take_expired(Moment(9)), [client(2)]);
        assert!(queue.is_empty());
    }
}
