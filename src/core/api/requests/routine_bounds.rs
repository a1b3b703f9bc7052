//! Computes the most that a routine can need: memory, work, and the version of its log entry. A node admits and routes the
//! routine by these bounds, before it knows which branches will run. Pure.

use raftkv_base::limits::{
    ACCESS_ENVELOPE_VERSION, CALLERS_ENVELOPE_VERSION, COMMAND_OVERHEAD_BYTES, COMPARISONS_ENVELOPE_VERSION,
    ENVELOPE_OPERATIONS_MAX, ETCD_ENVELOPE_VERSION, FOUND_OVERHEAD_BYTES, KEY_LISTS_ENVELOPE_VERSION, KEY_WORK_BYTES,
    LOGGED_RENEWALS_ENVELOPE_VERSION, MARKED_LEASES_ENVELOPE_VERSION, OLD_TRANSACTION_BYTES_MAX, OLD_VALUE_BYTES_MAX,
    PAST_QUERIES_ENVELOPE_VERSION, PIPELINES_ENVELOPE_VERSION, REDIS_ENVELOPE_VERSION, REDIS_ONLY_ENVELOPE_VERSION,
    REDIS_PREFIX_ENVELOPE_VERSION, ROUTINE_ANSWER_BYTES_MAX, ROUTINE_STORED_BYTES_MAX, TRANSACTION_KEYS_MAX,
    VALUE_BYTES_MAX, WRITE_ORDER_ENVELOPE_VERSION,
};

use super::redis::Resume;
use super::routine::{Expiry, Instruction, Operand, RoutineCondition};
use crate::access::limits::{ACCESS_BYTES_MAX, NAME_BYTES_MAX};
use crate::access::{AccessChange, AccessQuery, PackAccess};
use crate::keys::lease_list::LeasePage;

/// Upper bounds for the needs of a routine, whichever branches run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutineBounds {
    pub writes: bool,
    /// Only the leader's consensus thread knows the cluster time.
    pub reads_time: bool,
    /// Whether it may visit keys that it does not name.
    pub scans: bool,
    /// Instructions and conditions.
    pub parts: usize,
    pub depth: usize,
    /// In a log entry.
    pub cost_bytes: usize,
    pub reply_bytes: usize,
    /// New values whose size depends on stored ones.
    pub copied_bytes: usize,
    /// Whether the data may grow.
    pub grows: bool,
    /// New leases.
    pub grants: usize,
    /// Its work has no bound, so it needs a log entry of its own.
    pub is_long: bool,
    /// It has [`Instruction::CompareInSlices`].
    pub compares_in_slices: bool,
    /// It has [`Instruction::KeepWriteOrder`].
    pub keeps_write_order: bool,
    /// It changes or describes users, roles or quotas.
    pub is_about_access: bool,
    /// The lowest version of an envelope with its instructions and sizes. 0: any version with routines will do.
    pub version: u32,
}

impl RoutineBounds {
    pub(crate) fn from_instruction(root: &Instruction) -> RoutineBounds {
        let mut bounds = RoutineBounds::default();
        root.walk(0, &mut |instruction, depth| {
            bounds.add(instruction);
            bounds.depth = bounds.depth.max(depth);
        });
        bounds.cost_bytes += bounds.parts * COMMAND_OVERHEAD_BYTES;
        if bounds.cost_bytes > OLD_TRANSACTION_BYTES_MAX {
            bounds.require(ETCD_ENVELOPE_VERSION);
        }
        bounds
    }

