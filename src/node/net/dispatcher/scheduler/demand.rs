//! The lane and the cost of each request. Pure. Costs have the unit of bytes: other work counts as the bytes that take as long.

use raftkv_api::{Handling, LeaseCommand, Request, Subject};
use raftkv_base::limits::{SCAN_VISITS_MAX, TURN_SCANS_MAX, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_interthread::events::Lane;

use super::delay_control::WINDOW_MIN;
use crate::limits::TURN_CLIENT_BYTES_MAX;

/// The work for one key that a request names.
const KEY_COST_BYTES: usize = 256;
/// The typical work for a version that may be compressed.
const PAST_GET_COST_BYTES: usize = 4096;
/// The work for one page of a scan.
pub const SCAN_COST_BYTES: usize = TURN_CLIENT_BYTES_MAX / TURN_SCANS_MAX;
/// A run knows only an upper bound of its keys, which is far too high for most ranges.
const RUN_KEYS_PER_WRITE_MAX: usize = 16;
/// A routine knows only an upper bound of the bytes that it copies. The smallest window holds as many as the leader proposes at once.
const COPIED_BYTES_PER_COST: usize = (UNAPPLIED_COPIES_BYTES_MAX / WINDOW_MIN) as usize;

#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub class: Lane,
    pub memory_bytes: usize,
    pub work_bytes: usize,
}

impl Demand {
    /// `None`: the request waits for no other client. Logins, probes, watches and backups have bounds of their own.
    #[inline]
    pub fn of(request: &Request) -> Option<Demand> {
        let description = request.describe();
        let class = match description.handling {
            Handling::Write | Handling::UnnumberedWrite => match description.subject {
                Subject::Script(_) => Lane::Scripts,
                Subject::NoKey if is_keep_alive(request) => Lane::KeepAlives,
                _ => Lane::Writes,
            },
            Handling::Read | Handling::TimedRead => Lane::Reads,
            Handling::ChangeMembers | Handling::ListMembers | Handling::LocalRead | Handling::AboutNode => return None,
        };
        let work_bytes = match description.subject {
            Subject::Run(run) => KEY_COST_BYTES * run.keys_max().clamp(run.len(), RUN_KEYS_PER_WRITE_MAX * run.len()),
            Subject::List { limit: 0, .. } => SCAN_COST_BYTES,
            _ if description.gets_past_value => PAST_GET_COST_BYTES,
            _ if description.scans() => SCAN_COST_BYTES,
            Subject::List { limit, .. } => {
                KEY_COST_BYTES + SCAN_COST_BYTES * limit.min(SCAN_VISITS_MAX) / SCAN_VISITS_MAX
            }
            Subject::Routine(routine) => {
                KEY_COST_BYTES * description.turn_share() + routine.demands().copied_bytes / COPIED_BYTES_PER_COST
            }
            _ => KEY_COST_BYTES * description.turn_share(),
        };
        Some(Demand { class, memory_bytes: description.memory_bytes(), work_bytes })
    }

    /// A forwarded read loads the links with its answer, which is probably as large as the connection's last one.
    #[inline]
    pub fn expecting(mut self, answer_bytes: usize) -> Demand {
        if self.class == Lane::Reads {
            self.work_bytes = self.work_bytes.max(answer_bytes);
        }
        self
    }

    #[inline]
    pub fn cost(self) -> u64 {
        (self.memory_bytes + self.work_bytes) as u64
    }
}

/// Locks and elections renew their leases with this request, too.
#[inline]
pub fn is_keep_alive(request: &Request) -> bool {
    let write = if let Request::Once { write, .. } = request { write } else { request };
    matches!(write, Request::Lease(LeaseCommand::Keep(_)))
}
