//! Each `no_space` has its reason: a full or failing disk, little memory, or a store near its limit. Only a disk refuses a delete.
//!
//! The reasons come from the simulated world and from the model. Conversely, a store stays near etcd's quota.

use raftkv_api::Command;
use raftkv_replica::RetentionPolicy;

use crate::bounds::{FULL_STORE_AFTERMATH, REPORT_LIFETIME, SPACE_REPORT_DELAY};
use crate::model::sizes::data_limit_of;
use crate::prelude::*;

const FITS: &str = "no write gets no_space while it clearly fits";

/// The largest write of the simulator needs less. Under a quota, one such write that does not fit keeps all smaller ones out.
const WRITE_BYTES_MAX: u64 = 16 * 1024;
/// A put needs less than this beside its key and its value.
const PUT_OVERHEAD_BYTES: u64 = 400;
/// A shared key with its value needs less than this.
const SHARED_KEY_BYTES_MAX: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    Delete,
    OtherWrite,
}

/// The last time at which each reason holds. `None`: it has never held.
#[derive(Default)]
pub struct Refusals {
    /// The smallest limit that follows from the memory. `None`: no run reaches it.
    limit_bytes_min: Option<u64>,
    /// `Some`: the history counts against the limits too.
    retention: Option<RetentionPolicy>,
    /// The most space that a leader may reserve for each entry, until it has applied that index.
    reserved_bytes: BTreeMap<LogIndex, u64>,
    disk_full: Option<Time>,
    memory_short: Option<Time>,
    store_near_limit: Option<Time>,
}

impl Refusals {
    pub fn new(plan: &Plan) -> Refusals {
        let limit_bytes_min = plan.memory_bytes_min.map(data_limit_of);
        Refusals { limit_bytes_min, retention: plan.retention, ..Refusals::default() }
    }

    /// Full disks may keep the cluster from writing now.
    pub fn on_disk_full(&mut self, now: Time) {
        self.disk_full = Some(now);
    }

    pub fn on_memory_short(&mut self, until: Time) {
        self.memory_short = self.memory_short.max(Some(until));
    }

    fn quota_bytes(&self) -> Option<u64> {
        self.retention?.quota_bytes
    }

    fn has_limit(&self) -> bool {
        self.limit_bytes_min.is_some() || self.quota_bytes().is_some()
    }

    pub fn on_proposed(&mut self, entry: &Entry) {
        if self.has_limit()
            && entry.kind == EntryKind::Commands
            && let Ok(envelope) = raftkv_wire::decode_envelope(entry.data.clone())
        {
            // The allocator rounds each size up, by a quarter at most.
            let bytes = entry.data.len() as u64 * 5 / 4 + envelope.commands.iter().map(unlogged_bytes).sum::<u64>();
            *self.reserved_bytes.entry(entry.index).or_default() += bytes;
        }
    }

    pub fn on_leader_turn(&mut self, now: Time, leader: &Replica, model: &Model) -> Verdict {
        if !self.has_limit() {
            return Ok(());
        }
        let state = model.after(leader.applied());
        let used_bytes = |oldest| {
            model.sizes.data_bytes(state) + self.retention.map_or(0, |_| model.sizes.history_bytes(state, oldest))
        };
        let (in_memory, in_quota) = (used_bytes(state.trimmed), used_bytes(state.trimmed.max(state.compacted)));
        let wanted_bytes =
            WRITE_BYTES_MAX + self.reserved_bytes.range(leader.applied().next()..).map(|(_, bytes)| bytes).sum::<u64>();
        // Only the leader knows which limits the members have announced to it.
        let limit_bytes = self.limit_bytes_min.map_or(u64::MAX, |least| least.max(leader.data_bytes_max()));
        let quota_bytes = self.quota_bytes().unwrap_or(u64::MAX);
        if in_memory + wanted_bytes > limit_bytes || in_quota + wanted_bytes > quota_bytes {
            self.store_near_limit = Some(now);
        }
        // Deletes, locks and the writes of a former leader pass the quota.
        ensure("the data stay near the quota", model.sizes.data_bytes(state) / 3 * 2 <= quota_bytes, || {
            format!("the data take {} bytes, and the quota is {quota_bytes}", model.sizes.data_bytes(state))
        })
    }

    pub fn has_full_disk(&self, asked_at: Time) -> bool {
        self.disk_full >= Some(asked_at.saturating_sub(SPACE_REPORT_DELAY))
    }

    pub fn on_no_space(&self, refused: Refused, asked_at: Time) -> Verdict {
        if self.has_full_disk(asked_at) {
            return excuse(FITS);
        }
        ensure("no limit on the data refuses a delete", refused != Refused::Delete, || {
            format!("a delete from {asked_at} ns has got no_space; a disk was full until {:?}", self.disk_full)
        })?;
        if self.memory_short.is_some_and(|last| last + REPORT_LIFETIME >= asked_at) {
            return excuse(FITS);
        }
        ensure(FITS, self.store_near_limit >= Some(asked_at.saturating_sub(FULL_STORE_AFTERMATH)), || {
            let Refusals { disk_full, memory_short, store_near_limit, .. } = self;
            format!(
                "a write from {asked_at} ns has got no_space; the last reasons: {disk_full:?} for a disk, {memory_short:?} for the memory, {store_near_limit:?} for the store"
            )
        })
    }
}

/// The most by which `command` can enlarge the store beyond its own bytes.
fn unlogged_bytes(command: &Command) -> u64 {
    use Instruction::*;
    let instructions = command.routine().into_iter().flat_map(|routine| routine.instructions());
    let of_instructions = instructions.map(|instruction| match instruction {
        Copy { .. } | Move { .. } | Retime { .. } | Splice { .. } | Add { .. } => SHARED_KEY_BYTES_MAX,
        _ => PUT_OVERHEAD_BYTES,
    });
    command.puts().count() as u64 * PUT_OVERHEAD_BYTES + of_instructions.sum::<u64>()
}
