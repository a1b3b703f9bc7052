//! At the end of some runs, nodes start on old images of their disks. A majority of them begins a second history.
//!
//! The cluster may then lose acknowledged writes, so the other checkers have finished before. But no other node may drop an entry that
//! it knows to be committed. The manual names the exceptions, under "Two histories".

use crate::disk::reliable_copy;
use crate::nemesis::across;
use crate::prelude::*;

const PROPERTY: &str = "beside old images, no node drops an entry that it knows to be committed";
const STEP: Time = 100 * MILLI;

/// A node that keeps its disk, with its last committed entry and its last installed snapshot.
struct Witness {
    at: usize,
    index: LogIndex,
    term: Option<Term>,
    installed: LogIndex,
}

impl World {
    pub fn return_old_images(&mut self) -> Verdict {
        self.checks.has_two_histories = true;
        let nodes = self.plan.nodes;
        let mut images = Vec::from_iter((0..nodes).map(|at| (at, reliable_copy(&self.nodes[at].disk))));
        let kept = Vec::from_iter(
            (0..self.random.skewed(1, (nodes as u64 - 1) / 2))
                .map(|_| images.remove(self.random.index(images.len())).0),
        );
        if self.random.one_in(4) {
            self.transfer_to(None);
        }
        let age = self.random.skewed(2 * STEP, 4 * SECOND);
        self.write_beside(&[], age)?;

        let witnesses = Vec::from_iter(kept.iter().filter_map(|&at| {
            let (replica, installed) = (self.nodes[at].replica()?, self.nodes[at].installed);
            let index = replica.view().commit;
            Some(Witness { at, index, term: replica.term_at(index), installed })
        }));
        self.network.paths.block(&across(&kept, &Vec::from_iter(images.iter().map(|(at, _)| *at))));
        for (at, image) in images {
            self.tally.count(Fault::OldImage);
            note!(self, at + 1, Kind::Kill, 3, "returns to an old image");
            self.kill(at);
            self.nodes[at].disk = image;
            self.start(at);
        }
        let apart = self.random.below(4 * self.plan.election_time());
        self.write_beside(&witnesses, apart)?;
        self.heal();
        self.write_beside(&witnesses, 4 * SECOND)?;
        // A node that has not met the other history would forget its commit index.
        let knows_conflict =
            |world: &World, at: usize| world.nodes[at].replica().is_some_and(Replica::has_history_conflict);
        let marked = Vec::from_iter(kept.into_iter().filter(|at| knows_conflict(self, *at)));
        self.write_beside(&witnesses, SECOND)?;
        self.tally.add(Fault::TwoHistories, marked.len() as u64);
        self.lose_power(&marked);
        self.write_beside(&witnesses, 4 * SECOND)?;
        // Not even a snapshot may replace the logs of these nodes.
        ensure(PROPERTY, marked.iter().all(|at| knows_conflict(self, *at)), || {
            format!("one of the slots {marked:?} has joined the other history")
        })
    }

    /// Each leader writes for `time`.
    fn write_beside(&mut self, witnesses: &[Witness], time: Time) -> Verdict {
        for _ in 0..time / STEP {
            for at in 0..self.plan.nodes {
                let value = format!("{at} {}", self.now).into();
                self.order_directly(at, Request::Write(Operation::Put { key: UNREAD.into(), value }));
            }
            self.run_for(STEP)?;
            witnesses.iter().try_for_each(|witness| self.check_witness(witness))?;
        }
        Ok(())
    }

    /// If one node has led the same term in both histories, the terms are equal, and so the check passes.
    fn check_witness(&self, &Witness { at, index, term, installed }: &Witness) -> Verdict {
        let Some(replica) = self.nodes[at].replica() else { return Ok(()) };
        if index < replica.log_start().index || self.nodes[at].installed != installed {
            return excuse(PROPERTY); // a snapshot has replaced the log
        }
        ensure(PROPERTY, replica.term_at(index) == term, || {
            format!("node {} had committed entry {index} of {term:?}, and has {:?}", at + 1, replica.term_at(index))
        })
    }
}
