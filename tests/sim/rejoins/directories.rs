//! The directories that the operator has taken from a node, and how they return.

use std::mem::replace;

use raftkv_disk::MemoryDisk;

use super::VolumeOperator;
use crate::checkers::durable::Shadow;
use crate::prelude::*;

/// A directory that no process uses. The fields are those of `Node`.
#[derive(Default)]
pub struct Directory {
    pub disk: MemoryDisk,
    pub(super) shadow: Shadow,
    installed: LogIndex,
    is_damaged: bool,
    lost: BTreeSet<(LogIndex, Term)>,
    pub is_wrong: bool,
    joins: bool,
}

impl VolumeOperator {
    pub(super) fn empty_directory(&mut self) -> Directory {
        Directory { disk: MemoryDisk::seeded(self.random.split()), ..Directory::default() }
    }
}

/// The relation between the directory in a slot and the committed members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The members name this directory.
    Seated,
    /// The members name another directory, and no committed entry has ever named this one. So it rejoins.
    New,
    /// The members name another directory, and an earlier entry has named this one.
    Replaced,
    /// The members name no directory for this id.
    Outside,
}

impl World {
    pub fn standing(&self, at: usize) -> Standing {
        let Some(seat) = self.seat(at) else { return Standing::Outside };
        match self.checks.shadows[at].instance {
            mounted if mounted == seat.instance => Standing::Seated,
            Some(mounted) if self.checks.roster.has_named(mounted) => Standing::Replaced,
            _ => Standing::New,
        }
    }

    /// The committed member with the id of this slot, if it has a directory.
    fn seat(&self, at: usize) -> Option<&Member> {
        self.checks.roster.member(self.nodes[at].id).filter(|member| member.instance.is_some())
    }

    /// Whether the member's directory is the one in its slot.
    pub fn is_mounted(&self, member: &Member) -> bool {
        member.instance.is_some() && member.instance == self.checks.shadows[slot_of(member.id)].instance
    }

    fn kept_position(&self, member: &Member) -> Option<usize> {
        let kept = &self.nodes[slot_of(member.id)].kept;
        kept.iter().position(|directory| directory.shadow.instance == member.instance)
    }

    /// Whether the operator has taken away the directory by which the cluster knows this slot.
    pub fn is_seat_kept(&self, at: usize) -> bool {
        self.seat(at).is_some_and(|seat| self.kept_position(seat).is_some())
    }

    /// Restarts the node with the directory by which the cluster knows it.
    pub fn return_seat(&mut self, at: usize) {
        if let Some(seat) = self.seat(at).cloned() {
            self.return_member(&seat);
        }
    }

    pub(super) fn return_member(&mut self, member: &Member) {
        if let Some(position) = self.kept_position(member) {
            self.return_directory(slot_of(member.id), position);
        }
    }

    /// Restarts the node with one of its kept directories.
    pub(super) fn return_directory(&mut self, at: usize, position: usize) {
        if self.nodes[at].kept[position].shadow.durable.is_empty() && !self.is_log_elsewhere(at) {
            return;
        }
        let is_older = position + 1 < self.nodes[at].kept.len();
        let directory = self.nodes[at].kept.remove(position);
        self.mount(at, directory);
        let is_joint = self.checks.needed().iter().any(|members| members.is_rejoining(self.nodes[at].id));
        let fault = match self.standing(at) {
            _ if is_joint => Fault::ReturnedInRejoin,
            Standing::Seated => Fault::ReturnedSeated,
            Standing::Replaced if is_older => Fault::ReturnedOlder,
            Standing::Replaced => Fault::ReturnedReplaced,
            Standing::New | Standing::Outside => Fault::ReturnedUnnamed,
        };
        self.note_mount(at, fault);
    }

    /// Restarts the node with an empty directory.
    pub(super) fn lose_volume(&mut self, at: usize) {
        if !self.may_lose_volume(at) {
            return;
        }
        let mut directory = self.volumes.empty_directory();
        directory.joins = self.draw_joins(at);
        self.mount(at, directory);
        self.note_mount(at, Fault::VolumeLost);
    }

    pub(super) fn may_lose_volume(&self, at: usize) -> bool {
        (at > 0 || !self.plan.first_node_stays) && self.is_log_elsewhere(at)
    }

    /// Whether another member runs on a directory with a log. If all directories are empty, the nodes rightly form a new cluster.
    pub(super) fn is_log_elsewhere(&self, at: usize) -> bool {
        let has_log =
            |other: usize| !self.checks.shadows[other].durable.is_empty() && self.second_process_of() != Some(other);
        (0..self.plan.nodes).any(|other| other != at && self.standing(other) == Standing::Seated && has_log(other))
    }

    /// Whether an empty node starts with `--join`, or with the voters as its peers. Only the latter dials, so a node that has moved
    /// needs it.
    fn draw_joins(&mut self, at: usize) -> bool {
        self.nodes[at].addresses.len() == 1 && !self.plan.has(Feature::Moves) && self.volumes.random.one_in(2)
    }

    fn note_mount(&mut self, at: usize, fault: Fault) {
        self.tally.count(fault);
        let instance = self.checks.shadows[at].instance;
        note!(self, at + 1, Kind::Members, fault as u64, "{}: {instance:?}", fault.name());
    }

    /// Kills the node, keeps its directory, and restarts it with `directory`.
    fn mount(&mut self, at: usize, directory: Directory) {
        let kept = self.exchange_directory(at, directory);
        self.keep(at, kept);
        self.restart_after(at, MILLI, SECOND / 2);
    }

    /// A directory without a completed start has no content that could matter.
    pub(super) fn keep(&mut self, at: usize, directory: Directory) {
        if directory.shadow.instance.is_some() {
            self.nodes[at].kept.push(directory);
        }
    }

    /// Kills the node, gives it `directory`, and returns the directory that it had.
    pub(super) fn exchange_directory(&mut self, at: usize, directory: Directory) -> Directory {
        self.kill(at);
        let node = &mut self.nodes[at];
        node.repair_disk();
        if self.volumes.random.one_in(2) {
            node.disk.lose_power();
        }
        node.process_state = ProcessState::Down;
        node.spoils_snapshot = false;
        Directory {
            disk: replace(&mut node.disk, directory.disk),
            shadow: self.checks.shadows[at].exchange(directory.shadow),
            installed: replace(&mut node.installed, directory.installed),
            is_damaged: replace(&mut node.is_damaged, directory.is_damaged),
            lost: replace(&mut node.lost, directory.lost),
            is_wrong: replace(&mut node.is_wrong, directory.is_wrong),
            joins: replace(&mut node.joins, directory.joins),
        }
    }
}
