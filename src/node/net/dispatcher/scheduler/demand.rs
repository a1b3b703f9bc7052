//! Assigns each request a class and a cost. The scheduler uses both to share the node fairly among clients.
//!
//! All costs are in bytes. Some work, such as a look-up, moves no data. Such work still takes time, in which the node
//! could move some number of bytes. That number is the cost of the work. The event loops run this code. The code does
//! no I/O and reads no clock.

use raftkv_api::{Handling, Request, Subject};
use raftkv_base::limits::{SCAN_VISITS_MAX, TURN_SCANS_MAX, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_interthread::events::RequestClass;

use super::delay_control::WINDOW_MIN;
use crate::limits::TURN_CLIENT_BYTES_MAX;

/// The work for one key that a request names.
const KEY_COST_BYTES: usize = 256;
/// The typical work for reading a past version, which the store may have to decompress.
const PAST_GET_COST_BYTES: usize = 4096;
/// The work for one page of a scan.
pub const SCAN_COST_BYTES: usize = TURN_CLIENT_BYTES_MAX / TURN_SCANS_MAX;
/// A *write group* joins several small writes into one request. The estimate assumes at most this many keys for each write of a
/// group. A group knows only an upper bound for the number of its keys. That bound is far too high for most ranges.
const GROUP_KEYS_PER_WRITE_MAX: usize = 16;
/// The number of copied bytes that count as one byte of cost. A *routine* is the atomic program for a command of Redis
/// or etcd, and may copy values within the store. The copies get a discount, because a routine knows only an upper
/// bound for their size. The leader limits the copied bytes that it proposes at once. With this ratio, the smallest
/// admission window admits as many copied bytes as that limit allows.
const COPIED_BYTES_PER_COST: usize = (UNAPPLIED_COPIES_BYTES_MAX / WINDOW_MIN) as usize;

/// The class and the cost of one request.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub class: RequestClass,
    /// The size of the request.
    pub memory_bytes: usize,
    /// The estimated work for executing the request.
    pub work_bytes: usize,
}

impl Demand {
    /// Estimates the demand of a request. Returns `None` if the request bypasses the scheduler. Logins, probes, watches
    /// and backups bypass the scheduler, because they have their own limits.
    #[inline]
    pub fn from_request(request: &Request) -> Option<Demand> {
        let description = request.describe();
        let class = match description.handling {
            Handling::Write | Handling::UnnumberedWrite => match description.subject {
                Subject::Script(_) => RequestClass::Scripts,
                Subject::NoKey if is_keep_alive(request) => RequestClass::KeepAlives,
                _ => RequestClass::Writes,
            },
            Handling::Read | Handling::TimedRead => RequestClass::Reads,
            Handling::ChangeMembers | Handling::ListMembers | Handling::LocalRead | Handling::AboutNode => return None,
        };
        let work_bytes = match description.subject {
            Subject::WriteGroup(group) => {
                KEY_COST_BYTES * group.keys_max().clamp(group.len(), GROUP_KEYS_PER_WRITE_MAX * group.len())
            }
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

    /// Raises the work of a read to the expected size of its reply. The size matters because the reply to a forwarded
    /// read travels from the leader to the follower. The caller passes the size of the connection's last reply as
    /// `reply_bytes`.
    #[inline]
    pub fn expecting(mut self, reply_bytes: usize) -> Demand {
        if self.class == RequestClass::Reads {
            self.work_bytes = self.work_bytes.max(reply_bytes);
        }
        self
    }

    #[inline]
    pub fn cost(self) -> u64 {
        (self.memory_bytes + self.work_bytes) as u64
    }
}

/// Whether the request renews a lease. Locks and elections send such requests too.
#[inline]
pub fn is_keep_alive(request: &Request) -> bool {
    request.unnumbered().is_unnumbered_keep_alive()
}