    fn add(&mut self, instruction: &Instruction) {
        use Instruction::*;
        self.parts += 1;
        match instruction {
            If { conditions, .. } => {
                self.parts += conditions.len();
                conditions.iter().for_each(|condition| self.add_condition(condition));
            }
            Get(_) => self.reply_bytes += VALUE_BYTES_MAX,
            Scan { scan, .. } if scan.range.only_key().is_some() => {
                self.reply_bytes += scan.range.bytes() + VALUE_BYTES_MAX
            }
            Scan { .. } | Page { .. } => self.reply_bytes += ROUTINE_ANSWER_BYTES_MAX,
            TimeLeft(_) => self.reads_time = true,
            Lease { .. } | Leases => {
                (self.reads_time, self.scans, self.reply_bytes) = (true, true, ROUTINE_ANSWER_BYTES_MAX)
            }
            Retime { .. } | Copy { .. } | Move { .. } | Splice { .. } => {
                (self.writes, self.grows) = (true, true);
                self.copied_bytes = (self.copied_bytes + VALUE_BYTES_MAX).min(ROUTINE_STORED_BYTES_MAX);
            }
            Put { .. } | Add { .. } | AddDecimal { .. } => (self.writes, self.grows) = (true, true),
            Delete(_) | DeleteRange(_) => self.writes = true,
            Grant { .. } => {
                self.writes = true;
                self.grants += 1;
            }
            Trim(_) => (self.writes, self.scans) = (true, true),
            Clear(_) | ExtendLeases { .. } => {
                (self.writes, self.is_long) = (true, true);
                self.require(ETCD_ENVELOPE_VERSION);
            }
            Compact(_) | BeginRevisions | NoteUrl { .. } => {
                self.writes = true;
                self.require(ETCD_ENVELOPE_VERSION);
            }
            HoldHistory | RequireRevision(_) => self.require(ETCD_ENVELOPE_VERSION),
            Count(_) | RequireRead(_) => self.require(CALLERS_ENVELOPE_VERSION),
            ChangeAccess(change) => {
                // A new quota must measure its keys, and a role may have many holders.
                (self.writes, self.is_long) = (true, true);
                self.cost_bytes += Vec::new().change(change).len();
                self.require_access(matches!(**change, AccessChange::SetRedisPrefix(_)));
            }
            DescribeAccess(query) => {
                self.scans = true;
                self.reply_bytes += ACCESS_BYTES_MAX;
                self.cost_bytes += Vec::new().query(query).len();
                self.require_access(**query == AccessQuery::RedisPrefix);
            }
            BeginScript | Publish { .. } => {
                self.writes = true;
                self.require(REDIS_ENVELOPE_VERSION);
            }
            ScanOn { from, .. } => {
                self.reply_bytes += ROUTINE_ANSWER_BYTES_MAX;
                let is_new_form = matches!(from, Resume::KeyOfCursor(..));
                self.require(if is_new_form { REDIS_ONLY_ENVELOPE_VERSION } else { REDIS_ENVELOPE_VERSION });
            }
            QueryPast(_) | Survey(_) => {
                (self.reads_time, self.scans, self.reply_bytes) = (true, true, ROUTINE_ANSWER_BYTES_MAX);
                self.require(PAST_QUERIES_ENVELOPE_VERSION);
            }
            DeleteList(part) => {
                self.writes = true;
                self.is_long = true;
                self.parts += part.keys.len();
                self.require(KEY_LISTS_ENVELOPE_VERSION);
            }
            CompareInSlices => {
                self.writes = true;
                self.is_long = true;
                self.compares_in_slices = true;
                self.require(COMPARISONS_ENVELOPE_VERSION);
            }
            RemoveMarks(leases) => {
                self.writes = true;
                self.parts += leases.len();
                self.require(MARKED_LEASES_ENVELOPE_VERSION);
            }
            RemoveAllMarks => {
                self.writes = true;
                self.is_long = true;
                self.require(MARKED_LEASES_ENVELOPE_VERSION);
            }
            NoteRenewals(renewals) => {
                self.writes = true;
                self.parts += renewals.len();
                self.cost_bytes += size_of_val(&renewals[..]);
                self.require(LOGGED_RENEWALS_ENVELOPE_VERSION);
            }
            ListLeases { .. } => {
                self.reads_time = true;
                self.scans = true;
                self.reply_bytes += LeasePage::VISITS_MAX * (NAME_BYTES_MAX + FOUND_OVERHEAD_BYTES);
                self.require(MARKED_LEASES_ENVELOPE_VERSION);
            }
            KeepWriteOrder => {
                self.keeps_write_order = true;
                self.require(WRITE_ORDER_ENVELOPE_VERSION);
            }
            Refuse(_) | Length(_) | CountKeys => {}
        }
        if let Put { expiry: Expiry::AtMs(_), .. } | Retime { expiry: Expiry::AtMs(_), .. } = instruction {
            self.require(REDIS_ENVELOPE_VERSION);
        }
        self.reply_bytes = self.reply_bytes.min(ROUTINE_ANSWER_BYTES_MAX);
        instruction.operands(&mut |operand| match operand {
            Operand::Key(bytes) | Operand::Value(bytes) => {
                self.cost_bytes += bytes.len();
                if bytes.len() > OLD_VALUE_BYTES_MAX {
                    self.require(ETCD_ENVELOPE_VERSION);
                }
            }
            Operand::Range(range) => {
                self.cost_bytes += range.bytes();
                self.scans |= range.only_key().is_none();
            }
        });
    }

    fn add_condition(&mut self, condition: &RoutineCondition) {
        use RoutineCondition::*;
        match condition {
            Ttl { .. } => self.reads_time = true,
            Holds { .. } | Lists { .. } | Counts { .. } | RedisPrefix(_) => self.require(REDIS_ENVELOPE_VERSION),
            PreviousHeld => self.require(PIPELINES_ENVELOPE_VERSION),
            RedisOnly => self.require(REDIS_ONLY_ENVELOPE_VERSION),
            Exists(_) | Absent(_) | Unchanged { .. } | Each { .. } => {}
        }
    }

    fn require_access(&mut self, is_for_redis: bool) {
        self.is_about_access = true;
        self.require(if is_for_redis { REDIS_PREFIX_ENVELOPE_VERSION } else { ACCESS_ENVELOPE_VERSION });
    }

    fn require(&mut self, version: u32) {
        self.version = self.version.max(version);
    }

    /// Whether any node and any thread can answer it from the applied state.
    pub fn needs_only_store(&self) -> bool {
        !self.writes && !self.reads_time
    }

    /// The share of an entry's limit on keys. A copy needs new memory and two hashes, so it counts four times.
    pub fn keys(&self) -> usize {
        if self.is_long {
            return ENVELOPE_OPERATIONS_MAX;
        }
        let visited = if self.scans { TRANSACTION_KEYS_MAX } else { 0 };
        (self.parts + visited + 4 * self.copied_bytes / KEY_WORK_BYTES).min(ENVELOPE_OPERATIONS_MAX)
    }
}
