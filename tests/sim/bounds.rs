//! The time bounds of the checkers, and the durations of their excuses. The lengths of faults stay beside the faults.
//!
//! A longer bound or excuse can hide a bug. So raise one only for a cause that you can name in its comment.

use crate::prelude::*;

// ---- during the faults ------------------------------------------------------------------------------------

/// The time allowed for a new link, a learned timeout, and a campaign that defers to a lower id.
pub const RECOVERY_MAX: Time = 7 * SECOND;
/// The number of elections allowed, because votes may split.
pub const ELECTIONS_MAX: u64 = 4;
/// A leader gives way after this stall of a quick disk: ten times the longest write without a fault.
pub const QUICK_DISK_STALL: Time = 2500 * MILLI;
/// The followers get this time for the leader's last entries, although messages are lost.
pub const REPLICATION_MAX: Time = 3 * SECOND;
/// The manual's time after which a node notices the stall of a disk that was slow before.
pub const SLOW_DISK_STALL: Time = 10 * SECOND;
/// The manual's time after which a node reports the stall of a quick disk.
pub const STALL_REPORTED_AFTER: Time = 5 * SECOND;
/// A follower shows its leader's alarm within this time. The leader repeats the alarm several times meanwhile.
pub const ALARM_DELAY_MAX: Time = 2 * SECOND;
/// The longest write of a leader without a fault, and the longest one to which a leader adapts.
pub const QUICK_WRITE_MAX: Time = 250 * MILLI;
pub const SLOW_WRITE_MAX: Time = SECOND;
/// A longer wait for a turn or a commit is a disturbance.
pub const STEADY_DELAY_MAX: Time = 60 * MILLI;
/// The same bound for a leader that may be idle. Such a leader has a turn at each heartbeat.
pub const IDLE_DELAY_MAX: Time = 400 * MILLI;
/// The end of a lease takes a tick, the commit that removes its mark, and the commit of the expiry.
pub const EXPIRY_DELAY_MAX: Time = 5 * STEADY_DELAY_MAX;
/// A loop retries a read after this time, so it may miss a state that is readable for a shorter time.
pub const READABLE_MIN: Time = 10 * MILLI;
/// The longest time without a readable state beside a long entry. It is longer than the slowest delete.
pub const UNREADABLE_MAX: Time = 2000 * MILLI;
/// A stream of etcd's watches delivers an event within this time. A stream that waits for a leader looks for it twice a second.
pub const DELIVERY_MAX: Time = SECOND;
/// A watch that catches up needs a round trip to the leader for each page. Under lowered limits, a page may hold a single event.
pub const CATCH_UP_PAGES_MAX: u64 = 16;
/// A node without a leader ends such a stream within this time. It keeps a new stream for a second, and checks twice a second.
pub const ABANDONED_STREAM_MAX: Time = 1750 * MILLI;
/// A quiet watch gets its periodic progress within this time, beside the intervals.
pub const PROGRESS_DELAY_MAX: Time = 300 * MILLI;
/// The HTTP port ends a call after 8 s without an answer of the node.
pub const HTTP_ANSWER_MAX: Time = 10 * SECOND;
/// A check that begins this long after the start of an outage must notice it.
pub const OUTAGE_NOTICED_AFTER: Time = SECOND;
/// The probe and the monitor count a node as silent after these times.
pub const PROBE_ANSWER_MAX: Time = 4 * SECOND;
pub const STATUS_ANSWER_MAX: Time = 2 * SECOND;
/// Stamps are whole milliseconds, and the simulated clocks round too.
pub const STAMP_ROUNDING: Time = MILLI + MICRO;

/// The longest time for a node's timer of this length: its clock may be slow by a tenth, and it acts only in its next tick.
pub fn timer_max(length: Time) -> Time {
    length * 11 / 10 + SECOND / 4
}

// ---- excuses ----------------------------------------------------------------------------------------------

