//! Damage that destroys durable data on a disk. It is allowed only if another disk has an intact copy of everything
//! that it destroys. Then no damage may lose anything for the cluster.
//!
//! Only a start of the production code can tell exactly what a disk holds. For a running node the simulator knows it
//! without a start: it is what the wal has reported as durable, without what damage has destroyed since. So each new
//! damage is first tried on a copy of the disk, on which the production code starts. The other nodes' disks are started
//! only if a node is down or has lost something before.
//!
//! Memory can be damaged, too. Then one node has a wrong value, and the others must tell.

use raftkv_api::RecordParts;
use raftkv_disk::{MemoryDisk, Wal};
use raftkv_kv::{AuxiliaryCursor, StoreBuilder};
use raftkv_raft::Recovered;

use crate::disk::{Location, holds_acknowledged_data, reliable_copy};
use crate::node::log_terms;
use crate::plan::Damages;
use crate::prelude::*;

/// The entries that a start on a disk would find.
type Held = BTreeSet<(LogIndex, Term)>;

impl World {
    /// Changes a value in the memory of one node. The digest of its state either matches the wrong value, or does not.
    pub fn spoil_memory(&mut self, at: usize) {
        let is_intact = |node: &Node| {
            let is_known = node.replica().is_none_or(|replica| replica.is_intact());
            let was_wrong = node.kept.iter().any(|directory| directory.is_wrong);
            is_known && !node.is_wrong && !was_wrong && !node.spoils_snapshot
        };
        let voters = self.checks.roster.members().map_or(self.plan.founders(), |members| members.voters.len());
        if voters < 3 || !self.nodes.iter().all(is_intact) {
            return; // a majority must be right
        }
        if self.random.one_in(2) {
            self.nodes[at].spoils_snapshot = true;
            return;
        }
        let Some(running) = self.nodes[at].running_mut() else { return };
        let mut state = running.actors.net.shared.served.write();
        if !state.store.is_settled() {
            return;
        }
        let frozen = state.store.freeze();
        let time_ms = self.checks.model.after(running.replica().applied()).lifetimes.time_ms;
        let mut builder = StoreBuilder::new(frozen.revision()).level_and_time(running.replica().level(), time_ms);
        let mut is_wrong = false;
        for record in frozen.records_after(None) {
            let mut value = record.value().to_vec();
            if record.key() == UNREAD {
                value[0] ^= 1;
                is_wrong = true;
            }
            builder.push(RecordParts { value: &value, ..record.parts() }).expect("the record was in a state");
        }
        frozen.auxiliary_items(&mut AuxiliaryCursor::default(), |item| {
            builder.push_item(item).expect("the item was in a state");
            true
        });
        state.store = builder.finish();
        drop(state);
        self.nodes[at].is_wrong = is_wrong;
        self.tally.count_if(Fault::StateWrong, is_wrong);
        note!(self, at + 1, Kind::Nemesis, u64::from(is_wrong), "wrong value in memory");
    }

    /// Damages a random location of a disk, if another disk has everything that this destroys.
    pub fn damage_location(&mut self, at: usize, nemesis: Nemesis) {
        if let Some(location) = Location::draw(&self.nodes[at].disk, holds_acknowledged_data, &mut self.random) {
            self.damage_if_held(at, nemesis, &location);
        }
    }

    /// Returns false without any damage if it would destroy the last copy of something.
    pub fn damage_if_held(&mut self, at: usize, nemesis: Nemesis, location: &Location) -> bool {
        let apply = |disk: &MemoryDisk| match nemesis {
            Nemesis::BitFlip => disk.flip_bit(&location.name, location.byte, location.bit),
            _ => disk.break_sector(&location.name, location.sector()),
        };
        // In this kind of plan, the disk of the chosen node may lose anything.
        if !matches!(self.plan.damages, Damages::One(_)) {
            let damaged = reliable_copy(&self.nodes[at].disk);
            apply(&damaged);
            let (Some(before), Some(after)) = (self.held_before(at), self.held_by(&damaged)) else { return false };
            let lost = &before - &after;
            if !self.are_held_by_others(at, &lost) {
                return false;
            }
            self.nodes[at].lost.extend(lost);
        }
        self.checks.shadows[at].disk.on_damage(&self.nodes[at].disk, location, self.checks.model.revision());
        apply(&self.nodes[at].disk);
        self.note_damage(at, &format!("{nemesis:?} in {}, byte {}", location.name, location.byte));
        true
    }

    /// An upper bound on the content of the node's disk before the damage.
    fn held_before(&self, at: usize) -> Option<Held> {
        if self.nodes[at].is_up() {
            let durable = &self.checks.shadows[at].durable;
            return Some((1..).map(LogIndex).zip(durable.iter().copied()).collect());
        }
        self.held_by(&reliable_copy(&self.nodes[at].disk))
    }

    fn are_held_by_others(&self, at: usize, entries: &Held) -> bool {
        // An election by all voters knows nothing of the copies in other directories.
        let counts = |other: usize| self.plan.rejoins.is_none() || self.standing(other) == Standing::Seated;
        let others = || (0..self.plan.nodes).filter(|other| *other != at && counts(*other));
        let is_known = |entry: &&(LogIndex, Term)| others().any(|other| self.holds_for_certain(other, **entry));
        let unknown: Vec<_> = entries.iter().filter(|entry| !is_known(entry)).collect();
        if unknown.is_empty() {
            return true;
        }
        let held_by = |other: usize| self.held_by(&reliable_copy(&self.nodes[other].disk));
        let held: Held = others().filter_map(held_by).flatten().collect();
        unknown.into_iter().all(|entry| held.contains(entry))
    }

    /// Whether a running node's disk certainly has the entry, as far as the simulator knows without reading the disk.
    fn holds_for_certain(&self, at: usize, (index, term): (LogIndex, Term)) -> bool {
        let node = &self.nodes[at];
        let is_durable = self.checks.shadows[at].durable.get(index.0 as usize - 1) == Some(&term);
        node.is_up() && is_durable && !node.lost.contains(&(index, term))
    }

    /// The entries that a start on this disk would find, or `None` if the start would be refused.
    pub fn held_by(&self, disk: &MemoryDisk) -> Option<Held> {
        let opened = Wal::open(disk.attach(), self.wal_settings(), None).ok()?;
        let Recovered { log, damage, .. } = &opened.recovered;
        let is_lost = |index: LogIndex| {
            let is_in_lost_state = opened.state.is_none() && index <= log.start.index;
            is_in_lost_state || damage.missing.iter().any(|missing| missing.index == index)
        };
        let entries = (1..).map(LogIndex).zip(log_terms(log, &self.checks.commit));
        Some(entries.filter(|(index, _)| !is_lost(*index)).collect())
    }
}