/// A slower probe of an informer is a disturbance.
pub const ETCD_PROBE_MAX: Time = 300 * MILLI;
/// A look-up or a handshake that has met a fault ends within this time.
pub const DIAL_ATTEMPT_MAX: Time = 5500 * MILLI;
/// A node may act on outdated facts for this long after a pause.
pub const PAUSE_AFTERMATH: Time = SECOND;
/// A disk counts as quick if it has completed a write this long after the node's last fault.
pub const QUICK_AFTER: Time = SECOND;
/// A node needs this time to notice that it has space again.
pub const SHORTAGE_AFTERMATH: Time = 2 * SECOND;
/// Covers the time between two samples, and the way of an event from the net thread to consensus.
pub const NOTICE_DELAY: Time = 200 * MILLI;
/// A leader may act on a shortage for this long after its end: the longest pause of a process, and the age of a member's report.
pub const REPORT_LIFETIME: Time = 10 * SECOND;
/// A member that has returned must first tell the leader that it has space.
pub const SPACE_REPORT_DELAY: Time = 2 * SECOND;
/// A leader may refuse puts for this long after its store was near the limit.
pub const FULL_STORE_AFTERMATH: Time = SECOND;
/// A working node takes a sample at least this often.
pub const SAMPLE_INTERVAL_MAX: Time = SECOND;
/// A node acts on an ended shortage for this working time: a sample, the report to the leader, and a snapshot that began before both.
pub const REACTION_TIME_MAX: Time = 5 * SECOND;

// ---- after the faults -------------------------------------------------------------------------------------

/// When the faults have ended, a majority must elect a leader, commit a write of each client, and converge within this
/// many ticks of consensus.
pub const LIVENESS_TICKS: u64 = 1500;
/// They have at least this time: a node waits for 20 s if the sender of its snapshot is gone.
pub const LIVENESS_MIN: Time = 40 * SECOND;
/// A node whose log has not grown for this time is stuck, and gets no extension of that time.
pub const CATCH_UP_PAUSE_MAX: Time = 3 * SECOND;
/// A new leader must have committed an entry within this time, and then keep the lead for [`LEAD_MIN`].
pub const SLOW_ELECTION_MAX: Time = 60 * SECOND;
pub const LEAD_MIN: Time = 5 * SECOND;
/// The time for healing. A node reports a stalled rejoin sooner.
pub const HEALING_MAX: Time = 60 * SECOND;
/// The operator's steps must not go on for ever.
pub const ALL_STEPS_MAX: Time = 5 * HEALING_MAX;
/// The time for a stop to which `--safe-to-stop` has agreed, and for the next commit.
pub const STOP_WITHIN: Time = 30 * SECOND;
pub const COMMIT_WITHIN: Time = 30 * SECOND;
/// A node answers each request within this time, if only with its own timeout.
pub const ANSWER_MAX: Time = 15 * SECOND;
/// The operator leaves the nodes this time after each step, so that it acts on no passing state.
pub const STEP_SETTLES_WITHIN: Time = 4 * SECOND;
/// A healed cluster writes within this time, beside its trips and its syncs.
pub const WRITE_DELAY_MAX: Time = 100 * MILLI;
/// A job on a fit node advances within this time. It is shorter than the hang of a disk, so no job may rest as long as a hang took.
pub const JOB_PAUSE_MAX: Time = 8 * SECOND;
/// The jobs of a healed cluster end within this time. A node waits for 20 s if the sender of its snapshot is gone.
pub const JOBS_END_MAX: Time = 40 * SECOND;
/// A node keeps nothing for a closed client after two request timeouts plus this time.
pub const IDLE_AFTER: Time = 2500 * MILLI;

/// A write takes four trips and a sync. It may first wait for the window, and for the batches before it.
pub fn write_max(trip: Time, sync: Time) -> Time {
    WRITE_DELAY_MAX + 12 * trip + 4 * sync
}
